"""Restores lost names from the trash (`master.state.trash`), one with each command."""

import errno
import stat

from msgspec.structs import replace

from dfs.layout import LINK_MAX
from dfs.messages.common import Attributes, Credentials
from dfs.messages.trash import How
from dfs.rules.levels import PLAIN_NAMES
from dfs.rules.namespace import ciphertext, flags, storage_classes
from dfs.rules.namespace.attributes import data_changed
from dfs.rules.namespace.directories import (
    DOTS,
    DirectoryEntry,
    add_entry,
    check_may_add,
    check_may_remove,
    enter,
    find_entry,
    point_entry,
)
from dfs.rules.namespace.permissions import READ, WRITE, may, owns
from dfs.rules.namespace.quotas import check_link
from dfs.rules.namespace.records import NUMBER_END, Inode, key, key_number, range_of
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import CONTENTS, EXTENTS
from master.state import trash
from master.state.commands import RestoreName
from master.state.files import effects
from master.state.level import level_at_least
from master.state.packs import inode_classes
from master.state.quotas import quota_rules, quota_use
from master.state.quotas.quota_use import Quota
from master.state.transaction import Transaction
from master.state.trash import TREES_LEVEL, Lost, Note, expiry, records, restored_versions, trees
from master.state.volumes import volume_rows
from master.tables import ORPHANS, QUOTAS

IN_PLACE_MAX = 16_384  # chunks that one command moves; larger contents come back as another file


def restore_name(transaction: Transaction, command: RestoreName) -> Attributes:
    """See `RestoreName`. Raises ENOENT, EEXIST, and errors like those of link(2)."""
    tables, rows = transaction.tables, transaction.rows()
    rows.flags_odd_names = transaction.level >= PLAIN_NAMES
    at = records.key_of(command.directory, command.name, command.id)
    lost = trash.find(tables, at)
    inode = None if lost is None else rows.find_inode(lost.inode)
    if lost is None or inode is None:
        raise refusal(errno.ENOENT, f"name {command.name!r} is not in the trash any more")
    _check_source(rows, command, lost, inode)
    # Of a file that still has a link, the trash has only a name.
    leaves_version = command.leaves_version and not inode.nlink
    if leaves_version:
        restored_versions.check_size(inode)
    directory = enter(rows, command.to_directory, command.caller)
    existing = None if command.to_name in DOTS else find_entry(rows, directory, command.to_name)
    if command.to_name in DOTS or (existing is not None and not command.replaces):
        raise refusal(errno.EEXIST, f"name {command.to_name!r} in directory {directory.number}")
    has_trees = level_at_least(tables, TREES_LEVEL)
    if has_trees and command.in_place and existing and existing.inode == command.directory:
        file = rows.inode(existing.inode)
        if lost.how == How.EMPTIED and file.extents + inode.extents <= IN_PLACE_MAX:
            return _restore_contents(transaction, command, lost, file, inode)
    is_same_volume = volume_rows.nearest(tables, inode.quota) == volume_rows.nearest(
        tables, directory.quota
    )
    _give_name(
        rows, command, directory, existing, inode, is_free_to_link=has_trees and is_same_volume
    )
    quota_rules.check(transaction, rows)
    if command.directory_ns:
        directory.mtime_ns = command.directory_ns
    if has_trees and stat.S_ISDIR(inode.mode):
        _revive_directory(transaction, command, lost, inode)
    storage_classes.keep_key_of(directory, inode)
    _carry_out(transaction, rows, command)
    fitting = storage_classes.when_restored(inode.storage_class, directory.storage_class)
    if fitting != inode.storage_class and (inode.nlink == 1 or stat.S_ISDIR(inode.mode)):
        _give_class(transaction, inode, fitting)
    trash.take_record(transaction, at)
    tables.delete(ORPHANS, key(NUMBER_END + inode.number))
    if has_trees:
        twins = _purge_twins(transaction, lost)
        if leaves_version:
            ends_ns = trees.extension(tables, command.directory).end_of(command.id, lost)
            kept = twins | {at: lost._replace(ends_ns=ends_ns, is_final=False)}
            restored_versions.leave(transaction, kept, inode.number)
        for place in dict.fromkeys((at[:-9], key(directory.number) + command.to_name)):
            _note_done(transaction, place, command, lost)
    return inode.attributes()


