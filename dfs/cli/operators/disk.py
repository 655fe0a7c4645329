"""`dfs disk`: lists the chunkservers' disks, starts or ends a drain, accepts a new disk."""

import click

from dfs.admin.chunkservers import disk_as_dict, disk_table, find, find_disk
from dfs.admin.overview import change, look
from dfs.cli import output
from dfs.cli.numbers import ID
from dfs.cli.operators.drain import Drained, drain
from dfs.cli.target import CommandSession, all_shards_option, in_each_shard, in_shard
from dfs.messages.cluster import AcceptDisk, ServerMode, SetServerMode

_server = click.argument("server", type=ID)
_path = click.argument("path")


@click.group("disk")
def command() -> None:
    """List the chunkservers' disks (their data directories), drain one, accept a new one."""


@command.command("list")
@in_each_shard
@all_shards_option
@click.argument("server", type=ID, required=False)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
async def list_command(session: CommandSession, server: int | None, as_json: bool) -> None:
    """Show the disks of all chunkservers, or of one: state, chunks, space, what is wrong.

    States: in service; draining, then drained; FAILED; MISSING. A dead chunkserver's disks are not
    known.
    """
    servers = (await look(session)).servers
    if server is not None:
        servers = (find(servers, server),)
    disks = [{"server": s.id, **disk_as_dict(d)} for s in servers for d in s.disks]
    output.result(disks, disk_table(servers), as_json)


@command.command("drain")
@in_shard
@_server
@_path
@click.option("--wait", is_flag=True, help="Return when it is empty, showing progress.")
async def drain_command(session: CommandSession, server: int, path: str, wait: bool) -> int:
    """Move all chunks from the disk PATH of chunkserver SERVER; it gets no new ones.

    They go to the server's other disks if these have free space, and otherwise to other servers.
    PATH as `dfs disk list` shows it. With --wait, Ctrl-C ends the waiting and not the drain.
    """
    disk = find_disk(find((await look(session)).servers, server), path)
    return await drain(session, Drained(server, disk.path), disk.replicas, wait=wait)


@command.command("back")
@in_shard
@_server
@_path
async def back_command(session: CommandSession, server: int, path: str) -> None:
    """Put the disk PATH of chunkserver SERVER in service again."""
    disk = find_disk(find((await look(session)).servers, server), path)
    await change(session, SetServerMode(server, ServerMode.IN_SERVICE, disk.path))
    failed = "" if disk.healthy else ", but it has failed and is not used"
    output.line(f"disk {disk.path} of chunkserver {server} is in service{failed}")


@command.command("accept")
@in_shard
@_server
@_path
async def accept_command(session: CommandSession, server: int, path: str) -> None:
    """Use the empty directory PATH of chunkserver SERVER in place of a missing disk.

    Check first that the new disk is mounted there. Otherwise the disk below is filled.
    """
    disk = find_disk(find((await look(session)).servers, server), path)
    name = f"disk {disk.path} of chunkserver {server}"
    if disk.report is None or not disk.report.missing:
        output.line(f"{name} is not missing: {disk.state}")
        return
    await session.client.cluster_call(AcceptDisk(server, disk.path))
    output.line(f"{name} is in service")
