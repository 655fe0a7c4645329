"""Says which records of the trash to consider before each snapshot is evicted. It only reads.

The trash's index is ordered by owner and expiry, not by age. So the first *round* reads all of it,
and files each record that has to wait under the first snapshot after its loss. Later rounds read
only the records that have become due. A shortage thus costs one pass, however many snapshots go.

A waiting record takes 17 bytes. Records that are newer than the first round are younger than all
of its snapshots, so no later round needs them.
"""

import heapq
import struct
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator

from dfs.rules.namespace.tables import Tables
from master.state import snapshots
from master.state.trash import Lost, trash_usage
from master.state.trash.trash_usage import Load
from master.tables import SETTINGS

_ENTRY = struct.Struct(">16sB")  # a record's place in its owner's order, and its load


class TrashByAge:
    """The rounds of one shortage."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._before_ns = 0  # what was lost earlier is due
        self._times_ns: list[int] = []  # of the first round's snapshots, rising
        # By the number of those snapshots that are older than the loss, and by owner: sorted runs.
        self._waiting = defaultdict[int, dict[int, list[bytearray]]](dict)
        self._due: dict[int, list[bytearray]] | None = None  # by owner; None in a first round
        self._is_exhausted = False

    def begin_round(self, before_ns: int) -> None:
        """Begin the round before the snapshot of that time."""
        if self._is_exhausted and self._before_ns <= before_ns and before_ns in self._times_ns:
            self._due = self._pop_due(before_ns)
        else:
            self._times_ns = sorted(one.taken_ns for one in snapshots.up_to(self._tables))
            self._waiting.clear()
            self._due = None
        self._before_ns, self._is_exhausted = before_ns, False

    def note_exhausted(self) -> None:
        """This round has seen all of its records. Otherwise the next one is a first round."""
        self._is_exhausted = True

    def _pop_due(self, before_ns: int) -> dict[int, list[bytearray]]:
        due, end = defaultdict[int, list[bytearray]](list), bisect_right(self._times_ns, before_ns)
        for older in [older for older in self._waiting if older < end]:
            for uid, runs in self._waiting.pop(older).items():
                due[uid] += runs
        return due

    def is_due(self, lost: Lost) -> bool:
        return lost.lost_ns < self._before_ns

    def defer(self, uid: int, place: bytes, lost: Lost) -> None:
        """Offer a record again once it is due, or in the next round if it is due already."""
        older = bisect_right(self._times_ns, max(lost.lost_ns, self._before_ns))
        runs = self._waiting[older].setdefault(uid, [bytearray()])
        if runs[-1][-_ENTRY.size :] > place:  # an earlier round has filled that run
            runs.append(bytearray())
        runs[-1].extend(_ENTRY.pack(place, lost.load))

    def of_user(
        self, loads: Iterable[Load], uid: int, after: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        """Like `trash_usage.of_user`, for the records of this round."""
        if self._due is None:
            yield from trash_usage.of_user(self._tables, loads, uid, after)
            return
        runs = (_behind(entries, after) for entries in self._due.get(uid, ()))
        for place, load in heapq.merge(*runs):
            if stored := self._tables.get(SETTINGS, trash_usage.index_key(load, uid, place)):
                yield place, stored[1:]


def _behind(entries: bytearray, after: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the entries whose place is behind `after`. They are sorted."""
    offsets = range(0, len(entries), _ENTRY.size)
    first = bisect_right(offsets, after, key=lambda offset: _ENTRY.unpack_from(entries, offset)[0])
    return (_ENTRY.unpack_from(entries, offset) for offset in offsets[first:])
