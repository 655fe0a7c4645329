"""The trash: names that were lost, and the files and directories that they led to.

A name is lost when it is removed, or when a rename makes it lead to another file. Cutting a file to
0 bytes loses its contents; they are kept as a file of their own. `follow` records this while
operations are applied. The rules of the namespace know nothing of it.

**For how long.** 24 times as long as the directory has had the name, 30 days at most. So a thesis
that was begun today stays for weeks. What compilers and databases make and delete goes soon: a
removed name is not recorded at all if it would be kept for less than ten minutes. Replacing a file
does not restart the count, nor does making it anew within a minute after it was removed or moved
away (`name_ages`). `SetKeep` changes the 30 days for a directory and all below it. A directory
stays as long as there are names that it has lost, since nothing else leads to them. What a person
removes or replaces by hand is kept for the full time: the operation says so (`Keep`).

**Few of many.** A file that is saved every minute would have thousands of lost versions. Of one
name's versions, one goes when its neighbours are closer together than half the age of the older
one, unless a person has deleted it by hand.

An inode without names first becomes an orphan, like any other. Once nobody has it open, the reaper
frees it, or finds that a lost name leads to it. Then it is *kept*: it stands in `orphans` under its
number plus 2^63, where the reaper does not look. When its last record is forgotten, it becomes an
orphan again. A kept inode counts against no quota.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:

    "lost n", # directory, name, NUL, # id    the fields of `Lost`, fixed layout
    "lost i", # inode, # id                   the key of that record, without "lost n"
    "lost t", # when it ends, # id            the same
    "lost d", # directory                     # days
    "lost c"                                  # number of records

The contents of an emptied file stand under the file's own number and the empty name.
`trash_shares` counts the records by user.
"""

from __future__ import annotations

import errno
import stat
import struct
from collections.abc import Iterator
from itertools import groupby, islice
from operator import itemgetter
from typing import NamedTuple

from dfs.layout import ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.operations import Keep
from dfs.messages.trash import How
from dfs.namespace.queries import find_inode
from dfs.namespace.records import (
    FORMAT,
    NUMBER_END,
    Inode,
    decode_entry,
    fields_of,
    key,
    key2,
    key_number,
    range_of,
)
from dfs.namespace.refusals import refusal
from dfs.namespace.rows import Changes
from dfs.namespace.tables import CONTENTS, DENTRIES, EXTENTS, INODES, XATTRS, Readable
from master.state import name_ages, trash_shares
from master.state.commands import ForgetLost, KeepLost, WakeKept
from master.state.level import level_at_least
from master.state.name_ages import GAP_NS, Age
from master.state.records import Orphan, OrphanKind
from master.state.transaction import Transaction
from master.tables import ORPHANS, SETTINGS, Tables

LEVEL = 2  # from here on there is a trash
TIMES_AS_LONG = 24
DAYS, DAYS_MAX = 30, 36_500
DAY_NS = 86_400 * 10**9
LEAST_NS = 60 * 10**9  # what would be kept for a shorter time is not recorded
LOOKS_AT = 16  # names that a directory has lost, to see when they end
LEAST_REMOVED_NS = 600 * 10**9  # the same for names that do not go on with another file
BRIEF_NS = LEAST_NS // TIMES_AS_LONG  # a file that lives for a shorter time is brief
BRIEF_MAX = 16  # more brief files in a row do not inherit a name's age: they are locks or journals
BACKUP = b"~"  # editors add this to the name of the old file while they write the new one
VERSIONS_MAX = 256  # of one name; thinning leaves far fewer
HIDDEN = b".dfs-s3"  # names that begin like this belong to gateways

NAMES, BY_INODE, BY_TIME, KEEPS, COUNT = b"lost n", b"lost i", b"lost t", b"lost d", b"lost c"
_LOST = struct.Struct(">BBQqqqIq?BBQ")
_NUMBER = struct.Struct(">BQ")


