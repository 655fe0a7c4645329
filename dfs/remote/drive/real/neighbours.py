"""Finds what has moved into a neighbouring engine's folder, and whether that has synced it (D17).

It asks as `dfs drive status --wait PATH` does: it orders a check, and believes only a status that
was made after it. So the neighbour may run in another process.

A move is found by its inode, which an editor's save replaces. So the places of moves that have not
arrived are stored. A file that was saved before it was found can be told only by its name: its
removal waits until all such *namesakes* are synced. They may be other files, and inherit nothing.
"""

import os
import posixpath
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from dfs.errors import Failure, printable
from dfs.remote.drive.crossings import Crossing, Identity, Missing
from dfs.remote.drive.engine import ENDED
from dfs.remote.drive.names import is_scratch_name_of
from dfs.remote.drive.real import renames
from dfs.remote.drive.real.births import birth_of
from dfs.remote.drive.real.settings import Order, Own
from dfs.remote.drive.seams import OWN
from dfs.remote.drive.status import BEHIND, Status, Unsynced
from dfs.remote.sync_protocol.messages import Destination
from dfs.rules.namespace.paths import base_name
from dfs.rules.namespace.program_names import document_of

ORDER_AGAIN_S = 30.0  # a client may have taken the order, and then ended
_NUMBER_MASK = 2**63 - 1  # as in `RealFolder`
_ARRIVED = Crossing(has_arrived=True)
_STAYS = "it stays at the cluster"


class _Place(NamedTuple):
    """An engine's folder, and a path in it."""

    folder: str
    path: bytes

    @property
    def full_path(self) -> str:
        return os.path.join(self.folder, os.fsdecode(self.path))

    def exists(self) -> bool:
        return os.path.lexists(self.full_path)


class _Check:
    """One question to a neighbour."""

    def __init__(self, neighbour: Own) -> None:
        self._neighbour = neighbour
        self._orders: list[str] = []
        self._again_s = 0.0
        self._is_taken = False

    async def status(self, sync: Callable[[Own], Awaitable[None]] | None) -> Status:
        """Raises OSError and Failure."""
        neighbour = self._neighbour
        if neighbour.is_paused():
            return Status("paused")
        is_overdue = not self._is_taken and trio.current_time() > self._again_s
        if not self._orders or (is_overdue and neighbour.is_running()):
            self._orders.append(neighbour.give(Order("check")))
            self._again_s = trio.current_time() + ORDER_AGAIN_S
            if sync is not None:
                await sync(neighbour)
        is_running, report = neighbour.is_running(), neighbour.last_report()
        self._is_taken |= report is not None and any(one in report.orders for one in self._orders)
        status = report.status if report and self._is_taken else Status("syncing")
        return Status("stopped") if status.phase == "syncing" and not is_running else status


class _Answer:
    """What a neighbour has said. `top` is 0 if the gateway must not learn of moves there."""

    def __init__(self, status: Status, top: int, *, awaits_moves: bool) -> None:
        self._awaits_moves = awaits_moves
        self._status, self._top = status, top
        self._unsynced = {one.path: one for one in status.unsynced}
        self._below = {path: one for one in status.unsynced for path in _upwards(one.path)}

    def about_move(self, place: _Place, *, is_certain: bool) -> Crossing:
        crossing = self._about(place, f"its move to {os.path.basename(place.folder)}")
        if crossing.has_arrived and self._top and is_certain:
            return crossing._replace(destination=Destination(self._top, place.path))
        return crossing

    def _may_wait_too(self, place: _Place) -> bool:
        """Whether the upload may be waiting for a move in the other direction, and nothing else."""
        listed = self._listed(place)
        is_refused = listed and listed.is_problem and not listed.reason.startswith((_STAYS, BEHIND))
        is_away = self._status.phase in ("offline", "paused") or self._status.message == ENDED
        return self._awaits_moves and not (is_refused or is_away)

    def about_namesake(self, place: _Place) -> Crossing:
        if self._status.message == ENDED and self._listed(place) is None:
            return _ARRIVED  # or the files that an ended share has left would block for ever
        path = os.path.join(os.path.basename(place.folder), os.fsdecode(place.path))
        return self._about(place, f"{printable(path)}, which may be the same file,")

    def _about(self, place: _Place, what: str) -> Crossing:
        status, listed = self._status, self._listed(place)
        stays = f"{_STAYS} until {what} is synced"
        waiting = Crossing(is_mutual=self._may_wait_too(place))
        if status.phase in ("offline", "stopped", "paused"):
            return waiting._replace(problem=f"{stays}: that folder is {status.phase}")
        if listed is not None and listed.is_problem:
            return waiting._replace(problem=f"{stays}: {listed.reason}")
        is_looking = status.phase == "syncing" and not status.is_exhaustive
        return waiting if listed is not None or is_looking else _ARRIVED

    def _listed(self, place: _Place) -> Unsynced | None:
        """For a file that has taken a folder's name, a status lists what was in the folder."""
        listed = next(filter(None, map(self._unsynced.get, _upwards(place.path))), None)
        if listed is None and place.path in self._below and not os.path.isdir(place.full_path):
            return self._below[place.path]
        return listed


