"""Pins one version of a file at a mirror, so that a slow reader outlasts the next rounds.

A pin is a clone without a name, as readers make it themselves at a source. It is an orphan: no
round, snapshot or comparison sees it, and the reaper frees it once it is closed. No chunk of a
mirror changes in place, so nothing has to be synced first.

The source gives out a mirror's inode numbers. So pins have numbers that `next_inode` does not reach
(`dfs.rules.namespace.shard_inodes`). Each uses up a chunk handle, which makes its number unique.
"""

import errno

from msgspec.structs import replace

from dfs.messages.mirror import Pinned, PinVersion
from dfs.rules.namespace.queries import inode_record
from dfs.rules.namespace.records import key, range_of
from dfs.rules.namespace.refusals import check_regular, refusal
from dfs.rules.namespace.shard_inodes import pins, shard_of
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, INODES
from master.state.files import effects
from master.state.mirror import records
from master.state.transaction import Transaction
from master.state.volumes import shards, volume_rows

CHUNKS_MAX = 16_384  # that one command shares: 1 TiB


def is_pin(inode: int) -> bool:
    return inode in pins(shard_of(inode))


def pin_version(transaction: Transaction, command: PinVersion) -> Pinned:
    """See `PinVersion`. Raises EINVAL if the cluster is no mirror any more."""
    tables, counters = transaction.tables, transaction.counters
    records.must_be_whole(tables)
    file = inode_record(tables, command.inode)
    check_regular(file)
    if file.extents > CHUNKS_MAX:
        raise refusal(errno.EFBIG, f"a pin of inode {file.number}")
    numbers = pins(shards.own(tables))
    number = numbers[counters.next_handle % len(numbers)]
    if not records.is_mirror(tables) or tables.get(INODES, key(number)) is not None:
        raise refusal(errno.EINVAL, f"a pin of inode {file.number}")
    counters.next_handle += 1
    clone = replace(
        file, number=number, nlink=0, quota=0, flags=0, xattr_names_bytes=0, xattr_values_bytes=0
    )
    rows = transaction.rows()
    rows.put(INODES, key(number), clone.encode())
    for table in (EXTENTS, CONTENTS):
        for row_key, value in tables.scan(table, *range_of(file.number)):
            rows.put(table, key(number) + row_key[8:], value)
    next_inode = counters.next_inode
    effects.carry_out(transaction, rows, has_trash=False)
    counters.next_inode = next_inode
    volume_rows.note_kept(transaction, number, file.quota)
    return Pinned(number, file.attributes())
