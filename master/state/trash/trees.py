"""Removed trees: which lost names belong to one, and for how long these are kept.

`rm -r` reaches the masters as single removals, the deepest first. Only the last one shows that a
tree is gone. So each name that may be part of such a removal is kept for `PART_NS` at first.

**The moment.** A tree is what it had when its removal began. The client knows when the removing
program listed the top directory, and says so (`RemoveDirectory.began_ns`). Otherwise the removal
began with the last run of removals in the tree that has no gap longer than `RUN_GAP_NS`.

**For how long.** A removed directory ends no earlier than any record that it holds. A record that
is due gets the end of the removed directories above it (`kept_until`), unless it was lost more
than `PART_NS` before their removal began. So all of a tree ends together, and removing a directory
costs the same for any size. A restored directory passes its end on in the same way, so an
unfinished restore can be finished as long as it could have been begun.

Records are in `settings`, from level 3 on. They begin with the byte of their format, 1, and go with
their directory. `#` is a number of 64 bits:

    "lost r", # directory    the fields of `Removals`, fixed layout; while it is removed, or has
                             lost names
    "lost b", # directory    the fields of `Restored`, fixed layout
    "lost a", # directory    # when it was last moved from one directory to another
"""

import struct
from typing import NamedTuple

from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.rules.levels import OWN_RETENTION
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import FORMAT, TIME_MIN_NS, Inode, fields_of, key, key_number
from dfs.rules.namespace.tables import INODES, Readable, Tables
from master.state.level import level_at_least
from master.state.trash import records
from master.state.trash.records import DAY_NS, Lost
from master.tables import SETTINGS

PART_NS = 3600 * 10**9  # a name that may be part of a tree's removal is kept for so long at least
RUN_GAP_NS = 10 * 10**9  # longer than a failover, which holds up a removal

REMOVALS, RESTORED, ARRIVALS = b"lost r", b"lost b", b"lost a"
_REMOVALS, _RESTORED = struct.Struct(">B3q?2Q"), struct.Struct(">B2qqQqQ")


class Removals(NamedTuple):
    """What a directory has lost, in sum. Times are in ns since 1970 UTC."""

    began_ns: int  # its last run of removals; in a removed directory: its own removal
    last_ns: int  # the last removal in it
    ends_ns: int  # the latest end that one of its records was given
    has_quota: bool = False  # it had one when it was removed, with these limits
    files_max: int = 0
    bytes_max: int = 0

    def encode(self) -> bytes:
        return _REMOVALS.pack(FORMAT, *self)

    @staticmethod
    def decode(value: bytes) -> Removals:
        return Removals(*fields_of(_REMOVALS, value, "settings"))


class Restored(NamedTuple):
    """A directory that is back. Its names may not all be."""

    lost_ns: int  # when it was removed
    ends_ns: int  # it would have been kept until then
    since_ns: int  # it had the names that it lost from then on,
    until_id: int  # up to this id
    # The same of the restore before: a user may remove what an unfinished one has brought back.
    earlier_since_ns: int = 0
    earlier_until_id: int = 0

    def encode(self) -> bytes:
        return _RESTORED.pack(FORMAT, *self)

    @staticmethod
    def decode(value: bytes) -> Restored:
        return Restored(*fields_of(_RESTORED, value, "settings"))

    def has(self, id: int, lost: Lost) -> bool:
        """Whether a record of the directory was lost with it."""
        is_earlier = id < self.earlier_until_id and lost.lost_ns >= self.earlier_since_ns
        is_within = is_earlier or (id < self.until_id and lost.lost_ns >= self.since_ns)
        return is_within and not lost.is_alone


class Extension(NamedTuple):
    """The records of one holder with an id below `until_id` are kept for longer.

    Each of `ends` has the earliest loss that it concerns, and until when that is kept at least.
    """

    ends: tuple[tuple[int, int], ...] = ()
    until_id: int = 0

    def end_of(self, id: int, lost: Lost) -> int:
        ends = self.ends if id < self.until_id else ()
        return max(
            [lost.ends_ns, *(end_ns for since_ns, end_ns in ends if lost.lost_ns >= since_ns)]
        )


# -- looking


def removals(tables: Readable, directory: int) -> Removals | None:
    stored = tables.get(SETTINGS, REMOVALS + key(directory))
    return None if stored is None else Removals.decode(stored)


def restored(tables: Readable, directory: int) -> Restored | None:
    stored = tables.get(SETTINGS, RESTORED + key(directory))
    return None if stored is None else Restored.decode(stored)


def began_ns(tables: Readable, lost: Lost) -> int:
    """Return when the removal of a directory began. Before level 3 that was not recorded."""
    found = removals(tables, lost.inode)
    return lost.lost_ns - PART_NS if found is None else found.began_ns


def kept_until(tables: Readable, at: bytes, lost: Lost) -> int:
    """Return when a record ends, with what the directories above it add."""
    return extension(tables, key_number(at)).end_of(records.id_of(at), lost)


