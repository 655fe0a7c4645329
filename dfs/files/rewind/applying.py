"""Carries out a checked plan, in an order in which each step is possible.

A refused step becomes its node's `problem`, and the others go on. Any other failure ends the work.
Every state in between is one from which a new plan leads to the same end. Permissions are narrowed
before old contents return, and widened last (R9).
"""

import errno
import stat
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.files.identities import IdentityFinder
from dfs.files.leftovers import PAGE, Leftovers, session_of
from dfs.files.rewind.batches import in_parallel
from dfs.files.rewind.contents import Restorer
from dfs.files.rewind.failures import DependencyError, reason_of
from dfs.files.rewind.nodes import Node, Place, Reason, permissions_differ
from dfs.files.rewind.readers import Readers, behind
from dfs.files.trees import Progress
from dfs.files.user_files import Files, is_errno, stamp_of
from dfs.messages.common import Attributes
from dfs.messages.operations import Keep, RemoveDirectory, SetAttributes, Unlink
from dfs.messages.trash import BringBack
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may
from dfs.rules.namespace.rewinding import can, may_chmod
from dfs.rules.namespace.snapshot_inodes import present_of

ASIDE_NAME_BYTES = 200

Step = Callable[[Node], Awaitable[None]]


class Applying:
    def __init__(
        self, files: Files, restorer: Restorer, leftovers: Leftovers, progress: Progress
    ) -> None:
        self._files, self._client, self._caller = files, files.client, files.caller
        self._restorer, self._leftovers, self._progress = restorer, leftovers, progress
        self._places: dict[Node, Place] = {}  # as they are by now
        self._occupants: dict[Place, Node] = {}
        self._inodes: dict[Node, int] = {}
        self._opened: dict[Node, int] = {}  # the modes that they had before
        self._swept = set[Node]()
        self._too_large: list[Node] = []  # for a second file within the quota
        self._put_aside: dict[Node, None] = {}
        self._copied: dict[Node, None] = {}  # have got their contents, or get them as they arrive
        self._readers = Readers(self._caller.uid)
        self._unguarded = set[Node]()  # folders that have not got their place or permissions
        self._narrowed = set[Node]()
        self._closed: dict[Node, Attributes] = {}  # to all but their owners; as they were before
        self._copied_early = False
        self._stuck_links = set[int]()  # inodes with a name that has not gone or moved
        self._not_emptied = set[Node | None]()  # folders in which a name has stayed
        self.failed: dict[Node, None] = {}

    async def run(self, nodes: Sequence[Node]) -> None:
        """Return when all changes are durable. Raises Failure and StoppedError."""
        for node in nodes:
            if node.place is not None and node.present is not None:
                self._note(node, node.place, node.present.inode)
        changing = [node for node in nodes if node.changes]
        self._progress.of += len(changing)
        wanted = [node for node in changing if node.target is not None]
        wanted.sort(key=lambda node: node.depth(target=True))
        files = [node for node in wanted if not node.is_folder]
        try:
            await self._in_turn([one for one in wanted if one.guards and one.place], self._narrow)
            await self._files.commit()
            await self._change_names(wanted, [node for node in changing if node.target is None])
            await self._restore_files(files)
            await self._in_turn([one for one in wanted[::-1] if one.is_folder], self._finish)
            for node in (one for one in self._closed if one in self.failed):
                await self._reopen(node, self._closed[node])
        finally:
            with self._files.clearing_up():
                for node in list(self._opened)[::-1]:
                    await self._close(node)
        await self._files.commit()

    async def _change_names(self, wanted: list[Node], surplus: list[Node]) -> None:
        renamed = [node for node in wanted if node.moves and node.place is not None]
        # A version's record is found only under the file's present name.
        await self._together([one for one in wanted if one.trashed and one.place], self._revert)
        await self._together([node for node in surplus if not node.is_folder], self._remove)
        await self._together([one for one in wanted if one.is_restored_first], self._restore_early)
        folders = [node for node in surplus if node.is_folder]
        folders.sort(key=lambda node: -node.depth(target=False))
        needed = {place.parent for node in renamed for place in node.places(target=False)}
        await self._in_turn([node for node in folders if node not in needed], self._remove)
        early = [node for node in wanted if node.moves and (node.place or node.is_folder)]
        await self._in_turn(early, self._move_back)
        for node in self._put_aside:
            await self._put_back(node)
        await self._in_turn([node for node in folders if node in needed], self._remove)

    async def _restore_files(self, files: list[Node]) -> None:
        first = [node for node in files if node.link_of is None]
        await self._together(first, self._restore_file)
        await self._in_turn(sorted(self._too_large, key=_growth), self._restore_in_less_space)
        await self._in_turn([node for node in files if node.link_of], self._link)

    async def _in_turn(self, nodes: Sequence[Node], step: Step) -> None:
        for node in nodes:
            await self._attempt(step, node)

    async def _together(self, nodes: Sequence[Node], step: Step) -> None:
        await in_parallel(nodes, partial(self._attempt, step))

    async def _attempt(self, step: Step, node: Node) -> None:
        await self._progress.check()
        try:
            if node not in self.failed:
                if not self._is_guarded(node):
                    raise DependencyError(Reason.UNGUARDED)
                await step(node)
        except DependencyError as error:
            self._fail(node, error.reason)
        except Failure as failure:
            if failure.code is not Code.ERRNO:
                raise
            self._fail(node, reason_of(failure))

    def _fail(self, node: Node, reason: str) -> None:
        node.problem, self.failed[node] = reason, None
        self._progress.done += 1
        is_open = node.permissions and node not in self._narrowed
        if node.guards and (is_open or node.must_move):
            self._unguarded.add(node)
        if node.place is not None and node.moves:
            self._stuck_links.add(node.known.inode)
            self._not_emptied.add(node.place.parent)

    def _is_guarded(self, node: Node) -> bool:
        folder = node.folder(target=True) if self._unguarded and node.target else None
        while folder is not None:
            if folder in self._unguarded:
                return False
            folder = folder.folder(target=True)
        return True

    # -- permissions

    async def _narrow(self, node: Node) -> None:
        """Shut out whom the old permissions kept out. Nobody gets in before the end."""
        if node.frozen is None or not node.permissions or node in self._narrowed:
            return
        if node.trashed is not None and node.place is not None:
            return  # a version replaces it, and is restored only if it is open to no more people
        now = await self._client.attributes(self._inodes[node])
        then, present = behind((), node.frozen), behind((), now)
        is_wider = self._readers.are_more(present, than=then)
        if is_wider and self._readers.are_more(then, than=present):
            await self._restorer.close(now, with_owner=now.uid != node.frozen.uid)
            self._closed[node] = now
        elif is_wider:
            await self._restorer.permissions(node.frozen, now.inode)
        self._narrowed.add(node)

    async def _reopen(self, node: Node, before: Attributes) -> None:
        """What has failed must not stay closed. Unless it is `_unguarded`, its place is safe."""
        assert node.frozen is not None
        with ignoring(Code.ERRNO):
            if self._is_guarded(node) and node not in self._unguarded:
                await self._restorer.permissions(node.frozen, self._inodes[node])
            elif not self._copied_early:
                mode, uid = stat.S_IMODE(before.mode), before.uid
                await self._files.perform(SetAttributes(before.inode, self._caller, mode, uid))

    # -- names

    def _note(self, node: Node, place: Place | None, inode: int = 0) -> None:
        if node in self._places:
            del self._occupants[self._places.pop(node)]
        if place is not None:
            self._places[node], self._occupants[place] = place, node
        if inode:
            self._inodes[node] = inode

    async def _writable(self, place: Place | None) -> tuple[int, bytes]:
        """Return directory and name."""
        if place is None or place.parent is None or place.parent not in self._places:
            raise DependencyError(Reason.NO_FOLDER)
        await self._open(place.parent)
        if place.parent not in self._swept:  # a killed rewind may have left temporary files
            self._swept.add(place.parent)
            await self._leftovers.sweep(self._inodes[place.parent])
        return self._inodes[place.parent], place.name

    async def _open(self, node: Node) -> None:
        """Let the owner change a read-only file or directory for a while."""
        now = await self._client.attributes(self._inodes[node])
        want = WRITE | EXECUTE if node.is_folder else WRITE
        if not may(now, self._caller, want) and may_chmod(now, self._caller):
            self._opened.setdefault(node, now.mode)
            await self._chmod(node, now.mode | want << 6)

    async def _close(self, node: Node) -> None:
        if (mode := self._opened.pop(node, None)) is not None and node in self._places:
            await self._chmod(node, mode)

    async def _chmod(self, node: Node, mode: int) -> None:
        change = SetAttributes(self._inodes[node], self._caller, mode=stat.S_IMODE(mode))
        await self._files.perform(change)

    async def _source(self, node: Node) -> tuple[int, bytes, Attributes]:
        """Return where a node is. Raises ESTALE if another file has that name by now (R2)."""
        directory, name = await self._writable(self._places.get(node))
        found = await (await self._client.client_of(directory)).lookup(directory, name)
        if self._inodes[node] not in (found.inode, found.rdev if found.flags & JUNCTION else 0):
            raise os_failure(errno.ESTALE)
        return directory, name, found

    async def _remove(self, node: Node) -> None:
        directory, name, _ = await self._source(node)
        parent = self._places[node].parent
        keep = int(Keep.ALONE if parent and parent.target else Keep.WITH_DIRECTORY)
        if node in self._not_emptied:
            raise DependencyError(Reason.NOT_EMPTY)
        if node.is_folder:
            await self._remove_temporary_names(node)
            await self._close(node)
            await self._files.perform(RemoveDirectory(directory, name, self._caller, keep=keep))
        else:
            expects = stamp_of(node.known)
            await self._files.perform(Unlink(directory, name, self._caller, expects, keep=keep))
        self._note(node, None)
        self._progress.done += node.target is None

    async def _remove_temporary_names(self, folder: Node) -> None:
        """A killed rewind's session outlives it, so a sweep alone may leave its temporary names.

        Nothing under such a name was acknowledged. A tree that is being filled stays whole.
        """
        inode = self._inodes[folder]
        await self._leftovers.sweep(inode)
        async for entry in self._files.listed(inode, HIDDEN, PAGE):
            if session_of(entry.name) is None:
                continue
            await self._open(folder)
            if stat.S_ISDIR(entry.attributes.mode):
                await self._files.remove_directory(inode, entry.name)
            else:
                await self._files.unlink(inode, entry.name)

    async def _move_back(self, node: Node) -> None:
        """A file that cannot be renamed back is removed, and later copied from the snapshot."""
        if node.link_of is not None and node.link_of in self.failed:
            raise DependencyError(node.link_of.problem)
        if node.is_copied_back or (node.link_of is not None and node.contents and node.crosses):
            await self._remove_for_copy(node)  # its present contents could be read at its target
            return
        try:
            await self._arrive(node)
        except Failure as failure:
            is_barred = is_errno(failure, errno.EXDEV, errno.EDQUOT) and not node.is_folder
            is_untouched = node.place is not None and node not in self._copied
            is_barred &= node.known.nlink == 1  # a copy would leave its hard links behind
            if not (is_barred and is_untouched and self._may_copy_instead(node)):
                raise
            await self._remove_for_copy(node)

    async def _remove_for_copy(self, node: Node) -> None:
        await self._remove(node)
        self._copied[node] = None
        del self._inodes[node]

    async def _put_back(self, node: Node) -> None:
        """Give a file its name again that has made way in vain."""
        is_aside = self._places.get(node) not in (None, node.place, node.target)
        if is_aside and node.place is not None and node.place not in self._occupants:
            with ignoring(Code.ERRNO):
                await self._rename(node, node.place)

    async def _arrive(self, node: Node) -> None:
        assert node.target is not None
        directory, name = await self._writable(node.target)
        occupant = self._occupants.get(node.target)
        if occupant in self.failed:
            raise DependencyError(Reason.NAME_TAKEN)
        if occupant is not None:
            aside = b"%b~%d~" % (name[:ASIDE_NAME_BYTES], self._inodes[occupant])
            await self._rename(occupant, Place(node.target.parent, aside))
            self._put_aside[occupant] = None
        if node in self._places:
            await self._rename(node, node.target)
        elif node.trashed is not None and await self._take_from_trash(node, directory, name):
            self._note(node, node.target, node.known.inode)
            if node.guards:
                await self._narrow(node)
        else:
            inode = await self._restorer.copy(node.frozen or node.known, directory, name, old=None)
            self._note(node, node.target, inode)

    async def _take_from_trash(self, node: Node, directory: int, name: bytes) -> bool:
        """Returns False if the trash does not give the file, and the snapshot's is to be copied.

        The rewind's own removals may have thinned out the versions of its name. Or it was removed
        from another folder, which is read-only by now.
        """
        try:
            await self._bring_back(node, directory, name)
        except Failure as failure:
            is_withheld = is_errno(failure, errno.ENOENT, errno.EACCES)
            if is_withheld and self._may_copy_instead(node):
                node.copy_instead()
            elif is_errno(failure, errno.ENOENT):
                raise DependencyError(Reason.LEFT_TRASH) from failure
            else:
                raise
        return node.trashed is not None

    def _may_copy_instead(self, node: Node) -> bool:
        frozen, trashed = node.frozen, node.known
        if frozen is None or node.problem or present_of(frozen.inode) != trashed.inode:
            return False
        if frozen.data_version != trashed.data_version and not node.contents:
            return False
        if permissions_differ(frozen, trashed, with_owner=True) and not node.permissions:
            return False  # the plan keeps a hand-over, or a colleague's change
        return may(trashed, self._caller, READ) and can(frozen, self._caller, READ)

    async def _rename(self, node: Node, to: Place) -> None:
        directory, name, _ = await self._source(node)
        if node.is_folder and to.parent is not self._places[node].parent:
            await self._open(node)
        await self._files.rename(directory, name, *await self._writable(to), exclusive=True)
        self._note(node, to)

    async def _revert(self, node: Node) -> None:
        directory, name, found = await self._source(node)
        if stamp_of(found) != stamp_of(node.known):
            raise os_failure(errno.ESTALE)
        await self._bring_back(node, directory, name)
        self._inodes[node] = (await self._client.lookup(directory, name)).inode

    async def _bring_back(self, node: Node, directory: int, name: bytes) -> None:
        assert node.trashed is not None
        asked = BringBack(
            directory=node.trashed.directory,
            name=node.trashed.name,
            id=node.trashed.id,
            to_directory=directory,
            to_name=name,
            caller=self._caller,
            replaces=node.place is not None,
            inode=node.trashed.attributes.inode,
            lost_ns=node.trashed.lost_ns,
            keep=int(Keep.ALONE),
            only_top=True,
            in_place=True,
        )
        shard = await self._client.client_of(directory)
        if await self._is_from_own_closed_folder(asked):
            asked = replace(asked, caller=self._restorer.root_caller)
        await shard.shared.quotas.patiently(partial(shard.cluster_call, asked, may_last=True))

    async def _is_from_own_closed_folder(self, asked: BringBack) -> bool:
        """Its owner could open it, but not while it is in the trash itself. So root steps in."""
        if (
            not self._restorer.has_root
            or not self._caller.uid
            or asked.directory == asked.to_directory
        ):
            return False
        with ignoring(errno.ENOENT):
            source = await self._client.attributes(asked.directory)
            is_closed = stat.S_ISDIR(source.mode) and not may(source, self._caller, WRITE | EXECUTE)
            if is_closed and may_chmod(source, self._caller):
                target = await self._client.attributes(asked.to_directory)
                return may(target, self._caller, WRITE | EXECUTE)
        return False

    # -- files

    async def _restore_early(self, node: Node) -> None:
        """Without space for a second file it moves first, like the others."""
        if self._unguarded:  # one of its present folders may be among them
            raise DependencyError(Reason.UNGUARDED)
        with ignoring(errno.EDQUOT):
            await self._restore_contents(node, in_place=node.in_place)
            self._copied_early = True

    async def _restore_file(self, node: Node) -> None:
        try:
            await self._restore(node, in_place=node.in_place)
        except Failure as failure:
            if not is_errno(failure, errno.EDQUOT):
                raise
            self._too_large.append(node)

    async def _restore_in_less_space(self, node: Node) -> None:
        await self._restore(node, in_place=node.in_place or _is_single_file(node))

    async def _restore(self, node: Node, *, in_place: bool) -> None:
        if node not in self._places:
            await self._arrive(node)
            if node.trashed is not None:
                node.present = await self._client.attributes(node.known.inode)
        if node.contents and node not in self._copied:
            await self._restore_contents(node, in_place=in_place)
        await self._finish(node)

    async def _restore_contents(self, node: Node, *, in_place: bool) -> None:
        frozen, old = node.frozen, node.known
        assert frozen is not None
        loses_owner = not self._restorer.has_root and old.uid != self._caller.uid
        if in_place or (loses_owner and _is_single_file(node)):
            if old.inode in self._stuck_links:
                raise DependencyError(Reason.STUCK_LINK)
            await self._narrow(node)
            await self._open(node)
            await self._restorer.rewrite(frozen, old, node.system_xattrs)
        else:
            if node.permissions:  # the copy must never have the present ones
                uid = old.uid if self._caller.uid else frozen.uid
                old = replace(old, mode=frozen.mode, uid=uid, gid=frozen.gid, acl=frozen.acl)
            at = await self._writable(self._places[node])
            self._inodes[node] = await self._restorer.copy(frozen, *at, old, node.system_xattrs)
        self._copied[node] = None

    async def _link(self, node: Node) -> None:
        if node.link_of is None or node.link_of in self.failed:
            raise DependencyError(node.link_of.problem if node.link_of else Reason.MEANWHILE)
        inode = self._inodes[node.link_of]
        if self._inodes.get(node) != inode:
            old = (await self._source(node))[2] if node in self._places else None
            await self._restorer.link(inode, *await self._writable(node.target), old)
        self._progress.done += 1

    async def _finish(self, node: Node) -> None:
        inode, frozen, parent = self._inodes[node], node.frozen, self._places[node].parent
        was_filled = node.is_folder and node.place is None
        if frozen is not None and (was_filled or (node.attributes and not node.contents)):
            await self._restorer.attributes(frozen, inode, node.system_xattrs)
        await self._close(node)
        if frozen is not None and node.permissions:
            await self._restorer.permissions(frozen, inode)
        if frozen is not None and node.has_identity and parent is not None:
            await self._files.commit()
            await IdentityFinder(self._client).revive(frozen.inode, inode, self._inodes[parent])
        elif frozen is None and node.trashed is not None and parent is not None:
            # A later version may have taken its shares and comments, and has been removed.
            await IdentityFinder(self._client).revive(inode, inode, self._inodes[parent])
        self._progress.done += 1


def _is_single_file(node: Node) -> bool:
    return stat.S_ISREG(node.known.mode) and node.known.nlink <= 1


def _growth(node: Node) -> int:
    return (node.frozen or node.known).allocated_bytes - node.known.allocated_bytes * bool(
        node.place
    )
