"""Work on several paths that is the same for every backend: walking, and making parents."""

import errno
import os
import stat
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass

from dfs.errors import Code, Failure, os_failure
from dfs.library.backend import Backend, Tally
from dfs.library.records import Stat
from dfs.rules.namespace.paths import join
from dfs.tasks.depth_first import DepthFirst


class Strict:
    """A `Tally` that ends the work at the first failure."""

    def succeed(self) -> None:
        pass

    def fail(self, error: Failure) -> None:
        raise error


@dataclass(frozen=True)
class Visited:
    """An entry and its path. The start of the walk has `depth` 0, and no `parent` inode."""

    path: bytes
    attributes: Stat
    depth: int
    parent: int = 0

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.attributes.mode)


async def walk(backend: Backend, start: bytes, tally: Tally) -> AsyncGenerator[Visited]:
    """Yield everything at and below `start`, depth first, by name. Symlinks are not followed.

    Entries that cannot be found or read are reported to `tally` and skipped.
    """
    try:
        found = await backend.stat(start, follow=start.endswith(b"/"))
    except Failure as error:
        tally.fail(error)
        return
    async for visited in walk_from(backend, Visited(start, found, 0), tally):
        yield visited


async def walk_from(backend: Backend, top: Visited, tally: Tally) -> AsyncIterator[Visited]:
    """Like `walk`, from an entry that has been found."""

    async def entries(here: Visited) -> AsyncIterator[Visited]:
        try:
            listed = [entry async for entry in backend.entries(here.attributes, here.path)]
        except Failure as error:
            tally.fail(error)
            return
        for name, found in sorted(listed, key=lambda entry: entry[0]):
            yield Visited(join(here.path, name), found, here.depth + 1, here.attributes.inode)

    yield top
    async for visited in DepthFirst(top, entries, lambda one: one.is_directory):
        yield visited


async def find_or_none(backend: Backend, path: bytes, *, follow: bool = True) -> Stat | None:
    """Like `Backend.stat`; None if there is nothing."""
    try:
        return await backend.stat(path, follow=follow)
    except Failure as error:
        if error.errno == errno.ENOENT:
            return None
        raise


async def make_with_parents(backend: Backend, path: bytes, mode: int | None = None) -> None:
    """Create the directory and the missing ones above it. `mode` is only for the last one."""
    parts = [part for part in path.split(b"/") if part]
    missing = list[bytes]()
    # From the bottom up: a token that is limited to a directory does not see those above it.
    while parts and not await _is_directory(backend, at := b"/" + b"/".join(parts)):
        missing.append(at)
        parts.pop()
    while missing:
        await _make_unless_there(backend, missing.pop(), None if missing else mode)


async def _is_directory(backend: Backend, path: bytes) -> bool:
    try:
        return (await backend.stat(path)).is_directory
    except Failure as error:
        if error.code is not Code.ERRNO:
            raise
        return False


async def _make_unless_there(backend: Backend, path: bytes, mode: int | None) -> None:
    found = await find_or_none(backend, path)
    if found is None:
        try:
            await backend.mkdir(path, mode)
        except Failure as error:
            # Another client may have created it meanwhile, which is fine if it is a directory.
            if error.errno != errno.EEXIST:
                raise
            found = await backend.stat(path)
    if found is not None and not found.is_directory:
        raise os_failure(errno.ENOTDIR, os.fsdecode(path))
