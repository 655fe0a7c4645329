"""Carries out a checked plan, in an order in which each step is possible.

A refused step becomes its node's `problem`, and the others go on. Any other failure ends the work.
Every state in between is one from which a new plan leads to the same end.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from dfs._rewind.batches import in_parallel
from dfs._rewind.contents import Restorer
from dfs._rewind.nodes import Node, Place, permissions_differ
from dfs.errors import Code, Failure, os_failure
from dfs.files.identities import IdentityFinder
from dfs.files.leftovers import PAGE, Leftovers, session_of
from dfs.files.trees import Progress
from dfs.files.user_files import HIDDEN, Files, is_errno, stamp_of
from dfs.messages.common import Attributes
from dfs.messages.operations import Keep, RemoveDirectory, SetAttributes, Unlink
from dfs.messages.trash import BringBack
from dfs.namespace._rewinding import may_chmod
from dfs.namespace.flags import JUNCTION
from dfs.namespace.permissions import EXECUTE, READ, WRITE, may
from dfs.namespace.snapshot_inodes import present_of

ASIDE_NAME_BYTES = 200
_OVERTAKEN = (errno.ESTALE, errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY)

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
        try:
            await self._change_names(wanted, [node for node in changing if node.target is None])
            await self._restore_files([node for node in wanted if not node.is_folder])
            await self._in_turn([one for one in wanted[::-1] if one.is_folder], self._finish)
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
        folders = [node for node in surplus if node.is_folder]
        folders.sort(key=lambda node: -node.depth(target=False))
        needed = {place.parent for node in renamed for place in node.places(target=False)}
        await self._in_turn([node for node in folders if node not in needed], self._remove)
        early = [node for node in wanted if node.moves and (node.place or node.is_folder)]
        await self._in_turn(early, self._arrive)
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
                await step(node)
        except Failure as failure:
            if failure.code is not Code.ERRNO:
                raise
            cause = os.strerror(failure.errno)
            if failure.errno in _OVERTAKEN:
                cause = "it or its folder was changed meanwhile"
            node.problem, self.failed[node] = f"{cause}; repeat the rewind", None
            self._progress.done += 1

    # -- names

    def _note(self, node: Node, place: Place | None, inode: int = 0) -> None:
        if node in self._places:
            del self._occupants[self._places.pop(node)]
        if place is not None:
            self._places[node], self._occupants[place] = place, node
        if inode:
            self._inodes[node] = inode

    async def _writable(self, place: Place | None) -> tuple[int, bytes]:
        """Return directory and name. Raises ENOENT if the directory has not come back."""
        if place is None or place.parent is None or place.parent not in self._places:
            raise os_failure(errno.ENOENT)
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
        if node.is_folder:
            await self._remove_temporary_names(node)
            await self._close(node)
            await self._files.perform(RemoveDirectory(directory, name, self._caller, keep=keep))
        else:
            expects = stamp_of(node.known)
            await self._files.perform(Unlink(directory, name, self._caller, expects, keep=keep))
        self._note(node, None)
        self._progress.done += 1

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

    async def _arrive(self, node: Node) -> None:
        assert node.target is not None
        directory, name = await self._writable(node.target)
        occupant = self._occupants.get(node.target)
        if occupant is not None and occupant not in self.failed:
            aside = b"%b~%d~" % (name[:ASIDE_NAME_BYTES], self._inodes[occupant])
            await self._rename(occupant, Place(node.target.parent, aside))
        if node.place is not None:
            await self._rename(node, node.target)
        elif node.trashed is not None and await self._take_from_trash(node, directory, name):
            self._note(node, node.target, node.known.inode)
        else:
            inode = await self._restorer.copy(node.known, directory, name, old=None)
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
            if not (is_withheld and self._may_copy_instead(node)):
                raise
            node.present = node.trashed = None
            node.contents = node.attributes = node.permissions = False
        return node.trashed is not None

    def _may_copy_instead(self, node: Node) -> bool:
        frozen, trashed = node.frozen, node.known
        if frozen is None or node.problem or present_of(frozen.inode) != trashed.inode:
            return False
        if frozen.data_version != trashed.data_version and not node.contents:
            return False
        if permissions_differ(frozen, trashed, with_owner=True) and not node.permissions:
            return False  # the plan keeps a hand-over, or a colleague's change
        return may(trashed, self._caller, READ)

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
        await shard.shared.quotas.patiently(partial(shard.cluster_call, asked, may_last=True))

    # -- files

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
        if node.contents and node.frozen is not None:
            loses_owner = not self._restorer.has_root and node.known.uid != self._caller.uid
            if in_place or (loses_owner and _is_single_file(node)):
                await self._open(node)
                await self._restorer.rewrite(node.frozen, node.known)
            else:
                at = await self._writable(node.target)
                self._inodes[node] = await self._restorer.copy(node.frozen, *at, old=node.known)
        await self._finish(node)

    async def _link(self, node: Node) -> None:
        if node.link_of is None or node.link_of in self.failed:
            raise os_failure(errno.ESTALE)
        inode = self._inodes[node.link_of]
        if self._inodes.get(node) != inode:
            old = (await self._source(node))[2] if node in self._places else None
            await self._restorer.link(inode, *await self._writable(node.target), old)
        self._progress.done += 1

    async def _finish(self, node: Node) -> None:
        inode, frozen, parent = self._inodes[node], node.frozen, self._places[node].parent
        was_filled = node.is_folder and node.place is None
        if frozen is not None and (was_filled or (node.attributes and not node.contents)):
            await self._restorer.attributes(frozen, inode)
        await self._close(node)
        if frozen is not None and node.permissions:
            await self._restorer.permissions(frozen, inode)
        if frozen is not None and node.has_identity and parent is not None:
            await self._files.commit()
            await IdentityFinder(self._client).revive(frozen.inode, inode, self._inodes[parent])
        self._progress.done += 1


def _is_single_file(node: Node) -> bool:
    return stat.S_ISREG(node.known.mode) and node.known.nlink <= 1


def _growth(node: Node) -> int:
    return (node.frozen or node.known).allocated_bytes - node.known.allocated_bytes * bool(
        node.place
    )
