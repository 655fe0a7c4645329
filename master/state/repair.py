"""Commands that repair an inconsistent state. `dfs fsck --repair` commits them.

Each command is a pure function of the state and the command (C7). Each is safe on a state that has
changed since the check. Records change only if they still have the value that the check saw. Counts
are corrected by their error, which no operation alters. `master.check` decides what is wrong.
"""

import errno
import stat
from typing import Final

from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import Done
from dfs.rules.namespace.directories import add_entry, find_entry
from dfs.rules.namespace.records import (
    FORMAT,
    NUMBER_END,
    Inode,
    become_directory,
    encode_entry,
    key,
)
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Changes, Rows
from dfs.rules.namespace.tables import ROW_TABLES
from master import tables as names
from master.state import old_levels, snapshots
from master.state.activity import evictions, feed
from master.state.commands import (
    AdjustCounts,
    AdjustInode,
    AttachInode,
    MendRecords,
    RecordChange,
)
from master.state.files import effects, name_index
from master.state.level import level_at_least
from master.state.old_levels import AT_REST
from master.state.packs import pack_rows, tiering_records
from master.state.records import Orphan, OrphanKind
from master.state.snapshots import past
from master.state.transaction import Transaction
from master.state.volumes import credentials, reservations, volume_rows

LOST_NAME = b"lost+found"
LOST_MODE = 0o700

# Records of other tables are corrected through their counts, like readable replica sets.
_TABLES: Final = frozenset(
    {
        names.ANSWERS,
        names.CHUNKS,
        names.CONTENTS,
        names.DELETIONS,
        names.DENTRIES,
        names.DIRINDEX,
        names.EXTENTS,
        names.MODES,
        names.ORPHANS,
        names.QUOTAS,
        names.REPLICA_SETS,
        names.SYMLINKS,
        names.XATTRS,
    }
)
# Records of `settings` that follow from others. Old rows themselves are never changed.
_OF_SNAPSHOTS = (
    snapshots.CATALOG,
    snapshots.BY_NAME,
    snapshots.BY_SLOT,
    snapshots.DELETING,
    past.INDEX,
)
LEVEL = old_levels.RETENTION  # from here on the trash is repaired, and the feed has repairs
_OF_TRASH = (b"lost ", evictions.PREFIX)
_OF_PACKS = (pack_rows.PACKS, pack_rows.USES, pack_rows.HOOKS, pack_rows.OBJECTS)
# These are only dropped.
_OF_TENANTS = (
    credentials.BY_NAME,
    credentials.BY_SESSION,
    reservations.PREFIX,
    volume_rows.VOLUMES,
    volume_rows.KEPT,
)
_OF_TIERS = tuple(prefix for prefix, _ in tiering_records.KINDS)
_OF_FILES = (names.DENTRIES, names.EXTENTS, names.CONTENTS)
_KEY_MAX_BYTES = 511  # LMDB's own limit
_COUNTS = (
    "nlink",
    "entries",
    "next_cookie",
    "extents",
    "blocks",
    "size_bytes",
    "xattr_names_bytes",
    "xattr_values_bytes",
)
_NARROW = frozenset({"nlink", "xattr_names_bytes", "xattr_values_bytes"})  # 32 bits


def repair_records(transaction: Transaction, command: MendRecords) -> Done:
    """Raises STALE_VERSION when a record has changed, BAD_MESSAGE for changes not allowed."""
    for change in command.changes:
        _check_change(transaction, change)
    rows = transaction.rows()
    adjusted = [_adjusted(rows, adjust) for adjust in command.adjust]
    if len(frozenset(a.inode for a in command.adjust)) < len(adjusted):
        raise Failure(Code.BAD_MESSAGE, "an inode is adjusted twice")
    effects.keep_for_snapshots(transaction, _for_snapshots(command))
    if any(change.table in _OF_FILES and change.before for change in command.changes):
        feed.count_repair(transaction.tables)
    if level_at_least(transaction.tables, LEVEL):
        _update_indexes(transaction, command)
    for change in command.changes:
        if change.table == names.CONTENTS:
            transaction.counters.contents_bytes += len(change.after) - len(change.before)
        if change.after:
            transaction.tables.put(change.table, change.key, change.after)
        else:
            transaction.tables.delete(change.table, change.key)
    for inode, adjust in zip(adjusted, command.adjust, strict=True):
        _adjust(transaction, rows, inode, adjust)
    effects.carry_out(transaction, rows)
    return Done()


