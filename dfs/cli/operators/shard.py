"""`dfs shard`: adds, lists and removes groups of masters with their chunkservers."""

from collections.abc import Sequence
from functools import partial
from typing import Any

import click
import trio

from dfs import config
from dfs.admin import shard_settings, shards
from dfs.admin.health.shard_health import ByShard, ask_shards, judge_shard
from dfs.cli import output
from dfs.cli.exits import exit_for_answers
from dfs.cli.outcome import Outcome
from dfs.cli.target import CommandSession, SilentShards, Target, cluster_options, in_session
from dfs.cli.warnings import warn_and_ask, yes_option
from dfs.client.masters.direct_queries import (
    Answer,
    ask_patiently,
    best_view,
    leader_among,
    no_master_answers,
)
from dfs.client.shards import places
from dfs.errors import printable
from dfs.layout import LAST_SHARD
from dfs.messages.shards import ShardStatus
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime.real import RealEnv

ASK_TIMEOUT_S = 3.0
_NUMBER = click.IntRange(1, LAST_SHARD)


@click.group("shard")
def command() -> None:
    """Grow beyond one group of masters.

    A shard is a group of masters with its own chunkservers. Each volume lies in one, and mounts
    show all of them. docs/operate/shards.md has the steps.
    """


@command.command("add")
@in_session
@click.argument("number", type=_NUMBER)
@click.argument("addresses", metavar="ADDRESS...", nargs=-1, required=True)
async def add_command(session: CommandSession, number: int, addresses: tuple[str, ...]) -> None:
    """Add the running shard NUMBER, which has a master at ADDRESS (host:port).

    Its servers need `shard = NUMBER`, and this cluster's name and key. It gets the storage classes,
    snapshot schedules and roles of shard 0. For a known shard this stores its masters' addresses.
    """
    from dfs.volume_moves import retiring

    for address in addresses:
        config.check_address(address, "ADDRESS")
    added = await retiring.add(session.client, number, addresses)
    output.line(f"shard {number} has its masters at {printable(', '.join(added.masters))}")


@command.command("remove")
@in_session
@click.argument("number", type=_NUMBER)
@yes_option
async def remove_command(session: CommandSession, number: int, yes: bool = False) -> None:
    """Take a shard without attached volumes out of the cluster. Its servers keep their data.

    Snapshots lose the volumes that they have there. Shares and comments of its files end.
    """
    from dfs.volume_moves import retiring

    attached = await places.junctions(session.client)
    if all(shard_of(one.root) != number for one in attached):  # otherwise the masters refuse
        warnings = await retiring.warnings(session.client, number)
        await warn_and_ask(warnings, f"Remove shard {number}?", yes=yes)
    await retiring.remove(session.client, number)
    output.line(f"shard {number} is removed: stop its servers")


@command.command("sync")
@in_session
async def sync_command(session: CommandSession) -> int:
    """Give all shards the settings of shard 0, and tell it the addresses of their masters.

    Run it when `dfs status` says that a shard differs.
    """
    outcome, silent, home = Outcome(), SilentShards(session), await session.client.client_in(0)
    for other in await session.client.clients(silent.add):
        with outcome.attempt():
            if other is not home:
                await shards.store_addresses(home, other)
                await shard_settings.copy(home, other)
    return outcome.exit_code() or silent.exit_code()


@command.command("list")
@cluster_options
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def list_command(target: Target, as_json: bool) -> int:
    """Show each shard's region, state, volumes, files, free space and clients.

    The exit code is 4 if a shard has no leader. `dfs top --shard N` shows its load.
    """
    ask = partial(ask_patiently, RealEnv("cli"), timeout_s=min(ASK_TIMEOUT_S, target.timeout_s))
    answers = trio.run(ask_shards, ask, target.settings())
    first = next(iter(answers.values()))
    if best_view(first) is None:
        raise no_master_answers(first)
    output.result([_as_dict(*one) for one in answers.items()], table(answers), as_json)
    return exit_for_answers(sum(not leader_among(one) for one in answers.values()), len(answers))


def table(answers: ByShard) -> list[str]:
    """Return a line for each shard."""
    rows = [["shard", "region", "state", "volumes", "files", "free", "sessions", "leader"]]
    for found in (_as_dict(*one) for one in answers.items()):
        free = found["free_bytes"]
        found["free"] = None if free is None else output.human_bytes(free)
        cells = (found[column] for column in rows[0])
        rows.append(["-" if cell is None else printable(str(cell)) for cell in cells])
    return output.table(rows, right=frozenset({0, 3, 4, 5, 6}))


def _as_dict(number: int, answers: Sequence[Answer]) -> dict[str, Any]:
    view, leader = best_view(answers), leader_among(answers)
    shard: ShardStatus | None = view.shard if view else None
    return {
        "shard": number,
        "region": (shard.region or None) if shard else None,
        "state": judge_shard(answers).state.word,
        "volumes": shard.volumes if shard else None,
        "files": view.inodes if view else None,
        "free_bytes": view.fits_bytes if view else None,
        "sessions": view.sessions if view else None,
        "leader": leader.address if leader else None,
        "masters": [answer.address for answer in answers],
    }
