"""What a principal may see of the trash and of snapshots: the earlier files of a name in a folder.

It takes a right to read the folder, as it is now. A share counts only if it allows changes: to show
a folder is not to show what was removed from it. Contents are for those who may read the file.

A share shows nothing that was lost before it began, or outside of what is shared: neither versions
that a file has brought along, nor the trash of a folder from before it was moved in.
"""

import errno
import stat
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass
from functools import partial
from posixpath import splitext

from msgspec.structs import replace

from dfs.client import Client, OpenFile, origin, past, versions
from dfs.client.paging import Pages
from dfs.client.tree import require
from dfs.errors import NO_SNAPSHOT, Failure, ignoring, os_failure
from dfs.files.identities import IdentityFinder
from dfs.files.user_files import is_errno, stamp_of
from dfs.gateway.common.rights import Node, Right, first_allowed
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.names import GetNames, Names
from dfs.messages.snapshots import Snapshot
from dfs.messages.trash import BringBack, How, ListLost, LostName, LostNames, ShowLost
from dfs.rules.namespace import saves
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ, may, owns
from dfs.rules.namespace.program_names import document_of
from dfs.rules.namespace.saves import GAP_NS
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import in_slot, present_of, slot_of
from dfs.runtime import Env

OPENINGS = 10  # attempts, because the leader may be moving the file to the trash
AGAIN_S = 0.1
CLOCKS_DIFFER_NS = 10**7  # a birth time and the time of a loss may come from two machines


@dataclass(frozen=True, slots=True)
class InTrash:
    """A lost file. `holder` has the record: the folder, or the file that was emptied."""

    name: bytes
    holder: int
    lost: LostName

    @property
    def inode(self) -> int:
        return self.lost.inode


@dataclass(frozen=True, slots=True)
class InSnapshot:
    """A file as a snapshot has it."""

    name: bytes
    snapshot: Snapshot
    attributes: Attributes

    @property
    def inode(self) -> int:
        return self.attributes.inode


Version = InTrash | InSnapshot


def right_to_history(folder: Node) -> Right | None:
    """Return a right that shows the folder's earlier files, or None."""
    return next(iter(_rights_to_history(folder)), None)


def _rights_to_history(folder: Node) -> list[Right]:
    usable = (right for right in folder.rights if right.may_change or not right.share_id)
    able = (one for one in usable if may(folder.attributes, one.caller, READ | EXECUTE))
    return sorted(able, key=lambda one: one.since_ns)


def _of_other_files(lost: Sequence[LostName], file: Attributes) -> set[int]:
    """Return the inodes, of all that a name has lost, which are no versions of its present file."""
    others = {one.inode for one in lost if one.has_moved_on}
    own_born_ns = file.btime_ns  # of the oldest version so far
    other_born_ns: int | None = None  # the same, while passing the versions of a deleted file
    for one in reversed(lost):
        if one.has_moved_on:
            continue
        is_deleted = one.is_deleted or (
            one.how == How.REMOVED and own_born_ns > one.lost_ns + GAP_NS
        )
        # Before a deleted file come its own versions, unless ours was restored after it.
        is_ours = (
            other_born_ns is None or own_born_ns <= one.lost_ns + CLOCKS_DIFFER_NS < other_born_ns
        )
        if is_deleted or not is_ours:
            others.add(one.inode)
            other_born_ns = one.born_ns
        else:
            own_born_ns, other_born_ns = one.born_ns, None
    return others


def _may_be_step_of_save(last: bytes, name: bytes) -> bool:
    """Whether a save of `name` may have lost the old file as `last`.

    The backup name of another document, such as `b.txt~` for `a.txt`, shows a rename.
    """
    original = document_of(last) or splitext(last)[0]
    ending = splitext(name)[1]
    if last != name and original != name and ending and original.endswith(ending):
        return False
    return last == name or saves.is_temporary(last) or saves.may_be_backup(last, name)