def _for_snapshots(command: MendRecords) -> Changes:
    """Return the changes of rows that snapshots must not see.

    A repair that only restores lost rows restores them for snapshots, too.
    """
    changes: Changes = {}
    if command.adjust or any(change.before for change in command.changes):
        for change in command.changes:
            if change.table in ROW_TABLES and len(change.key) >= len(key(0)):
                changes.setdefault(change.table, {})[change.key] = change.after or None
    return changes


def _update_indexes(transaction: Transaction, command: MendRecords) -> None:
    """Keep the feed and the index of names in step with the rows that are about to change."""
    tables, changes = transaction.tables, Changes({names.INODES: {}, names.DENTRIES: {}})
    for change in command.changes:
        if change.table not in ROW_TABLES or len(change.key) < len(key(0)):
            continue
        if (row := tables.get(names.INODES, change.key[:8])) is not None:
            changes[names.INODES][change.key[:8]] = row
        if change.table == names.DENTRIES and (not change.after or _is_entry(change.after)):
            if change.before and not _is_entry(change.before):  # it has led to no known inode
                tables.put(names.DENTRIES, change.key, encode_entry(0, 0))
            changes[names.DENTRIES][change.key] = change.after or None
    name_index.follow(transaction, changes)
    feed.follow(transaction, changes)


def _is_entry(value: bytes) -> bool:
    return value[0] == FORMAT and len(value) == len(encode_entry(0, 0))


def _check_change(transaction: Transaction, change: RecordChange) -> None:
    prefixes = _OF_SNAPSHOTS + _OF_TRASH * level_at_least(transaction.tables, LEVEL)
    prefixes += _OF_PACKS * level_at_least(transaction.tables, AT_REST)
    if not change.after and level_at_least(transaction.tables, old_levels.EVERY_DAY):
        prefixes += _OF_TENANTS
    if not change.after and level_at_least(transaction.tables, old_levels.TWO_WAY_TIERS):
        prefixes += _OF_TIERS
    is_derived = change.table == names.SETTINGS and change.key.startswith(prefixes)
    if not (change.table in _TABLES or is_derived) or not 0 < len(change.key) <= _KEY_MAX_BYTES:
        raise Failure(Code.BAD_MESSAGE, f"records of table {change.table!r} cannot be repaired")
    if (transaction.tables.get(change.table, change.key) or b"") != change.before:
        text = f"table {change.table}: the record of key {change.key.hex()} has changed"
        raise Failure(Code.STALE_VERSION, text)


def adjust_inode(transaction: Transaction, command: AdjustInode) -> Done:
    """Raises ENOENT; BAD_MESSAGE when a count would get an impossible value."""
    rows = transaction.rows()
    _adjust(transaction, rows, _adjusted(rows, command), command)
    effects.carry_out(transaction, rows)
    return Done()


def _adjusted(rows: Rows, command: AdjustInode) -> Inode:
    """Return the inode after checking that it can take the change."""
    inode = rows.inode(command.inode)
    for count in _COUNTS:
        value = getattr(inode, count) + getattr(command, count)
        if not 0 <= value < (2**32 if count in _NARROW else NUMBER_END):
            raise Failure(Code.BAD_MESSAGE, f"inode {inode.number}: {count} cannot be {value}")
    if not 0 <= command.parent < NUMBER_END:
        raise Failure(Code.BAD_MESSAGE, f"{command.parent} cannot be a parent")
    return inode


