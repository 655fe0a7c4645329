"""Decides which inodes an erasure takes (X1), and which of them are locked (X4).

First all *candidates* are gathered: what has been at or below the paths at any time. Then they are
decided from the top down. Nothing is changed here.
"""

import stat
from collections import Counter, deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count

import msgspec
import trio

from dfs.errors import Code, Failure, quoted
from dfs.files.encrypted import RECORD
from dfs.layout import ROOT_INODE
from dfs.messages.erasure import Reason, names_in
from dfs.rules.namespace import flags
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import TIME_MAX_NS, Inode, decode_blob, key
from dfs.rules.namespace.tables import XATTRS, Readable
from master.erasure.names import PAGE, History, Name, last_of, paced
from master.erasure.saved_over import was_removed_by_save
from master.state.erasure.records import Spot
from master.state.snapshots import past
from master.state.volumes import volume_rows

NAMES_MAX = 250_000  # that a new erasure may have; the leader has all of them in memory


@dataclass(frozen=True, slots=True)
class Scope:
    """What to select. `known` inodes without a name are taken, wherever they were.

    Present files that were created after `newest_ns` stay.
    """

    paths: Sequence[bytes] = ()
    spots: Sequence[Spot] = ()
    known: Collection[int] = ()
    newest_ns: int = TIME_MAX_NS
    names_max: float = NAMES_MAX


@dataclass(slots=True)
class Selection:
    """`present` has each name after that of its directory, and with the top of its tree.

    `spots` are the names at which the paths end. `ancestors` has, for the directories on the way
    there, the rest of the path. `earlier` are other names that taken inodes have had.
    """

    taken: dict[int, None] = field(default_factory=dict)
    kept: dict[int, Reason] = field(default_factory=dict)
    locked: dict[int, str] = field(default_factory=dict)
    names: list[Name] = field(default_factory=list)
    present: list[tuple[int, Name]] = field(default_factory=list)
    spots: dict[Spot, None] = field(default_factory=dict)
    ancestors: list[tuple[int, list[bytes]]] = field(default_factory=list)
    earlier: list[Name] = field(default_factory=list)
    missing: list[bytes] = field(default_factory=list)  # paths that nothing has or had

    def covers(self, directory: int, name: bytes) -> bool:
        """Whether this name is at or below a path."""
        return directory in self.taken or (directory, name) in self.spots


class _Lock(msgspec.Struct):
    mode: str = ""
    until_ns: int = 0
    hold: bool = False


class _Object(msgspec.Struct):
    """The part of `dfs.gateway.s3.store.record.Record` that matters here."""

    lock: _Lock = msgspec.field(default_factory=_Lock)


async def select(history: History, scope: Scope, now_ns: int) -> Selection:
    """Raises Failure CONFIG for a path that cannot be erased, or that has too many names."""
    return await _Selector(history, scope, now_ns).run()


async def select_superseded(history: History, tops: Iterable[Name]) -> list[int]:
    """Return the inodes at or below these names that have no name now, and never had another."""
    waiting, seen = deque(tops), dict[Spot, None]()
    directories, nameless = dict[int, None](), dict[int, None]()
    for step in count(1):
        if not waiting:
            break
        name = waiting.popleft()
        is_named = past.is_named(history.tables, name.inode)
        if not is_named:
            seen[name.spot] = nameless[name.inode] = None
        is_new = name.inode not in directories and (name.is_present or not is_named)
        if is_new and history.is_directory(name.inode):
            directories[name.inode] = None
            waiting.extend([one async for one in history.names_in(name.inode)])
        if not step % PAGE:
            await trio.lowlevel.checkpoint()
    names = await history.names_of(nameless)
    return [inode for inode in nameless if all(one.spot in seen for one in names[inode])]


