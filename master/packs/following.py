"""Gives shared chunks the class of their file, as soon as they may follow it.

A copy or a restore takes over chunks of another class. They cannot follow while the source needs
them (`master.state.inode_classes`), and nothing in the state changes on their behalf when it ceases
to. So a walk through the extents finds them. Otherwise a file of a class with a key could stay in
unencrypted packs for ever.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache, partial

from dfs.namespace.queries import find_inode
from dfs.namespace.records import Extent, key2, key_number
from master.packs.jobs import Jobs
from master.packs.walks import PAGE, walk
from master.shared import Shared
from master.state import inode_classes, queries
from master.state.pack_commands import FollowClasses
from master.tables import EXTENTS, Tables

KEY_BYTES = 16  # of an extent: inode and index


async def follow(shared: Shared, jobs: Jobs, inodes: tuple[int, ...] | None = None) -> None:
    """Look at the chunks of these files, or of all. Raises Failure."""
    tables, due = shared.tables, list[tuple[int, int]]()
    inode_of = lru_cache(1)(partial(find_inode, tables))

    async def visit(row: bytes) -> None:
        chunk = queries.readable_chunk(tables, Extent.decode(row[KEY_BYTES:]).handle)
        inode = inode_of(key_number(row)) if chunk and chunk.shared else None
        if chunk and inode and inode_classes.may_follow(chunk, inode.number, inode.storage_class):
            due.append((inode.number, key_number(row, 8)))
        if len(due) >= PAGE:
            await commit()

    async def commit() -> None:
        command = FollowClasses(tuple(due))
        due.clear()
        if command.extents and jobs.queue.may_work():
            await jobs.propose(command)

    for inode in (None,) if inodes is None else inodes:
        await walk(shared.env, partial(_extents_after, tables, inode), visit)
    await commit()


def _extents_after(tables: Tables, inode: int | None, after: int) -> Iterator[tuple[int, bytes]]:
    """Yield the extents of one file or of all: the key as a number, and key and value together."""
    start, end = (after + 1).to_bytes(KEY_BYTES, "big"), None
    if inode is not None:
        start, end = max(start, key2(inode, 0)), key2(inode + 1, 0)
    found = tables.scan(EXTENTS, start, end)
    return ((int.from_bytes(at, "big"), at + value) for at, value in found)
