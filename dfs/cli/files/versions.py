"""`dfs versions`: what a file has contained before, according to the trash and to snapshots."""

from __future__ import annotations

import errno
import os
from typing import Any

import click

from dfs.cli import output
from dfs.cli.exits import Exit
from dfs.cli.files import trash
from dfs.cli.files.cluster_side import node_of, take_over
from dfs.cli.files.transfer import warn_of_set_id_bits
from dfs.cli.numbers import COUNT
from dfs.cli.paths import in_cluster
from dfs.cli.target import CommandSession, Target, cluster_options
from dfs.client import versions
from dfs.client.restore import Restore
from dfs.client.trash import LostPath, TrashCan
from dfs.client.tree import Tree, naming
from dfs.client.versions import Frozen
from dfs.errors import Failure, os_failure, quoted
from dfs.files import encrypted, from_snapshot
from dfs.files.user_files import Files
from dfs.messages.snapshots import Snapshot
from dfs.namespace import acls

Version = LostPath | Frozen
_OF_DIRECTORIES = (b"user.", acls.ACCESS, acls.DEFAULT, encrypted.RECORD)  # extended attributes


def _id(context: click.Context, parameter: click.Parameter, value: str | None) -> int | str | None:
    if value is None or value.startswith("@"):
        return value
    if not value.isdecimal() or len(value) > 19:
        raise click.BadParameter(f"{value!r} is neither a number nor @SNAPSHOT.")
    return int(COUNT.convert(int(value), parameter, context))


@click.command("versions")
@cluster_options
@click.argument("path", metavar="FILE")
@click.option(
    "--restore", "id", callback=_id, metavar="ID", help="Bring it back: a number, or @SNAPSHOT."
)
@click.option("--json", "as_json", is_flag=True, help="As JSON: one array.")
def command(target: Target, path: str, id: int | str | None, as_json: bool) -> int:
    """List the earlier contents of a file, the newest first, and bring one back.

    The trash has a version for each time that the file was removed, replaced or cut to nothing, as
    most programs do when they save. Snapshots also have what was overwritten in place. The present
    file goes to the trash when another version is brought back.
    """

    async def work(session: CommandSession) -> int:
        name = await in_cluster(session, path)
        if id is None:
            _show(name, await all_versions(session, name), as_json=as_json)
        elif isinstance(id, str):
            await restore_frozen(session, name, os.fsencode(id[1:]))
        else:
            await _restore_lost(session, name, id)
        return Exit.OK

    return target.run(work)


async def all_versions(session: CommandSession, path: bytes) -> list[Version]:
    """Return the versions that the user may see, the newest first."""
    found = list[Version](await versions.in_snapshots(session.client, session.caller, path))
    try:
        found += await TrashCan(session.client, session.caller).versions(path)
    except Failure as failure:  # snapshots may have what is gone, or closed to the user, by now
        if not found or failure.errno not in (errno.ENOENT, errno.EACCES):
            raise
    return sorted(found, key=lambda one: -_as_dict(path, one)["lost_ns"])


async def _restore_lost(session: CommandSession, path: bytes, id: int) -> None:
    can = TrashCan(session.client, session.caller)
    for one in await can.versions(path):
        if one.lost.id == id:
            place = await Restore(session.client, session.caller).place_for(one)
            await can.bring_back(one, place, replaces=True)
            return
    raise os_failure(errno.ENOENT, f"{quoted(path)}: version {id}")


async def restore_frozen(session: CommandSession, path: bytes, snapshot: bytes) -> None:
    """Clone the file from that snapshot. If there is a file now, its owner and permissions stay."""
    from dfs.gateway.s3.store.record import of_restored

    frozen = await _frozen(session, path, snapshot)
    files = Files(session.env, session.client, session.caller, session.umask)
    await _make_parents(session, files, frozen.snapshot, path)
    place, like = await session.tree.place(path), node_of(path, frozen.attributes)

    async def as_new(inode: int) -> None:
        warn_of_set_id_bits(like)
        await take_over(session, inode, like, path)
        await from_snapshot.copy_attributes(files, frozen.attributes.inode, inode, (acls.ACCESS,))

    with naming(path):
        where = place.parent, place.name
        await from_snapshot.restore(files, frozen.attributes, *where, of_restored, as_new)


async def _make_parents(
    session: CommandSession, files: Files, snapshot: Snapshot, path: bytes
) -> None:
    """Make the directories above a path that are gone, as the snapshot has them."""
    above = path.rstrip(b"/").rpartition(b"/")[0]
    if not above or await session.tree.find_or_none(above) is not None:
        return
    await _make_parents(session, files, snapshot, above)
    then = await Tree(session.client, session.caller, snapshot.root).find(above)
    place = await session.tree.place(above)
    with naming(above):
        made = await files.make_directory(place.parent, place.name, 0o700)
        await take_over(session, made.inode, node_of(above, then), above)
        await from_snapshot.copy_attributes(files, then.inode, made.inode, _OF_DIRECTORIES)


async def _frozen(session: CommandSession, path: bytes, name: bytes) -> Frozen:
    client, caller = session.client, session.caller
    trails = await versions.trails_of(client, caller, path)
    for snapshot in await versions.open_to(client, caller):
        if snapshot.name == name and (
            found := await versions.in_snapshot(client, caller, snapshot, path, trails)
        ):
            return found
    raise os_failure(errno.ENOENT, f"{quoted(path)}: version @{quoted(name)}")


def _show(path: bytes, found: list[Version], *, as_json: bool) -> None:
    if as_json:
        output.emit_json([_as_dict(path, one) for one in found])
    elif found:
        output.lines(trash.as_table([_as_row(path, one) for one in found]))
    else:
        output.remark("no earlier contents of this file are kept")


def _as_row(path: bytes, one: Version) -> list[str]:
    if isinstance(one, LostPath):
        return trash.as_row(one)
    id, taken = f"@{output.shown(one.snapshot.name)}", output.timestamp(one.snapshot.taken_ns)
    size = output.human_bytes(one.attributes.size_bytes)
    return [id, taken, "snapshot", "-", size, "-", output.shown(path)]


def _as_dict(path: bytes, one: Version) -> dict[str, Any]:
    if isinstance(one, LostPath):
        return trash.as_dict(one)
    return {
        "path": os.fsdecode(path),
        "id": f"@{os.fsdecode(one.snapshot.name)}",
        "how": "snapshot",
        "kind": output.kind(one.attributes.mode),
        "size_bytes": one.attributes.size_bytes,
        "mtime_ns": one.attributes.mtime_ns,
        "lost_ns": one.snapshot.taken_ns,
        "ends_ns": None,
        "uid": None,
    }
