"""Passes files that nobody uses on to the next storage class (`StorageClass.then`), and back.

A file was last used at its atime or its ctime, whichever is later. Programs cannot set that back,
since setting the atime renews the ctime. In a class with `then` the atime is renewed by every kind
of client (`master.packs.idleness`), and when a file gets the class. Nothing is known about use
before the class got its `then`, so that counts as a use of all its files.

From level 16 on, a file that is passed on gets a home class. The leader decides which files return
there (`master.packs.tiering`), and this module checks that they may.
"""

import stat

from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, StorageClass
from dfs.messages.common import Done
from dfs.messages.metadata import ClassSet
from dfs.net.rpc.codec import encode
from dfs.rules.namespace import storage_classes as rules
from dfs.rules.namespace.records import NUMBER_END, Inode, encode_blob, key
from dfs.rules.namespace.tables import Tables
from master.state.old_levels import TWO_WAY_TIERS
from master.state.packs import inode_classes, storage_classes
from master.state.packs import tiering_records as records
from master.state.packs.pack_commands import PassOnIdle
from master.state.packs.tiering_records import DEMANDS, HEATS, LEDGERS, PutUses, ReturnFile
from master.state.transaction import Transaction
from master.tables import INODES, SETTINGS

RETURNS_TOO_EARLY = "--return and --idle auto begin when all nodes run dfs 0.19.0: see `dfs status`"
NS = 10**9
DAY_S = 86_400


def grain_s(one: StorageClass) -> float:
    """Return how long after a recorded use further ones are not recorded."""
    return min(DAY_S, one.idle_s / 16)


def used_ns(inode: Inode) -> int:
    return max(inode.atime_ns, inode.ctime_ns)


def is_idle(inode: Inode, one: StorageClass, now_ns: int) -> bool:
    """Whether a file of this class is due for the next one. With `--idle auto`: may be chosen."""
    if one.then == NEVER or not inode.nlink or not stat.S_ISREG(inode.mode):
        return False
    since_ns = max(used_ns(inode), one.then_since_s * NS)
    return now_ns - since_ns >= due_after_s(one) * NS


def due_after_s(one: StorageClass) -> float:
    """Return for how long after its recorded use a file stays in any case."""
    return grain_s(one) + (0 if one.hot_bytes else one.idle_s)


def next_home(tables: Tables, inode: Inode) -> int:
    """Return the home of a file that is passed on: the first class on its way that has returns.

    If none has, it is the first of all.
    """
    if inode.home_class is None:
        return inode.storage_class
    for number in (inode.home_class, inode.storage_class):
        one = storage_classes.find(tables, number)
        if one is not None and one.returns is not None:
            return number
    return inode.home_class


def may_return(inode: Inode, home: StorageClass | None) -> bool:
    """Whether the file would return to its home class if it were used enough."""
    return home is not None and inode.nlink > 0 and rules.takes_back(home, inode.storage_class)


def pass_on(transaction: Transaction, command: PassOnIdle) -> ClassSet:
    """See `PassOnIdle`. The inode changes last, so that the next walk finds unfinished work."""
    rows = transaction.rows()
    inode = rows.find_inode(command.inode)
    one = inode and storage_classes.find(transaction.tables, inode.storage_class)
    if not inode or not one or not is_idle(inode, one, command.now_ns):
        return ClassSet()
    about = transaction, inode.number, one.then
    if next_index := inode_classes.change_chunks(*about, command.first_index):
        return ClassSet(next_index)
    if transaction.level >= TWO_WAY_TIERS:
        home = next_home(transaction.tables, inode)
        if home != inode.home_class:
            records.forget(transaction.tables, key(inode.number), (DEMANDS,))
        rules.assign(rows, inode, one.then, home)
    inode_classes.change_inode(transaction, rows, inode.number, one.then)
    return ClassSet()


def return_file(transaction: Transaction, command: ReturnFile) -> ClassSet:
    """See `ReturnFile`. As in `pass_on`, the inode changes last."""
    tables, rows = transaction.tables, transaction.rows()
    inode = rows.find_inode(command.inode)
    if inode is None or (home := inode.home_class) is None:
        return ClassSet()
    has_demand = tables.get(SETTINGS, DEMANDS + key(inode.number)) is not None
    if not has_demand or not may_return(inode, storage_classes.find(tables, home)):
        return ClassSet()
    about = transaction, inode.number, home
    if next_index := inode_classes.change_chunks(*about, max(0, command.first_index)):
        return ClassSet(next_index)
    records.forget(tables, key(inode.number), (DEMANDS,))
    inode_classes.change_inode(transaction, rows, inode.number, home)
    return ClassSet()


def put_uses(transaction: Transaction, command: PutUses) -> Done:
    """See `PutUses`. Records of inodes that are gone by now are skipped."""
    if transaction.level < TWO_WAY_TIERS:
        raise Failure(Code.CONFIG, RETURNS_TOO_EARLY)
    tables = transaction.tables
    kinds = (HEATS, command.heats), (DEMANDS, command.demands), (LEDGERS, command.ledgers)
    for prefix, changes in kinds:
        for number, record in changes:
            if not 0 <= number < NUMBER_END:
                continue
            if record is None:
                tables.delete(SETTINGS, prefix + key(number))
            elif prefix == LEDGERS or tables.get(INODES, key(number)) is not None:
                tables.put(SETTINGS, prefix + key(number), encode_blob(encode(record)))
    return Done()