class Lost(NamedTuple):
    """One lost name. Times are in ns since 1970 UTC."""

    how: int  # a `How`
    inode: int
    lost_ns: int
    since_ns: int  # the directory has had this name since then
    ends_ns: int
    uid: int  # who has lost it
    directory_ns: int  # the directory's mtime before
    is_alone: bool = False  # it does not come back when its directory does
    brief: int = 0  # see `Age`
    load: int = 0  # a `trash_shares.Load`
    load_bytes: int = 0

    def encode(self) -> bytes:
        return _LOST.pack(FORMAT, *self)

    @staticmethod
    def decode(value: bytes) -> Lost:
        return Lost(*fields_of(_LOST, value, "settings"))


Entries = list[tuple[bytes, int]]  # keys of `dentries`, and their inodes
Found = tuple[int, Lost]  # id and record
Page = list[tuple[bytes, list[Found]]]  # names with what was lost under them, the oldest first


# -- looking


def of_name(tables: Tables, directory: int, name: bytes) -> list[Found]:
    """Return what was lost under this name, the oldest first."""
    start = NAMES + key(directory) + name + b"\0"
    found = tables.scan(SETTINGS, start, start + b"\xff" * 8)
    return [(key_number(at, len(start)), Lost.decode(value)) for at, value in found]


def in_directory(
    tables: Tables, directory: int, after: bytes = b""
) -> Iterator[tuple[bytes, int, Lost]]:
    """Yield (name, id, record) of what a directory has lost, from the names after that one on."""
    prefix = NAMES + key(directory)
    start = prefix + after + b"\0" + b"\xff" * 8 if after else prefix + b"\1"
    for at, value in tables.scan(SETTINGS, start, NAMES + key(directory + 1)):
        yield at[len(prefix) : -9], key_number(at, len(at) - 8), Lost.decode(value)


def page(tables: Tables, directory: int, after: bytes, limit: int) -> Page:
    """Return up to `limit` of the names that a directory has lost, from those after `after` on."""
    named = groupby(in_directory(tables, directory, after), key=itemgetter(0))
    some = islice(named, limit)
    return [(name, [(id, lost) for _, id, lost in versions]) for name, versions in some]


def next_holder(tables: Tables, after: int) -> int:
    """Return the next directory or file by number that has lost something; 0 if there is none."""
    found = next(iter(tables.scan(SETTINGS, NAMES + key(after + 1), NAMES + b"\xff" * 8)), None)
    return 0 if found is None else key_number(found[0], len(NAMES))


def leads_to(tables: Tables, inode: int) -> bool:
    """Whether a lost name leads to the inode."""
    return next(_records_of(tables, inode), None) is not None


def lost_names(tables: Tables, inode: int, limit: int) -> tuple[tuple[int, bytes], ...]:
    """Return directory and name of lost names that lead to the inode."""
    return tuple((key_number(at[:8]), at[8:-9]) for at in records_of(tables, inode, limit))


def records_of(tables: Tables, inode: int, limit: int) -> tuple[bytes, ...]:
    """Return the keys of records that lead to the inode."""
    return tuple(islice(_records_of(tables, inode), limit))


def holds_names(tables: Tables, directory: int) -> bool:
    """Whether this is a directory that has lost names."""
    return next(in_directory(tables, directory), None) is not None


def is_kept(tables: Readable, inode: int) -> bool:
    """Whether only lost names lead to the inode, and nobody has it open."""
    return 0 < inode < NUMBER_END and tables.get(ORPHANS, key(NUMBER_END + inode)) is not None


def count(tables: Tables) -> int:
    """Return the number of lost names."""
    return _number(tables.get(SETTINGS, COUNT))


def ending(tables: Tables, now_ns: int, limit: int) -> tuple[bytes, ...]:
    """Return the keys of up to `limit` records that end before that time, the next to end first."""
    found = tables.scan(SETTINGS, BY_TIME, BY_TIME + key(max(0, now_ns)))
    return tuple(value[1:] for _, value in islice(found, limit))