class History:
    """The earlier files of one folder. Raises ENOTDIR and EACCES when it is made."""

    def __init__(self, env: Env, client: Client, folder: Node) -> None:
        if not folder.is_folder:
            raise os_failure(errno.ENOTDIR)
        right = right_to_history(folder)
        if right is None:
            raise os_failure(errno.EACCES)
        self._env, self._client, self._right = env, client, right
        self.folder, self.caller = folder, right.caller
        self._since_ns: int | None = None
        self._is_unlimited = (
            not right.share_id and right.top == client.root_inode
        )  # as a token may be

    async def lost(self) -> AsyncGenerator[InTrash]:
        """Yield all that the folder has lost, by name."""
        folder = self.folder.inode
        ask = partial(self._listed, folder, None)
        async for page in Pages(ask, b"", lambda _, page: None if page.complete else page.after):
            for lost in page.lost:
                yield InTrash(lost.name, folder, lost)

    async def since_ns(self) -> int:
        """Return from when on losses may be seen, as far as the folder's leader cannot tell."""
        if self._since_ns is None:
            self._since_ns = max(self._right.since_ns, await self._volume_arrived_ns())
        return self._since_ns

    async def _volume_arrived_ns(self) -> int:
        """Only shard 0 knows when a volume of another shard has come below a shared folder."""
        shared, steps = self._right.shared_inode, self.folder.ancestry
        if not self._right.share_id or shard_of(shared) == shard_of(self.folder.inode):
            return 0
        depth = next(at for at, step in enumerate(steps) if shard_of(step.attributes.inode))
        home, above, root = self._client.first_client, steps[depth - 1].attributes, steps[depth]
        junction = await home.lookup(above.inode, root.name)
        if junction.rdev != root.attributes.inode:  # it has been renamed meanwhile
            raise os_failure(errno.ENOENT)
        asked = ListLost(above.inode, ROOT, root.name, below=shared, place=junction.inode)
        return max(junction.btime_ns, (await home.cluster_call(asked, LostNames)).arrived_ns)

    async def _listed(self, holder: int, name: bytes | None, after: bytes = b"") -> LostNames:
        right, since_ns = self._right, await self.since_ns()
        asked = ListLost(holder, self.caller, name, after, moved=self._is_unlimited)
        asked = replace(asked, place=self.folder.inode)
        if right.share_id:
            asked = replace(asked, below=right.shared_inode, since_ns=since_ns)
        page = await self._client.cluster_call(asked, LostNames)
        return LostNames(
            tuple(one for one in page.lost if one.lost_ns >= since_ns), page.complete, page.after
        )

    def limited(self, asked: BringBack) -> BringBack:
        """Return the request so that a folder comes back without what the principal may not see."""
        right = self._right
        return (
            replace(asked, below=right.shared_inode, since_ns=max(asked.since_ns, right.since_ns))
            if right.share_id
            else asked
        )

    async def in_trash(self, name: bytes) -> list[InTrash]:
        """Return the lost files of a name, and the contents that any of its files has lost."""
        now = await self._entry(self.folder.inode, name)
        found = await self._records(self.folder.inode, name, name)
        files = [one.lost.inode for one in found if stat.S_ISREG(one.lost.mode)]
        for file in dict.fromkeys(files if now is None else [*files, now.inode]):
            found += await self._records(file, b"", name)
        return found

    async def in_snapshots(self, name: bytes) -> list[InSnapshot]:
        """Return the name's files but the present one, each from its newest snapshot."""
        now = await self._entry(self.folder.inode, name)
        seen, found = {None if now is None else stamp_of(now)}, []
        for snapshot in await versions.open_to(self._client, self.caller):
            if (one := await self._in(snapshot, name)) is None:
                continue
            state = present_of(one.attributes.inode), one.attributes.data_version
            if state not in seen:
                seen.add(state)
                found.append(one)
        return found

    async def of_file(self, name: bytes, file: Attributes) -> list[Version]:
        """Return the versions of a name's present file, without other files of that name."""
        in_trash = await self.in_trash(name)
        of_name = [one.lost for one in in_trash if one.holder == self.folder.inode]
        others = _of_other_files(of_name, file) - {file.inode}
        found: list[Version] = [
            one for one in in_trash if others.isdisjoint((one.lost.inode, one.holder))
        ]
        own = {file.inode, *(one.inode for one in of_name)} - others
        others_until_ns = max((one.lost_ns for one in of_name if one.inode in others), default=0)
        for frozen in await self.in_snapshots(name):
            is_later = frozen.snapshot.taken_ns > others_until_ns
            is_known = present_of(frozen.attributes.inode) in own
            if is_known or (is_later and await self._may_be_version(frozen, file)):
                found.append(frozen)
        return found

    async def _may_be_version(self, frozen: InSnapshot, file: Attributes) -> bool:
        inodes = frozen.attributes.inode, file.inode
        then, now = await IdentityFinder(self._client).of_versions(inodes)
        if then.number:
            return then.number == now.number
        inode = present_of(frozen.attributes.inode)
        if not await self._was_in_folder(frozen) or await self._has_name(inode):
            return False
        if await self._was_lost_elsewhere(inode, frozen.name):
            return False
        return not await self._was_renamed(frozen)

    async def _was_renamed(self, frozen: InSnapshot) -> bool:
        """Whether a later snapshot has the file, but not under that name."""
        inode, folder = present_of(frozen.inode), present_of(self.folder.inode)
        for snapshot in reversed(await versions.open_to(self._client, self.caller)):
            if snapshot.taken_ns <= frozen.snapshot.taken_ns:
                continue
            try:
                later = await self._client.in_snapshot(snapshot.root, inode)
                is_named = await self._has_name(later)
            except Failure as failure:
                if is_errno(failure, errno.ENOENT, errno.ESTALE) or failure.detail == NO_SNAPSHOT:
                    return False
                raise
            if not is_named:
                return False
            there = await self._entry(in_slot(slot_of(later), folder), frozen.name)
            if there is None or there.inode != later:
                return True
        return False

    async def _was_in_folder(self, frozen: InSnapshot) -> bool:
        """False if the path led to another folder then, as before a volume has moved.

        This folder's trash then says nothing about the file.
        """
        inode, folder = frozen.attributes.inode, present_of(self.folder.inode)
        if shard_of(inode) != shard_of(folder):
            return False
        then = await self._entry(in_slot(slot_of(inode), folder), frozen.name)
        return then is not None and then.inode == inode

    async def _was_lost_elsewhere(self, inode: int, name: bytes) -> bool:
        """Whether the trash shows that a file was renamed before it was replaced or removed."""
        lost = await self._client.cluster_call(GetNames(inode, lost=True), Names)
        places = [(folder, last) for folder, last in lost.names if last]
        here = [last for folder, last in places if folder == self.folder.inode]
        return bool(places) and not any(_may_be_step_of_save(last, name) for last in here)

    async def _has_name(self, inode: int) -> bool:
        with ignoring(errno.ENOENT):
            return (await self._client.attributes(inode)).nlink > 0
        return False

    async def find(self, name: bytes, number: int, *, in_snapshot: bool) -> Version:
        """Return the version with that id in the trash, or in the snapshot with that number."""
        found: Version | None = None
        if in_snapshot:
            for snapshot in await versions.open_to(self._client, self.caller):
                if snapshot.number == number:
                    found = await self._in(snapshot, name)
        else:
            found = next((one for one in await self.in_trash(name) if one.lost.id == number), None)
        if found is None:
            raise os_failure(errno.ENOENT)
        await self._require_present_file(found)
        return found

    async def _require_present_file(self, version: Version) -> None:
        """A version keeps its old mode. Raise EACCES if its file has since become private.

        One that has moved on with its file is here only for its replacer and the folder's owner.
        """
        callers = [right.caller for right in _rights_to_history(self.folder)]
        if isinstance(version, InTrash) and version.lost.has_moved_on:
            uids = {self.folder.attributes.uid, version.lost.uid}
            if not any(caller.uid in uids and caller.actor is None for caller in callers):
                raise os_failure(errno.EACCES)
            return
        now = await self._entry(self.folder.inode, version.name)
        if now is None or any(may(now, one, READ) or owns(now, one) for one in callers):
            return
        if any(one.inode == version.inode for one in await self.of_file(version.name, now)):
            raise os_failure(errno.EACCES)

    async def open(self, version: Version) -> tuple[Credentials, OpenFile]:
        """Open a version for reading, on behalf of the first user who may. Returns that user, too.

        Raises EISDIR, EOPNOTSUPP, EACCES, ENOENT.
        """

        async def attempt(right: Right) -> tuple[Credentials, OpenFile]:
            history = History(self._env, self._client, Node(self.folder.ancestry, (right,)))
            return right.caller, await history._open(version)

        reader, file = await first_allowed(_rights_to_history(self.folder), attempt)
        origin.note_read_of_version(file.inode, self.folder.inode, version.name)
        return reader, file

    async def _open(self, version: Version) -> OpenFile:
        if isinstance(version, InSnapshot):
            if await self._in(version.snapshot, version.name) is None:
                raise os_failure(errno.EACCES)
            found = await past.as_now(self._client, self.caller, version.attributes)
            require(found, self.caller, READ, b"")
            return await self._client.open_file(version.attributes.inode, self.caller, write=False)
        if not stat.S_ISREG(version.lost.mode):
            raise os_failure(errno.EISDIR if stat.S_ISDIR(version.lost.mode) else errno.EOPNOTSUPP)
        asked = ShowLost(version.holder, version.lost.name, version.lost.id, self.caller)
        for _ in range(OPENINGS):
            await self._client.cluster_call(asked)
            with ignoring(errno.ENOENT):
                return await self._client.open_file(version.lost.inode, self.caller, write=False)
            await self._env.clock.sleep(AGAIN_S)
        raise os_failure(errno.EBUSY)

    async def _records(self, holder: int, under: bytes, name: bytes) -> list[InTrash]:
        try:
            page = await self._listed(holder, under)
        except Failure as failure:
            if under or not is_errno(failure, errno.EACCES, errno.ENOENT):
                raise
            return []
        return [InTrash(name, holder, lost) for lost in page.lost]

    async def _in(self, snapshot: Snapshot, name: bytes) -> InSnapshot | None:
        """The regular file at the same path, or else the present one under an earlier path."""
        if snapshot.taken_ns < self._right.since_ns:
            return None
        found = await self._at_path(snapshot, name)
        now = await self._entry(self.folder.inode, name)
        if found is not None or now is None:
            return found
        trails = [versions.Trail(now.inode), versions.Trail(self.folder.inode, name)]
        top = 0 if self._is_unlimited else self._right.top
        then = await versions.by_trails(self._client, self.caller, snapshot, trails, top)
        return None if then is None else InSnapshot(name, snapshot, then.attributes)

    async def _at_path(self, snapshot: Snapshot, name: bytes) -> InSnapshot | None:
        """The regular file at the same path, if the same right reached it then."""
        at, passed = await self._client.attributes(snapshot.root), []
        for step in (*(step.name for step in self.folder.ancestry[1:]), name):
            passed.append(present_of(at.inode))
            is_open = stat.S_ISDIR(at.mode) and may(at, self.caller, EXECUTE)
            found = await self._entry(at.inode, step) if is_open else None
            if found is None:
                return None
            at = await past.found_in(self._client, self.caller, at.inode, step, found)
        is_reached = self._right.top in passed and stat.S_ISREG(at.mode)
        return InSnapshot(name, snapshot, at) if is_reached else None

    async def _entry(self, directory: int, name: bytes) -> Attributes | None:
        try:
            return None if name.startswith(HIDDEN) else await self._client.lookup(directory, name)
        except Failure as failure:
            if is_errno(failure, errno.ENOENT, errno.ESTALE) or failure.detail == NO_SNAPSHOT:
                return None
            raise
