"""`dfs top`: shows the busiest clients, volumes and kinds of requests."""

import dataclasses
import itertools
import json
import shutil
import sys
from contextlib import suppress

import click

from dfs.admin import top
from dfs.admin.formatting import human_bytes, table
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import COUNT, Seconds
from dfs.cli.target import CommandSession, Target, cluster_options, shard_filter
from dfs.errors import printable

_REDRAW = "\x1b[H\x1b[J"  # moves to the upper left corner and clears the rest
_HEAD = ("requests/s", "read/s", "written/s", "delayed/s")
_FIGURES = frozenset(range(len(_HEAD)))
_OTHER_LINES = 9  # of the screen, besides the rows of its three tables


@click.command("top")
@shard_filter
@cluster_options
@click.option(
    "--interval",
    type=Seconds(min=0.1, max=3600),
    default=2.0,
    show_default=True,
    metavar="SECONDS",
    help="The time that each report covers.",
)
@click.option(
    "-n",
    "--count",
    type=COUNT,
    metavar="N",
    help="End after N reports; 0: never. Default: never on a terminal, else 1.",
)
@click.option(
    "--sort",
    type=click.Choice(["requests", "bytes"]),
    default="requests",
    show_default=True,
    help="What makes a client or a volume busy.",
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one line for each report.")
def command(target: Target, interval: float, count: int | None, sort: str, as_json: bool) -> int:
    """Show the busiest clients, volumes and kinds of requests, live.

    It counts what reaches the leader and the chunkservers, not what a client answers from its
    caches. Delayed requests have met a credential's limit. Ctrl-C ends it.
    """
    is_live = sys.stdout.isatty() and not as_json
    if count is None:
        count = 0 if is_live else 1

    async def work(session: CommandSession) -> None:
        paths: dict[int, str] = {}
        earlier = await top.take_sample(session.client)
        for _ in range(count) if count else itertools.count():
            await session.env.clock.sleep(interval)
            later = await top.take_sample(session.client)
            await top.name_new_volumes(session, later, paths)
            found = top.between(earlier, later, paths, by_bytes=sort == "bytes")
            earlier = later
            if as_json:
                output.line(json.dumps(dataclasses.asdict(found)))
            elif is_live:
                _draw(found)
            else:
                output.lines(report(found))

    with suppress(KeyboardInterrupt):  # the way to end this command
        target.run(work)
    return Exit.OK


def _draw(found: top.Top) -> None:
    screen = shutil.get_terminal_size()
    lines = report(found, rows=max(1, (screen.lines - _OTHER_LINES) // 3))
    output.line(_REDRAW + "\n".join(line[: screen.columns] for line in lines))


def report(found: top.Top, rows: int | None = None) -> list[str]:
    """Return the totals, and three tables with at most so many rows."""
    requests, read, written, _ = _figures(found.total)
    lines = [f"{requests} requests/s, {read}/s read, {written}/s written"]
    lines += [printable(f"without {server}: {why}") for server, why in found.problems.items()]
    clients = [[*_HEAD, "credential", "host", "client"]]
    for one in found.clients[:rows]:
        clients.append([*_figures(one), one.credential or "-", one.host, printable(one.client)])
    volumes = [[*_HEAD, "volume"]]
    volumes += [[*_figures(one), printable(one.volume)] for one in found.volumes[:rows]]
    kinds = [[_HEAD[0], "kind"]]
    kinds += [[f"{rate:.1f}", kind] for kind, rate in list(found.kinds.items())[:rows]]
    lines += ["", *table(clients, right=_FIGURES)]
    lines += ["", *table(volumes, right=_FIGURES)]
    return [*lines, "", *table(kinds, right=frozenset({0}))]


def _figures(rates: top.Rates) -> list[str]:
    return [
        f"{rates.requests:.1f}",
        human_bytes(round(rates.read_bytes)),
        human_bytes(round(rates.written_bytes)),
        f"{rates.throttled:.1f}",
    ]
