"""The keys of a bucket in S3's order, read from directories page by page.

Keys are sorted by their bytes, including `/`. So `a-b` comes before `a/x`, although the name `a`
comes before `a-b`. A directory is therefore held back until its name with a `/` is next. Only the
entries of the present page have to be sorted.

A listing may begin at any key. Directories whose name is the beginning of that key may then still
follow, if a byte lower than `/` comes next in the key. These are looked up.
"""

import errno
import stat
from collections.abc import AsyncIterator, Callable
from heapq import heappop, heappush

from dfs.errors import ignoring
from dfs.files.user_files import real_root
from dfs.gateway.common.mirror import promotions_of
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.record import Found
from dfs.layout import NAME_MAX_BYTES
from dfs.messages.common import Attributes
from dfs.rules.namespace.flags import STAND_IN
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import Listed

PAGE = 1000
SLASH = b"/"


def text(key: bytes) -> str:
    return key.decode("utf-8", "surrogateescape")


class Walk:
    """One listing. `enters` decides for the key of a directory whether to list its contents."""

    def __init__(self, files: Files, enters: Callable[[bytes], bool], page: int = PAGE) -> None:
        self._files, self._enters, self._page = files, enters, min(page + 1, PAGE)

    async def keys(self, top: int, start: bytes) -> AsyncIterator[Found]:
        """The objects from `start` on. Directories that are not entered appear as keys with a /."""
        async for found in self._below(top, b"", start):
            yield found

    async def _below(self, directory: int, path: bytes, start: bytes) -> AsyncIterator[Found]:
        rest = start[len(path) :] if start.startswith(path) else b""
        waiting: list[tuple[bytes, Attributes]] = []  # directories, sorted by their names with a /
        async for entry in self._entries(directory, rest):
            while waiting and waiting[0][0] < entry.name:
                async for found in self._enter(directory, path, start, *heappop(waiting)):
                    yield found
            if stat.S_ISDIR(entry.attributes.mode):
                heappush(waiting, (entry.name + SLASH, entry.attributes))
            elif stat.S_ISREG(entry.attributes.mode) and entry.name >= rest:
                record = records.decode(entry.xattr)
                key, promotions = (
                    text(path + entry.name),
                    promotions_of(self._files.client, directory),
                )
                yield Found(key, directory, entry.name, entry.attributes, record, promotions)
        while waiting:
            async for found in self._enter(directory, path, start, *heappop(waiting)):
                yield found

    async def _enter(
        self, above: int, path: bytes, start: bytes, name: bytes, attributes: Attributes
    ) -> AsyncIterator[Found]:
        key = path + name
        if key < start and not start.startswith(key):
            return
        if attributes.flags & STAND_IN and self._enters(key):
            attributes = await real_root(self._files.client, attributes)
        is_away = attributes.flags & STAND_IN
        record = records.decode(b"" if is_away else await self._files.record(attributes.inode))
        as_key = Found(text(key), above, name[:-1], attributes, record)
        if not self._enters(key):
            yield as_key
            return
        if record.is_object and key >= start:
            yield as_key
        # It was removed meanwhile, or this user may not read it.
        with ignoring(errno.ENOENT, errno.EACCES):
            async for found in self._below(attributes.inode, key, start):
                yield found

    async def _entries(self, directory: int, rest: bytes) -> AsyncIterator[Listed]:
        """The names that may lead to keys from there on, in order."""
        first = rest.partition(SLASH)[0]
        for length in range(1, min(len(first), NAME_MAX_BYTES) + 1):
            if length < len(first) and first[length] >= SLASH[0]:
                continue
            found = await self._files.child(directory, first[:length])
            if first.startswith(HIDDEN) or first[:length] in (b".", b".."):
                continue
            if found is not None and (length == len(first) or stat.S_ISDIR(found.mode)):
                yield Listed(first[:length], found, await self._files.record(found.inode))
        async for entry in self._files.entries(directory, first, self._page):
            if not entry.name.startswith(HIDDEN):
                yield entry