def extension(tables: Readable, holder: int) -> Extension:
    """Return what the records of a directory or an emptied file get from those above them."""
    above = list[tuple[int, int, int]]()  # when each removal began, was done, and ends
    number, id, until_id = holder, 0, 0
    for _ in range(PATH_MAX_BYTES):  # a damaged state may have a loop
        found = _removal_of(tables, number)
        if found is None:
            break
        at, lost = found
        above.append((began_ns(tables, lost), lost.lost_ns, lost.ends_ns))
        number, id, until_id = key_number(at), records.id_of(at), 2**64
    back = restored(tables, number)
    if back is not None and id < back.until_id:
        since_ns = min(back.since_ns, back.earlier_since_ns or back.since_ns)
        above.append((since_ns, back.lost_ns, back.ends_ns))
        until_id = until_id or back.until_id
    if not any(ends_ns for _, _, ends_ns in above):
        return Extension()
    if not level_at_least(tables, OWN_RETENTION):
        above = [(TIME_MIN_NS, max(one[1] for one in above), max(one[2] for one in above))]
    kept_ns = records.days_of(tables, holder) * DAY_NS
    ends = ((since - PART_NS, min(end, done + kept_ns)) for since, done, end in above)
    return Extension(tuple(ends), until_id)


def _removal_of(tables: Readable, inode: int) -> tuple[bytes, Lost] | None:
    """Return key and record of a lost name that leads to an inode without names."""
    row = tables.get(INODES, key(inode))
    if row is None or Inode.links_of(row):
        return None
    for at in records.records_of(tables, inode, 1):
        if (lost := records.find(tables, at)) is not None:
            return at, lost
    return None


def arrived_ns(tables: Readable, directory: int, top: int) -> int:
    """Return since when a directory has been below `top`, as far as moves are recorded."""
    latest_ns = 0
    for _ in range(PATH_MAX_BYTES):
        inode = None if directory in (top, ROOT_INODE) else find_inode(tables, directory)
        if inode is None:
            break
        stored = tables.get(SETTINGS, ARRIVALS + key(directory))
        latest_ns, directory = max(latest_ns, records.decode_number(stored)), inode.parent
    return latest_ns


# -- changing


def note_loss(tables: Tables, directory: int, lost: Lost, began_ns: int | None) -> None:
    """The directory has a new record. `began_ns`: when its removal began; None if it is none."""
    at = REMOVALS + key(directory)
    stored = tables.get(SETTINGS, at)
    before = Removals(0, 0, 0) if stored is None else fields_of(_REMOVALS, stored, "settings")
    first_ns, last_ns, ends_ns, *quota = before
    if began_ns is not None:
        goes_on = began_ns - last_ns <= RUN_GAP_NS
        first_ns, last_ns = min(began_ns, first_ns) if goes_on else began_ns, lost.lost_ns
    ends_ns = max(ends_ns, lost.ends_ns)
    tables.put(SETTINGS, at, _REMOVALS.pack(FORMAT, first_ns, last_ns, ends_ns, *quota))


def of_removal(tables: Readable, directory: int, lost_ns: int, listed_ns: int) -> Removals:
    """Return the record of a directory that is removed now. `listed_ns` is 0 if it is unknown."""
    before = removals(tables, directory) or Removals(0, 0, 0)
    goes_on = lost_ns - before.last_ns <= RUN_GAP_NS
    began_ns = listed_ns or (before.began_ns if goes_on else lost_ns)
    return Removals(max(0, min(began_ns, lost_ns)), lost_ns, before.ends_ns)


def put_removals(tables: Tables, directory: int, changed: Removals) -> None:
    tables.put(SETTINGS, REMOVALS + key(directory), changed.encode())


def note_restored(tables: Tables, directory: int, back: Restored) -> None:
    """The directory is back."""
    before, run = restored(tables, directory), removals(tables, directory)
    if before is not None:
        back = back._replace(earlier_since_ns=before.since_ns, earlier_until_id=before.until_id)
    tables.put(SETTINGS, RESTORED + key(directory), back.encode())
    if run is not None:
        put_removals(tables, directory, Removals(0, 0, run.ends_ns))
    tidy(tables, directory)


def note_arrival(tables: Tables, directory: int, now_ns: int) -> None:
    """The directory has been moved to another one. That ends a run of removals in it."""
    if (run := removals(tables, directory)) is not None:
        put_removals(tables, directory, Removals(0, 0, run.ends_ns))
    tables.put(SETTINGS, ARRIVALS + key(directory), records.encode_number(now_ns))


def tidy(tables: Tables, directory: int) -> None:
    """Drop the sum of a directory that has a name and no records any more."""
    at, row = REMOVALS + key(directory), tables.get(INODES, key(directory))
    if row is None or not Inode.links_of(row) or tables.get(SETTINGS, at) is None:
        return
    if not records.page(tables, directory, b"", 1):
        tables.delete(SETTINGS, at)
