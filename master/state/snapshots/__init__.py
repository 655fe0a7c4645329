"""The catalog of snapshots, and their schedules. `past` keeps what the snapshots contain.

A snapshot is the rows as they were when `TakeSnapshot` was applied. It is *hidden* until its data
is durable (`ShowSnapshot`). A removed one is *being deleted* until `past` has dropped what only it
needed. A *mark* is one that a mirror reads (`master.state.mirror`). It needs no name: then it has
no slot, and stays hidden. A snapshot that is removed while it is a mark becomes such a one.

Chunks with handles below the *frontier* are frozen: the chunk map calls them shared, so writers use
copy-on-write. The frontier never falls. A recovery from a dump may bring back a removed snapshot,
and that must not show later bytes. A copy lies above the frontier, so it is made once.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:

    "snap c"                      the fields of `Catalog`, fixed layout
    "snap s", # 2^63 - number     the fields of `Record`, fixed layout, then its name
    "snap n", name                # number
    "snap l", # slot              # number
    "snap g", # number            nothing: it is being deleted
    "snap f", # number            # feed, # number in it: its cursor; from level 5 on
    "snap e", # seconds           # how many are kept, # when the next one is due (ns)
    "snap h", # seconds           nothing: that schedule has `if_changed`; from level 15 on

`occasions` has further records.
"""

import errno
import struct
from collections.abc import Iterator
from itertools import takewhile
from typing import NamedTuple

from dfs.errors import Code, ignoring
from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.snapshots import ON_ALERT, Schedule, SetAccess, SetSchedule, Snapshot
from dfs.rules.namespace import queries, snapshot_inodes
from dfs.rules.namespace.records import (
    FORMAT,
    NUMBER_END,
    TIME_MAX_NS,
    fields_of,
    key,
    key_number,
)
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import Readable, Tables
from master.state import old_levels
from master.state.activity import alerts, evictions, feed
from master.state.commands import (
    DropSnapshot,
    ProtectSnapshot,
    ShowSnapshot,
    SkipSnapshot,
    TakeSnapshot,
)
from master.state.erasure import records as erasures
from master.state.level import level_at_least
from master.state.mirror import records as mirror
from master.state.old_levels import MIRROR, OWN_UNDOS, REWIND, SYNC
from master.state.records import decode_number, encode_number
from master.state.snapshots import occasions
from master.state.transaction import Transaction
from master.tables import SETTINGS

LEVEL = old_levels.HISTORY  # from here on there are snapshots
SNAPSHOTS_MAX = 10_000
SCHEDULES_MAX = 16
DAILY, NEW_NS = Schedule(86_400, 7), 600 * 10**9
HOURLY = Schedule(3600, 24, if_changed=True)
EVERY_MIN_S, EVERY_MAX_S = 60, 3660 * 86_400

CATALOG, BY_NUMBER, BY_NAME, BY_SLOT = b"snap c", b"snap s", b"snap n", b"snap l"
DELETING, SCHEDULES, CURSORS = b"snap g", b"snap e", b"snap f"
_IF_CHANGED = b"snap h"
_CATALOG, _RECORD = struct.Struct(">B6Q?"), struct.Struct(">BQq4Q?")
_SCHEDULE, _CURSOR = struct.Struct(">BQq"), struct.Struct(">BQQ")


class Catalog(NamedTuple):
    """What applies to all snapshots. `newest` is 0 while there is none."""

    last: int = 0  # the highest number that a snapshot has had
    kept: int = 0  # how many there are
    newest: int = 0
    next_inode: int = 0  # of the newest one: it has no inode from here on
    frontier: int = 0  # the highest one that a snapshot has had, or that a recovery has set
    contents_bytes: int = 0  # of small files that only snapshots have
    root_only: bool = False

    def encode(self) -> bytes:
        return _CATALOG.pack(FORMAT, *self)


class Record(NamedTuple):
    """One snapshot."""

    number: int
    taken_ns: int
    next_inode: int
    frontier: int
    every_s: int
    token: int
    shown: bool
    name: bytes

    @property
    def slot(self) -> int:
        return slot_for(self.number)

    def to_message(self, tables: Readable | None = None) -> Snapshot:
        """Return what operators see of it; with `tables`, its cursor too."""
        root = snapshot_inodes.in_slot(self.slot, ROOT_INODE)
        cursor = None if tables is None else _cursor(tables, self.number)
        erased_ns = 0 if tables is None else erasures.changed_ns(tables, self.number)
        about = self.number, self.name, self.taken_ns, self.every_s, root
        occasion = "" if tables is None else occasions.kind_of(tables, self.number)
        return Snapshot(*about, cursor, erased_ns, occasion)

    def encode(self) -> bytes:
        return _RECORD.pack(FORMAT, *self[:-1]) + self.name

    @staticmethod
    def decode(value: bytes) -> Record:
        fields = fields_of(_RECORD, value[: _RECORD.size], "settings")
        return Record._make((*fields, value[_RECORD.size :]))


