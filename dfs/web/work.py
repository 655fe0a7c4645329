"""Deletes, copies, moves and restores one file or tree for a visitor.

Whatever is removed or replaced goes to the trash. A folder may have none, so a file is replaced
only when the new one stands whole beside it. A copy of a tree that fails or is stopped is removed
again. A move that is no rename removes its source only after the copy is durable and the source is
found unchanged.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from dfs.errors import Failure, os_failure
from dfs.files import trees
from dfs.files.acting import CHANGE, is_errno, stamp_of
from dfs.files.copying import Copier
from dfs.files.history import History, InTrash, Version
from dfs.files.rights import Node
from dfs.files.trees import Item, Progress, StoppedError, item_of
from dfs.messages.common import Credentials
from dfs.messages.operations import Keep
from dfs.messages.trash import BringBack, BroughtBack
from dfs.namespace.permissions import EXECUTE, READ, may
from dfs.web import kept
from dfs.web.api.shapes import text_of
from dfs.web.call import Call
from dfs.web.errors import WebError
from dfs.web.folders import numbered
from dfs.web.jobs import OnConflict, Result

NUMBERED_MAX = 1000  # files of one name that `keep_both` tells apart


class Place(NamedTuple):
    """Where a file shall go. `old` has that name now, and is to be replaced."""

    folder: Node
    name: bytes
    old: Node | None = None


class Work:
    """The steps of one job or request. They return None for a file that is skipped."""

    def __init__(
        self, call: Call, on_conflict: OnConflict = "fail", progress: Progress | None = None
    ) -> None:
        self._call, self._on_conflict, self._progress = call, on_conflict, progress or Progress()

    async def size(self, node: Node) -> None:
        """Add a tree's bytes to the progress."""
        items = await self._survey(node, _reader(node))
        files = (one for one in items if stat.S_ISREG(one.attributes.mode) and not one.is_hidden)
        self._progress.bytes += sum(one.attributes.size_bytes for one in files)

    async def delete(self, node: Node, *, unchanged: bool = False) -> Result:
        """Put a file or tree into the trash. `unchanged`: only if it is still as in `node`."""
        files = self._call.files(node.remover())
        items = await self._survey(node, files.caller)
        await trees.must_remove(files, items)
        await trees.remove(files, items, self._progress, unchanged=unchanged)
        return _result(node, kept_id=await kept.id_of_lost(self._call, node))

    async def copy(self, node: Node, to: Node) -> Result | None:
        """Copy a file or tree into a folder."""
        reader = _reader(node)
        place = await self._place(to, node.name, node.is_folder, node)
        if place is None:
            return None
        await self._copy(await self._survey(node, reader), reader, place)
        return await self._arrived(_result(node), place)

    async def move(self, node: Node, to: Node) -> Result | None:
        """Move a file or tree into a folder."""
        remover, source = node.remover(), node.parent
        if source is None or source.inode == to.inode:
            return None
        place = await self._place(to, node.name, node.is_folder, node)
        if place is None:
            return None
        caller = _changer_of_both(source, to)
        if caller is None or not await self._rename(node, caller, place):
            await self._copy_and_remove(node, remover, place)
        return await self._arrived(_result(node), place)

    async def restore(
        self, id: str, history: History, version: Version, to: Node | None
    ) -> Result | None:
        """Bring an earlier file back. Who may not do that gets a copy, if he may read it."""
        to, lost = to or history.folder, version.lost if isinstance(version, InTrash) else None
        place = await self._place(to, version.name, bool(lost and stat.S_ISDIR(lost.mode)))
        if place is None:
            return None
        caller = _changer_of_both(history.folder, to)
        if isinstance(version, InTrash) and caller is not None:
            await self._bring_back(version, caller, place)
        elif lost is not None and not stat.S_ISREG(lost.mode):
            raise os_failure(errno.EACCES)
        else:
            await self._copy_version(history, version, place)
        return await self._arrived(Result(id, text_of(version.name)), place)

    # -- places

    async def _place(
        self, to: Node, name: bytes, is_folder: bool, source: Node | None = None
    ) -> Place | None:
        if not to.is_folder:
            raise os_failure(errno.ENOTDIR)
        to.caller_for(CHANGE)
        if source is not None and _is_within(to, source):
            raise WebError(400, "invalid", "A folder cannot go into itself.", "Choose another one.")
        old = await self._call.finder.child(to, name)
        if old is None:
            return Place(to, name)
        if self._on_conflict == "skip":
            return None
        if self._on_conflict == "keep_both":
            return Place(to, await self._free_name(to, name))
        is_needed = source is not None and _is_within(source, old)
        if is_needed or not _is_like(old, is_folder):
            raise os_failure(errno.EEXIST)
        if self._on_conflict == "fail":
            raise _folder_exists() if is_folder else os_failure(errno.EEXIST)
        return Place(to, name, old)

    async def _free_name(self, to: Node, name: bytes) -> bytes:
        for number in range(2, NUMBERED_MAX):
            other = numbered(name, number)
            if await self._call.finder.child(to, other) is None:
                return other
        raise os_failure(errno.EEXIST)

    async def _beside(self, place: Place) -> Place:
        """Return a free place from which `_take_over` can go on. Raises EACCES and EPERM."""
        if place.old is None:
            return place
        files = self._call.files(place.old.remover())
        await trees.must_remove(files, await trees.survey(files, item_of(place.old), Progress()))
        return Place(place.folder, await self._free_name(place.folder, place.name))

    async def _take_over(self, beside: Place, place: Place) -> None:
        """Replace the old file by the one beside it. If that fails, the new one stays there."""
        old, folder = place.old, place.folder.inode
        if old is None:
            return
        if old.is_folder:
            await Work(self._call).delete(old)
        expects = None if old.is_folder else stamp_of(old.attributes)
        await self._call.files(old.remover()).give_name(
            folder, beside.name, folder, place.name, expects=expects, exclusive=old.is_folder
        )

    async def _arrived(self, result: Result, place: Place) -> Result:
        new = await self._call.finder.child(place.folder, place.name)
        result.new_file_id, result.new_file_name = _id(new), text_of(place.name)
        if place.old is not None:
            result.kept_id = await kept.id_of_lost(self._call, place.old)
        return result

    # -- the ways of getting there

    async def _survey(self, node: Node, caller: Credentials) -> list[Item]:
        items = await trees.survey(self._call.files(caller), item_of(node), self._progress)
        self._progress.of += len(items) - 1
        return items

    async def _rename(self, node: Node, caller: Credentials, place: Place) -> bool:
        """Returns False if the two places have different quotas."""
        old, files = place.old, self._call.files(caller)
        first = await self._beside(place) if node.is_folder else place
        expects = None if old is None or node.is_folder else stamp_of(old.attributes)
        names = item_of(node).directory, node.name, place.folder.inode, first.name
        try:
            await files.give_name(*names, expects=expects, exclusive=expects is None)
        except Failure as failure:
            if not is_errno(failure, errno.EXDEV):
                raise
            return False
        if node.is_folder:
            await self._take_over(first, place)
        return True

    async def _copy_and_remove(self, node: Node, remover: Credentials, place: Place) -> None:
        files, items = self._call.files(remover), await self._survey(node, remover)
        await trees.must_remove(files, items)
        await self._copy(items, remover, place, moves=True)
        try:
            await trees.remove(files, items, Progress(), unchanged=True)
        except Failure as failure:
            raise _source_stays() from failure

    async def _copy(
        self, items: Sequence[Item], reader: Credentials, place: Place, *, moves: bool = False
    ) -> None:
        source, target = self._call.files(reader), self._call.files(place.folder.caller_for(CHANGE))
        copier = Copier(source, target, self._progress, exact=moves)
        first = await self._beside(place)
        try:
            await copier.tree(items, place.folder.inode, first.name)
            if moves:
                await trees.must_be_unchanged(source, items)
        except (Failure, StoppedError):
            if copier.top is not None:
                with suppress(Failure):
                    made = await trees.survey(target, copier.top, Progress())
                    await trees.remove(target, made, Progress())
            raise
        await self._take_over(first, place)

    async def _copy_version(self, history: History, version: Version, place: Place) -> None:
        target = self._call.files(place.folder.caller_for(CHANGE))
        copier = Copier(self._call.files(history.caller), target, self._progress)
        source = await history.open(version)
        try:
            old = None if place.old is None else place.old.attributes
            await copier.file(source, place.folder.inode, place.name, replaces=old)
            await target.commit()
        finally:
            with target.clearing_up():
                await source.close()

    async def _bring_back(self, version: InTrash, caller: Credentials, place: Place) -> None:
        lost, is_folder = version.lost, stat.S_ISDIR(version.lost.mode)
        first = await self._beside(place) if is_folder else place
        names = version.holder, lost.name, lost.id, place.folder.inode, first.name
        replaces = place.old is not None and not is_folder
        asked = BringBack(*names, caller, replaces, lost.inode, lost.lost_ns, int(Keep.ALONE))
        answer: BroughtBack = await self._call.parts.client.cluster_call(asked)
        if answer.failed:
            text = f"The folder is back, but {answer.failed} of its files are still in the trash."
            raise WebError(
                409, "incomplete", text, "Check quota and permissions, and restore them."
            )
        if is_folder:
            await self._take_over(first, place)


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


def _reader(node: Node) -> Credentials:
    return node.caller_for(READ | EXECUTE if node.is_folder else READ)


def _is_like(old: Node, is_folder: bool) -> bool:
    """A folder replaces only a folder, and other files only a regular file."""
    return old.is_folder if is_folder else stat.S_ISREG(old.attributes.mode)


def _is_within(node: Node, top: Node) -> bool:
    return any(step.attributes.inode == top.inode for step in node.way)


def _changer_of_both(one: Node, other: Node) -> Credentials | None:
    """Return a user on whose behalf the visitor may change both folders, or None."""
    return next((caller for caller in _changers(one) if caller in _changers(other)), None)


def _changers(folder: Node) -> list[Credentials]:
    callers = (right.caller for right in folder.rights if right.may_change)
    return [caller for caller in callers if may(folder.attributes, caller, CHANGE)]
