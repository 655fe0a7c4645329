"""`dfs disk`: lists the chunkservers' disks, starts or ends a drain, accepts a new disk."""

from __future__ import annotations

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.numbers import ID
from dfs.cli.target import CommandSession, Target, cluster_options

_server = click.argument("server", type=ID)
_path = click.argument("path")


@click.group("disk")
def command() -> None:
    """List the chunkservers' disks (their data directories), drain one, accept a new one."""


@command.command("list")
@cluster_options
@click.argument("server", type=ID, required=False)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def list_command(target: Target, server: int | None, as_json: bool) -> int:
    """Show the disks of all chunkservers, or of one: state, chunks, space, what is wrong.

    States: in service; draining, then drained; FAILED; MISSING. A dead chunkserver's disks are not
    known.
    """

    async def work(session: CommandSession) -> int:
        from dfs.admin.chunkservers import disk_as_dict, disk_table, find
        from dfs.cli.operators.overview import look

        servers = (await look(session)).servers
        if server is not None:
            servers = (find(servers, server),)
        if as_json:
            shown = [{"server": s.id, **disk_as_dict(d)} for s in servers for d in s.disks]
            output.emit_json(shown)
        else:
            output.lines(disk_table(servers))
        return Exit.OK

    return target.run(work)


@command.command("drain")
@cluster_options
@_server
@_path
@click.option("--wait", is_flag=True, help="Return when it is empty, showing progress.")
def drain_command(target: Target, server: int, path: str, wait: bool) -> int:
    """Move all chunks from the disk PATH of chunkserver SERVER; it gets no new ones.

    They go to the server's other disks if these have free space, and otherwise to other servers.
    PATH as `dfs disk list` shows it. With --wait, Ctrl-C ends the waiting and not the drain.
    """

    async def work(session: CommandSession) -> int:
        from dfs.admin.chunkservers import find, find_disk
        from dfs.cli.operators.drain import Drained, drain
        from dfs.cli.operators.overview import look

        disk = find_disk(find((await look(session)).servers, server), path)
        return await drain(session, Drained(server, disk.path), disk.replicas, wait=wait)

    return target.run(work)


@command.command("back")
@cluster_options
@_server
@_path
def back_command(target: Target, server: int, path: str) -> int:
    """Put the disk PATH of chunkserver SERVER in service again."""

    async def work(session: CommandSession) -> int:
        from dfs.admin.chunkservers import find, find_disk
        from dfs.cli.operators.overview import change, look
        from dfs.messages.cluster import ServerMode, SetServerMode

        disk = find_disk(find((await look(session)).servers, server), path)
        await change(session, SetServerMode(server, ServerMode.IN_SERVICE, disk.path))
        failed = "" if disk.healthy else ", but it has failed and is not used"
        output.line(f"disk {disk.path} of chunkserver {server} is in service{failed}")
        return Exit.OK

    return target.run(work)


@command.command("accept")
@cluster_options
@_server
@_path
def accept_command(target: Target, server: int, path: str) -> int:
    """Use the empty directory PATH of chunkserver SERVER in place of a missing disk.

    Check first that the new disk is mounted there. Otherwise the disk below is filled.
    """

    async def work(session: CommandSession) -> int:
        from dfs.admin.chunkservers import find, find_disk
        from dfs.cli.operators.overview import ask, look
        from dfs.messages.cluster import AcceptDisk

        disk = find_disk(find((await look(session)).servers, server), path)
        name = f"disk {disk.path} of chunkserver {server}"
        if disk.report is None or not disk.report.missing:
            output.line(f"{name} is not missing: {disk.state}")
            return Exit.OK
        await ask(session, AcceptDisk(server, disk.path))
        output.line(f"{name} is in service")
        return Exit.OK

    return target.run(work)