def slot_for(number: int) -> int:
    """Return the slot of the snapshot with that number (`dfs.rules.namespace.snapshot_inodes`)."""
    return 1 + (number - 1) % snapshot_inodes.SLOTS


# -- looking


def catalog(tables: Readable) -> Catalog:
    """Return the catalog."""
    stored = tables.get(SETTINGS, CATALOG)
    if stored is None:
        return _EMPTY
    return Catalog(*fields_of(_CATALOG, stored, "settings"))


_EMPTY = Catalog()


def up_to(tables: Readable, number: int = NUMBER_END - 1) -> Iterator[Record]:
    """Yield the snapshots with that number or a lower one, the newest first; hidden ones, too."""
    found = tables.scan(SETTINGS, _at(number), _at(0))
    return (Record.decode(value) for _, value in found)


def by_number(tables: Readable, number: int) -> Record | None:
    """Return that snapshot, or None."""
    stored = tables.get(SETTINGS, _at(number)) if 0 < number < NUMBER_END else None
    return None if stored is None else Record.decode(stored)


def by_name(tables: Readable, name: bytes) -> Record | None:
    """Return that snapshot, or None."""
    return _by(tables, BY_NAME + name) if len(name) <= NAME_MAX_BYTES else None


def by_slot(tables: Readable, slot: int) -> Record | None:
    """Return that snapshot, or None."""
    return _by(tables, BY_SLOT + key(slot))


def _by(tables: Readable, at: bytes) -> Record | None:
    stored = tables.get(SETTINGS, at)
    return None if stored is None else by_number(tables, decode_number(stored))


def _at(number: int) -> bytes:
    return BY_NUMBER + key(NUMBER_END - number)


def count_shown(tables: Readable) -> int:
    """Return how many snapshots clients see. Other hidden ones than marks are the newest."""
    hidden = {one.number for one in takewhile(lambda one: not one.shown, up_to(tables))}
    marked = (by_number(tables, number) for number in mirror.marks(tables))
    hidden.update(one.number for one in marked if one and not one.shown)
    return catalog(tables).kept - len(hidden)


def deleting(tables: Readable) -> Iterator[int]:
    """Yield the numbers of removed snapshots whose records are not swept yet, the oldest first."""
    found = tables.scan(SETTINGS, DELETING, DELETING + b"\xff")
    return (key_number(at, len(DELETING)) for at, _ in found)


def schedules(tables: Readable) -> tuple[Schedule, ...]:
    """Return the schedules, the most frequent one first."""
    found = tables.scan(SETTINGS, SCHEDULES, SCHEDULES + b"\xff")
    return tuple(_schedule(tables, key_number(at, len(SCHEDULES)), value) for at, value in found)


def _schedule(tables: Readable, every_s: int, value: bytes) -> Schedule:
    keep, due_ns = fields_of(_SCHEDULE, value, "settings")
    if_changed = tables.get(SETTINGS, _IF_CHANGED + key(every_s)) is not None
    return Schedule(every_s, keep, due_ns, if_changed)


def check_new(tables: Readable, name: bytes) -> None:
    """Raise EINVAL, EEXIST or ENOSPC unless another snapshot can have that name."""
    if name in (b"", b".", b"..") or b"/" in name or b"\0" in name or len(name) > NAME_MAX_BYTES:
        raise refusal(
            errno.EINVAL, f"a snapshot's name is a file name of 1 to {NAME_MAX_BYTES} bytes"
        )
    if by_name(tables, name) is not None:
        raise refusal(errno.EEXIST, f"snapshot {name!r}")
    if catalog(tables).kept >= SNAPSHOTS_MAX:
        raise refusal(errno.ENOSPC, f"there are {SNAPSHOTS_MAX} snapshots; remove some")


# -- commands


def put_catalog(tables: Tables, changed: Catalog) -> None:
    """Store the catalog."""
    tables.put(SETTINGS, CATALOG, changed.encode())


