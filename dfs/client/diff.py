"""Finds the paths that differ between two snapshots, or between one and the present.

The result is that of comparing two walks of the whole tree. But only what has changed is read: the
leader returns which entries and inodes differ (`master.history.snapshots.diff`), and this module
finds their paths. A directory's name is looked for in its parent. Nothing leads from a file to its
names, so files that were changed in place are looked for in all entries, a page at a time.
"""

import stat
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from typing import Any, NamedTuple

from dfs.layout import ROOT_INODE
from dfs.messages.snapshots import (
    Entries,
    Entry,
    GetParents,
    ListTouched,
    Parents,
    ReadEntries,
    Touched,
)
from dfs.net.rpc.codec import Message

ADDED, REMOVED, CHANGED = "added", "removed", "changed"
PRESENT = 0  # in place of a snapshot's number
WANTED_MAX = 500  # inodes in a request

Ask = Callable[[Message], Awaitable[Any]]  # returns the leader's answer: `Client.cluster_call`
Paths = dict[bytes, Entry]


class Difference(NamedTuple):
    """One path. `mode` is that of its inode: at the end if it exists then, else at the start."""

    path: bytes
    how: str
    mode: int


class Detail(NamedTuple):
    """A `Difference` with its inodes at the start and at the end; 0 for none.

    `origin` is a path that the inode at the end has lost, or b"".
    """

    difference: Difference
    before: int
    after: int
    origin: bytes = b""


async def between(ask: Ask, start: int, end: int = PRESENT) -> list[Difference]:
    """Return what differs from one snapshot to another, by path. Raises ENOENT if one is gone."""
    return [one.difference for one in await details(ask, start, end)]


async def details(ask: Ask, start: int, end: int = PRESENT) -> list[Detail]:
    """Like `between`."""
    if start == end:
        return []
    after = _Side(ask, end)
    old, new, changed = await _changes(ask, _Side(ask, start), after)
    found = {one.difference.path: one for one in compared(old, new)}
    for path, mode, inode in await after.paths_of(changed):
        found.setdefault(path, Detail(Difference(path, CHANGED, mode), inode, inode))
    return sorted(found.values())


async def changed_names(ask: Ask, start: int, end: int) -> tuple[Paths, Paths]:
    """Return the entries that only the start or only the end has, with all that is below them."""
    old, new, _ = await _changes(ask, _Side(ask, start), _Side(ask, end))
    return old, new


async def children(ask: Ask, number: int, directory: int) -> list[Entry]:
    """Return the entries of a directory in a snapshot, or in the present."""
    return [entry async for entry in _Side(ask, number).entries(directory)]


async def below(ask: Ask, number: int, directory: int) -> Paths:
    """Return all entries below a directory, by their paths from there."""
    tops = await children(ask, number, directory)
    return await _Side(ask, number).walk([(b"/" + top.name, top) for top in tops])


def empty_directories(paths: Paths) -> Paths:
    parents = frozenset(entry.directory for entry in paths.values())
    return {
        path: entry
        for path, entry in paths.items()
        if stat.S_ISDIR(entry.mode) and entry.inode not in parents
    }


def compared(old: Paths, new: Paths) -> list[Detail]:
    """Return the paths that do not lead to the same inode in both."""
    found, origins = list[Detail](), dict[int, bytes]()
    for path, entry in sorted(old.items(), key=lambda item: item[0], reverse=True):
        if path not in new:
            found.append(Detail(Difference(path, REMOVED, entry.mode), entry.inode, 0))
        if path not in new or new[path].inode != entry.inode:
            origins[entry.inode] = path
    for path, entry in new.items():
        if (had := old[path].inode if path in old else 0) != entry.inode:
            difference = Difference(path, CHANGED if had else ADDED, entry.mode)
            found.append(Detail(difference, had, entry.inode, origins.get(entry.inode, b"")))
    return found


async def _changes(ask: Ask, before: _Side, after: _Side) -> tuple[Paths, Paths, list[int]]:
    """Return `changed_names`, and the inodes that were changed in place."""
    start, end = before.number, after.number
    is_forward = end == PRESENT or PRESENT < start < end
    lost, gained, changed = await _touched(ask, *((start, end) if is_forward else (end, start)))
    old = await before.trees(lost if is_forward else gained)
    return old, await after.trees(gained if is_forward else lost), changed


