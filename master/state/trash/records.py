"""The records of lost names: their format, their indexes, and looking them up.

Invariant: a record and its entries in the indexes change together, by `put` and `take_record`.

A *note* is a record without an inode. It stands where a name was evicted or restored, so that a
restore knows what is missing and what is done. Notes end like other records.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:

    "lost n", # directory, name, NUL, # id    the fields of `Lost`, fixed layout; `note` and the
                                              next two only if one is not 0, from level 3 on;
                                              those and `is_final` if that is set, from level 9 on;
                                              all of them if it has a `volume`, from level 11 on
    "lost i", # inode, # id                   the key of that record, without "lost n"; no notes
    "lost t", # when it ends, # id            the same, also for notes
    "lost d", # directory                     # days
    "lost c"                                  # number of records, without notes

Ids rise with time. The contents of an emptied file stand under the file's own number and the empty
name. `trash_usage` counts the records by user.
"""

import enum
import stat
import struct
from collections.abc import Iterator
from itertools import groupby, islice
from operator import itemgetter
from typing import NamedTuple

from dfs.layout import ROOT_INODE
from dfs.messages.trash import How
from dfs.rules.namespace.records import (
    FORMAT,
    NUMBER_END,
    TIME_MAX_NS,
    Inode,
    decode_entry,
    encode_blob,
    fields_of,
    key,
    key2,
    key_number,
    range_of,
)
from dfs.rules.namespace.tables import DENTRIES, INODES, Readable, Tables
from master.state import old_levels
from master.state.transaction import Transaction
from master.state.trash import trash_usage
from master.state.volumes import volume_rows
from master.tables import ORPHANS, SETTINGS

LEVEL = old_levels.HISTORY  # from here on there is a trash
TREES_LEVEL = old_levels.RETENTION  # from here on it keeps removed trees whole, and has notes
DAYS, DAYS_MAX = 30, 36_500  # retention of the trash: the default, and the most that can be set
DAY_NS = 86_400 * 10**9
LOOKS_AT = 16  # names that a directory has lost, to see when they end
HIDDEN = b".dfs-s3"  # names that begin like this belong to gateways
MANY = b"/"  # the name of a note that stands for any number of evicted names

NAMES, BY_INODE, BY_TIME, KEEPS, COUNT = b"lost n", b"lost i", b"lost t", b"lost d", b"lost c"
_LOST, _LOST_LONG = struct.Struct(">BBQqqqIq?BBQ"), struct.Struct(">BBQqqqIq?BBQBBq")
_LOST_FINAL = struct.Struct(_LOST_LONG.format + "?")
_LOST_LIMITED = struct.Struct(_LOST_FINAL.format + "Qq")
_LAYOUTS = {layout.size: layout for layout in (_LOST_LONG, _LOST_FINAL, _LOST_LIMITED)}
_NUMBER = struct.Struct(">BQ")


class Note(enum.IntEnum):
    """What has become of a lost name."""

    NONE = 0  # it is kept
    EVICTED = 1
    RESTORED = 2  # the name's older records from `since_ns` on are dealt with, too


class Origin(enum.IntEnum):
    """Where a version was lost, before it followed its file."""

    HERE = 0
    OTHER_NAME = 1
    OTHER_DIRECTORY = 2


class Lost(NamedTuple):
    """One lost name. Times are in ns since 1970 UTC."""

    how: int  # a `How`
    inode: int  # 0 in a note
    lost_ns: int
    since_ns: int  # the directory has had this name since then
    ends_ns: int  # at the earliest: see `trees.kept_until`
    uid: int  # who has lost it
    directory_ns: int  # the directory's mtime before
    is_alone: bool = False  # it does not come back when its directory does
    brief: int = 0  # see `Age`
    load: int = 0  # a `trash_usage.Load`
    load_bytes: int = 0
    note: int = 0  # a `Note`
    origin: int = 0  # an `Origin`
    thinned_ns: int = 0  # when the version before this one was lost, if that was thinned out
    # It is no version of this name's next file. Either a gateway has removed it, or it belongs to a
    # file that has moved away.
    is_final: bool = False
    # If a credential has caused the record: in which volume, and when that was committed.
    volume: int = 0
    recorded_ns: int = 0

    @property
    def owner(self) -> int:
        """Whose share of the trash this is (`trash_usage`)."""
        return trash_usage.VOLUME_OWNERS + self.volume if self.volume else self.uid

    def eviction_place(self, id: int) -> bytes:
        """Return its place in the order in which its owner's records are evicted."""
        return key2(TIME_MAX_NS - self.recorded_ns if self.volume else self.ends_ns, id)

    @property
    def is_deleted(self) -> bool:
        """Whether the next file of this name is certainly another file."""
        return self.how == How.REMOVED and (self.is_alone or self.is_final)

    @property
    def has_moved_on(self) -> bool:
        return self.how == How.REPLACED and self.is_final

    def encode(self) -> bytes:
        if self.volume:
            return _LOST_LIMITED.pack(FORMAT, *self)
        if self.is_final:
            return _LOST_FINAL.pack(FORMAT, *self[:-2])
        if self.note or self.origin or self.thinned_ns:
            return _LOST_LONG.pack(FORMAT, *self[:-3])
        return _LOST.pack(FORMAT, *self[:-6])

    @staticmethod
    def decode(value: bytes) -> Lost:
        layout = _LAYOUTS.get(len(value), _LOST)
        return Lost(*fields_of(layout, value, "settings"))

    def as_note(self, note: Note) -> Lost:
        """Return the note that takes this record's place."""
        return self._replace(inode=0, note=note, load=trash_usage.Load.NONE, load_bytes=0)