def _carry_out(transaction: Transaction, rows: Rows, command: RestoreName) -> None:
    transaction.uid, transaction.keep = trash.who(transaction.tables, command.caller), command.keep
    transaction.operation = command
    effects.carry_out(transaction, rows)
    transaction.keep, transaction.operation = 0, None


def _give_class(transaction: Transaction, inode: Inode, storage_class: int) -> None:
    rows, inode.storage_class = transaction.rows(), storage_class
    inode_classes.change(transaction, rows, inode.number, storage_class, limit=IN_PLACE_MAX)


def _check_source(rows: Rows, command: RestoreName, lost: Lost, inode: Inode) -> None:
    """Whoever may remove the name may bring it back. Raises EACCES and EPERM."""
    source = rows.inode(command.directory)
    if lost.how != How.EMPTIED:
        check_may_remove(source, inode, command.caller, tree=stat.S_ISDIR(inode.mode))
    elif not may(source, command.caller, WRITE):
        raise refusal(errno.EACCES, f"contents of inode {source.number}")


def _purge_twins(transaction: Transaction, lost: Lost) -> dict[bytes, Lost]:
    """A version that has followed its file through a rename has two records. Returns the others."""
    twins = {}
    if lost.how == How.REPLACED or lost.is_final:
        for at in trash.records_of(transaction.tables, lost.inode, trash.LOOKS_AT):
            other = trash.find(transaction.tables, at)
            if other is None or other.lost_ns != lost.lost_ns:
                continue
            if other.how == How.REPLACED or (lost.origin and other.is_final):
                expiry.forget(transaction, at)
                twins[at] = other
    return twins


def _note_done(
    transaction: Transaction, place: bytes, command: RestoreName, lost: Lost, ends_ns: int = 0
) -> None:
    """Keep a repeated restore from taking another of the records that this name still has."""
    tables, directory = transaction.tables, key_number(place)
    extension = trees.extension(tables, directory)
    others = trash.of_name(tables, directory, place[8:], notes=True)
    ends_ns = max([ends_ns, *(extension.end_of(*one) for one in others)])
    if ends_ns:
        since_ns = min(lost.lost_ns, command.covers_ns or lost.lost_ns)
        note = lost.as_note(Note.RESTORED)._replace(since_ns=since_ns, ends_ns=ends_ns)
        if command.leaves_version:
            note = records.charged_to_volume(transaction, place, note)
        records.put(tables, place + b"\0" + key(transaction.take_number()), note)
    trees.tidy(tables, directory)


# -- a name


def _give_name(
    rows: Rows,
    command: RestoreName,
    directory: Inode,
    existing: DirectoryEntry | None,
    inode: Inode,
    *,
    is_free_to_link: bool,
) -> None:
    """`is_free_to_link`: a hard link may cross the border of a quota again, where it did before."""
    check_may_add(directory, command.caller)
    if stat.S_ISDIR(inode.mode) and inode.nlink:
        raise refusal(errno.EEXIST, f"directory {inode.number} is back already")
    if inode.nlink >= LINK_MAX:
        raise refusal(errno.EMLINK, f"inode {inode.number}")
    if existing is None:
        add_entry(rows, directory, command.to_name, inode)
    else:
        _replace(rows, directory, existing, inode, command.caller)
    if not inode.nlink:
        inode.quota = directory.quota
    elif not (is_free_to_link and command.directory == directory.number):
        check_link(inode, directory)
        storage_classes.check_link(inode, directory)
    if stat.S_ISDIR(inode.mode):
        inode.nlink, inode.parent = 2, directory.number
        directory.nlink += 1
        ciphertext.note_name(rows, inode, command.to_name)
    else:
        inode.nlink += 1
    inode.ctime_ns = rows.now_ns
    rows.changed(inode)
    rows.changed(directory)


