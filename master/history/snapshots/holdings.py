"""Estimates which chunks a snapshot holds, for its eviction. It only reads.

A snapshot *holds* the old rows of which it is the newest user (`master.state.snapshots.past`).
Older snapshots may have the same chunks: those below their frontier. So a chunk may take the
eviction of several snapshots, and of a name in the trash, until it is freed.
"""

import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice, takewhile

import trio

from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.rules.namespace.records import Extent, Inode, key_number, range_of
from dfs.rules.namespace.tables import EXTENTS, INODES, Readable, Tables
from master.state import queries, snapshots
from master.state.chunks.references import freed_blocks
from master.state.snapshots import Record, past
from master.state.trash import trash_usage

PAGE = 256  # rows that are read before other tasks get their turn


def has_old_chunks(tables: Readable, record: Record, staying: list[Record], limit: int) -> bool:
    """Whether it holds a chunk that a file has lost, and that none of `staying` has."""
    frontier = _frontier_before(record, staying)
    extents = _extents(tables, islice(_held(tables, record, EXTENTS), limit))
    return any(extent.handle >= frontier for extent in extents)


def has_removed_files(tables: Tables, record: Record, staying: list[Record], limit: int) -> bool:
    """The same for the chunks of files in the trash. With too many rows to tell, it may."""
    if next(trash_usage.shares(tables, trash_usage.Load.CHUNKS), None) is None:
        return False
    frontier = _frontier_before(record, staying)
    held = list(islice(_held(tables, record, INODES), limit))
    for old in held:
        row = tables.get(INODES, old.row_key)
        if row is not None and not Inode.links_of(row):
            rows = islice(tables.scan(EXTENTS, *range_of(key_number(old.row_key))), PAGE)
            if any(frontier <= Extent.decode(value).handle < record.frontier for _, value in rows):
                return True
    return len(held) == limit


async def own_bytes(tables: Tables, record: Record) -> int:
    """Return the bytes of the chunks that are freed if only this snapshot goes."""
    frontier = _frontier_before(record, islice(snapshots.up_to(tables, record.number - 1), 1))
    blocks, after = 0, b""
    while page := list(islice(_held(tables, record, EXTENTS, after), PAGE)):
        with suppress(Failure, struct.error):  # an unreadable row only lowers the estimate
            for extent in _extents(tables, page):
                chunk = queries.readable_chunk(tables, extent.handle)
                if chunk is not None and extent.handle >= frontier:
                    blocks += freed_blocks(tables, chunk, extent.blocks)
        after = page[-1].encode()
        await trio.lowlevel.checkpoint()
    return blocks * BLOCK_BYTES


def _frontier_before(record: Record, others: Iterable[Record]) -> int:
    return max((one.frontier for one in others if one.number < record.number), default=0)


def _held(tables: Readable, record: Record, table: str, after: bytes = b"") -> Iterator[past.Old]:
    held = past.held_by(tables, record.number, after or past.Old(table, b"", 0).encode())
    return takewhile(lambda old: old.table == table, held)


def _extents(tables: Readable, held: Iterable[past.Old]) -> Iterator[Extent]:
    values = (past.AsOf(tables, old.number).get(EXTENTS, old.row_key) for old in held)
    return (Extent.decode(value) for value in values if value is not None)
