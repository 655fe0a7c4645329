"""Derives from changed rows what else has to change in the state.

The rules of the namespace (`dfs.rules.namespace`) change only rows. The consequences are applied in
the same step, so they are the same on every master. Modules are named from `master.state`:

    an inode was created or removed          the count of inodes; the next inode number
    an inode was removed                     the records of its use go (`packs.tiering_records`)
    an inode has lost its last link          it becomes an orphan, freed once nobody has it open
    an orphan got a link                     it is no orphan any more
    an extent refers to another chunk        the chunk's references (`chunks.references`)
    a small file has other bytes             the space that small files take on the masters
    an inode counts against a quota          the use of that quota and of those above it
    a name leads to another inode            the index of names, if any (`files.name_index`)
    a junction was made or removed           the index of junctions (`volumes.shards`)
    a file is saved as another inode         its identity passes to that one (`identities`)
    a name, or a file's contents, are lost   a record in the trash (`trash`)
    a row that a snapshot has                its old value goes to the past (`snapshots.past`)
    anything                                 an entry in the feed, if it is on (`activity.feed`)
"""

from collections import Counter
from collections.abc import Mapping
from itertools import islice

from dfs.layout import ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.operations import reassigns
from dfs.rules.namespace.records import Extent, key_number, links_and_quota
from dfs.rules.namespace.rows import Changes, Rows, write
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, INODES
from master import tables as names
from master.state import snapshots, trash
from master.state.activity import feed
from master.state.chunks.references import refer
from master.state.commands import SweepPast
from master.state.files import name_index
from master.state.identities import records as identities
from master.state.identities import succession
from master.state.packs import tiering_records
from master.state.quotas import quota_use
from master.state.records import Orphan, OrphanKind
from master.state.snapshots.past import Past
from master.state.transaction import Transaction
from master.state.trash import fates
from master.state.volumes import shards, volume_rows

EMPTY_DIRECTORY_LINKS = 2
SWEPT_MAX = 65536  # records per command, whatever the command asks for


def carry_out(transaction: Transaction, rows: Rows, *, has_trash: bool = True) -> None:
    """Write the rows that an operation has changed, and everything that follows from them."""
    touched = rows.touched()
    changes = rows.changes()
    name_index.follow(transaction, changes)
    if has_trash:
        succession.follow(transaction, changes)
        trash.follow(transaction, changes)
    identities.index(transaction.tables, changes)
    feed.follow(transaction, changes)
    references = _follow_snapshots(transaction, changes)
    _follow_inodes(transaction, changes.get(INODES, {}))
    if references or EXTENTS in changes:
        _follow_extents(transaction, changes.get(EXTENTS, {}), references)
    for inode_key, after in changes.get(CONTENTS, {}).items():
        before = transaction.tables.get(CONTENTS, inode_key) or b""
        transaction.counters.contents_bytes += len(after or b"") - len(before)
    write(transaction.tables, changes)
    for inode in touched:
        if inode.quota == inode.number != ROOT_INODE and inode.nlink:
            quota_use.follow_move(transaction, rows, inode)


def _follow_snapshots(transaction: Transaction, changes: Changes) -> Mapping[int, int]:
    """Keep the old rows for snapshots. Returns the references to chunks that this adds."""
    catalog = snapshots.catalog(transaction.tables)
    if not catalog.newest:
        return {}
    past = Past(transaction.tables, catalog)
    past.follow(changes)
    return past.references


def keep_for_snapshots(transaction: Transaction, changes: Changes) -> None:
    """Keep the old rows of changes that the caller writes by itself, without other effects."""
    if changes:
        _follow_extents(transaction, {}, _follow_snapshots(transaction, changes))


def sweep_past(transaction: Transaction, command: SweepPast) -> Done:
    """See `SweepPast`."""
    tables = transaction.tables
    for deleting in list(islice(snapshots.deleting(tables), 1)):
        past = Past(tables, snapshots.catalog(tables))
        past.sweep(deleting, max(1, min(command.limit, SWEPT_MAX)))
        _follow_extents(transaction, {}, past.references)
        fates.tidy(tables, *past.dropped)
    return Done()


def _follow_inodes(transaction: Transaction, changed: Mapping[bytes, bytes | None]) -> None:
    counters = transaction.counters
    is_counted = reassigns(transaction.operation)
    if is_counted:
        quota_use.follow_together(transaction, changed)
    for inode_key, after in changed.items():
        before = transaction.tables.get(INODES, inode_key)
        had, old_quota = (None, 0) if before is None else links_and_quota(before)
        has, quota = (None, 0) if after is None else links_and_quota(after)
        if (old_quota or quota) and not is_counted:
            quota_use.follow(transaction, key_number(inode_key), before, after)
        if had == has:
            continue
        if after and has == EMPTY_DIRECTORY_LINKS and not had:
            shards.follow(transaction.tables, inode_key, after, is_named=True)
        elif before and had == EMPTY_DIRECTORY_LINKS and not has:
            shards.follow(transaction.tables, inode_key, before, is_named=False)
        if had is None:
            counters.inodes += 1
            counters.next_inode = max(counters.next_inode, key_number(inode_key) + 1)
        if has == 0:
            transaction.add_orphan(key_number(inode_key), Orphan(OrphanKind.INODE))
        elif had is not None and not (had and has):  # it was an orphan, or is gone now
            counters.inodes -= has is None
            transaction.tables.delete(names.ORPHANS, inode_key)
            volume_rows.forget(transaction.tables, inode_key, is_gone=has is None)
            if has is None:
                tiering_records.forget(transaction.tables, inode_key)


def _follow_extents(
    transaction: Transaction, changed: Mapping[bytes, bytes | None], of_past: Mapping[int, int]
) -> None:
    """Add up the changes of references, beginning with those of the past, and then apply them.

    A chunk may move to another file or to a snapshot in one step, and must not go then.
    """
    references = Counter(of_past)
    for extent_key, after in changed.items():
        before = transaction.tables.get(EXTENTS, extent_key)
        if before is not None:
            references[Extent.decode(before).handle] -= 1
        if after is not None:
            references[Extent.decode(after).handle] += 1
    for handle, change in references.items():
        if change:
            refer(transaction, handle, change)
