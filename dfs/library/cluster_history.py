"""Trash, versions, snapshots and changes for the cluster's backend, in the library's records."""

import errno
import os
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Literal

from dfs.client import feed, versions
from dfs.client.restore import Restore
from dfs.client.trash import LostPath, TrashCan
from dfs.client.tree import Tree, naming
from dfs.client.versions import Frozen
from dfs.errors import Code, Failure, os_failure, quoted
from dfs.files import encrypted, from_snapshot
from dfs.files.identities import IdentityFinder
from dfs.files.metadata import apply_metadata, keep_own_key, read_metadata
from dfs.files.user_files import Files
from dfs.library import records
from dfs.library.access import Access
from dfs.library.cluster_side import files_of, node_of
from dfs.library.records import Change, Stat, Version, kind
from dfs.library.sides import Node
from dfs.messages.common import ROOT, Attributes
from dfs.messages.snapshots import Snapshot
from dfs.rules.namespace import acls, snapshot_inodes
from dfs.rules.namespace.copies import PRESERVED

Earlier = LostPath | Frozen
HOW: tuple[Literal["removed", "replaced", "emptied"], ...] = ("removed", "replaced", "emptied")
_OF_DIRECTORIES = PRESERVED._replace(xattrs=(*PRESERVED.xattrs, encrypted.RECORD))
_STAT_FIELDS = attrgetter(*Stat._fields[:-1])


def stat_of(attributes: Attributes) -> Stat:
    """Convert an inode."""
    return Stat(*_STAT_FIELDS(attributes))


def snapshot_of(snapshot: Snapshot) -> records.Snapshot:
    """Convert a snapshot."""
    name = os.fsdecode(snapshot.name)
    return records.Snapshot(name, f"/{snapshot_inodes.NAME.decode()}/{name}", snapshot.taken_ns)


def version_of(path: bytes, one: Earlier) -> Version:
    """Convert a lost name, or a file of a snapshot."""
    if isinstance(one, LostPath):
        lost = one.lost
        what = lost.id, HOW[lost.how], kind(lost.mode), lost.size_bytes, lost.mtime_ns
        return Version(os.fsdecode(one.path), *what, lost.lost_ns, lost.ends_ns, lost.uid)
    file, id = one.attributes, f"@{os.fsdecode(one.snapshot.name)}"
    then = kind(file.mode), file.size_bytes, file.mtime_ns, one.snapshot.taken_ns
    return Version(os.fsdecode(path), id, "snapshot", *then)


class ClusterFeed:
    """A `backend.Feed`."""

    def __init__(self, follower: feed.Follower, since: feed.Cursor | feed.Positions | None) -> None:
        self._follower, self._since, self.cursor = follower, since, ""

    async def more(self, *, waits: bool = False) -> list[Change]:
        follower = self._follower
        if self.cursor:
            found = await follower.more(waits=waits)
        else:
            found = [one async for one in follower.begin(self._since)]
        self.cursor = feed.positions_text(follower.positions)
        return list(map(change_of, found))


def change_of(change: feed.Change) -> Change:
    """Convert a change."""
    found = None if change.attributes is None else stat_of(change.attributes)
    return Change(os.fsdecode(change.path), change.parent, change.inode, found)


async def restore(session: Access, path: bytes, id: int | str | None) -> None:
    """Bring back a version, or what was last removed at the path. Raises if names are missing."""
    if isinstance(id, str):
        await restore_frozen(session, path, os.fsencode(id[1:]))
    elif id is not None:
        await _restore_lost(session, path, id)
    elif missing := (await Restore(session.client, session.caller).path(path)).missing:
        text = f"{len(missing)} names are not back, among them {quoted(min(missing))}"
        raise Failure(Code.ERRNO, f"{text}; `dfs trash restore` says why")


async def all_versions(session: Access, path: bytes) -> list[Earlier]:
    """Return the versions that the user may see, the newest first."""
    found = list[Earlier](await versions.in_snapshots(session.client, session.caller, path))
    try:
        found += await TrashCan(session.client, session.caller).versions(path)
    except Failure as failure:  # snapshots may have what is gone, or closed to the user, by now
        if not found or failure.errno not in (errno.ENOENT, errno.EACCES):
            raise
    return sorted(found, key=lambda one: -version_of(path, one).lost_ns)


async def _restore_lost(session: Access, path: bytes, id: int) -> None:
    can = TrashCan(session.client, session.caller)
    for one in await can.versions(path):
        if one.lost.id == id:
            place = await Restore(session.client, session.caller).place_for(one)
            with naming(path):
                await files_of(session).s3_rules.check_removal(place.parent, place.name)
            await can.bring_back(one, place, replaces=True)
            return
    raise os_failure(errno.ENOENT, f"{quoted(path)}: version {id}")


async def restore_frozen(
    session: Access, path: bytes, snapshot: bytes, warn: Callable[[Node], None] = lambda _: None
) -> None:
    """Clone the file from that snapshot. If there is a file now, its owner and permissions stay."""
    from dfs.gateway.s3.store.record import of_restored

    frozen = await _frozen(session, path, snapshot)
    files = files_of(session)
    await _make_parents(session, files, frozen.snapshot, path)
    place, like = await session.tree.place(path), node_of(path, frozen.attributes)

    async def as_new(inode: int) -> None:
        warn(like)
        original = await read_metadata(
            files, frozen.attributes, PRESERVED._replace(xattrs=acls.NAMES)
        )
        await apply_metadata(files, inode, original, PRESERVED)

    with naming(path):
        where = place.parent, place.name
        sessions = (await session.client.client_of(place.parent)).shared.sessions
        record = partial(of_restored, promotions=sessions.promotions)
        await from_snapshot.restore(files, frozen.attributes, *where, record, as_new)


async def _make_parents(session: Access, files: Files, snapshot: Snapshot, path: bytes) -> None:
    """Make the directories above a path that are gone, as the snapshot has them."""
    above = path.rstrip(b"/").rpartition(b"/")[0]
    if not above or await session.tree.find_or_none(above) is not None:
        return
    await _make_parents(session, files, snapshot, above)
    past = Tree(session.client, session.caller, snapshot.root)
    then = await past.find(above)
    place = await session.tree.place(above)
    with naming(above):
        made = await files.make_directory(place.parent, place.name, 0o700)
        await keep_own_key(files.client, then, (await past.end(above)).parent, made)
        original = await read_metadata(files.as_user(ROOT), then, _OF_DIRECTORIES)
        await apply_metadata(files, made.inode, original, _OF_DIRECTORIES)
        await IdentityFinder(files.client).revive(then.inode, made.inode, place.parent)


async def _frozen(session: Access, path: bytes, name: bytes) -> Frozen:
    client, caller = session.client, session.caller
    trails = await versions.trails_of(client, caller, path)
    for snapshot in await versions.open_to(client, caller):
        if snapshot.name == name and (
            found := await versions.in_snapshot(client, caller, snapshot, path, trails)
        ):
            return found
    raise os_failure(errno.ENOENT, f"{quoted(path)}: version @{quoted(name)}")