def days_of(tables: Tables, directory: int) -> int:
    """Return for how many days names of the directory are kept at most."""
    gateway = tables.get(DENTRIES, key(ROOT_INODE) + HIDDEN)
    hidden = 0 if gateway is None else decode_entry(gateway)[0]
    while directory != hidden:
        stored = tables.get(SETTINGS, KEEPS + key(directory))
        if stored is not None:
            return _number(stored)
        row = tables.get(INODES, key(directory))
        if directory == ROOT_INODE or row is None:
            return DAYS
        directory = Inode.decode(directory, row).parent
    return 0


def _records_of(tables: Tables, inode: int) -> Iterator[bytes]:
    start, end = (BY_INODE + border for border in range_of(inode))
    return (value[1:] for _, value in tables.scan(SETTINGS, start, end))


def _number(stored: bytes | None) -> int:
    if stored is None:
        return 0
    number: int = fields_of(_NUMBER, stored, "settings")[0]
    return number


# -- losing


def follow(transaction: Transaction, changes: Changes) -> None:
    """Record what is lost by an operation's changes, which are not written yet."""
    gone, moved = _left_entries(transaction.tables, changes)
    emptied = _emptied(transaction, changes)
    if not (gone or moved or emptied) or not level_at_least(transaction.tables, LEVEL):
        return
    for at, inode in gone:
        _lose_name(transaction, at, inode, replaced=changes[DENTRIES][at] is not None)
    for at, inode in moved:
        if changes[DENTRIES][at] is None:
            _note_move(transaction, at, inode)
    for before in emptied:
        _lose_contents(transaction, changes, before)


def passes_over(tables: Tables, at: bytes, now_ns: int) -> bool:
    """Whether the removal of a file's name would neither read nor write a record.

    That holds for a new file under a name that has lost nothing. `at` is a key of `dentries`.
    """
    if at.endswith(BACKUP) or name_ages.find(tables, at) or of_name(tables, key_number(at), at[8:]):
        return False
    entry = tables.get(DENTRIES, at)  # none: its creation is not applied yet
    inode = None if entry is None else find_inode(tables, decode_entry(entry)[0])
    return inode is None or 2 * TIMES_AS_LONG * (now_ns - inode.btime_ns) < LEAST_REMOVED_NS


def _left_entries(tables: Tables, changes: Changes) -> tuple[Entries, Entries]:
    """Return the names that no longer lead to their inodes: the lost ones, and the moved ones."""
    left, led_to = [], set[int]()
    for at, after in changes.get(DENTRIES, {}).items():
        if after is not None:
            led_to.add(decode_entry(after)[0])
        before = tables.get(DENTRIES, at)
        if before is not None and before != after:
            left.append((at, decode_entry(before)[0]))
    return [one for one in left if one[1] not in led_to], [one for one in left if one[1] in led_to]


def _emptied(transaction: Transaction, changes: Changes) -> list[Inode]:
    """Return the files that are being cut to 0 bytes, as they were."""
    found = []
    for at, after in changes.get(INODES, {}).items():
        if after is None or not Inode.links_of(after) or not stat.S_ISREG(Inode.mode_of(after)):
            continue
        if Inode.size_of(after) and key_number(at) != transaction.empties:
            continue
        before = transaction.tables.get(INODES, at)
        if before is not None and Inode.size_of(before) > Inode.size_of(after):
            found.append(Inode.decode(key_number(at), before))
    return found


def _lose_name(transaction: Transaction, at: bytes, number: int, *, replaced: bool) -> None:
    tables, directory = transaction.tables, key_number(at)
    row, above = tables.get(INODES, key(number)), tables.get(INODES, at[:8])
    if row is None or above is None or at[8:].startswith(HIDDEN):
        return
    inode, mtime_ns = Inode.decode(number, row), Inode.decode(directory, above).mtime_ns
    age = _age(transaction, at, inode)
    name_ages.drop(tables, at)
    if not replaced and (saved := _saved_over(transaction, at, number)):
        at, age, replaced = at.removesuffix(BACKUP), saved, True
    how = How.REPLACED if replaced else How.REMOVED
    _record(transaction, at, how, inode, age, mtime_ns, days_at=directory)


