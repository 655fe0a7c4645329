"""`dfs master`: runs one master, and administers the group of masters.

`run` is the master process itself. The other commands are clients of the leader.
"""

import sys

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import COUNT, ID
from dfs.cli.target import (
    CommandSession,
    Target,
    all_shards_option,
    each_shard_options,
    in_each_shard,
    in_shard,
    shard_options,
)
from dfs.config import Master, load
from dfs.errors import Failure
from dfs.messages.cluster import (
    CATCHING_UP,
    AddMaster,
    ClusterStatus,
    CreateSnapshot,
    GetClusterStatus,
    RemoveMaster,
    TransferLeadership,
)
from dfs.net.rpc.codec import Message

ASK_AGAIN_S = 5.0  # interval of requests while a new master catches up


def preload() -> None:
    """Import the modules that `run` needs."""
    from dfs.runtime import real  # noqa: F401
    from master import server  # noqa: F401


@click.group()
def master() -> None:
    """Run a master, or change the group of masters."""


@master.command()
@click.option("--config", "config_path", required=True, help="This master's TOML file.")
@click.option("--verbose", is_flag=True, help="Log debug lines too.")
@click.option("--log-format", type=click.Choice(["text", "json"]), help="In place of the file's.")
def run(config_path: str, verbose: bool, log_format: str | None) -> None:
    """Run one master in the foreground until SIGTERM.

    SIGHUP makes it reload its configuration and reopen its log file.
    """
    from dfs.daemon.process import run_server
    from master import server

    sys.exit(run_server(Master, server.run, config_path, verbose=verbose, log_format=log_format))


@master.command("list")
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
@in_each_shard
@all_shards_option
async def list_masters(session: CommandSession, as_json: bool) -> None:
    """Show the members of the group, as the leader sees them."""
    status = await session.client.cluster_call(GetClusterStatus(), ClusterStatus)
    rows = [("id", "address", "role", "reachable", "version")]
    for member in status.masters:
        reachable = "yes" if member.reachable else "no"
        version = member.version or "-"
        rows.append((str(member.id), member.address, member.state, reachable, version))
    output.result(status.masters, output.table(rows), as_json)


@master.command()
@click.argument("id", type=ID)
@click.argument("address")
@in_shard
async def add(session: CommandSession, id: int, address: str) -> None:
    """Add the running master ID at ADDRESS (host:port) to the group.

    Start it first, on an empty data directory, under an id that was never used before. It fetches
    the whole state before it counts, which is waited for. Afterwards name it in the `masters` of
    client.toml and of the chunkservers' files.

    If master ID is a member already, ADDRESS becomes the one at which it is registered. It keeps
    its data.
    """
    clock, announced, patience_s = session.env.clock, False, session.settings.limits.retry_for_s
    until = clock.monotonic() + patience_s
    while True:
        try:
            await session.client.cluster_call(AddMaster(id, address), retry_for_s=ASK_AGAIN_S)
        except Failure as failure:
            catches_up = failure.detail == CATCHING_UP
            if catches_up:  # which may take hours
                until = clock.monotonic() + patience_s
            elif not (failure.retryable and clock.monotonic() < until):
                raise
            if catches_up and not announced:
                output.remark(f"master {id} is fetching the state; it is added once it has it")
            announced = announced or catches_up
        else:
            click.echo(f"master {id} at {address} is a member")
            if session.client.shard:
                output.remark("`dfs shard sync` tells shard 0, and so the clients")
            return


@master.command()
@click.argument("id", type=ID)
@shard_options
def remove(target: Target, id: int) -> int:
    """Take master ID out of the group; its id is never used again."""
    return _ask(target, RemoveMaster(id), f"master {id} removed")


@master.command()
@click.argument("id", type=COUNT, default=0)
@shard_options
def transfer(target: Target, id: int) -> int:
    """Hand leadership to master ID, or to the most up-to-date other one."""
    return _ask(target, TransferLeadership(id), "leadership handed over")


@master.command()
@each_shard_options
def compact(target: Target) -> int:
    """Have the leader write its state to disk and shorten its log."""
    return _ask(target, CreateSnapshot(), "log shortened")


@master.command()
@click.option("--config", "config_path", required=True, help="This master's TOML file.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def recover(config_path: str, yes: bool) -> int:
    """Make this stopped master a cluster of its own, when all others are lost for ever.

    Use this only if the remaining masters are no majority, and the others' disks will not come
    back. What a majority committed without this master is LOST, which may include acknowledged
    changes. The masters of the old group are refused from then on. The old state is kept beside the
    new one. If you can, start the other masters instead.
    """
    import trio

    from dfs.runtime.real import RealEnv
    from master.backup import refounding, survivor

    config, env = load(Master, config_path), RealEnv("recover")
    trio.run(survivor.check_alone, env, config)
    if not yes:
        refusal = "recover may lose what only the others had: add --yes."
        output.confirm(survivor.QUESTION.format(id=config.id), refusal)
    founded = trio.run(refounding.recover, env, config)
    click.echo(survivor.report(config_path, founded), err=True)
    return Exit.OK


def _ask(target: Target, message: Message, announced: str) -> int:
    target.run(lambda session: session.client.cluster_call(message))
    click.echo(announced)
    return Exit.OK
