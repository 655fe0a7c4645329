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

Each shard has its own feed, and its own moment. A follower reads that of shard 0, and those of the
volumes that it has met. It takes its position in a shard before it looks at anything there. A
junction stands for its volume's root. A shard that is away fails the round.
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
from dfs.client.shards.crossings import stand_in_for
from dfs.client.shards.volume_index import VolumeIndex
from dfs.client.tree import join
from dfs.errors import Code, Failure, ignoring
from dfs.layout import LAST_SHARD, ROOT_INODE
from dfs.messages.common import Attributes
from dfs.messages.feed import Changed, ChangedName, GetChanges
from dfs.rules.namespace.flags import JUNCTION, STAND_IN, check_not_junction
from dfs.rules.namespace.shard_inodes import shard_of

if TYPE_CHECKING:
    from dfs.client import Client

_CURSOR = re.compile(r"([1-9a-f][0-9a-f]{0,15})-([0-9]{1,18})")
_POSITION = re.compile(r"(?:([1-9][0-9]?)_)?(0|[1-9a-f][0-9a-f]{0,15})-([0-9]{1,18})")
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
            raise _no_cursor(text)
        return Cursor(int(found[1], 16), int(found[2]))


Positions = dict[int, Cursor]  # in the feeds of several shards
AWAY = Cursor(0, 0)  # the position of a shard that has not answered


def positions_text(positions: Positions) -> str:
    """Return the cursor of several feeds: `[SHARD_]FEED-NUMBER` for each, with dots between.

    That of shard 0 alone is a `Cursor`.
    """
    return ".".join(f"{shard}_{at}" if shard else str(at) for shard, at in positions.items())


def positions_in(text: str) -> Positions:
    """Raises Failure CONFIG for other text."""
    positions = Positions()
    for part in text.split("."):
        found = _POSITION.fullmatch(part)
        if found is None or int(found[1] or 0) > LAST_SHARD:
            raise _no_cursor(text)
        shard, at = int(found[1] or 0), Cursor(int(found[2], 16), int(found[3]))
        if shard in positions or not (at.feed or (shard and at == AWAY)):
            raise _no_cursor(text)
        positions[shard] = at
    return positions


def _of_other_shards() -> Failure:
    text = "the cursor lacks a shard that has files there: begin without one"
    return Failure(Code.STALE_VERSION, text)