Found = tuple[int, Lost]  # id and record
Page = list[tuple[bytes, list[Found]]]  # names with what was lost under them, the oldest first


def key_of(directory: int, name: bytes, id: int) -> bytes:
    """Return the key of a record, without "lost n"."""
    return key(directory) + name + b"\0" + key(id)


def id_of(at: bytes) -> int:
    """Return the id in the key of a record."""
    return key_number(at, len(at) - 8)


# -- looking


def find(tables: Readable, at: bytes) -> Lost | None:
    """Return the record with that key, or None."""
    stored = tables.get(SETTINGS, NAMES + at) if len(at) > 16 else None
    return None if stored is None else Lost.decode(stored)


def of_name(tables: Readable, directory: int, name: bytes, *, notes: bool = False) -> list[Found]:
    """Return what was lost under this name, the oldest first."""
    start = NAMES + key(directory) + name + b"\0"
    found = []
    for at, value in tables.scan(SETTINGS, start, start + b"\xff" * 8):
        lost = Lost.decode(value)
        if notes or not lost.note:
            found.append((key_number(at, len(start)), lost))
    return found


def in_directory(
    tables: Readable, directory: int, after: bytes = b"", *, notes: bool = False
) -> Iterator[tuple[bytes, int, Lost]]:
    """Yield (name, id, record) of what a directory has lost, from the names after that one on."""
    prefix = NAMES + key(directory)
    start = prefix + after + b"\0" + b"\xff" * 8 if after else prefix + b"\1"
    for at, value in tables.scan(SETTINGS, start, NAMES + key(directory + 1)):
        lost = Lost.decode(value)
        if notes or not lost.note:
            yield at[len(prefix) : -9], id_of(at), lost


def page(tables: Readable, directory: int, after: bytes, limit: int) -> Page:
    """Return up to `limit` names that a directory has lost, after that one. It has notes, too."""
    named = groupby(in_directory(tables, directory, after, notes=True), key=itemgetter(0))
    some = islice(named, limit)
    return [(name, [(id, lost) for _, id, lost in versions]) for name, versions in some]


def next_holder(tables: Readable, after: int) -> int:
    """Return the next directory or file by number that has lost something; 0 if there is none."""
    found = next(iter(tables.scan(SETTINGS, NAMES + key(after + 1), NAMES + b"\xff" * 8)), None)
    return 0 if found is None else key_number(found[0], len(NAMES))


def leads_to(tables: Readable, inode: int) -> bool:
    """Whether a lost name leads to the inode."""
    return bool(records_of(tables, inode, 1))


def lost_names(tables: Readable, inode: int, limit: int) -> tuple[tuple[int, bytes], ...]:
    """Return directory and name of lost names that lead to the inode."""
    return tuple((key_number(at[:8]), at[8:-9]) for at in records_of(tables, inode, limit))


def records_of(tables: Readable, inode: int, limit: int) -> tuple[bytes, ...]:
    """Return the keys of records that lead to the inode."""
    start, end = range_of(inode)
    found = tables.scan(SETTINGS, BY_INODE + start, BY_INODE + end)
    return tuple(value[1:] for _, value in islice(found, limit))


def holds_names(tables: Readable, directory: int) -> bool:
    """Whether this is a directory that has records, apart from the note `MANY`."""
    return any(name != MANY for name, _, _ in in_directory(tables, directory, notes=True))


def needed_until(tables: Readable, directory: int) -> int:
    """Return when names end that a directory has lost (some of many); 0 if there are none."""
    row = tables.get(INODES, key(directory))
    if row is None or not stat.S_ISDIR(Inode.mode_of(row)):
        return 0
    names = page(tables, directory, b"", LOOKS_AT)
    return max((lost.ends_ns for _, versions in names for _, lost in versions), default=0)


def is_kept(tables: Readable, inode: int) -> bool:
    """Whether only lost names lead to the inode, and nobody has it open."""
    return 0 < inode < NUMBER_END and tables.get(ORPHANS, key(NUMBER_END + inode)) is not None