def _saved_over(transaction: Transaction, at: bytes, inode: int) -> Age | None:
    """Return the age of `name` if the file has just become `name~`, and a new one has `name`."""
    if not at.endswith(BACKUP) or transaction.keep:
        return None
    tables, original = transaction.tables, at.removesuffix(BACKUP)
    age = name_ages.find(tables, original)
    if age is None or age.inode != inode or transaction.now_ns > age.left_ns + GAP_NS:
        return None
    return None if tables.get(DENTRIES, original) is None else age


def _note_move(transaction: Transaction, at: bytes, number: int) -> None:
    """Note the age of a name that a file is moved away from, unless it is too young to count."""
    tables = transaction.tables
    row = tables.get(INODES, key(number))
    age = None if row is None else _age(transaction, at, Inode.decode(number, row))
    name_ages.drop(tables, at)
    if age is not None and TIMES_AS_LONG * (age.left_ns - age.since_ns) >= LEAST_REMOVED_NS:
        name_ages.note(tables, at, age)


def _age(transaction: Transaction, at: bytes, inode: Inode) -> Age:
    """Return the age of a name that this inode leaves now."""
    tables, now_ns, born_ns = transaction.tables, transaction.now_ns, inode.btime_ns
    is_brief = now_ns - born_ns < BRIEF_NS
    own = Age(inode.number, now_ns, born_ns, int(is_brief))
    before = name_ages.find(tables, at)
    for _, lost in of_name(tables, key_number(at), at[8:])[-1:]:
        if before is not None and before.left_ns >= lost.lost_ns:
            break
        if lost.how != How.REMOVED:  # the name has gone on with another file
            return own._replace(since_ns=min(born_ns, lost.since_ns))
        before = Age(lost.inode, lost.lost_ns, lost.since_ns, lost.brief)
    if before is None or stat.S_ISDIR(inode.mode) or born_ns > before.left_ns + GAP_NS:
        return own
    brief = before.brief + 1 if is_brief else 0
    since_ns = min(born_ns, before.since_ns)
    return own if brief > BRIEF_MAX else own._replace(since_ns=since_ns, brief=brief)


def _lose_contents(transaction: Transaction, changes: Changes, before: Inode) -> None:
    """Give a file's old contents to another inode.

    A file of many chunks is cut in steps, from its end. What a step cuts off joins what the steps
    before it did. If the client dies between two steps, the file still has the rest.
    """
    tables, file = transaction.tables, before.number
    kept = _of_last_step(tables, before) or _new_version(transaction, changes, before)
    if kept is None:
        return
    after = Inode.decode(file, changes[INODES][key(file)] or b"")
    kept.extents += before.extents - after.extents
    kept.blocks += before.blocks - after.blocks
    kept.data_version = after.data_version
    gone = [k for k, v in changes.get(EXTENTS, {}).items() if v is None and k[:8] == key(file)]
    for old in gone:
        changes[EXTENTS][key2(kept.number, key_number(old, 8))] = tables.get(EXTENTS, old)
    changes[INODES][key(kept.number)] = kept.encode()


def _of_last_step(tables: Tables, file: Inode) -> Inode | None:
    """Return the inode with what the last step has cut off this file, if that was the last change
    of its data."""
    earlier = of_name(tables, file.number, b"")
    number = earlier[-1][1].inode if earlier else 0
    row = tables.get(INODES, key(number)) if number else None
    kept = None if row is None else Inode.decode(number, row)
    return kept if kept is not None and kept.data_version == file.data_version else None


