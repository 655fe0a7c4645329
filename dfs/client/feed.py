"""Follows the feed of changes below one path, the *top*, and yields the changes with their paths.

The feed lists inodes and names in directories (`dfs.messages.feed`), each where it changed last. A
walk sees each directory at another time. So a `Follower` works in rounds. It reads the feed to its
end, lists the directories of which it lacks names, and repeats both until it lacks none. Then it
has the tree as it was at one moment, that of its cursor, and reports what has changed.

A follower that begins at a cursor does not walk the tree in its first round, if the leader can send
it the names above each change.

A directory that moves within the top is one name that is gone and one that is new. A directory that
comes from outside is reported with all that is below it. A follower that begins at a cursor cannot
know where a directory came from, and takes it to be from outside, unless the top is the cluster's
root.
"""

from __future__ import annotations

import errno
import posixpath
import re
import stat
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from dfs.client.paging import entries_of
from dfs.client.tree import join
from dfs.errors import Code, Failure, ignoring
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes
from dfs.messages.feed import Changed, ChangedName, GetChanges

if TYPE_CHECKING:
    from dfs.client import Client

_CURSOR = re.compile(r"([1-9a-f][0-9a-f]{0,15})-([0-9]{1,18})")
_GONE = (errno.ENOENT, errno.ENOTDIR, errno.ESTALE)  # meanwhile; the feed will report it


class Cursor(NamedTuple):
    """A position in a feed."""

    feed: int
    number: int

    def __str__(self) -> str:
        return f"{self.feed:x}-{self.number}"

    @staticmethod
    def parse(text: str) -> Cursor:
        """Raises Failure CONFIG for other text."""
        found = _CURSOR.fullmatch(text)
        if found is None:
            why = f"{text!r} is no cursor: use one that `dfs changes` has printed"
            raise Failure(Code.CONFIG, why)
        return Cursor(int(found[1], 16), int(found[2]))


@dataclass(frozen=True, slots=True)
class Change:
    """What is at a path now; without attributes, nothing is any more.

    `parent` is the directory that has the name, and 0 for the top itself.
    """

    path: bytes
    parent: int
    inode: int
    attributes: Attributes | None


Name = tuple[int, bytes]  # a directory and a name in it
_TOP: Name = (0, b"")


class _Known:
    """The names and attributes that a follower knows."""

    def __init__(self, top: bytes) -> None:
        self._top = top
        self.entries: dict[int, dict[bytes, int]] = {}  # by directory
        self.names: dict[int, dict[Name, None]] = {}  # by inode
        self.attributes: dict[int, Attributes] = {}
        self.complete: dict[int, None] = {}  # directories of which all names are known

    def inode(self, name: Name) -> int:
        """Return the inode that a name leads to, 0 for none."""
        return self.entries.get(name[0], {}).get(name[1], 0)

    def is_directory(self, inode: int) -> bool:
        return inode in self.attributes and stat.S_ISDIR(self.attributes[inode].mode)

    def inside(self, directory: int) -> list[Name]:
        return [(directory, name) for name in self.entries.get(directory, {})]

    def path(self, name: Name) -> bytes | None:
        """Return the path of a name; None if its directory is not the top or below it."""
        if name == _TOP:
            return self._top
        (directory, path), top, passed = name, self.inode(_TOP), set[int]()
        while directory != top:
            if directory not in self.names or directory in passed:
                return None
            passed.add(directory)
            directory, above = next(reversed(self.names[directory]))
            path = above + b"/" + path
        return join(self._top, path)

    def enter(self, name: Name, attributes: Attributes) -> None:
        if self.inode(name) != attributes.inode:
            self.leave(name)
            self.entries.setdefault(name[0], {})[name[1]] = attributes.inode
            self.names.setdefault(attributes.inode, {})[name] = None
        self.attributes[attributes.inode] = attributes

    def leave(self, name: Name) -> int:
        """Remove a name. Returns the inode that it led to, 0 for none."""
        inode = self.entries.get(name[0], {}).pop(name[1], 0)
        if inode:
            del self.names[inode][name]
            if not self.names[inode]:
                del self.names[inode]
            if not self.entries[name[0]]:
                del self.entries[name[0]]
        return inode

    def prune(self, inodes: Iterable[int]) -> None:
        """Drop those of the inodes that have no name, and what is below them."""
        pending = list(inodes)
        while pending:
            inode = pending.pop()
            if inode not in self.names:
                self.attributes.pop(inode, None)
                self.complete.pop(inode, None)
                pending += map(self.leave, self.inside(inode))


