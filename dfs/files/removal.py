"""Removes a tree of any size without a survey, for `dfs rm -r`, the library and Kubernetes.

Files go several at a time. A directory goes after all that was in it, and tells the trash when the
removal began, so that the tree comes back as one. A name that others remove meanwhile is no error.
Listings are in the directory's own order, in which the client reads ahead. Nothing is committed.
"""

import errno
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

import trio

from dfs.client.tree import Tree, naming
from dfs.errors import Failure, first_failure
from dfs.files.user_files import Files, stamp_of
from dfs.files.walk import Item
from dfs.messages.operations import Keep, RemoveDirectory, Unlink
from dfs.rules.namespace.paths import join
from dfs.tasks.depth_first import DepthFirst

DIRECTORIES_MAX = 4096  # that wait until their files are gone


class _Named(NamedTuple):
    path: bytes
    item: Item


class Removal:
    """`succeed` and `fail` get the outcome of each name. Unless `fail` raises, the rest goes on.

    The trash keeps the top as `keep` says, and all else with it.
    """

    def __init__(
        self,
        files: Files,
        keep: Keep,
        *,
        fail: Callable[[Failure], None],
        at_once: int = 1,
        succeed: Callable[[], None] = lambda: None,
    ) -> None:
        self._files, self._tree = files, Tree(files.client, files.caller)
        self._succeed, self._fail = succeed, fail
        self._slots = trio.Semaphore(at_once)
        self._began_ns = files.client.now_ns()
        self._keep_top = keep
        self._keep_below = Keep.WITH_DIRECTORY if keep else Keep.BY_AGE

    async def run(self, top: Item, path: bytes) -> None:
        first = _Named(path, top)
        walk = DepthFirst(first, self._entries, lambda one: one.item.is_folder, revisits=True)
        while emptied := await self._remove_files(walk):
            for directory in emptied:
                await self._remove(directory, self._keep_below)
        await self._remove(first, self._keep_top)

    async def _entries(self, above: _Named) -> AsyncIterator[_Named]:
        directory = above.item.attributes
        try:
            with naming(above.path):
                async for entry in self._tree.entries(directory, above.path):
                    item = Item(directory.inode, entry.name, entry.attributes)
                    yield _Named(join(above.path, entry.name), item)
        except Failure as failure:
            self._report(failure)

    async def _remove_files(self, walk: DepthFirst[_Named]) -> list[_Named]:
        """Go on for a while. Returns the directories that were emptied; none at the end."""
        emptied = list[_Named]()

        async def remove_beside(file: _Named) -> None:
            await self._remove(file, self._keep_below)
            self._slots.release()

        try:
            async with trio.open_nursery() as nursery:
                while len(emptied) < DIRECTORIES_MAX and (one := await anext(walk, None)):
                    if walk.is_leaving:
                        emptied.append(one)
                    elif not one.item.is_folder:
                        await self._slots.acquire()
                        nursery.start_soon(remove_beside, one)
        except ExceptionGroup as group:
            failures, others = group.split(Failure)
            if failures is None or others is not None:
                raise
            raise first_failure(failures) from None
        return emptied

    async def _remove(self, one: _Named, keep: Keep) -> None:
        try:
            with naming(one.path):
                await self._files.perform(removing(self._files, one.item, keep, self._began_ns))
        except Failure as failure:
            self._report(failure)
        else:
            self._succeed()

    def _report(self, failure: Failure) -> None:
        if failure.errno != errno.ENOENT:
            self._fail(failure)


def removing(
    files: Files, item: Item, keep: Keep, began_ns: int, *, unchanged: bool = False
) -> Unlink | RemoveDirectory:
    """Return the operation for one name of a tree. `unchanged`: a file has to be as listed."""
    if item.is_folder:
        return RemoveDirectory(
            item.directory, item.name, files.caller, keep=int(keep), began_ns=began_ns
        )
    expects = stamp_of(item.attributes) if unchanged else None
    return Unlink(item.directory, item.name, files.caller, expects, int(keep))
