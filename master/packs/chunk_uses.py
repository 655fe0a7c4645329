"""Walks through the extents of the present and of snapshots, each with its file and its chunk.

The state has no index from a chunk to its extents, so this is how the leader learns who uses one.
A walk is not atomic: commands that rely on its result have to check it.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Extent, Inode, key, key_number
from dfs.rules.namespace.tables import Tables
from master.packs.walks import walk
from master.shared import Shared
from master.state import queries
from master.state.chunks.chunk_tails import EXTENT_KEY_BYTES, PAST_KEY_BYTES, extent_at
from master.state.records import Chunk
from master.state.snapshots import past
from master.tables import EXTENTS, SETTINGS


class Use(NamedTuple):
    """One extent. `position` is as in `extent_at`. `inode` is its file as it is now, if any."""

    position: bytes
    extent: Extent
    inode: Inode | None
    chunk: Chunk
    bases: tuple[Chunk, ...]

    @property
    def is_past(self) -> bool:
        return len(self.position) == PAST_KEY_BYTES

    @property
    def is_current(self) -> bool:
        """Whether a file with a name has it now."""
        return not self.is_past and self.inode is not None and self.inode.nlink > 0


async def walk_uses(
    shared: Shared, visit: Callable[[Use], Awaitable[None]], inodes: Sequence[int] | None = None
) -> None:
    """Visit the extents of these files, or of all."""

    async def visit_position(position: bytes) -> None:
        if use := _use_at(shared.tables, position):
            await visit(use)

    for inode in (None,) if inodes is None else inodes:
        for is_past in (False, True):
            positions = partial(_positions_after, shared.tables, inode, is_past=is_past)
            await walk(shared.env, positions, visit_position)


def _use_at(tables: Tables, position: bytes) -> Use | None:
    extent = extent_at(tables, position)
    chunk = None if extent is None else queries.readable_chunk(tables, extent.handle)
    if extent is None or chunk is None:
        return None
    bases = (queries.readable_chunk(tables, base.handle) for base in chunk.bases)
    inode = find_inode(tables, key_number(position))
    return Use(position, extent, inode, chunk, tuple(filter(None, bases)))


def _positions_after(
    tables: Tables, inode: int | None, after: int, *, is_past: bool
) -> Iterator[tuple[int, bytes]]:
    """Yield the positions of one file's extents or of all, as a number and as bytes."""
    prefix = past.range_of_table(EXTENTS)[0] if is_past else b""
    length = PAST_KEY_BYTES if is_past else EXTENT_KEY_BYTES
    start = max((after + 1).to_bytes(length, "big"), key(inode or 0))
    end = b"\xff" if inode is None else key(inode + 1)
    for at, _ in tables.scan(SETTINGS if is_past else EXTENTS, prefix + start, prefix + end):
        position = at.removeprefix(prefix)
        if len(position) == length:  # otherwise it is damaged, which fsck reports
            yield int.from_bytes(position, "big"), position
