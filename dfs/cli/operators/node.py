"""`dfs node`: lists chunkservers, drains them, sets them to maintenance, and removes them."""

import sys
from collections.abc import Callable

import click

from dfs.admin.chunkservers import Chunkserver, as_dict, count_machines, find, server_table, unit_of
from dfs.admin.overview import Overview, change, look, must_be_removable
from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import ID
from dfs.cli.operators.drain import Drained, drain
from dfs.cli.output import counted, duration
from dfs.cli.target import (
    CommandSession,
    Target,
    all_shards_option,
    in_each_shard,
    in_shard,
    shard_options,
)
from dfs.config import units
from dfs.messages.classes import PackStatus
from dfs.messages.cluster import RemoveServer, ServerMode, SetServerMode

AWAY_END_S = 1e9  # end of the times that masters accept


def seconds_of(_ctx: click.Context, _parameter: click.Parameter, value: str) -> float:
    """Convert `90`, `90s`, `30m`, `2h` or `1d` to seconds. Raises click.BadParameter."""
    try:
        seconds = units.seconds(value)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None
    if seconds >= AWAY_END_S:
        raise click.BadParameter("that is more than 30 years: say 0 for no end.")
    return seconds


_id = click.argument("id", type=ID)


@click.group("node")
def command() -> None:
    """List chunkservers, drain them, take them down for maintenance, remove them."""


@command.command("list")
@in_each_shard
@all_shards_option
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, as_json: bool) -> None:
    """Show every chunkserver: its state, what it holds, its space.

    States: in service; draining, then drained; maintenance; DEAD; awaited, by a leader that is new.
    A `?` under chunks: it is dead and the leader does not know.
    """
    servers = (await look(session)).servers
    output.result([as_dict(server) for server in servers], server_table(servers), as_json)


@command.command("drain")
@in_shard
@_id
@click.option("--wait", is_flag=True, help="Return when it is empty, showing progress.")
async def drain_command(session: CommandSession, id: int, wait: bool) -> int:
    """Move all chunks of chunkserver ID elsewhere; it gets no new ones.

    Every chunk keeps all its copies meanwhile, and every pack its pieces, which count as chunks.
    Ends by `dfs node back ID`, or when the empty server is stopped and removed. With --wait, Ctrl-C
    ends the waiting and not the drain.
    """
    view = await look(session)
    server = find(view.servers, id)
    _warn_of_too_few(view, server)
    return await drain(session, Drained(id), server.replicas, wait=wait)


@command.command("maintenance")
@in_shard
@_id
@click.option(
    "--for",
    "seconds",
    callback=seconds_of,
    default="1h",
    show_default=True,
    metavar="TIME",
    help="Until it counts as any other: 90s, 30m, 2h, 1d; 0 for no end.",
)
async def maintenance_command(session: CommandSession, id: int, seconds: float) -> None:
    """Allow chunkserver ID to be down for a while: no repair is started for it.

    It gets no new chunks from now on. When the time is over, or after `dfs node back ID`, it is in
    service again or, if it is not back, dead like any other.
    """
    await _known(session, id, _warn_of_lacking_copies)
    await change(session, SetServerMode(id, ServerMode.MAINTENANCE, "", seconds))
    how_long = f"for {duration(seconds)}" if seconds else "until it is taken back"
    output.line(f"chunkserver {id} is in maintenance {how_long}; `dfs node back {id}` ends it")


@command.command("back")
@in_shard
@_id
async def back_command(session: CommandSession, id: int) -> None:
    """Put chunkserver ID in service again, after a drain or maintenance."""
    server = await _known(session, id)
    await change(session, SetServerMode(id, ServerMode.IN_SERVICE))
    dead = "" if server.alive else ", but it is not alive: start it"
    output.line(f"chunkserver {id} is in service{dead}")


@command.command("remove")
@shard_options
@_id
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def remove_command(target: Target, id: int, yes: bool) -> int:
    """Remove the dead and empty chunkserver ID from the registry.

    Refused while it is alive or any chunk still has a copy there: drain it, then stop it.
    """
    if not yes:
        _confirm(target, id)

    async def work(session: CommandSession) -> int:
        await _known(session, id, must_be_removable)
        await change(session, RemoveServer(id))
        output.line(f"chunkserver {id} is removed from the registry")
        return Exit.OK

    return target.run(work)


def _confirm(target: Target, id: int) -> None:
    """Check the server, then ask the user. This is outside the event loop, so that Ctrl-C works."""
    if not sys.stdin.isatty():
        raise click.UsageError("this removes a chunkserver from the registry: add --yes.")
    server = target.run(lambda session: _known(session, id, must_be_removable))
    click.confirm(f"Remove {server.name} from the registry?", abort=True, err=True)


async def _known(
    session: CommandSession, id: int, check: Callable[[Overview, Chunkserver], None] | None = None
) -> Chunkserver:
    """Return the server with that id after a check. Raises Failure(CONFIG)."""
    view = await look(session)
    server = find(view.servers, id)
    if check is not None:
        check(view, server)
    return server


def _warn_of_too_few(view: Overview, leaving: Chunkserver) -> None:
    """Warn if the other servers cannot take the replicas, since the drain would never end."""
    rest = count_machines(s.status for s in view.servers if s.takes_replicas and s.id != leaving.id)
    if rest < view.status.copies:
        unit = unit_of(view.status.servers)
        output.remark(
            f"note: {counted(rest, f'other {unit}')} in service, and each chunk has "
            f"{view.status.copies} copies: this cannot end before there are more"
        )


def _warn_of_lacking_copies(view: Overview, _server: Chunkserver) -> None:
    packs, wait = view.status.packs or PackStatus(), "better wait until `dfs status` says SAFE"
    fewer = packs.lacking - packs.endangered
    for count, noun, text in (
        (view.status.under_replicated - packs.lacking, "chunk", "with fewer copies than wanted"),
        (fewer, "pack", "with fewer pieces than wanted"),
    ):
        if count > 0:
            output.remark(
                f"note: {counted(count, noun)} {text} already; before you stop this one, {wait}"
            )
    if packs.endangered:
        text = f"{counted(packs.endangered, 'pack')} without a piece to spare"
        output.remark(f"warning: {text}: stopping this one may make files unreadable; {wait}")