def lock_on(tables: Readable, inode: int, now_ns: int) -> str:
    """Return what forbids to erase an inode, or "". A snapshot may have a lock that was lifted."""
    row, at = find_inode(tables, inode), key(inode) + RECORD
    present = _lock_in(tables.get(XATTRS, at))
    if present.hold:
        return "is under a legal hold: lift it first"
    olds = (_lock_in(value) for _, value in past.values_of(tables, XATTRS, at))
    locks = [lock for lock in (present, *olds) if lock.mode == "COMPLIANCE"]
    if row is not None and row.nlink:  # deleting a version has lifted its governance lock
        locks.append(present)
    if (until_ns := max((lock.until_ns for lock in locks), default=0)) > now_ns:
        until = datetime.fromtimestamp(min(until_ns, TIME_MAX_NS) // 10**9, UTC)
        return f"has an object lock until {until:%Y-%m-%d %H:%M} UTC: erase it after that"
    if row is not None and row.flags & flags.JUNCTION:
        return "is a volume of another shard: erase what is in it, and run `dfs volume remove`"
    if row is not None and row.flags & flags.FIXED:
        if present.mode:  # S3 sets the flag with a lock, and clears it only some time after its end
            return "is still immutable after its object lock: delete this version through S3 first"
        return f"is {flags.describe(row.flags)}: clear that flag with chattr first"
    if row is not None and row.nlink and volume_rows.find(tables, inode):
        return "is a volume: run `dfs volume remove` first, or erase what is in it"
    return ""


def _lock_in(stored: bytes | None) -> _Lock:
    try:
        return msgspec.json.decode(decode_blob(stored), type=_Object).lock if stored else _Lock()
    except msgspec.DecodeError, RecursionError:  # S3 takes such a record for empty, too
        return _Lock()


class _Selector:
    """One selection."""

    def __init__(self, history: History, scope: Scope, now_ns: int) -> None:
        self._history, self._tables = history, history.tables
        self._scope, self._now_ns = scope, now_ns
        self._paths = [names_in(path) for path in scope.paths]
        self._inside: dict[int, list[Name]] = {}  # the names in the candidates that were entered
        self._candidates: dict[int, None] = {}
        self._count = 0
        self._old_names: dict[int, list[Name]] = {}
        self._links = Counter[int]()
        self._found = Selection()

    async def run(self) -> Selection:
        scope, found = self._scope, self._found
        known = [one async for one in paced(scope.known) if not self._is_named(one)]
        ends = dict(zip(scope.paths, map(self._ever_at, self._paths), strict=True))
        found.missing = [path for path, names in ends.items() if not names]
        tops = [name for names in ends.values() for name in names]
        tops += (name for spot in scope.spots for name in self._history.names_at(*spot))
        await self._gather(tops, known)
        self._old_names = await self._history.names_of(self._candidates)
        for path in self._paths:
            found.spots |= dict.fromkeys((one, path[-1]) for one in self._parents(path))
        found.spots |= dict.fromkeys(scope.spots)
        await self._decide([name for name in tops if name.spot in found.spots], known)
        async for name in paced((*tops, *found.names)):
            if name.inode not in found.taken:
                found.kept.setdefault(name.inode, Reason.ELSEWHERE)
        async for inode in paced(found.taken):
            others = self._old_names.get(inode, ())
            found.earlier += (name for name in others if not found.covers(*name.spot))
        return found

    def _is_named(self, inode: int) -> bool:
        return past.is_named(self._tables, inode)

    # -- candidates

    def _ever_at(self, path: list[bytes]) -> list[Name]:
        history = self._history
        for depth in range(1, len(path)):
            self._candidates |= dict.fromkeys(history.directories_at(path[:depth]))
        parents = history.directories_at(path[:-1])
        return [name for parent in parents for name in history.names_at(parent, path[-1])]

    async def _gather(self, tops: list[Name], known: list[int]) -> None:
        """A directory that has been moved out is not entered: it may be very large by now."""
        waiting = deque(tops)
        async for inode in paced(known):
            waiting.extend(await self._enter(inode))
        while waiting:
            name = waiting.popleft()
            self._candidates[name.inode] = None
            if name.inode not in self._inside and (
                name.is_present or not self._is_named(name.inode)
            ):
                waiting.extend(await self._enter(name.inode))
            self._count += 1
            if not self._count % PAGE:
                await trio.lowlevel.checkpoint()

    async def _enter(self, inode: int) -> list[Name]:
        self._candidates[inode] = None
        names = self._inside[inode] = []
        async for name in self._history.names_in(inode):
            names.append(name)
            if self._count + len(names) > self._scope.names_max:
                text = f"one erasure takes up to {NAMES_MAX:,} names, with those of history"
                raise Failure(Code.CONFIG, f"{text}: erase some subdirectories first")
        return names

    # -- deciding

    def _parents(self, path: list[bytes]) -> list[int]:
        """Return the directories whose last path is that of the path's parent."""
        parents = [ROOT_INODE]
        for depth, component in enumerate(path[:-1]):
            names = [one for above in parents for one in self._history.names_at(above, component)]
            if any(map(self._is_present_symlink, names)):
                shown = quoted(b"/" + b"/".join(path[: depth + 1]))
                raise Failure(
                    Code.CONFIG, f"{shown} is a symbolic link: give the path of its target"
                )
            spots = [(above, component) for above in parents]
            parents = list({one.inode: None for one in names if self._ends_at(one, spots)})
            self._found.ancestors += ((parent, path[depth + 1 :]) for parent in parents)
        return parents

    def _is_present_symlink(self, name: Name) -> bool:
        row = find_inode(self._tables, name.inode) if name.is_present else None
        return row is not None and stat.S_ISLNK(row.mode)

    def _ends_at(self, name: Name, spots: list[Spot]) -> bool:
        if not self._history.is_directory(name.inode):
            return False
        if self._is_named(name.inode):
            return name.is_present
        return all(one.spot in spots for one in self._last_names(name))

    def _last_names(self, name: Name) -> list[Name]:
        return last_of([name, *self._old_names.get(name.inode, ())])

    async def _decide(self, tops: list[Name], known: list[int]) -> None:
        found, seen = self._found, set[Name]()
        waiting = deque((name.directory, name) for name in tops)
        for inode in known:
            found.taken[inode] = None
            waiting.extend((inode, name) for name in self._inside[inode])
        while waiting:
            top, name = waiting.popleft()
            if name in seen:
                continue
            seen.add(name)
            found.names.append(name)
            if not len(seen) % PAGE:
                await trio.lowlevel.checkpoint()
            if name.inode not in found.taken and self._takes(top, name):
                found.taken[name.inode] = None
                top = name.inode if name.spot in found.spots else top
                waiting.extend((top, one) for one in self._inside.get(name.inode, ()))

    def _takes(self, top: int, name: Name) -> bool:
        """Look at one more name of an inode. A present one is removed even if the inode stays."""
        found, row = self._found, find_inode(self._tables, name.inode)
        if row is None or not row.nlink:
            is_inside = all(found.covers(*one.spot) for one in self._last_names(name))
            names = self._old_names.get(name.inode, ())
            is_inside = is_inside or was_removed_by_save(self._history, name, names)
            return is_inside and not self._is_locked(name.inode)
        if not name.is_present or self._is_locked(name.inode) or self._is_too_new(row):
            return False
        if name.spot in found.spots and self._has_fixed_names(name.directory):
            return False
        found.present.append((top, name))
        self._links[name.inode] += 1
        return stat.S_ISDIR(row.mode) or self._links[name.inode] == row.nlink

    def _is_locked(self, inode: int) -> bool:
        if lock := lock_on(self._tables, inode, self._now_ns):
            self._found.locked[inode] = lock
            self._found.kept[inode] = Reason.STAYED
        return bool(lock)

    def _has_fixed_names(self, directory: int) -> bool:
        row = find_inode(self._tables, directory)
        if row is None or not row.flags & flags.FIXED:
            return False
        self._found.locked[directory] = lock_on(self._tables, directory, self._now_ns)
        return True

    def _is_too_new(self, row: Inode) -> bool:
        if row.btime_ns > self._scope.newest_ns:
            self._found.kept[row.number] = Reason.STAYED
        return row.btime_ns > self._scope.newest_ns