def take_snapshot(transaction: Transaction, command: TakeSnapshot) -> Snapshot:
    """See `TakeSnapshot`. Raises as `check_new`."""
    tables, counters = transaction.tables, transaction.counters
    if command.name or transaction.level < MIRROR:
        check_new(tables, command.name)
    if counters.next_inode >= snapshot_inodes.INODE_END:
        raise refusal(errno.EOVERFLOW, "inode numbers have become too high for snapshots")
    before = catalog(tables)
    number, last = before.last + 1, by_number(tables, before.last)
    if not command.name and last is not None and not last.name:
        number = last.number + snapshot_inodes.SLOTS  # marks are many, and must not use up slots
    while by_slot(tables, slot_for(number)) is not None:
        number += 1
    borders = counters.next_inode, counters.next_handle
    about = command.every_s, command.token, False, command.name
    record = Record._make((number, _time_of(transaction, command), *borders, *about))
    _put(tables, record)
    if command.occasion and transaction.level >= REWIND:
        person = command.person if transaction.level >= OWN_UNDOS else 0
        occasion = occasions.Occasion(command.occasion, command.volume, person)
        occasions.put(tables, number, occasion)
    put_catalog(tables, with_newest(before._replace(last=number, kept=before.kept + 1), record))
    if level_at_least(tables, SYNC) and (now := feed.find(tables)) is not None:
        cursor = _CURSOR.pack(FORMAT, now.name(command.lineage) % 2**64, now.last)
        tables.put(SETTINGS, CURSORS + key(number), cursor)
    return record.to_message(tables)


def _time_of(transaction: Transaction, command: TakeSnapshot) -> int:
    """At a mirror it is the time of the state. Otherwise it could show what a share does not."""
    if command.name and not command.taken_ns and mirror.is_mirror(transaction.tables):
        return min(mirror.site_of(transaction.tables).current_ns, transaction.now_ns)
    return command.taken_ns or transaction.now_ns


def _put(tables: Tables, record: Record) -> None:
    tables.put(SETTINGS, _at(record.number), record.encode())
    if record.name:
        tables.put(SETTINGS, BY_NAME + record.name, encode_number(record.number))
        tables.put(SETTINGS, BY_SLOT + key(record.slot), encode_number(record.number))


def _cursor(tables: Readable, number: int) -> tuple[int, int] | None:
    """A snapshot whose cursor is damaged has none."""
    with ignoring(Code.DISK):
        name, last = fields_of(_CURSOR, tables.get(SETTINGS, CURSORS + key(number)) or b"", "")
        return name, last
    return None


def with_newest(before: Catalog, record: Record | None) -> Catalog:
    """Return the catalog in which that snapshot is the newest one."""
    if record is None:
        return before._replace(newest=0, next_inode=0)
    frontier = max(before.frontier, record.frontier)
    return before._replace(newest=record.number, next_inode=record.next_inode, frontier=frontier)


def show_snapshot(transaction: Transaction, command: ShowSnapshot) -> Done:
    """See `ShowSnapshot`. Raises ENOENT."""
    tables = transaction.tables
    record = by_number(tables, command.number)
    if record is None:
        raise refusal(errno.ENOENT, f"snapshot {command.number}")
    if not record.name:
        check_new(tables, command.name)
        if by_slot(tables, record.slot) is not None:
            raise refusal(errno.EEXIST, f"a snapshot in slot {record.slot}")
        _put(tables, record := record._replace(name=command.name))
    tables.put(SETTINGS, _at(record.number), record._replace(shown=True).encode())
    at_ns = transaction.now_ns if mirror.is_mirror(tables) else record.taken_ns
    _advance(tables, record.every_s, at_ns)
    if occasions.kind_of(tables, record.number) == ON_ALERT:
        alerts.note_snapshot(tables, record.number)
    return Done()


def skip_snapshot(transaction: Transaction, command: SkipSnapshot) -> Done:
    """See `SkipSnapshot`."""
    _advance(transaction.tables, command.every_s, transaction.now_ns)
    return Done()