def _replace(
    rows: Rows, directory: Inode, existing: DirectoryEntry, inode: Inode, caller: Credentials
) -> None:
    """Have a name in use lead to the file. What it led to is lost in turn."""
    victim = rows.inode(existing.inode)
    check_may_remove(directory, victim, caller, tree=False)
    if victim is inode or stat.S_ISDIR(inode.mode):
        raise refusal(errno.EEXIST, f"name {existing.name!r} in directory {directory.number}")
    point_entry(rows, directory, existing, inode)
    rows.drop_link(victim)


def _revive_directory(
    transaction: Transaction, command: RestoreName, lost: Lost, inode: Inode
) -> None:
    """Give a directory its quota back, and note which of its lost names belong in it."""
    tables, number = transaction.tables, inode.number
    removals = trees.removals(tables, number)
    if removals is not None and removals.has_quota:
        # Its record has stayed if files count against it that have names elsewhere.
        quota = quota_use.find(tables, number) or Quota(number, above=inode.quota)
        quota.files_max, quota.bytes_max = removals.files_max, removals.bytes_max
        tables.put(QUOTAS, key(number), quota.encode())
        inode.quota = number
    since_ns = command.since_ns or trees.began_ns(tables, lost)
    ends_ns = trees.extension(tables, command.directory).end_of(command.id, lost)
    trees.note_restored(tables, number, trees.Restored(lost.lost_ns, ends_ns, since_ns, command.id))
    if command.to_directory != command.directory:
        trees.note_arrival(tables, number, transaction.now_ns)


# -- the contents of a file


def _restore_contents(
    transaction: Transaction, command: RestoreName, lost: Lost, file: Inode, kept: Inode
) -> Attributes:
    """Give a file its earlier contents, under all its names. The present ones become a version."""
    flags.check(file, flags.FIXED, f"contents of inode {file.number}")
    if not (may(kept, command.caller, READ) or owns(kept, command.caller)):
        raise refusal(errno.EACCES, f"earlier contents of inode {file.number}")
    trial = transaction.rows()
    trial.changed(_with_data_of(file, kept))
    quota_rules.check(transaction, trial)
    at = records.key_of(file.number, b"", command.id)
    expiry.forget(transaction, at)
    rows = transaction.rows()
    _move_data(rows, rows.inode(file.number), None)
    _carry_out(transaction, rows, command)
    rows = transaction.rows()
    file, kept = rows.inode(file.number), rows.inode(kept.number)
    _move_data(rows, kept, file)
    data_changed(rows, file, command.caller, mtime_ns=kept.mtime_ns)
    _carry_out(transaction, rows, command)
    if kept.storage_class != file.storage_class:
        _give_class(transaction, file, file.storage_class)
    if command.leaves_version:
        restored_versions.leave(transaction, {at: lost}, file.number)
    _note_done(transaction, at[:-9], command, lost, lost.ends_ns)
    return file.attributes()


def _with_data_of(file: Inode, other: Inode) -> Inode:
    return replace(file, size_bytes=other.size_bytes, blocks=other.blocks, contents=other.contents)


def _move_data(rows: Rows, source: Inode, target: Inode | None) -> None:
    """Empty a file. Its data goes to `target`, which is empty, if that is given."""
    for table in (EXTENTS, CONTENTS):
        for at, value in list(rows.scan(table, *range_of(source.number))):
            rows.delete(table, at)
            if target is not None:
                rows.put(table, key(target.number) + at[8:], value)
    for field in ("size_bytes", "extents", "blocks", "contents"):
        if target is not None:
            setattr(target, field, getattr(source, field))
        setattr(source, field, 0)
    source.data_version += 1
    rows.changed(source)
