"""Deletes, copies, moves and restores one file or tree for a principal.

Whatever is removed or replaced goes to the trash. A folder may have none, so a file is replaced
only when the new one stands whole beside it. The copy of a tree has a temporary name until it is
whole. A move that is no rename removes its source only after the copy is durable and the source is
found unchanged. It uses the principal's first right that suffices for the whole tree.
"""

import errno
import stat
from collections.abc import Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

from dfs.client import OpenFile
from dfs.client.restoring import note_origin
from dfs.errors import Failure, ignoring, os_failure
from dfs.files import trees
from dfs.files.audit.records import path_text
from dfs.files.copying import Copier
from dfs.files.trees import Item, Progress
from dfs.files.user_files import CHANGE, Files, is_errno, stamp_of
from dfs.gateway.common.history import History, InTrash, Version
from dfs.gateway.common.rights import Node, first_allowed, numbered
from dfs.gateway.web import earlier_files
from dfs.gateway.web.api.schemas import text_of
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.jobs import move_by_copy
from dfs.gateway.web.jobs.job_records import Claim, OnConflict, Result
from dfs.gateway.web.sharing import team_moves
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import Keep, Rename
from dfs.messages.trash import BringBack, BroughtBack
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may, owns
from dfs.rules.namespace.shard_inodes import shard_of

NUMBERED_MAX = 1000  # files of one name that `keep_both` numbers


class JobTarget(NamedTuple):
    """Where a file shall go. `old` has that name now, and is to be replaced."""

    folder: Node
    name: bytes
    old: Node | None = None


