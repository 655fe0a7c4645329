"""`dfs node`: lists chunkservers, drains them, sets them to maintenance, and removes them."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import ID
from dfs.cli.output import counted, duration
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.config import units

if TYPE_CHECKING:
    from dfs.admin.chunkservers import Chunkserver
    from dfs.cli.operators.overview import Overview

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
@cluster_options
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def list_command(target: Target, as_json: bool) -> int:
    """Show every chunkserver: its state, what it holds, its space.

    States: in service; draining, then drained; maintenance; DEAD; awaited, by a leader that is new.
    A `?` under chunks: it is dead and the leader does not know.
    """

    async def work(session: CommandSession) -> int:
        from dfs.admin.chunkservers import as_dict, server_table
        from dfs.cli.operators.overview import look

        servers = (await look(session)).servers
        if as_json:
            output.emit_json([as_dict(server) for server in servers])
        else:
            output.lines(server_table(servers))
        return Exit.OK

    return target.run(work)


@command.command("drain")
@cluster_options
@_id
@click.option("--wait", is_flag=True, help="Return when it is empty, showing progress.")
def drain_command(target: Target, id: int, wait: bool) -> int:
    """Move all chunks of chunkserver ID elsewhere; it gets no new ones.

    Every chunk keeps all its copies meanwhile. Ends by `dfs node back ID`, or when the empty server
    is stopped and removed. With --wait, Ctrl-C ends the waiting and not the drain.
    """

    async def work(session: CommandSession) -> int:
        from dfs.admin.chunkservers import find
        from dfs.cli.operators.drain import Drained, drain
        from dfs.cli.operators.overview import look

        view = await look(session)
        server = find(view.servers, id)
        _warn_of_too_few(view, server)
        return await drain(session, Drained(id), server.replicas, wait=wait)

    return target.run(work)


@command.command("maintenance")
@cluster_options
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
def maintenance_command(target: Target, id: int, seconds: float) -> int:
    """Allow chunkserver ID to be down for a while: no repair is started for it.

    It gets no new chunks from now on. When the time is over, or after `dfs node back ID`, it is in
    service again or, if it is not back, dead like any other.
    """

    async def work(session: CommandSession) -> int:
        from dfs.cli.operators.overview import change
        from dfs.messages.cluster import ServerMode, SetServerMode

        await _known(session, id, _warn_of_lacking_copies)
        await change(session, SetServerMode(id, ServerMode.MAINTENANCE, "", seconds))
        how_long = f"for {duration(seconds)}" if seconds else "until it is taken back"
        output.line(f"chunkserver {id} is in maintenance {how_long}; `dfs node back {id}` ends it")
        return Exit.OK

    return target.run(work)


@command.command("back")
@cluster_options
@_id
def back_command(target: Target, id: int) -> int:
    """Put chunkserver ID in service again, after a drain or maintenance."""

    async def work(session: CommandSession) -> int:
        from dfs.cli.operators.overview import change
        from dfs.messages.cluster import ServerMode, SetServerMode

        server = await _known(session, id)
        await change(session, SetServerMode(id, ServerMode.IN_SERVICE))
        dead = "" if server.alive else ", but it is not alive: start it"
        output.line(f"chunkserver {id} is in service{dead}")
        return Exit.OK

    return target.run(work)


@command.command("remove")
@cluster_options
@_id
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def remove_command(target: Target, id: int, yes: bool) -> int:
    """Remove the dead and empty chunkserver ID from the registry.

    Refused while it is alive or any chunk still has a copy there: drain it, then stop it.
    """
    if not yes:
        _confirm(target, id)

    async def work(session: CommandSession) -> int:
        from dfs.cli.operators.overview import change
        from dfs.messages.cluster import RemoveServer

        await _known(session, id, must_be_removable)
        await change(session, RemoveServer(id))
        output.line(f"chunkserver {id} is removed from the registry")
        return Exit.OK

    return target.run(work)


def _confirm(target: Target, id: int) -> None:
    """Check the server, then ask the user. This is outside the event loop, so that Ctrl-C works."""
    if not sys.stdin.isatty():
        raise click.UsageError("this removes a chunkserver from the registry: add --yes.")
    names = []

    async def look(session: CommandSession) -> int:
        names.append((await _known(session, id, must_be_removable)).name)
        return Exit.OK

    target.run(look)
    click.confirm(f"Remove {names[0]} from the registry?", abort=True, err=True)


async def _known(
    session: CommandSession, id: int, check: Callable[[Overview, Chunkserver], None] | None = None
) -> Chunkserver:
    """Return the server with that id after a check. Raises Failure(CONFIG)."""
    from dfs.admin.chunkservers import find
    from dfs.cli.operators.overview import look

    view = await look(session)
    server = find(view.servers, id)
    if check is not None:
        check(view, server)
    return server


def must_be_removable(_view: Overview, server: Chunkserver) -> None:
    """Raise Failure, usually CONFIG, if the leader would refuse to remove the server."""
    from dfs.errors import Code, Failure

    if server.awaited:
        text = f"the leader is new and waits for {server.name} to register; try again in a moment"
        raise Failure(Code.UNAVAILABLE, text)
    if server.alive:
        text = f"{server.name} is alive: drain and stop it first (silent, it is dead in seconds)"
        raise Failure(Code.CONFIG, text)
    if server.replicas:
        holds = f"still holds {counted(server.replicas, 'chunk')}"
        text = f"{server.name} {holds}: `dfs node drain {server.id} --wait` has them copied"
        raise Failure(Code.CONFIG, text)


def _warn_of_too_few(view: Overview, leaving: Chunkserver) -> None:
    """Warn if the other servers cannot take the replicas, since the drain would never end."""
    rest = sum(s.takes_replicas for s in view.servers if s.id != leaving.id)
    if rest < view.status.copies:
        output.remark(
            f"note: {counted(rest, 'other chunkserver')} in service, and each chunk has "
            f"{view.status.copies} copies: this cannot end before there are more"
        )


def _warn_of_lacking_copies(view: Overview, _server: Chunkserver) -> None:
    lacking = view.status.under_replicated
    if lacking:
        output.remark(
            f"note: {counted(lacking, 'chunk')} with fewer copies than wanted already; before you "
            "stop this one, better wait until `dfs status` says SAFE"
        )