def _advance(tables: Tables, every_s: int, at_ns: int) -> None:
    """Make that schedule due at its first time after `at_ns`."""
    for schedule in schedules(tables):
        if schedule.every_s == every_s:
            every_ns = schedule.every_s * 10**9
            passed = max(0, (at_ns - schedule.due_ns) // every_ns + 1)
            _put_schedule(tables, schedule, schedule.due_ns + passed * every_ns)


def protect_snapshot(transaction: Transaction, command: ProtectSnapshot) -> Done:
    """See `ProtectSnapshot`."""
    record = by_number(transaction.tables, command.number)
    if record is None or not record.shown:
        raise refusal(errno.ENOENT, f"snapshot {command.number}")
    occasions.protect(transaction.tables, record.number, command.volume, transaction.now_ns)
    return Done()


def drop_snapshot(transaction: Transaction, command: DropSnapshot) -> Done:
    """See `DropSnapshot`."""
    tables = transaction.tables
    record, before = by_number(tables, command.number), catalog(tables)
    if record is not None and record.name:
        tables.delete(SETTINGS, BY_NAME + record.name)
        tables.delete(SETTINGS, BY_SLOT + key(record.slot))
        tables.delete(SETTINGS, mirror.RECEIVED + key(record.number))
        occasions.forget(tables, record.number)
    if record is not None and mirror.is_marked(tables, record.number):
        _put(tables, record._replace(shown=False, name=b""))
    elif record is not None:
        tables.delete(SETTINGS, _at(record.number))
        tables.delete(SETTINGS, CURSORS + key(record.number))
        tables.delete(SETTINGS, erasures.CHANGED + key(record.number))
        tables.put(SETTINGS, DELETING + key(record.number), bytes([FORMAT]))
        newest = next(up_to(tables), None)
        put_catalog(tables, with_newest(before._replace(kept=before.kept - 1), newest))
        if command.reason and level_at_least(tables, evictions.LEVEL):
            evictions.add(transaction, command.reason, snapshot=record.name)
    return Done()


def set_schedule(transaction: Transaction, command: SetSchedule) -> Done:
    """See `SetSchedule`. Without `due_ns` the next one is due at a multiple of the interval."""
    tables, schedule = transaction.tables, command.schedule
    if not EVERY_MIN_S <= schedule.every_s <= EVERY_MAX_S:
        raise refusal(errno.EINVAL, "snapshots can be from a minute to ten years apart")
    if not 0 <= schedule.keep <= SNAPSHOTS_MAX:
        raise refusal(errno.EINVAL, f"a schedule keeps {SNAPSHOTS_MAX} snapshots at most")
    due = {one.every_s: one.due_ns for one in schedules(tables)}
    if not schedule.keep:
        tables.delete(SETTINGS, SCHEDULES + key(schedule.every_s))
        tables.delete(SETTINGS, _IF_CHANGED + key(schedule.every_s))
        return Done()
    if schedule.every_s not in due and len(due) >= SCHEDULES_MAX:
        raise refusal(errno.EINVAL, f"there are {SCHEDULES_MAX} schedules; end one first")
    flag = _IF_CHANGED + key(schedule.every_s)
    if schedule.if_changed and transaction.level >= REWIND:
        tables.put(SETTINGS, flag, bytes([FORMAT]))
    elif tables.get(SETTINGS, flag) is not None:  # an ordinary schedule replaces it, as a new one
        tables.delete(SETTINGS, flag)
        due.pop(schedule.every_s, None)
    every_ns = schedule.every_s * 10**9
    next_ns = due.get(schedule.every_s, (transaction.now_ns // every_ns + 1) * every_ns)
    _put_schedule(tables, schedule, schedule.due_ns or next_ns)
    return Done()


def begin(transaction: Transaction) -> None:
    """There can be snapshots from now on. A new cluster gets one a day.

    Others get none until they are asked, since snapshots take space that nobody has planned for.
    """
    root = queries.find_inode(transaction.tables, ROOT_INODE)
    if root is not None and transaction.now_ns - root.btime_ns < NEW_NS:
        _put_schedule(transaction.tables, DAILY, transaction.now_ns + DAILY.every_s * 10**9)


def begin_hourly(transaction: Transaction) -> None:
    """Give a new cluster hourly snapshots, unless its schedules were changed already.

    They are half an hour apart from the daily ones, so no two are due at once.
    """
    tables = transaction.tables
    if [(one.every_s, one.keep) for one in schedules(tables)] == [(DAILY.every_s, DAILY.keep)]:
        lead_s = DAILY.every_s - HOURLY.every_s // 2
        _put_schedule(tables, HOURLY, schedules(tables)[0].due_ns - lead_s * 10**9)
        tables.put(SETTINGS, _IF_CHANGED + key(HOURLY.every_s), bytes([FORMAT]))


def bring_forward(tables: Tables, now_ns: int) -> None:
    """The state's time was set back: make each schedule due within its interval again."""
    for schedule in schedules(tables):
        every_ns = schedule.every_s * 10**9
        if schedule.due_ns > now_ns + every_ns:
            _put_schedule(tables, schedule, now_ns + (schedule.due_ns - now_ns) % every_ns)


def _put_schedule(tables: Tables, schedule: Schedule, due_ns: int) -> None:
    value = _SCHEDULE.pack(FORMAT, schedule.keep, max(0, min(due_ns, TIME_MAX_NS)))
    tables.put(SETTINGS, SCHEDULES + key(schedule.every_s), value)


def set_access(transaction: Transaction, command: SetAccess) -> Done:
    """See `SetAccess`."""
    tables = transaction.tables
    put_catalog(tables, catalog(tables)._replace(root_only=command.root_only))
    return Done()