def _no_cursor(text: str) -> Failure:
    return Failure(Code.CONFIG, f"{text!r} is no cursor: use one that `dfs changes` has printed")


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
        self._client, self._home = client, client.first_client
        self._top = posixpath.normpath(b"/" + top.lstrip(b"/"))
        self._known = _Known(self._top)
        self._route: list[Name] = []  # the names that lead to the top, as far as they exist
        self.positions = Positions()  # all changes up to here are reported
        self._read_to = Positions()
        self._knows_all = True
        # Of this round:
        self._junctions: dict[Name, None] = {}  # that have got their names
        self._names: dict[Name, int] = {}  # to be reported, with the inodes that they last led to
        self._inodes: dict[int, None] = {}  # to be reported under all their names
        self._displaced: dict[int, None] = {}  # inodes that may have lost their last name
        self._counts: dict[int, int] = {}  # how many names directories have

    @property
    def cursor(self) -> Cursor:
        """The position in the feed of the client's own shard."""
        return self.positions.get(self._home.shard, AWAY)

    async def begin(self, cursor: Cursor | Positions | None = None) -> AsyncIterator[Change]:
        """Yield all names, or the changes after the cursor. `more` goes on.

        Raises STALE_VERSION for a cursor that is too old.
        """
        if cursor is None:
            await self._join(self._home.shard)
            await self._find_top()
            await self._complete([_TOP])
            await self._catch_up()
        else:
            self._read_to = {self._home.shard: cursor} if isinstance(cursor, Cursor) else {**cursor}
            await self._catch_up_anew(walks=False)
        for change in self._end_round():
            if cursor or change.attributes:
                yield change
        self.positions = dict(self._read_to)

    async def more(self, *, waits: bool = False) -> list[Change]:
        """Return the changes since the last call, if there are any. Raises STALE_VERSION.

        `waits`: for a moment, if there are none.
        """
        if self._knows_all:
            await self._catch_up(waits)
        else:
            await self._catch_up_anew(walks=True)
        self.positions = dict(self._read_to)
        return self._end_round()

    @property
    def _is_root(self) -> bool:
        """Whether no directory can come from outside."""
        return (self._top, self._client.root_inode) == (b"/", ROOT_INODE)

    # -- the feed

    async def _join(self, shard: int) -> None:
        """Follow a shard's feed from now on, unless it is followed."""
        if shard not in self._read_to:
            now = await (await self._client.client_in(shard)).cluster_call(GetChanges(), Changed)
            self._read_to[shard] = Cursor(now.feed, now.number)

    async def _catch_up_anew(self, *, walks: bool) -> None:
        """Like `_catch_up`, without knowing where any directory was before."""
        self._known, self._knows_all = _Known(self._top), walks
        given = dict(self._read_to)
        await self._find_top()
        volumes = await self._find_volumes()
        inodes = (*map(self._known.inode, volumes), *(directory for directory, _ in self._route))
        needed = {self._home.shard, *map(shard_of, inodes)}
        self._read_to = {shard: at for shard, at in self._read_to.items() if shard in needed}
        if self._home.shard not in given:
            raise _of_other_shards()
        unfollowed = [one for one in volumes if shard_of(self._known.inode(one)) not in given]
        if walks:
            await self._complete([_TOP])
        self._names.clear()
        await self._catch_up()
        self._note_all_below(self._within(self._junctions if self._is_root else self._names))
        if any(name not in self._names and self._known.path(name) for name in unfollowed):
            raise _of_other_shards()

    async def _catch_up(self, waits: bool = False) -> None:
        """Learn the tree as it is at one moment in each shard."""
        while True:
            is_top_changed, is_located = False, True
            for shard in list(self._read_to):
                is_changed, has_paths = await self._read(shard, waits)
                is_top_changed, is_located = is_top_changed or is_changed, is_located and has_paths
                waits = False
            if is_top_changed:
                await self._find_top()
            if not is_located:
                noted, self._knows_all = dict(self._names), True
                await self._complete([_TOP])
                self._names = noted
            elif not is_top_changed:
                needs_few = self._is_root and not self._knows_all
                new = self._within(self._junctions if needs_few else self._names)
                if not await self._complete(new):
                    return

    async def _read(self, shard: int, waits: bool) -> tuple[bool, bool]:
        """Read a shard's feed to its end.

        Returns whether a name of the route has changed, and whether all paths are known.
        """
        client = await self._client.client_in(shard)
        private = 0 if client is self._home else ROOT_INODE
        is_top_changed, is_located, has_more = False, True, True
        while has_more:
            message = GetChanges(*self._read_to[shard], waits=waits, locates=not self._knows_all)
            answer = await client.cluster_call(message, Changed)
            self._read_to[shard] = Cursor(answer.feed, answer.number)
            has_more, waits = answer.has_more, False
            is_located &= self._knows_all or answer.names is not None
            for one in answer.changes:
                if not private or private not in (one.directory, one.inode):
                    self._take(one)
                    is_top_changed |= (one.directory, one.name) in self._route
            for one in answer.names or ():
                if one.attributes and one.directory != private:
                    self._known.enter((one.directory, one.name), self._shown(one.attributes))
        return is_top_changed, is_located

    def _shown(self, found: Attributes) -> Attributes:
        """Return the root for a junction; until `_cross` has looked at it, a stand-in."""
        if not found.flags & JUNCTION:
            return found
        return self._known.attributes.get(found.rdev) or stand_in_for(found, found.rdev)

    def _take(self, one: ChangedName) -> None:
        if one.name and one.attributes and one.attributes.flags & JUNCTION:
            self._junctions[one.directory, one.name] = None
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
            self._known.enter(name, self._shown(attributes))

    # -- the walk

    async def _find_top(self) -> None:
        self._route = []
        top = None
        with ignoring(*_GONE):
            found = await self._client.attributes(self._client.root_inode)
            for name in filter(None, self._top.split(b"/")):
                self._route.append((found.inode, name))
                found = await self._lookup(found.inode, name)
            top = found
        self._set(_TOP, top)

    async def _lookup(self, directory: int, name: bytes) -> Attributes:
        """Only the router tells a volume that its shard lacks from a name that is gone."""
        found = await (await self._client.client_of(directory)).lookup(directory, name)
        if not found.flags & JUNCTION:
            return found
        if self._client is self._home:
            check_not_junction(found, found.inode)
        await self._join(shard_of(found.rdev))
        return await self._client.lookup(directory, name)

    async def _find_volumes(self) -> list[Name]:
        """Learn the way to each other shard's volume at or below the top. Returns their names."""
        top, found = self._known.attributes.get(self._known.inode(_TOP)), list[Name]()
        if top is None:
            return []
        for volume in await VolumeIndex(self._client).below(top):
            at = top.inode
            with ignoring(*_GONE):
                for part in volume.path.split(b"/"):
                    below = self._shown(await self._home.lookup(at, part))
                    self._known.enter(name := (at, part), below)
                    at = below.inode
                found.append(name)
        return [_TOP] if shard_of(top.inode) not in (0, self._home.shard) else found

    async def _complete(self, pending: list[Name]) -> bool:
        """Learn all that is below these names. Returns whether a directory had to be listed.

        A new directory has all its names in the feed. Not listing it lets a round end while others
        make directories without a pause.
        """
        known, has_listed = self._known, False
        while pending:
            inode = known.inode(name := pending.pop())
            if inode and known.attributes[inode].flags & STAND_IN:
                await self._cross(name)
                inode, has_listed = known.inode(name), True
            if known.is_directory(inode) and inode not in known.complete:
                if len(known.entries.get(inode, ())) != self._counts.get(inode):
                    await self._list(inode)
                    has_listed = True
                known.complete[inode] = None
                pending += known.inside(inode)
        return has_listed

    async def _cross(self, name: Name) -> None:
        found = None
        with ignoring(*_GONE):
            found = await self._lookup(*name)
        self._set(name, found)

    async def _list(self, directory: int) -> None:
        with ignoring(*_GONE):
            async for entry in entries_of(await self._client.client_of(directory), directory):
                self._set((directory, entry.name), entry.attributes)

    # -- reporting

    def _within(self, names: Iterable[Name]) -> list[Name]:
        """Return those of the names that are at or below the top."""
        return [name for name in names if self._known.path(name)]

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
        self._junctions = {}
        return sorted(changes, key=lambda change: (change.attributes is not None, change.path))

    def _change(self, name: Name, path: bytes) -> Change:
        inode = self._known.inode(name)
        return Change(path, name[0], inode or self._names[name], self._known.attributes.get(inode))
