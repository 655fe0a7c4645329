"""Frees unreachable records in bounded steps.

This module removes the entries of `orphans`, of all kinds (see `master.state.records.OrphanKind`).
The leader names orphans that no session has open. Numbers that are no orphans are ignored.
"""

from dfs.messages.common import Done
from dfs.rules.namespace import removal
from dfs.rules.namespace.records import NUMBER_END, key
from master import tables as names
from master.state import sessions, trash
from master.state.activity import feed
from master.state.commands import ReapOrphans
from master.state.files import deferred_sizes, effects
from master.state.records import Orphan, OrphanKind
from master.state.transaction import Transaction
from master.state.trash import fates
from master.state.volumes import volume_rows

UNITS_MAX = 65536  # per command, whatever the command asks for


def reap_orphans(transaction: Transaction, command: ReapOrphans) -> Done:
    """Free the orphans one after another until `max_chunks` records are dropped."""
    budget = min(command.max_chunks, UNITS_MAX)
    for number in command.inodes:
        if budget <= 0:
            break
        if 0 < number < NUMBER_END:
            budget -= _reap(transaction, number, budget)
    return Done()


def _reap(transaction: Transaction, number: int, budget: int) -> int:
    """Continue freeing one orphan. Returns the number of records dropped."""
    stored = transaction.tables.get(names.ORPHANS, key(number))
    if stored is None:
        return 0
    orphan = Orphan.decode(stored)
    if orphan.kind == OrphanKind.ANSWERS:
        cost, finished = sessions.reap_answers(transaction, orphan, budget)
    else:
        cost, finished = _reap_inode(transaction, number, budget)
    if finished:
        transaction.tables.delete(names.ORPHANS, key(number))
    elif orphan.kind != OrphanKind.INODE:
        transaction.add_orphan(number, orphan)
    return cost


def _reap_inode(transaction: Transaction, number: int, budget: int) -> tuple[int, bool]:
    """Free an unlinked inode.

    If the inode has a name or is gone, only its false entry is dropped.
    """
    rows = transaction.rows()
    inode = rows.find_inode(number)
    if inode is None or inode.nlink:
        return 0, True
    if places := trash.records_of(transaction.tables, number, trash.LOOKS_AT):
        # Only the feed notices a row that is written without a change.
        if inode.quota or feed.find(transaction.tables) is not None:
            volume_rows.note_kept(transaction, number, inode.quota)
            inode.quota = 0
            rows.changed(inode)
            effects.carry_out(transaction, rows)
        trash.keep(transaction, inode, places)
        return 1, False
    cost, finished = removal.free(rows, inode, budget)
    effects.carry_out(transaction, rows)
    if finished:
        deferred_sizes.forget(transaction.tables, number)
        trash.forget_days(transaction.tables, number)
        fates.note_freed(transaction.tables, inode)
    return cost, finished