def _adjust(transaction: Transaction, rows: Rows, inode: Inode, command: AdjustInode) -> None:
    for count in _COUNTS:
        setattr(inode, count, getattr(inode, count) + getattr(command, count))
    inode.parent = command.parent or inode.parent
    rows.changed(inode)
    if command.size_bytes:
        feed.count_repair(transaction.tables)
    if command.nlink > 0:
        _not_orphaned(transaction, inode.number)


def _not_orphaned(transaction: Transaction, number: int) -> None:
    stored = transaction.tables.get(names.ORPHANS, key(number))
    if stored is not None and Orphan.decode(stored).kind == OrphanKind.INODE:
        transaction.tables.delete(names.ORPHANS, key(number))


def attach_inode(transaction: Transaction, command: AttachInode) -> Done:
    """Raises ENOENT; EEXIST when the inode is in /lost+found already; BAD_MESSAGE for the root."""
    rows = transaction.rows()
    inode = rows.inode(command.inode)
    name = b"#%d" % inode.number
    if inode.number == ROOT_INODE or not 0 <= command.nlink <= inode.nlink:
        raise Failure(Code.BAD_MESSAGE, f"inode {inode.number} is not to be attached")
    lost = _lost_directory(rows)
    if lost.number == inode.number or find_entry(rows, lost, name) is not None:
        raise refusal(errno.EEXIST, f"name {name!r} in {LOST_NAME!r}")
    add_entry(rows, lost, name, inode)
    if stat.S_ISDIR(inode.mode):
        inode.nlink = inode.nlink or 2
        inode.parent = lost.number
        lost.nlink += 1
    else:
        inode.nlink += 1 - command.nlink
    rows.changed(inode)
    effects.carry_out(transaction, rows)
    _not_orphaned(transaction, inode.number)
    return Done()


def _lost_directory(rows: Rows) -> Inode:
    """Return /lost+found, which is created if it is missing."""
    root = rows.inode(ROOT_INODE)
    entry = find_entry(rows, root, LOST_NAME)
    if entry is not None:
        found = rows.inode(entry.inode)
        if not stat.S_ISDIR(found.mode):
            raise refusal(errno.ENOTDIR, f"/{LOST_NAME.decode()}")
        return found
    made = rows.new_inode(stat.S_IFDIR | LOST_MODE, 0, 0)
    become_directory(made, ROOT_INODE)
    add_entry(rows, root, LOST_NAME, made)
    root.nlink += 1
    return made


def adjust_counts(transaction: Transaction, command: AdjustCounts) -> Done:
    """Raises BAD_MESSAGE when a counter would get an impossible value."""
    now = transaction.counters
    changed = (
        now.inodes + command.inodes,
        now.chunks + command.chunks,
        now.sessions + command.sessions,
        now.contents_bytes + command.contents_bytes,
    )
    tops = (command.next_inode, command.next_handle)
    if min(*changed, *tops) < 0 or max(*changed, *tops) >= NUMBER_END:
        raise Failure(Code.BAD_MESSAGE, f"counters of {changed}, next numbers of {tops}")
    if len(command.replica_sets) != len(command.set_changes):
        raise Failure(Code.BAD_MESSAGE, "a change is needed for each replica set")
    sets = list(zip(command.replica_sets, command.set_changes, strict=True))
    if len(dict(sets)) < len(sets):
        raise Failure(Code.BAD_MESSAGE, "a replica set is adjusted twice")
    for set_key, change in sets:
        _check_set(transaction, set_key, change)
    for set_key, change in sets:
        transaction.adjust_replica_set(set_key, change)
    now.inodes, now.chunks, now.sessions, now.contents_bytes = changed
    now.next_inode = max(now.next_inode, command.next_inode)
    now.next_handle = max(now.next_handle, command.next_handle)
    return Done()


def _check_set(transaction: Transaction, set_key: bytes, change: int) -> None:
    if 0 < len(set_key) <= _KEY_MAX_BYTES:
        count = transaction.replica_set_count(set_key) + change
        if 0 <= count < NUMBER_END:
            return
    raise Failure(Code.BAD_MESSAGE, f"replica set {set_key.hex()} cannot change by {change}")