def count(tables: Readable) -> int:
    """Return the number of lost names that are kept."""
    return decode_number(tables.get(SETTINGS, COUNT))


def ending(tables: Readable, now_ns: int, limit: int) -> tuple[bytes, ...]:
    """Return the keys of up to `limit` records that end before that time, the next to end first."""
    return tuple(at for _, at in islice(by_end(tables, now_ns), limit))


def by_end(tables: Readable, now_ns: int, after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """Yield place and key of the records that end before that time, behind the place `after`."""
    found = tables.scan(SETTINGS, BY_TIME + after + b"\0", BY_TIME + key(max(0, now_ns)))
    return ((place[len(BY_TIME) :], value[1:]) for place, value in found)


def days_of(tables: Readable, directory: int) -> int:
    """Return for how many days names of the directory are kept at most."""
    gateway = tables.get(DENTRIES, key(ROOT_INODE) + HIDDEN)
    hidden = 0 if gateway is None else decode_entry(gateway)[0]
    while directory != hidden:
        stored = tables.get(SETTINGS, KEEPS + key(directory))
        if stored is not None:
            return decode_number(stored)
        row = tables.get(INODES, key(directory))
        if directory == ROOT_INODE or row is None:
            return DAYS
        directory = Inode.decode(directory, row).parent
    return 0


def decode_number(stored: bytes | None) -> int:
    """Return the number in a record; 0 if there is no record."""
    if stored is None:
        return 0
    number: int = fields_of(_NUMBER, stored, "settings")[0]
    return number


def encode_number(number: int) -> bytes:
    return _NUMBER.pack(FORMAT, number)


# -- changing


def index_keys(at: bytes, lost: Lost) -> list[bytes]:
    """Return the keys of a record's entries in all indexes. Each has the value `index_value`."""
    id = id_of(at)
    place = key2(lost.ends_ns, id)
    keys = [BY_TIME + place, trash_usage.index_key(lost.load, lost.owner, lost.eviction_place(id))]
    if lost.volume:
        keys.append(_limited_user_key(lost, place))
    return keys if lost.note else [*keys, BY_INODE + key2(lost.inode, id)]


def _limited_user_key(lost: Lost, place: bytes) -> bytes:
    return trash_usage.index_key(lost.load, trash_usage.LIMITED_USERS + lost.uid, place)


def charged_to_volume(transaction: Transaction, at: bytes, lost: Lost) -> Lost:
    """Return a new record as one that a credential has caused."""
    tag = volume_rows.tag_of(transaction.tables, key_number(at))
    volume = volume_rows.nearest(transaction.tables, tag)
    return lost._replace(volume=volume, recorded_ns=transaction.now_ns)


def index_value(at: bytes) -> bytes:
    return encode_blob(at)


def put(tables: Tables, at: bytes, lost: Lost) -> None:
    """Add a record."""
    id, value = id_of(at), index_value(at)
    place = key2(lost.ends_ns, id)
    tables.put(SETTINGS, NAMES + at, lost.encode())
    tables.put(SETTINGS, BY_TIME + place, value)
    trash_usage.enter(tables, lost.load, lost.owner, lost.eviction_place(id), lost.load_bytes, at)
    if lost.volume:
        tables.put(SETTINGS, _limited_user_key(lost, place), value)
    if not lost.note:
        tables.put(SETTINGS, BY_INODE + key2(lost.inode, id), value)
        tables.put(SETTINGS, COUNT, encode_number(count(tables) + 1))


def take_record(transaction: Transaction, at: bytes) -> Lost | None:
    """Remove a record and nothing else. None if there is no such record."""
    tables = transaction.tables
    lost = find(tables, at)
    if lost is None:
        return None
    place = key2(lost.ends_ns, id_of(at))
    tables.delete(SETTINGS, NAMES + at)
    tables.delete(SETTINGS, BY_TIME + place)
    trash_usage.strike(
        tables, lost.load, lost.owner, lost.eviction_place(id_of(at)), lost.load_bytes
    )
    if lost.volume:
        tables.delete(SETTINGS, _limited_user_key(lost, place))
    if not lost.note:
        tables.delete(SETTINGS, BY_INODE + key2(lost.inode, id_of(at)))
        tables.put(SETTINGS, COUNT, encode_number(max(0, count(tables) - 1)))
    return lost


def change(transaction: Transaction, at: bytes, lost: Lost) -> None:
    """Put a record in the place of the one that is there, if any."""
    take_record(transaction, at)
    put(transaction.tables, at, lost)


def weighed(tables: Tables, lost: Lost, inode: Inode) -> Lost:
    """Return the record with the space that this inode takes."""
    load, load_bytes = trash_usage.weigh(tables, inode)
    if (load, load_bytes) == (lost.load, lost.load_bytes):
        return lost
    return lost._replace(load=load, load_bytes=load_bytes)
