"""The stage of an erasure that changes the present, in rounds. Each of its steps can be repeated.

Within a round, nothing goes before what it leads to is stored (X2). Editors end before their files
go (X5). At a mirror no names and no documents change.
"""

import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import groupby

import msgspec

from dfs.messages.erasure import Reason
from dfs.messages.mirror import Role
from dfs.rules.namespace.records import decode_blob, key, key_number
from dfs.rules.namespace.saves import GAP_NS
from dfs.rules.namespace.tables import XATTRS
from dfs.rules.namespace.vacated import VACATED as VACATED
from master.erasure import planning
from master.erasure.history import without_snapshot_leases
from master.erasure.ledger import Ledger
from master.erasure.names import Name, old_rows, paced, paged, prefixed
from master.erasure.planning import Handover, Planner
from master.erasure.selection import Scope, Selection, lock_on, select_superseded
from master.leases.committing import accepted
from master.state import trash
from master.state.erasure import records
from master.state.erasure.commands import BlankOldLists, DropTraces, RemoveNames
from master.state.erasure.records import Erasure, Spot, Stage
from master.state.erasure.webdav_notes import DropVacated
from master.state.files import expiring_notes
from master.state.mirror.records import is_mirror, site_of
from master.state.snapshots import past
from master.state.trash import fates, name_ages
from master.state.trash.records import key_of
from master.tables import SETTINGS

ROUNDS_MAX = 8  # what programs still write into the tree after so many is kept
NEW_NS = 3600 * 10**9  # what is created so much later than the erasure began belongs to others

IsErased = Callable[[int, bytes], bool]  # a directory, and a name in it


class _Vacated(msgspec.Struct, array_like=True):
    uid: int
    name: bytes
    inode: planning.Number
    at_ns: int = 0