def _new_version(transaction: Transaction, changes: Changes, before: Inode) -> Inode | None:
    """Return a new inode for a file's contents, without chunks yet. None: they are not kept."""
    tables, file, number = transaction.tables, before.number, transaction.take_number()
    how, mtime_ns, days_at = How.EMPTIED, before.mtime_ns, before.quota or ROOT_INODE
    age = _age(transaction, key(file), before)._replace(inode=number)
    if not _record(transaction, key(file), how, before, age, mtime_ns, days_at=days_at):
        return None
    contents = tables.get(CONTENTS, key(file)) if before.contents else None
    if contents is not None:
        changes.setdefault(CONTENTS, {})[key(number)] = contents
    for old, value in tables.scan(XATTRS, *range_of(file)):
        changes.setdefault(XATTRS, {})[key(number) + old[8:]] = value
    kept = Inode.decode(number, before.encode())
    kept.nlink = kept.quota = kept.clones = kept.extents = kept.blocks = 0
    return kept


def _record(
    transaction: Transaction,
    at: bytes,
    how: How,
    held: Inode,
    age: Age,
    directory_ns: int,
    *,
    days_at: int,
) -> bool:
    """Record a loss. Returns False if it would be kept for too short a time.

    `at` is directory and name. `age.inode` is kept, and has the data of `held`.
    """
    tables, now_ns = transaction.tables, transaction.now_ns
    inode, since_ns = age.inode, age.since_ns
    least_ns = LEAST_REMOVED_NS if how == How.REMOVED else LEAST_NS
    kept_ns = max(TIMES_AS_LONG * (now_ns - since_ns), _needed_until(tables, inode) - now_ns)
    if transaction.keep:
        kept_ns = DAYS_MAX * DAY_NS
    if kept_ns >= least_ns:
        kept_ns = min(kept_ns, days_of(tables, days_at) * DAY_NS)
    if kept_ns < least_ns:
        return False
    uid, is_alone = transaction.uid, transaction.keep == Keep.ALONE
    lost = Lost(how, inode, now_ns, since_ns, now_ns + kept_ns, uid, directory_ns, is_alone)
    lost = _weighed(tables, lost._replace(brief=age.brief), held)
    _put_record(tables, at + b"\0" + key(transaction.take_number()), lost)
    for old, version in _too_many(of_name(tables, key_number(at), at[8:]), now_ns):
        if not _needed_until(tables, version.inode):  # else names were lost in it
            forget(transaction, at + b"\0" + key(old))
    return True


def _weighed(tables: Tables, lost: Lost, inode: Inode) -> Lost:
    load, load_bytes = trash_shares.weigh(tables, inode)
    return lost._replace(load=load, load_bytes=load_bytes)


def _put_record(tables: Tables, at: bytes, lost: Lost) -> None:
    id = key_number(at, len(at) - 8)
    place = key2(lost.ends_ns, id)
    tables.put(SETTINGS, NAMES + at, lost.encode())
    tables.put(SETTINGS, BY_INODE + key2(lost.inode, id), bytes([FORMAT]) + at)
    tables.put(SETTINGS, BY_TIME + place, bytes([FORMAT]) + at)
    trash_shares.enter(tables, lost.load, lost.uid, place, lost.load_bytes, at)
    _add_to_count(tables, 1)


def _needed_until(tables: Tables, directory: int) -> int:
    """Return when names end that a directory has lost (some of many); 0 if there are none."""
    row = tables.get(INODES, key(directory))
    if row is None or not stat.S_ISDIR(Inode.mode_of(row)):
        return 0
    names = page(tables, directory, b"", LOOKS_AT)
    return max((lost.ends_ns for _, versions in names for _, lost in versions), default=0)


def _too_many(versions: list[Found], now_ns: int) -> list[Found]:
    """Return those of a name's versions that are not needed beside their neighbours."""
    kept, dropped = versions[:1], list[Found]()
    for at in range(1, len(versions) - 1):
        before, after = kept[-1][1].lost_ns, versions[at + 1][1].lost_ns
        is_deleted = versions[at][1].is_alone and versions[at][1].how == How.REMOVED
        is_close = 2 * (after - before) < now_ns - before and not is_deleted
        if is_close or len(versions) - len(dropped) > VERSIONS_MAX:
            dropped.append(versions[at])
        else:
            kept.append(versions[at])
    return dropped