class Follower:
    """All names at and below a path, as the feed reports them. The path need not exist.

    After a failure it is of no more use: a new one goes on from the last cursor.
    """

    def __init__(self, client: Client, top: bytes = b"/") -> None:
        self._client, self._top = client, posixpath.normpath(b"/" + top.lstrip(b"/"))
        self._known = _Known(self._top)
        self._route: list[Name] = []  # the names that lead to the top, as far as they exist
        self.cursor = Cursor(0, 0)  # all changes up to here are reported
        self._knows_all = True
        # Of this round:
        self._names: dict[Name, int] = {}  # to be reported, with the inodes that they last led to
        self._inodes: dict[int, None] = {}  # to be reported under all their names
        self._displaced: dict[int, None] = {}  # inodes that may have lost their last name
        self._counts: dict[int, int] = {}  # how many names directories have

    async def begin(self, cursor: Cursor | None = None) -> AsyncIterator[Change]:
        """Yield all names, or the changes after the cursor. `more` goes on.

        Raises STALE_VERSION for a cursor that is too old.
        """
        if cursor is None:
            answer = await self._client.cluster_call(GetChanges(), Changed)
            await self._find_top()
            await self._complete([_TOP])
            end = await self._catch_up(Cursor(answer.feed, answer.number))
        else:
            end = await self._catch_up_anew(cursor, walks=False)
        for change in self._end_round():
            if cursor or change.attributes:
                yield change
        self.cursor = end

    async def more(self, *, waits: bool = False) -> list[Change]:
        """Return the changes since the last call, if there are any. Raises STALE_VERSION.

        `waits`: for a moment, if there are none.
        """
        if self._knows_all:
            self.cursor = await self._catch_up(self.cursor, waits)
        else:
            self.cursor = await self._catch_up_anew(self.cursor, walks=True)
        return self._end_round()

    @property
    def _is_root(self) -> bool:
        """Whether no directory can come from outside."""
        return (self._top, self._client.root_inode) == (b"/", ROOT_INODE)

    # -- the feed

    async def _catch_up_anew(self, cursor: Cursor, *, walks: bool) -> Cursor:
        """Like `_catch_up`, without knowing where any directory was before."""
        self._known, self._knows_all = _Known(self._top), walks
        await self._find_top()
        if walks:
            await self._complete([_TOP])
        self._names.clear()
        cursor = await self._catch_up(cursor)
        if not self._is_root:
            self._note_all_below(self._within())
        return cursor

    async def _catch_up(self, cursor: Cursor, waits: bool = False) -> Cursor:
        """Learn the tree as it is at one moment. Returns the cursor of that moment."""
        while True:
            cursor, is_top_changed, is_located = await self._read(cursor, waits)
            waits = False
            if is_top_changed:
                await self._find_top()
            if not is_located:
                noted, self._knows_all = dict(self._names), True
                await self._complete([_TOP])
                self._names = noted
            elif not is_top_changed:
                needs_none = self._is_root and not self._knows_all
                if needs_none or not await self._complete(self._within()):
                    return cursor

    async def _read(self, cursor: Cursor, waits: bool) -> tuple[Cursor, bool, bool]:
        """Read the feed to its end.

        Returns that, whether a name of the route has changed, and whether all paths are known.
        """
        is_top_changed, is_located, has_more = False, True, True
        while has_more:
            message = GetChanges(
                feed=cursor.feed, number=cursor.number, waits=waits, locates=not self._knows_all
            )
            answer = await self._client.cluster_call(message, Changed)
            cursor, has_more, waits = Cursor(answer.feed, answer.number), answer.has_more, False
            is_located &= self._knows_all or answer.names is not None
            for one in answer.changes:
                self._take(one)
                is_top_changed |= (one.directory, one.name) in self._route
            for one in answer.names or ():
                if one.attributes:
                    self._known.enter((one.directory, one.name), one.attributes)
        return cursor, is_top_changed, is_located

    def _take(self, one: ChangedName) -> None:
        if one.name:
            self._set((one.directory, one.name), one.attributes, one.inode)
        elif one.attributes:
            self._known.attributes[one.inode] = one.attributes
            self._inodes[one.inode] = None
        if one.attributes and stat.S_ISDIR(one.attributes.mode):
            self._counts[one.inode] = one.entries

    def _set(self, name: Name, attributes: Attributes | None, lost: int = 0) -> None:
        """Note what a name leads to. If that is nothing, it may have led to `lost`."""
        before = self._known.inode(name)
        self._displaced[before] = None
        self._names[name] = before or lost or self._names.get(name, 0)
        if attributes is None:
            self._known.leave(name)
        else:
            self._known.enter(name, attributes)

    # -- the walk

    async def _find_top(self) -> None:
        self._route = []
        top = None
        with ignoring(*_GONE):
            found = await self._client.attributes(self._client.root_inode)
            for name in filter(None, self._top.split(b"/")):
                self._route.append((found.inode, name))
                found = await self._client.lookup(found.inode, name)
            top = found
        self._set(_TOP, top)

    async def _complete(self, pending: list[Name]) -> bool:
        """Learn all that is below these names. Returns whether a directory had to be listed.

        A new directory has all its names in the feed. Not listing it lets a round end while others
        make directories without a pause.
        """
        known, has_listed = self._known, False
        while pending:
            inode = known.inode(pending.pop())
            if known.is_directory(inode) and inode not in known.complete:
                if len(known.entries.get(inode, ())) != self._counts.get(inode):
                    await self._list(inode)
                    has_listed = True
                known.complete[inode] = None
                pending += known.inside(inode)
        return has_listed

    async def _list(self, directory: int) -> None:
        with ignoring(*_GONE):
            async for entry in entries_of(self._client, directory):
                self._set((directory, entry.name), entry.attributes)

    # -- reporting

    def _within(self) -> list[Name]:
        """Return the names of this round that are at or below the top."""
        return [name for name in self._names if self._known.path(name)]

    def _note_all_below(self, pending: list[Name]) -> None:
        while pending:
            for name in self._known.inside(self._known.inode(pending.pop())):
                if name not in self._names:
                    self._names[name] = 0
                    pending.append(name)

    def _end_round(self) -> list[Change]:
        """Return the round's changes, removals first, and drop what is not below the top."""
        known = self._known
        others = {name: 0 for inode in self._inodes for name in known.names.get(inode, ())}
        paths = {name: known.path(name) for name in others | self._names}
        changes = [self._change(name, path) for name, path in paths.items() if path]
        outside = [known.leave(name) for name, path in paths.items() if not path]
        known.prune(filter(None, [*outside, *self._inodes, *self._displaced]))
        self._names, self._inodes, self._displaced, self._counts = {}, {}, {}, {}
        return sorted(changes, key=lambda change: (change.attributes is not None, change.path))

    def _change(self, name: Name, path: bytes) -> Change:
        inode = self._known.inode(name)
        return Change(path, name[0], inode or self._names[name], self._known.attributes.get(inode))