class Removal:
    """The first stage of one erasure."""

    def __init__(self, ledger: Ledger, planner: Planner, erasure: Erasure) -> None:
        self._ledger, self._planner, self._erasure = ledger, planner, erasure
        self._shared, self._tables = ledger.shared, ledger.shared.tables
        self._history = planner.history

    async def run(self) -> None:
        handover = await self._planner.handover(self._erasure.id)
        if handover is not None and handover.digest() != self._erasure.source_digest:
            handover = None
        given = handover.inodes if handover else []
        if handover is None:  # so the source gets no confirmation
            self._erasure = await self._ledger.change(self._erasure, source_token=0)
        for left in reversed(range(ROUNDS_MAX)):
            selection = await self._select(given)
            await self._drop_notes(selection)
            await self._purge_trash(selection)
            if not selection.present or not left or is_mirror(self._tables):
                break
            await self._remove_names(selection)
        await self._finish(selection)

    async def _select(self, given: list[int]) -> Selection:
        """Store a new selection, and clean the gateways' records about it."""
        ledger, erasure, tables = self._ledger, self._erasure, self._tables
        known = await planning.known_to(tables, erasure.number) + given
        scope = Scope(erasure.paths, erasure.spots, known, erasure.begun_ns + NEW_NS, math.inf)
        plan = await self._planner.plan(scope, erasure.person, erasure.elsewhere)
        selection = plan.selection
        self._erasure = await ledger.change(erasure, spots=tuple(plan.cleanup.spots))
        is_stored = partial(records.is_taken, tables, erasure.number)
        await ledger.take(
            erasure, [one async for one in paced(selection.taken) if not is_stored(one)]
        )
        await ledger.keep(erasure, selection.kept)
        for change in () if is_mirror(tables) else plan.cleanup.changes:
            await change()
        return selection

    async def _finish(self, selection: Selection) -> None:
        ledger, erasure, planner = self._ledger, self._erasure, self._planner
        taken = await planning.taken_by(self._tables, erasure.number)
        named = [one async for one in paced(taken) if past.is_named(self._tables, one)]
        await ledger.keep(erasure, dict.fromkeys(named, Reason.STAYED))
        has_mirror = site_of(self._tables).role == Role.SOURCE
        if has_mirror:
            uid = erasure.person.uid if erasure.person else None
            handover = Handover(planning.MAGIC, planning.VERSION, erasure.token, taken, uid)
            await planner.handovers.put(erasure.id, lambda _: handover)
        tops = await planner.folders.superseded_tops(selection, erasure.person)
        await ledger.take(erasure, await select_superseded(self._history, tops))
        await ledger.change(
            erasure,
            stage=Stage.HISTORY,
            paths=(),
            spots=(),
            person=None,
            elsewhere=None,
            has_mirror=has_mirror,
        )

    # -- names

    async def _remove_names(self, selection: Selection) -> None:
        await self._ledger.leases.until_reported()
        by_directory = groupby(reversed(selection.present), lambda one: (one[0], one[1].directory))
        for (top, directory), found in by_directory:
            for names in self._ledger.batches([name for _, name in found]):
                await self._remove(top, directory, names)

    async def _remove(self, top: int, directory: int, names: tuple[Name, ...]) -> None:
        inodes = list(dict.fromkeys((directory, *(name.inode for name in names))))
        async with self._without_leases(inodes):
            now_ns = self._shared.raft.clock.now_ns()
            free = (one for one in names if not lock_on(self._tables, one.inode, now_ns))
            command = RemoveNames(top, directory, tuple((one.name, one.inode) for one in free))
            accepted(await self._ledger.leases.submit(command, inodes).wait())

    @asynccontextmanager
    async def _without_leases(self, inodes: list[int]) -> AsyncIterator[None]:
        leases = self._ledger.leases
        leases.occupy(inodes)
        try:
            await leases.clear(inodes)
            yield
        finally:
            leases.release(inodes)

    async def _purge_trash(self, selection: Selection) -> None:
        """Records in a directory go before its own, so that all the rest can still be reached."""
        lost = [name.lost for name in selection.earlier if name.lost]
        async for spot in paced(dict.fromkeys(name.spot for name in selection.earlier)):
            found = trash.of_name(self._tables, *spot, notes=True)
            lost += (key_of(*spot, id) for id, record in found if record.note)
        for spot in selection.spots:
            found = trash.of_name(self._tables, *spot, notes=True)
            lost += (key_of(*spot, id) for id, one in found if one.inode not in selection.locked)
        async for inode in paced(selection.taken):
            async for at, record in self._history.records_in(inode):
                if record.inode not in selection.locked:
                    lost.append(at)
        for some in self._ledger.batches(lost[::-1]):
            await self._ledger.commit(DropTraces(lost=some))

    # -- notes (X11)

    async def _drop_notes(self, selection: Selection) -> None:
        earlier = {name.spot for name in selection.earlier}

        def is_erased(directory: int, name: bytes) -> bool:
            return selection.covers(directory, name) or (directory, name) in earlier

        ages = []
        async for at, value in paged(self._tables, SETTINGS, *prefixed(name_ages.MOVED)):
            at = at.removeprefix(name_ages.MOVED)
            if is_erased(*_spot(at)) or name_ages.Age.decode(value).inode in selection.taken:
                ages.append(at)
        async for entry, _ in paged(self._tables, SETTINGS, *prefixed(fates.WAITING)):
            if (at := fates.name_in(entry))[8:] and is_erased(*_spot(at)):
                ages.append(at)
        for some in self._ledger.batches(ages):
            await self._ledger.commit(DropTraces(ages=some))
        notes, now_ns = [], self._shared.raft.clock.now_ns()
        async for at, value in paged(self._tables, SETTINGS, *prefixed(expiring_notes.NOTES)):
            at = at.removeprefix(expiring_notes.NOTES)
            spots = [_spot(one) for one in (at[1:], *expiring_notes.bytes_in(value))]
            if expiring_notes.has_expired(value, now_ns) or any(is_erased(*one) for one in spots):
                notes.append(at)
        for some in self._ledger.batches(notes):
            await self._ledger.commit(DropTraces(notes=some))
        await self._drop_vacated(selection, is_erased)

    async def _drop_vacated(self, selection: Selection, is_erased: IsErased) -> None:
        def is_about(row_key: bytes, value: bytes | None) -> bool:
            folder = key_number(row_key)
            if value is None or row_key[8:] != VACATED:
                return False
            with suppress(msgspec.DecodeError):
                found = msgspec.json.decode(decode_blob(value), type=list[_Vacated])
                return self._is_untraceable(found) or any(
                    one.inode in selection.taken or is_erased(folder, one.name) for one in found
                )
            return False

        tables, files = self._tables, self._planner.folders.files
        if not is_mirror(tables):
            async for row_key, value in paged(tables, XATTRS):
                if is_about(row_key, value):
                    await self._drop_vacated_of(key_number(row_key))
            await files.commit()
        olds = [
            past.Old(XATTRS, row_key, number).encode()
            async for row_key, values in old_rows(tables, *past.range_of_table(XATTRS))
            for number, value in values
            if is_about(row_key, value)
        ]
        for some in self._ledger.batches(olds):
            async with without_snapshot_leases(self._ledger.leases):
                await self._ledger.commit(BlankOldLists(some))

    def _is_untraceable(self, entries: list[_Vacated]) -> bool:
        """Moves before 0.19.0 have copied notes, whose inodes mean nothing in this shard."""
        now_ns = self._shared.raft.clock.now_ns()
        is_in_use = any(now_ns <= one.at_ns + GAP_NS for one in entries)
        if is_in_use:
            return False
        return any(self._history.newest_row(one.inode) is None for one in entries)

    async def _drop_vacated_of(self, folder: int) -> None:
        leases = self._ledger.leases
        await leases.until_reported()
        async with self._without_leases([folder]):
            accepted(await leases.submit(DropVacated(folder), [folder]).wait())


def _spot(row_key: bytes) -> Spot:
    return key_number(row_key.ljust(len(key(0)), b"\0")), row_key[8:]
