"""Rows for large metadata dumps, and the peak memory of processing them."""

import stat
import tracemalloc
from collections.abc import Callable

from dfs.rules.namespace.records import Inode, encode_entry, key
from dfs.runtime import WriteBatch
from master import tables as names
from master.state import records
from master.state.records import Counters


def many_inodes(first: int, count: int) -> WriteBatch:
    """Inodes with a name each, as the state machine would keep them."""
    batch = WriteBatch()
    for number in range(first, first + count):
        inode = Inode(number, stat.S_IFREG, 1, 0, 0, 0, 0, 1, 2, 3, 4, 1, 0, 0, 0, 0, 0, 0)
        batch.put(names.INODES, key(number), inode.encode())
        entry = encode_entry(number, number + 2)
        batch.put(names.DENTRIES, key(1) + b"file number %d" % number, entry)
    counters = Counters(first + count, 1, 1, first + count - 1, 0, 0)
    batch.put(names.COUNTERS, records.COUNTERS_KEY, counters.encode())
    return batch


def peak_bytes(work: Callable[[], object]) -> int:
    """How much memory Python needed for it at the most, beyond what it had."""
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