async def _touched(ask: Ask, older: int, newer: int) -> tuple[list[Entry], list[Entry], list[int]]:
    """Return entries that only the older or only the newer side has, and the changed inodes."""
    lost, gained, changed = list[Entry](), list[Entry](), list[int]()
    page: Touched | None = None
    while page is None or page.holder:
        asked = ListTouched(older, newer)
        if page is not None:
            asked = ListTouched(older, newer, holder=page.holder, after=page.after)
        page = await ask(asked)
        lost += page.lost
        gained += page.gained
        changed += page.changed
    return lost, gained, changed


class _Side:
    """Finds paths in one snapshot. In the present, what is moved meanwhile may be left out."""

    def __init__(self, ask: Ask, number: int) -> None:
        self._ask, self.number = ask, number
        self._directories: dict[int, Entry] = {}  # by inode: the entry that leads to it

    async def trees(self, tops: list[Entry]) -> Paths:
        """Return these entries, and all that is below them."""
        self._directories.update((top.inode, top) for top in tops if stat.S_ISDIR(top.mode))
        await self._locate(top.directory for top in tops)
        return await self.walk(self._with_paths(tops))

    async def walk(self, pending: list[tuple[bytes, Entry]]) -> Paths:
        """Like `trees`, for entries whose paths are known."""
        found = Paths()
        while pending:
            path, entry = pending.pop()
            if path not in found and stat.S_ISDIR(entry.mode):
                pending += [(path + b"/" + e.name, e) async for e in self.entries(entry.inode)]
            found[path] = entry
        return found

    async def paths_of(self, inodes: list[int]) -> list[tuple[bytes, int, int]]:
        """Return every path of these inodes, with mode and inode."""
        parents = await self._parents(dict.fromkeys(inodes))
        files = frozenset(inode for inode, parent in parents.items() if not parent)
        found = [e async for e in self.entries(0, files) if e.inode in files] if files else []
        directories = [inode for inode, parent in parents.items() if parent]
        await self._locate((*directories, *(entry.directory for entry in found)))
        found += filter(None, map(self._directories.get, directories))
        root = [(b"/", stat.S_IFDIR, ROOT_INODE)] if ROOT_INODE in parents else []
        return root + [(path, one.mode, one.inode) for path, one in self._with_paths(found)]

    def _with_paths(self, entries: list[Entry]) -> list[tuple[bytes, Entry]]:
        return [(path, entry) for entry in entries if (path := self._path(entry))]

    def _path(self, entry: Entry) -> bytes:
        names = [entry.name]
        while entry.directory != ROOT_INODE:
            if entry.directory not in self._directories or len(names) > len(self._directories):
                return b""
            entry = self._directories[entry.directory]
            names.append(entry.name)
        return b"/" + b"/".join(reversed(names))

    async def _locate(self, directories: Iterable[int]) -> None:
        """Find the entries of these directories, and of all above them."""
        children, seen = defaultdict[int, list[int]](list), {0: None, ROOT_INODE: None}
        while level := dict.fromkeys(one for one in directories if one not in seen):
            seen.update(level)
            parents = await self._parents(level)
            for directory, parent in parents.items():
                if parent and directory not in self._directories:
                    children[parent].append(directory)
            directories = parents.values()
        for parent, wanted in children.items():
            async for entry in self.entries(parent, wanted):
                if stat.S_ISDIR(entry.mode):
                    self._directories[entry.inode] = entry

    async def _parents(self, inodes: Iterable[int]) -> dict[int, int]:
        """Return the parent of each inode; 0 if it is no directory."""
        asked, found = tuple(inodes), list[int]()
        while some := asked[len(found) : len(found) + WANTED_MAX]:
            answer: Parents = await self._ask(GetParents(self.number, some))
            found += answer.parents
        return dict(zip(asked, found, strict=True))

    async def entries(self, directory: int, wanted: Collection[int] = ()) -> AsyncIterator[Entry]:
        """Yield the entries of a directory, or of all (0). Others than the wanted may be absent."""
        only = tuple(sorted(wanted)) if len(wanted) <= WANTED_MAX else ()
        page: Entries | None = None
        while page is None or page.start:
            start = page.start if page else b""
            page = await self._ask(ReadEntries(self.number, directory, start, only))
            for entry in page.entries:
                yield entry