class Work:
    """The work on one file or tree. Its steps return None for a file that is skipped.

    It is a context, in which it holds a part of the gateway's budget of names.
    """

    def __init__(
        self, call: Call, on_conflict: OnConflict = "fail", progress: Progress | None = None
    ) -> None:
        self._call, self._on_conflict, self._progress = call, on_conflict, progress or Progress()
        self._claim = Claim(call.parts.jobs.budget)
        self._leftovers = call.parts.uploads.leftovers

    def __enter__(self) -> Work:
        return self

    def __exit__(self, *_: object) -> None:
        self._claim.release()

    async def size(self, node: Node) -> None:
        """Add a tree's bytes to the progress."""
        names, size_bytes = await first_allowed(_readers(node), partial(self._add_up, node))
        self._progress.of += names - 1
        self._progress.bytes += size_bytes

    async def delete(self, node: Node, *, unchanged: bool = False, since_ns: int = 0) -> Result:
        """Put a file or tree into the trash. Raises ESTALE for what the caller has not seen.

        `unchanged`: only if it is still as in `node`, and nothing in it has changed after
        `since_ns`.
        """
        files, items = await self._survey(node, removes=True)
        await self._call.require_removable(node)
        if unchanged and node.is_folder:
            trees.must_be_older(items, since_ns)
        self._progress.of += len(items) - 1
        await trees.remove(files, items, self._progress, unchanged=unchanged)
        return _result(node, kept_id=await earlier_files.id_of_lost(self._call, node))

    async def copy(self, node: Node, to: Node, name: bytes = b"") -> Result | None:
        """Copy a file or tree into a folder, under its own name or another."""
        if not _readers(node):
            raise os_failure(errno.EACCES)
        place = await self._place(to, name or node.name, node.is_folder, node)
        if place is None:
            return None
        files, items = await self._survey(node, reads=True)
        if place.old is not None and stat.S_ISREG(node.attributes.mode):
            await self._copy_file(files, await files.open(node.inode), place)
        else:
            await self._copy(items, files, place)
        return await self._arrived(_result(node), place)

    async def move(
        self, node: Node, to: Node, name: bytes = b"", *, keeps_permissions: bool = False
    ) -> Result | None:
        """Move a file or tree into a folder, under its own name or another.

        Unless it `keeps_permissions`, it gets those of a team folder that it enters.
        """
        node.remover()
        source = node.parent
        if source is None or (source.inode == to.inode and name in (b"", node.name)):
            return None
        await self._call.require_removable(node)
        place = await self._place(to, name or node.name, node.is_folder, node)
        if place is None:
            return None
        callers = _changers_of_both(source, to)
        if not callers or not await self._rename(node, callers, place):
            await self._copy_and_remove(node, place)
        if not keeps_permissions:
            await team_moves.adopt(self._call, source, to, place.name)
        return await self._arrived(_result(node), place)

    async def restore(
        self, id: str, history: History, version: Version, to: Node | None
    ) -> Result | None:
        """Bring an earlier file back. A user who may only read it gets a copy."""
        to, lost = to or history.folder, version.lost if isinstance(version, InTrash) else None
        place = await self._place(to, version.name, bool(lost and stat.S_ISDIR(lost.mode)))
        if place is None:
            return None
        callers = _changers_of_both(history.folder, to)
        is_file = lost is None or stat.S_ISREG(lost.mode)
        if not isinstance(version, InTrash) or (is_file and not callers):
            await self._copy_version(history, version, place)
        elif not (is_file and await self._copy_over(history, version, place)):
            await self._bring_back(history, version, callers, place)
        if place.old is None:
            await team_moves.adopt(self._call, history.folder, to, place.name)
        return await self._arrived(Result(id, text_of(version.name)), place)

    # -- places

    async def _place(
        self, to: Node, name: bytes, is_folder: bool, source: Node | None = None
    ) -> JobTarget | None:
        place = await self._choose(to, name, is_folder, source)
        if place is not None:
            await self._call.require_free(to, place.name, comes_or_goes=place.old is None)
            if place.old is not None and is_folder:
                await self._call.require_removable(place.old)
        return place

    async def _choose(
        self, to: Node, name: bytes, is_folder: bool, source: Node | None
    ) -> JobTarget | None:
        if not to.is_folder:
            raise os_failure(errno.ENOTDIR)
        to.caller_for(CHANGE)
        if source is not None and _is_within(to, source):
            raise WebError(400, "invalid", "A folder cannot go into itself.", "Choose another one.")
        alike = await self._call.finder.alike(to.inode, name)
        old = None if alike is None else to.below(*alike)
        if old is None:
            return JobTarget(to, name)
        if self._on_conflict == "skip":
            return None
        if self._on_conflict == "keep_both":
            return JobTarget(to, await self._free_name(to, name))
        if source is not None and await move_by_copy.is_rest_of(self._call.parts, source, old):
            raise _source_stays()
        is_needed = source is not None and _is_within(source, old)
        if is_needed or not _is_like(old, is_folder):
            raise os_failure(errno.EEXIST)
        if self._on_conflict == "fail":
            raise _folder_exists() if is_folder else os_failure(errno.EEXIST)
        return JobTarget(to, old.name, old)

    async def _free_name(self, to: Node, name: bytes) -> bytes:
        for number in range(2, NUMBERED_MAX):
            other = numbered(name, number)
            if await self._call.finder.alike(to.inode, other) is None:
                return other
        raise os_failure(errno.EEXIST)

    def _writer(self, place: JobTarget) -> Files:
        """Return the files as a user who may change the folder; if possible, the old file, too."""
        caller = None if place.old is None else place.folder.replacer(place.old.attributes)
        return self._call.files(caller or place.folder.caller_for(CHANGE))

    async def _beside(self, place: JobTarget) -> JobTarget:
        """Return a free place from which `_take_over` can go on. Raises EACCES and EPERM."""
        if place.old is None:
            return place
        await self._survey(place.old, removes=True)  # its memory stays claimed for `_take_over`
        return JobTarget(place.folder, await self._free_name(place.folder, place.name))

    async def _take_over(self, beside: JobTarget, place: JobTarget) -> None:
        """Replace the old file by the one beside it. If that fails, the new one stays there."""
        old, folder = place.old, place.folder.inode
        if old is None:
            return
        if old.is_folder:
            files, items = await self._survey(old, removes=True, again=True)
            await trees.remove(files, items, Progress())
        expects = None if old.is_folder else stamp_of(old.attributes)
        await self._writer(place).give_name(
            folder, beside.name, folder, place.name, expects=expects, exclusive=old.is_folder
        )

    async def _arrived(self, result: Result, place: JobTarget) -> Result:
        new = await self._call.finder.child(place.folder, place.name)
        result.new_file_id, result.new_file_name = _id(new), text_of(place.name)
        if place.old is not None:
            result.kept_id = await earlier_files.id_of_lost(self._call, place.old)
        return result

    # -- the ways of getting there

    async def _add_up(self, node: Node, caller: Credentials) -> tuple[int, int]:
        """Return the names and the bytes of a tree. Only its folders are held in memory."""
        self._claim.release()
        names = size_bytes = 0
        walk = trees.walk(self._call.files(caller), item_of(node), self._progress)
        async with aclosing(walk) as items:
            async for item in items:
                names += 1
                if item.is_folder:
                    self._claim.add()
                elif stat.S_ISREG(item.attributes.mode) and not item.is_hidden:
                    size_bytes += item.attributes.size_bytes
        return names, size_bytes

    async def _survey(
        self, node: Node, *, reads: bool = False, removes: bool = False, again: bool = False
    ) -> tuple[Files, list[Item]]:
        """Return a user who may do that with a whole tree, and its names. Raises EACCES, EPERM.

        `again`: the tree is in the budget already, and the work is not to be stopped.
        """
        top, held = item_of(node), self._claim.held
        how = (Progress(),) if again else (self._progress, self._claim.add)

        async def attempt(caller: Credentials) -> tuple[Files, list[Item]]:
            files = self._call.files(caller)
            self._claim.release(but=held)
            if removes:
                await trees.must_remove(files, [top])
                must_have_no_volume([top])
            items = await trees.survey(files, top, *how)
            if removes:
                must_have_no_volume(items)
                await trees.must_remove(files, items)
            if reads:
                trees.must_read(files, items)
            return files, items

        return await first_allowed(_removers(node) if removes else _readers(node), attempt)

    async def _rename(self, node: Node, callers: Sequence[Credentials], place: JobTarget) -> bool:
        """Returns False if the two places have different quotas or keys."""
        old, held = place.old, self._claim.held
        first = await self._beside(place) if node.is_folder else place
        expects = None if old is None or node.is_folder else stamp_of(old.attributes)
        names = item_of(node).directory, node.name, place.folder.inode, first.name

        async def attempt(caller: Credentials) -> None:
            files = self._call.files(caller)
            await files.give_name(*names, expects=expects, exclusive=expects is None)

        try:
            await first_allowed(callers, attempt)
        except Failure as failure:
            if not is_errno(failure, errno.EXDEV):
                raise
            self._claim.release(but=held)
            return False
        if node.is_folder:
            await self._take_over(first, place)
        return True

    async def _copy_and_remove(self, node: Node, place: JobTarget) -> None:
        files, items = await self._survey(node, reads=True, removes=True)
        rename = Rename(node.directory, node.name, place.folder.inode, place.name, 0, files.caller)
        # What a receiver takes out of a share stays its owner's file, which he can restore.
        stays_same = files.caller.actor is None or files.caller in place.folder.callers_for(CHANGE)
        if stays_same:
            await files.client.expect_copy_move(rename)
        top, made = await self._copy(items, files, place, moves=True)
        names = [step.name for step in place.folder.ancestry]
        self._call.record(
            "rename", node, f"by a copy, to {path_text(b'/'.join((*names, place.name)))}"
        )
        await self._call.parts.events.flush()  # while the source's files have their paths
        people = self._call.principal.account.uid, files.caller.uid
        try:
            if node.is_folder:
                await move_by_copy.mark(files, made[node.inode], node.inode)
            await move_by_copy.follow(self._call.parts, people, items, top, made)
            if stays_same and node.is_folder:
                await move_by_copy.follow_teams(self._call.parts, made)
            if stays_same and shard_of(node.inode) != shard_of(place.folder.inode):
                await move_by_copy.follow_into_shard(self._call.parts, items, top, made)
            await trees.remove(files, items, Progress(), unchanged=True)
        except Failure as failure:
            raise _source_stays() from failure
        if node.is_folder:
            await move_by_copy.unmark(files, made[node.inode])

    async def _copy(
        self, items: Sequence[Item], source: Files, place: JobTarget, *, moves: bool = False
    ) -> tuple[Item, dict[int, int]]:
        """Returns the top of the copy, and the copy of each inode."""
        self._progress.of += len(items) - 1
        target = self._writer(place)
        copier = Copier(source, target, self._progress, self._leftovers.temporary_name, exact=moves)
        first = await self._beside(place)
        async with self._leftovers.tree(place.folder.inode) as temporary:
            await copier.tree(items, place.folder.inode, temporary)
            if moves:
                await trees.must_be_unchanged(source, items)
            await target.show(place.folder.inode, temporary, first.name)
            await target.commit()
        await self._take_over(first, place)
        assert copier.top is not None
        return copier.top._replace(name=place.name), copier.made

    async def _copy_file(
        self, reader: Files, source: OpenFile, place: JobTarget, *, is_version: bool = False
    ) -> Attributes:
        """Copy an open file, and close it. The copy inherits from a file that it replaces."""
        target = self._writer(place)
        old = None if place.old is None else place.old.attributes
        namer = self._leftovers.temporary_name
        copier = Copier(reader, target, self._progress, namer, exact=is_version and old is None)
        copy = await copier.file(source, place.folder.inode, place.name, replaces=old)
        await target.commit()
        return copy

    async def _copy_version(self, history: History, version: Version, place: JobTarget) -> None:
        is_other_file = place.old is not None and not await _is_version_of(
            history, version, place.old
        )
        first = await self._beside(place) if is_other_file else place
        reader, source = await history.open(version)
        earlier = source.attributes
        copy = await self._copy_file(self._call.files(reader), source, first, is_version=True)
        if is_other_file:
            await self._take_over(first, place)
        if (place.folder.inode, place.name) == (history.folder.inode, version.name):
            identities = self._call.parts.share_rights.identities
            await identities.revive(earlier.inode, copy.inode, place.folder.inode)

    async def _copy_over(self, history: History, version: InTrash, place: JobTarget) -> bool:
        """Replace the present file by a copy. Returns False without one, or if none can be made.

        A copy would take a file away from its owner, unless it may be written to. A deleted file
        is no version of the present one, and must not get its permissions and shares.
        """
        lost, identities = version.lost, self._call.parts.share_rights.identities
        if lost.is_deleted or (await identities.held_by(lost.inode)).number:
            return False
        old, caller = place.old, self._writer(place).caller
        if old is None or not (may(old.attributes, caller, WRITE) or owns(old.attributes, caller)):
            return False
        with ignoring(errno.EACCES, errno.EOPNOTSUPP):
            await self._copy_version(history, version, place)
            return True
        return False

    async def _bring_back(
        self, history: History, version: InTrash, callers: Sequence[Credentials], place: JobTarget
    ) -> None:
        lost, is_folder = version.lost, stat.S_ISDIR(version.lost.mode)
        await self._writer(place).s3_rules.check_removal(place.folder.inode, place.name)
        first = await self._beside(place) if is_folder else place
        since_ns = await history.since_ns()
        asked = [
            history.limited(
                BringBack(
                    directory=version.holder,
                    name=lost.name,
                    id=lost.id,
                    to_directory=place.folder.inode,
                    to_name=first.name,
                    caller=caller,
                    replaces=place.old is not None and not is_folder,
                    inode=lost.inode,
                    lost_ns=lost.lost_ns,
                    keep=int(Keep.ALONE),
                    since_ns=since_ns,
                )
            )
            for caller in callers
        ]
        bring_back = partial(self._call.parts.client.cluster_call, may_last=True)
        answer: BroughtBack = await first_allowed(asked, bring_back)
        if (history.folder.inode, version.name) != (place.folder.inode, place.name):
            await note_origin(self._call.parts.client, asked[0])
        if answer.failed:
            text = f"The folder is back, but {answer.failed} of its files are still in the trash."
            raise WebError(
                409, "incomplete", text, "Check quota and permissions, and restore them."
            )
        if is_folder:
            await self._take_over(first, place)