class Neighbours:
    """The other engines of one outer folder.

    `sync` runs one of them once, for a command that starts no others. Those in `waiting` have
    started this one in that way, and cannot answer.
    """

    def __init__(
        self,
        own: Own,
        sync: Callable[[Own], Awaitable[None]] | None = None,
        waiting: Collection[str] = (),
    ) -> None:
        self._own = own
        self._outer = own.outer() or own
        self._sync = sync
        self._waiting = waiting
        self._places: dict[Identity, _Place | None] = {}  # None: it was searched in vain
        self._namesakes: dict[bytes, list[_Place]] = {}
        self._is_only_noted = False  # nobody was asked about these places
        self._checks: dict[str, _Check] = {}
        self._pending = {
            (inode, born): _Place(str(Path(self._outer.folder, os.fsdecode(folder))), path)
            for inode, born, folder, path in own.pending_moves()
        }

    async def note(self, missing: Missing) -> None:
        """See `Finder`."""
        if missing and self._outer.shares():
            self._is_only_noted = True
            await trio.to_thread.run_sync(self._locate, missing)
            await self._remember({one: Crossing() for one, at in self._places.items() if at})

    async def find(self, missing: Missing) -> dict[Identity, Crossing]:
        """See `Finder`."""
        is_needed = bool(missing and self._outer.shares())
        if self._is_only_noted or not is_needed:
            self._places, self._namesakes, self._is_only_noted = {}, {}, False
        found: dict[Identity, Crossing] = {}
        if is_needed:
            for folder in await trio.to_thread.run_sync(self._locate, missing):
                self._checks[folder] = _Check(Own(folder))
            found = await self._crossings(missing)
        await self._remember(found)
        return found

    async def moved(self, missing: Missing) -> set[Identity]:
        """See `Finder`."""
        if not self._outer.shares():
            return set()
        return await trio.to_thread.run_sync(self._moved, missing)

    def _moved(self, missing: Missing) -> set[Identity]:
        """Without a birth time an inode may have been reused. An editor's backup is no move."""
        found = {one for one, at in self._pending.items() if one in missing and at.exists()}
        wanted = {one[0]: one for one in missing if one[1] and one not in found}
        for _, entry in self._entries() if wanted else ():
            with suppress(OSError):
                one = wanted.get(entry.inode() & _NUMBER_MASK)
                if one is None or is_scratch_name_of(os.fsencode(entry.name), missing[one]):
                    continue
                if one[1] == _birth(entry.path):
                    found.add(one)
        return found

    async def _remember(self, found: dict[Identity, Crossing]) -> None:
        if found or self._pending:
            with suppress(OSError):  # the next round tries again
                await trio.to_thread.run_sync(self._store, found)

    def _store(self, found: dict[Identity, Crossing]) -> None:
        """Moves that were not asked for stay: after a start their removals are not due at once."""
        pending = {one: at for one, at in self._pending.items() if one not in found and at.exists()}
        for identity, crossing in found.items():
            if not crossing.has_arrived and (place := self._places[identity]):
                pending[identity] = place
        if pending != self._pending:
            moves = [
                (*identity, os.fsencode(os.path.relpath(at.folder, self._outer.folder)), at.path)
                for identity, at in pending.items()
            ]
            self._own.keep_pending_moves(moves)
            self._pending = pending

    async def _crossings(self, missing: Missing) -> dict[Identity, Crossing]:
        folders = dict.fromkeys(place.folder for place in self._all_places())
        answers = {folder: await self._ask(folder) for folder in folders}
        by_name = {
            name: crossing
            for name, places in self._namesakes.items()
            for place in places
            if not (crossing := answers[place.folder].about_namesake(place)).has_arrived
        }
        found = {}
        for identity, name in missing.items():
            if place := self._places[identity]:
                has_birth = bool(identity[1])
                found[identity] = answers[place.folder].about_move(place, is_certain=has_birth)
            is_free = found.get(identity, _ARRIVED).has_arrived
            if is_free and name in by_name and _may_be_saved(name, place):
                found[identity] = by_name[name]
        return found

    async def _ask(self, folder: str) -> _Answer:
        status, top = Status("stopped"), 0
        with suppress(OSError, Failure):
            theirs = Own(folder).read()
            top = 0 if theirs.encrypted or self._own.read().encrypted else theirs.top
            if folder not in self._waiting:
                status = await self._checks[folder].status(self._sync)
        awaits_moves = folder in self._waiting or bool(Own(folder).pending_moves())
        return _Answer(status, top, awaits_moves=awaits_moves)

    def _all_places(self) -> Iterator[_Place]:
        yield from filter(None, self._places.values())
        for places in self._namesakes.values():
            yield from places

    def _locate(self, missing: Missing) -> list[str]:
        """Update `_places` and `_namesakes`. Returns the folders that need a new check."""
        is_known = all(one in self._places for one in missing)
        is_current = is_known and all(place.exists() for place in self._all_places())
        if not is_current:
            self._search(missing)
        self._places = {one: self._places.get(one) for one in missing}
        names = {name for one, name in missing.items() if _may_be_saved(name, self._places[one])}
        self._namesakes = {name: some for name, some in self._namesakes.items() if name in names}
        return [] if is_current else list(dict.fromkeys(at.folder for at in self._all_places()))

    def _search(self, missing: Missing) -> None:
        wanted = {identity[0]: identity for identity in missing}
        names = {os.fsdecode(name): name for name in missing.values()}
        self._places = {one: at for one, at in self._pending.items() if at.exists()}
        self._namesakes = {}
        for folder, entry in self._entries():
            with suppress(OSError):
                if entry.name in names and entry.is_file(follow_symlinks=False):
                    place = _place_of(folder, entry)
                    self._namesakes.setdefault(names[entry.name], []).append(place)
                identity = wanted.get(entry.inode() & _NUMBER_MASK)
                if identity is not None and identity[1] in (0, _birth(entry.path)):
                    known = self._places.get(identity)
                    name = base_name(known.path) if known else missing[identity]
                    self._places[identity] = _saved_as(_place_of(folder, entry), name)

    def _entries(self) -> Iterator[tuple[str, os.DirEntry[str]]]:
        """Yield all names of the neighbours, each with its engine's folder."""
        engines = [one.folder for one in (self._outer, *self._outer.shares())]
        waiting = [(folder, folder) for folder in engines if folder != self._own.folder]
        device = self._outer.path.stat().st_dev
        while waiting:
            folder, directory = waiting.pop()
            entries = []
            with suppress(OSError):
                if os.stat(directory).st_dev == device:
                    entries = list(os.scandir(directory))
            for entry in entries:
                if entry.name != os.fsdecode(OWN) and entry.path not in engines:
                    yield folder, entry
                    if entry.is_dir(follow_symlinks=False):
                        waiting.append((folder, entry.path))


def _place_of(folder: str, entry: os.DirEntry[str]) -> _Place:
    return _Place(folder, os.fsencode(Path(entry.path).relative_to(folder).as_posix()))


def _saved_as(found: _Place, name: bytes) -> _Place:
    """If a file's inode has become a backup such as `a~`, return the place of its new version."""
    directory, own_name = posixpath.split(found.path)
    beside = found._replace(path=posixpath.join(directory, name))
    return beside if name and document_of(own_name) == name and beside.exists() else found


def _may_be_saved(name: bytes, found: _Place | None) -> bool:
    """Whether another inode may be the newest version of a missing file."""
    return bool(name) and (found is None or base_name(found.path) != name)


def _birth(path: str) -> int:
    return birth_of(os.lstat(path), renames.Path(directory=None, name=os.fsencode(path)))


def _upwards(path: bytes) -> Iterator[bytes]:
    while path:
        yield path
        path = path.rpartition(b"/")[0]