def _add_to_count(tables: Tables, change: int) -> None:
    tables.put(SETTINGS, COUNT, _NUMBER.pack(FORMAT, max(0, count(tables) + change)))


# -- keeping and forgetting


def keep(transaction: Transaction, inode: Inode) -> None:
    """Keep an orphan that nobody has open, because a lost name leads to it."""
    tables = transaction.tables
    tables.delete(ORPHANS, key(inode.number))
    transaction.add_orphan(NUMBER_END + inode.number, Orphan(OrphanKind.KEPT))
    for at in records_of(tables, inode.number, LOOKS_AT):  # it may have been written to meanwhile
        lost = find(tables, at)
        if lost is not None and (weighed := _weighed(tables, lost, inode)) != lost:
            take_record(transaction, at)
            _put_record(tables, at, weighed)


def forget(transaction: Transaction, at: bytes) -> Lost | None:
    """Remove a record. If nothing else leads to its inode, the reaper frees it. Returns it."""
    lost, tables = take_record(transaction, at), transaction.tables
    if lost and not leads_to(tables, lost.inode):
        _hand_to_reaper(transaction, lost.inode)
    return lost


def wake_kept(transaction: Transaction, command: WakeKept) -> Done:
    """See `WakeKept`."""
    _hand_to_reaper(transaction, command.inode)
    return Done()


def _hand_to_reaper(transaction: Transaction, inode: int) -> None:
    if is_kept(transaction.tables, inode):
        transaction.tables.delete(ORPHANS, key(NUMBER_END + inode))
        transaction.add_orphan(inode, Orphan(OrphanKind.INODE))


def find(tables: Tables, at: bytes) -> Lost | None:
    """Return the record with that key, or None."""
    stored = tables.get(SETTINGS, NAMES + at) if len(at) > 16 else None
    return None if stored is None else Lost.decode(stored)


def take_record(transaction: Transaction, at: bytes) -> Lost | None:
    """Remove a record and nothing else. None if there is no such record."""
    tables = transaction.tables
    lost = find(tables, at)
    if lost is None:
        return None
    id = key_number(at, len(at) - 8)
    tables.delete(SETTINGS, NAMES + at)
    tables.delete(SETTINGS, BY_INODE + key2(lost.inode, id))
    tables.delete(SETTINGS, BY_TIME + key2(lost.ends_ns, id))
    trash_shares.strike(tables, lost.load, lost.uid, key2(lost.ends_ns, id), lost.load_bytes)
    _add_to_count(tables, -1)
    return lost


def forget_lost(transaction: Transaction, command: ForgetLost) -> Done:
    """See `ForgetLost`."""
    tables = transaction.tables
    name_ages.sweep(tables, transaction.now_ns)
    for at in command.records:
        lost = None if command.wholly else find(tables, at)
        needed_ns = 0 if lost is None else _needed_until(tables, lost.inode)
        if lost is not None and needed_ns:
            take_record(transaction, at)
            _put_record(tables, at, lost._replace(ends_ns=needed_ns + 1))
        else:
            forget(transaction, at)
    return Done()


def forget_days(tables: Tables, directory: int) -> None:
    """The directory is gone."""
    if tables.get(SETTINGS, KEEPS + key(directory)) is not None:
        tables.delete(SETTINGS, KEEPS + key(directory))


def keep_lost(transaction: Transaction, command: KeepLost) -> Done:
    """See `KeepLost`. Raises EINVAL."""
    if not -1 <= command.days <= DAYS_MAX:
        raise refusal(errno.EINVAL, f"{command.days} days; from 0 to {DAYS_MAX} are possible")
    at = KEEPS + key(command.directory)
    if command.days < 0:
        transaction.tables.delete(SETTINGS, at)
    else:
        transaction.tables.put(SETTINGS, at, _NUMBER.pack(FORMAT, command.days))
    return Done()
