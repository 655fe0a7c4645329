"""Detects jumps of the state's time, and undoes them when the clocks come back.

Each log entry has the time of the leader's clock, and the state's time is the highest one so far.
The leader makes an entry at least every few minutes (`master.timekeeping`). So a longer step
forward, a *jump*, means that the masters were stopped, or that their clocks were set. Nobody knows
which, or whether the new time is right. From level 3 on the state remembers its last jumps, and:

- What is kept for some time goes by `steady_ns`, which disregards recent jumps.
- A snapshot that became due within a jump waits as if there had been none, for an hour at most.
- If the clocks come back to where they would be without a jump, the state's time follows at once.
- If they are set further back, the state's time stands still, since the clocks may be wrong now. An
  operator decides (`reset_time`).

The record is in `settings` under "leaps": the byte of its format, 1, then for each jump the times
before and after it (ns since 1970 UTC, 64 bits each), the oldest jump first.
"""

import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from dfs.errors import Failure
from dfs.messages.cluster import NoteTime, ResetTime
from dfs.messages.common import Done
from dfs.rules.namespace.records import FORMAT
from dfs.rules.namespace.tables import Tables
from master.state import old_levels, records, snapshots
from master.state.level import level_at_least
from master.state.transaction import Transaction
from master.tables import COUNTERS, SETTINGS

LEVEL = old_levels.RETENTION
NS = 10**9
JUMP_NS = 600 * NS  # a shorter step is no jump
BEHIND_NS = 60 * NS  # clocks that are less behind the state's time simply catch up
SCHEDULES_WAIT_NS = 3600 * NS
JUMPS_MAX = 8
KEY = b"leaps"
_JUMP = struct.Struct(">qq")


class ClockJump(NamedTuple):
    before_ns: int
    after_ns: int

    @property
    def length_ns(self) -> int:
        return self.after_ns - self.before_ns


# -- looking


def time_of(tables: Tables) -> int:
    """Return the state's time; 0 for an empty state."""
    stored = tables.get(COUNTERS, records.COUNTERS_KEY)
    return 0 if stored is None else records.Counters.decode(stored).now_ns


def _stored(tables: Tables) -> list[ClockJump]:
    """A damaged record counts as none: it must not stop every entry of the log."""
    value = tables.get(SETTINGS, KEY) or b""
    if value[:1] != bytes([FORMAT]) or (len(value) - 1) % _JUMP.size:
        return []
    return [ClockJump(*times) for times in _JUMP.iter_unpack(value[1:])]


def _until(tables: Tables, clock_ns: int) -> list[ClockJump]:
    """Return the jumps, with the one that the next entry is going to make."""
    if not level_at_least(tables, LEVEL):
        return []
    coming = ClockJump(time_of(tables), clock_ns)
    return [*_stored(tables), *([coming] if coming.length_ns >= JUMP_NS else [])]


def _with_age(jumps: list[ClockJump], now_ns: int) -> Iterator[tuple[ClockJump, int]]:
    """Yield the jumps, the newest first, each with the time since then, not counting jumps."""
    for jump in reversed(jumps):
        yield jump, now_ns - jump.after_ns
        now_ns -= jump.length_ns


def doubted(tables: Tables, clock_ns: int, doubt_s: float) -> tuple[int, int]:
    """Return the sum of the jumps of the last `doubt_s`, and for how long it is not 0 (ns)."""
    aged = _with_age(_until(tables, clock_ns), max(clock_ns, time_of(tables)))
    recent = [(jump, age_ns) for jump, age_ns in aged if age_ns < doubt_s * NS]
    left_ns = int(doubt_s * NS) - recent[0][1] if recent else 0
    return sum(jump.length_ns for jump, _ in recent), left_ns


def steady_ns(tables: Tables, clock_ns: int, doubt_s: float) -> int:
    """Return the time as if there had been no jump in the last `doubt_s`."""
    return clock_ns - doubted(tables, clock_ns, doubt_s)[0]


def postponed(tables: Tables, due_ns: int, clock_ns: int, doubt_s: float) -> int:
    """Return when a snapshot is to be taken that its schedule has due at `due_ns`."""
    wait_ns = min(SCHEDULES_WAIT_NS, int(doubt_s * NS))
    for jump in _until(tables, clock_ns):
        if jump.before_ns < due_ns <= jump.after_ns:
            due_ns = min(due_ns + jump.length_ns, jump.after_ns + wait_ns)
    return due_ns


def is_ahead(tables: Tables, clock_ns: int) -> bool:
    """Whether the state's time stands still, far ahead of the clock."""
    return time_of(tables) - clock_ns >= BEHIND_NS


def has_returned(tables: Tables, clock_ns: int) -> bool:
    """Whether the clock is behind the state's time, by no more than the jumps explain."""
    leapt_ns = sum(jump.length_ns for jump in _stored(tables))
    return bool(leapt_ns) and BEHIND_NS <= time_of(tables) - clock_ns < leapt_ns + BEHIND_NS


# -- changing


def follow(transaction: Transaction) -> bool:
    """Note a jump, or go back from one, before the commands of an entry are applied.

    Returns whether anything has changed.
    """
    tables, clock_ns = transaction.tables, transaction.clock_ns
    if -BEHIND_NS < clock_ns - transaction.counters.now_ns < JUMP_NS:
        return False
    if not level_at_least(tables, LEVEL):
        return False
    if clock_ns > transaction.counters.now_ns:
        _put(tables, _until(tables, clock_ns))
    elif has_returned(tables, clock_ns):
        _set_back(transaction)
    else:
        return False
    return True


def reset_time(transaction: Transaction, command: ResetTime) -> Done:
    """See `ResetTime`."""
    if transaction.clock_ns < transaction.now_ns:
        _set_back(transaction)
    return Done()


def note_time(transaction: Transaction, command: NoteTime) -> Done:
    """See `NoteTime`. A jump that the state's time has not made is ignored."""
    jump, known = ClockJump(*command.leap or (0, 0)), _stored(transaction.tables)
    if not known and 0 < jump.before_ns < jump.after_ns <= transaction.now_ns:
        _put(transaction.tables, [jump])
    return Done()


def _set_back(transaction: Transaction) -> None:
    """Give the state the entry's time. The newest jumps are undone as far as that goes."""
    tables, jumps = transaction.tables, _stored(transaction.tables)
    back_ns = transaction.now_ns - transaction.clock_ns
    while jumps and back_ns > 0:
        jump = jumps.pop()
        back_ns -= jump.length_ns
        if -back_ns >= JUMP_NS:
            jumps.append(ClockJump(jump.before_ns, jump.before_ns - back_ns))
    _put(tables, jumps)
    transaction.now_ns = transaction.counters.now_ns = transaction.clock_ns
    with suppress(Failure):  # a damaged schedule must not stop the entry; `dfs fsck` finds it
        snapshots.bring_forward(tables, transaction.now_ns)


def _put(tables: Tables, jumps: list[ClockJump]) -> None:
    if jumps:
        packed = b"".join(_JUMP.pack(*jump) for jump in jumps[-JUMPS_MAX:])
        tables.put(SETTINGS, KEY, bytes([FORMAT]) + packed)
    else:
        tables.delete(SETTINGS, KEY)
