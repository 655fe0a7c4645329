"""Finds what has moved into a neighbouring engine's folder, and whether that has synced it (D17).

It asks as `dfs drive status --wait PATH` does: it orders a check, and believes only a status that
was made after it. So the neighbour may run in another process. The places of moves that have not
arrived are stored, because an editor's save replaces the inode by which they were found.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from dfs.drive._crossings import Crossing, Identity
from dfs.drive.real import renames
from dfs.drive.real.births import birth_of
from dfs.drive.real.settings import Order, Own
from dfs.drive.seams import OWN
from dfs.drive.status import Status
from dfs.errors import Failure
from dfs.sync.messages import Destination

ORDER_AGAIN_S = 30.0  # a client may have taken the order, and then ended
_NUMBER_MASK = 2**63 - 1  # as in `RealFolder`


class _Place(NamedTuple):
    """An engine's folder, and a path in it."""

    folder: str
    path: bytes

    def exists(self) -> bool:
        return os.path.lexists(os.path.join(self.folder, os.fsdecode(self.path)))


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
        self._checks: dict[str, _Check] = {}
        self._pending = {
            (inode, born): _Place(str(Path(self._outer.folder, os.fsdecode(folder))), path)
            for inode, born, folder, path in own.pending_moves()
        }

    async def find(self, missing: Collection[Identity]) -> dict[Identity, Crossing]:
        """See `Crossings`."""
        if not missing or not self._outer.shares():
            self._places.clear()
            await self._remember({})
            return {}
        for folder in await trio.to_thread.run_sync(self._locate, missing):
            self._checks[folder] = _Check(Own(folder))
        found: dict[Identity, Crossing] = {}
        for folder in dict.fromkeys(place.folder for place in self._places.values() if place):
            found |= await self._crossings_into(folder)
        await self._remember(found)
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

    async def _crossings_into(self, folder: str) -> dict[Identity, Crossing]:
        status, top = Status("stopped"), 0
        with suppress(OSError, Failure):
            theirs = Own(folder).read()
            top = 0 if theirs.encrypted or self._own.read().encrypted else theirs.top
            if folder not in self._waiting:
                status = await self._checks[folder].status(self._sync)
        stays = f"it stays at the cluster until its move to {os.path.basename(folder)} is synced"
        unsynced = {one.path: one for one in status.unsynced}
        found = {}
        for identity, place in self._places.items():
            if place is None or place.folder != folder:
                continue
            listed = next(filter(None, map(unsynced.get, _upwards(place.path))), None)
            if status.phase in ("offline", "stopped", "paused"):
                found[identity] = Crossing(problem=f"{stays}: that folder is {status.phase}")
            elif listed is not None and listed.is_problem:
                found[identity] = Crossing(problem=f"{stays}: {listed.reason}")
            elif listed is not None or (status.phase == "syncing" and not status.is_exhaustive):
                found[identity] = Crossing()
            else:
                destination = Destination(top, place.path) if top and identity[1] else None
                found[identity] = Crossing(has_arrived=True, destination=destination)
        return found

    def _locate(self, missing: Collection[Identity]) -> list[str]:
        """Update `_places`. Returns the folders in which something has turned up."""
        known = {one: at for one, at in self._places.items() if at is None or at.exists()}
        self._places = {one: known.get(one) for one in missing}
        wanted = {one[0]: one for one in missing if one not in known}
        folders: dict[str, None] = {}
        for folder, entry in self._entries() if wanted else ():
            with suppress(OSError):
                identity = wanted.get(entry.inode() & _NUMBER_MASK)
                if identity is not None and identity[1] in (0, _birth(entry.path)):
                    path = Path(entry.path).relative_to(folder).as_posix()
                    self._places[identity] = _Place(folder, os.fsencode(path))
                    folders[folder] = None
        for one, place in self._pending.items():
            if one in self._places and self._places[one] is None and place.exists():
                self._places[one] = place
                folders[place.folder] = None
        return list(folders)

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


def _birth(path: str) -> int:
    return birth_of(os.lstat(path), renames.Path(directory=None, name=os.fsencode(path)))


def _upwards(path: bytes) -> Iterator[bytes]:
    while path:
        yield path
        path = path.rpartition(b"/")[0]