async def _is_version_of(history: History, version: Version, file: Node) -> bool:
    """Another file must not get the permissions and shares of the one that it replaces."""
    is_in_place = (file.directory, file.name) == (history.folder.inode, version.name)
    own = await history.of_file(file.name, file.attributes) if is_in_place else []
    return any(one.inode == version.inode for one in own)


def must_have_no_volume(items: Sequence[Item]) -> None:
    """Raise 409 if one is the root of another shard's volume, which cannot be removed."""
    if any(shard_of(item.attributes.inode) != shard_of(item.directory) for item in items):
        text = "It is, or contains, a volume, which only an operator can remove."
        raise WebError(409, "volume", text, "Delete or move what is in it.")


def _folder_exists() -> WebError:
    help = "Choose another name. To replace it would put all that is in it into the trash."
    return WebError(409, "folder_exists", "A folder has that name already.", help)


def _source_stays() -> WebError:
    text = "The copy is complete, but what could not be removed stays at the old place."
    return WebError(409, "source_stays", text, "Compare the two. Do not move it over the copy.")


def _result(node: Node, kept_id: str | None = None) -> Result:
    folder = _id(node.parent)
    return Result(str(node.inode), text_of(node.name), kept_id=kept_id, from_folder_id=folder)


def _id(node: Node | None) -> str | None:
    return None if node is None else str(node.inode)


def _readers(node: Node) -> list[Credentials]:
    return node.callers_for(READ | EXECUTE if node.is_folder else READ)


def _removers(node: Node) -> list[Credentials]:
    return [] if node.parent is None else node.parent.callers_for(CHANGE)


def _is_like(old: Node, is_folder: bool) -> bool:
    """A folder replaces only a folder, and other files only a regular file."""
    return old.is_folder if is_folder else stat.S_ISREG(old.attributes.mode)


def _is_within(node: Node, top: Node) -> bool:
    return any(step.attributes.inode == top.inode for step in node.ancestry)


def _changers_of_both(one: Node, other: Node) -> list[Credentials]:
    """Return the users on whose behalf the principal may change both folders."""
    return [caller for caller in one.callers_for(CHANGE) if caller in other.callers_for(CHANGE)]


def item_of(node: Node) -> Item:
    """Return a file as the top of a tree. The root's directory is 0."""
    directory = node.ancestry[-2].attributes.inode if len(node.ancestry) > 1 else 0
    return Item(directory, node.name, node.attributes)
