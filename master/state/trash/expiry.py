"""Keeps inodes while lost names lead to them, and purges these names: in time, or early.

`losses` decides the retention time of each name.
The leader chooses what goes (`master.history.trash_limits`). From level 3 on nothing goes early
without a trace: an evicted name leaves a note, and is counted in `master.state.activity.evictions`.
"""

import errno

from dfs.messages.common import Done
from dfs.messages.trash import How
from dfs.rules.namespace.records import NUMBER_END, Inode, key, key_number
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import Tables
from master.state.activity import evictions
from master.state.commands import EvictLost, ForgetLost, KeepLost, WakeKept
from master.state.level import level_at_least
from master.state.records import Orphan, OrphanKind
from master.state.transaction import Transaction
from master.state.trash import fates, name_ages, openings, records, trees
from master.state.trash.records import DAYS_MAX, KEEPS, LOOKS_AT, MANY, TREES_LEVEL, Lost, Note
from master.tables import ORPHANS, SETTINGS

# Records that stand under a directory's number, and go with it.
OF_DIRECTORY = (KEEPS, trees.REMOVALS, trees.RESTORED, trees.ARRIVALS, openings.OPENINGS)


def keep(transaction: Transaction, inode: Inode, places: tuple[bytes, ...] = ()) -> None:
    """Keep an orphan that nobody has open, because lost names lead to it: those at `places`."""
    tables = transaction.tables
    tables.delete(ORPHANS, key(inode.number))
    transaction.add_orphan(NUMBER_END + inode.number, Orphan(OrphanKind.KEPT))
    for at in places or records.records_of(tables, inode.number, LOOKS_AT):
        lost = records.find(tables, at)  # the file may have been written to meanwhile
        if lost is not None and (weighed := records.weighed(tables, lost, inode)) != lost:
            records.change(transaction, at, weighed)


def forget(transaction: Transaction, at: bytes) -> Lost | None:
    """Remove a record. If nothing else leads to its inode, the reaper frees it. Returns it."""
    lost = records.find(transaction.tables, at)
    if lost is not None:
        _release(transaction, at, lost)
        trees.tidy(transaction.tables, key_number(at))
    return lost


def _release(transaction: Transaction, at: bytes, lost: Lost) -> None:
    records.take_record(transaction, at)
    if not lost.note and not records.leads_to(transaction.tables, lost.inode):
        _hand_to_reaper(transaction, lost.inode)
        fates.tidy(transaction.tables, lost.inode)


def wake_kept(transaction: Transaction, command: WakeKept) -> Done:
    """See `WakeKept`."""
    _hand_to_reaper(transaction, command.inode)
    return Done()


def _hand_to_reaper(transaction: Transaction, inode: int) -> None:
    if records.is_kept(transaction.tables, inode):
        transaction.tables.delete(ORPHANS, key(NUMBER_END + inode))
        transaction.add_orphan(inode, Orphan(OrphanKind.INODE))


def forget_lost(transaction: Transaction, command: ForgetLost) -> Done:
    """See `ForgetLost`."""
    tables = transaction.tables
    name_ages.sweep(tables, transaction.now_ns)
    now_ns = command.now_ns or transaction.now_ns
    for at in command.records:
        lost = None if command.wholly else records.find(tables, at)
        ends_ns = 0 if lost is None else _later_end(tables, at, lost, now_ns)
        if lost is not None and ends_ns:
            records.change(transaction, at, lost._replace(ends_ns=ends_ns))
        elif (lost := forget(transaction, at)) is not None and command.wholly:
            _note_emptied(transaction, at, lost)
    return Done()


def _note_emptied(transaction: Transaction, at: bytes, lost: Lost) -> None:
    """Note in a removed directory that names are missing from it."""
    tables, directory = transaction.tables, key_number(at)
    if lost.note or not level_at_least(tables, TREES_LEVEL):
        return
    _purge_many(transaction, lost.inode)
    if lost.how == How.REMOVED and records.leads_to(tables, directory):
        _add_to_many(transaction, at, lost)


def _purge_many(transaction: Transaction, directory: int) -> None:
    for id, _ in records.of_name(transaction.tables, directory, MANY, notes=True):
        forget(transaction, records.key_of(directory, MANY, id))


def _later_end(tables: Tables, at: bytes, lost: Lost, now_ns: int) -> int:
    """Return the end of a record that has to stay; 0 if it may go."""
    needed_ns = records.needed_until(tables, lost.inode)
    if not level_at_least(tables, TREES_LEVEL):
        return needed_ns and needed_ns + 1
    # Of equal ends, those in a directory come before the directory's own: their ids are lower.
    ends_ns = max(needed_ns, trees.kept_until(tables, at, lost))
    return ends_ns if needed_ns or ends_ns >= now_ns else 0


def evict_lost(transaction: Transaction, command: EvictLost) -> Done:
    """See `EvictLost`."""
    tables, names = transaction.tables, 0
    for at in command.records:
        lost = records.find(tables, at)
        if lost is None or not may_evict(tables, at, lost):
            continue
        _release(transaction, at, lost)
        if not command.in_sum:
            records.put(tables, at, lost.as_note(Note.EVICTED))
        elif lost.how != How.EMPTIED and lost.note != Note.RESTORED:
            _add_to_many(transaction, at, lost)
        trees.tidy(tables, key_number(at))
        if not lost.note:
            names += 1
            _purge_many(transaction, lost.inode)
    evictions.add(transaction, command.reason, names=names)
    return Done()


def may_evict(tables: Tables, at: bytes, lost: Lost) -> bool:
    """A directory goes after the names in it. A note `MANY` goes with its directory."""
    if lost.note:
        return at[8:-9] != MANY
    return not records.holds_names(tables, lost.inode)


def _add_to_many(transaction: Transaction, at: bytes, lost: Lost) -> None:
    """Have the one note of the directory stand for this name, too."""
    directory, id = key_number(at), records.id_of(at)
    note = lost.as_note(Note.EVICTED)._replace(how=How.REMOVED, is_alone=False)
    for old, before in records.of_name(transaction.tables, directory, MANY, notes=True):
        records.take_record(transaction, records.key_of(directory, MANY, old))
        times = max(note.lost_ns, before.lost_ns), max(note.ends_ns, before.ends_ns)
        note, id = note._replace(lost_ns=times[0], ends_ns=times[1]), min(id, old)
    records.put(transaction.tables, records.key_of(directory, MANY, id), note)


def forget_days(tables: Tables, directory: int) -> None:
    """The directory is gone."""
    for prefix in OF_DIRECTORY:
        if tables.get(SETTINGS, prefix + key(directory)) is not None:
            tables.delete(SETTINGS, prefix + key(directory))


def keep_lost(transaction: Transaction, command: KeepLost) -> Done:
    """See `KeepLost`. Raises EINVAL."""
    if not -1 <= command.days <= DAYS_MAX:
        raise refusal(errno.EINVAL, f"{command.days} days; from 0 to {DAYS_MAX} are possible")
    at = KEEPS + key(command.directory)
    if command.days < 0:
        transaction.tables.delete(SETTINGS, at)
    else:
        transaction.tables.put(SETTINGS, at, records.encode_number(command.days))
    return Done()
