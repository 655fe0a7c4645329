"""Checks volumes: names that cross a border, and chunks that store more than their quota counts.

The masters believe a writer's count of blocks. A replica that is much longer than that count may
only have holes, so its server is asked which blocks have data. A client that dies before it commits
leaves such blocks, too. So this is a note, and no damage.
"""

import struct
from collections.abc import Iterator, Mapping
from contextlib import suppress

from dfs.admin.formatting import human_bytes
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import GetDataMap
from dfs.net.rpc import Pool
from dfs.rules.chunk import bitmaps
from dfs.rules.namespace import extents
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.tables import Tables
from master.check.replicas import Row
from master.scanning.findings import Found, Kind, about_chunk
from master.shared import Shared
from master.state import snapshots
from master.state.records import Chunk
from master.state.volumes import volume_rows

TOLERATED_BLOCKS = 4
SUSPECTS_MAX = 100_000


def check_border(tables: Tables, directory: Inode, name: bytes, child: Inode) -> Iterator[Found]:
    """Report a name whose inode belongs to another volume than its directory."""
    with suppress(Failure, struct.error):  # other checks report unreadable rows
        if _ready_volume(tables, directory.quota) != _ready_volume(tables, child.quota):
            text = f"{name!r} in directory {directory.number} crosses the border of a volume"
            text += ": replace it by a copy"
            yield Found(Kind.VOLUME_BORDER, text, inode=child.number, name=(directory.number, name))


def _ready_volume(tables: Tables, tag: int) -> int:
    return next(
        (one for one in volume_rows.tags_from(tables, tag) if volume_rows.is_ready(tables, one)), 0
    )


class UncountedBlocks:
    """`note` gets each chunk with its replicas, and `confirmed` asks about the suspicious ones."""

    def __init__(self, shared: Shared, pool: Pool) -> None:
        self._shared = shared
        self._pool = pool
        self._has_volumes = volume_rows.exist(shared.tables)
        self._suspects: list[tuple[Chunk, int]] = []  # each with the server of its longest replica

    def note(self, tables: Tables, row: Row) -> None:
        if not (self._has_volumes and row.chunk and row.listed):
            return
        length_bytes, server = max((one.length_bytes, at) for at, one in row.listed.items())
        if len(self._suspects) < SUSPECTS_MAX and _excess(
            tables, row.chunk, length_bytes // BLOCK_BYTES
        ):
            self._suspects.append((row.chunk, server))

    async def confirmed(self, addresses: Mapping[int, str]) -> list[Found]:
        limits = self._shared.limits
        stored = []
        for chunk, server in self._suspects:
            with suppress(Failure):  # other checks report replicas that do not serve
                question = GetDataMap(chunk.handle, chunk.version)
                answer = await self._pool.call(
                    addresses[server], question, timeout_s=limits.check_timeout_s
                )
                stored.append((chunk, bitmaps.decode(answer.message.blocks).bit_count()))
        if stored:
            await self._shared.env.clock.sleep(limits.check_confirm_s)  # writers commit meanwhile
        found = []
        for chunk, blocks in stored:
            if excess := _excess(self._shared.tables, chunk, blocks):
                text = (
                    f"{chunk.about} stores {human_bytes(excess * BLOCK_BYTES)} that no quota counts"
                )
                text += ": its writer is still at work, has died, or was modified"
                found.append(about_chunk(Kind.UNCOUNTED_BLOCKS, text, chunk))
        return found


def _excess(tables: Tables, chunk: Chunk, blocks: int) -> int:
    """Return how many of the blocks a file in a volume does not count, unless they are few."""
    with suppress(Failure, struct.error):
        for _, extent in extents.between(tables, chunk.inode, chunk.index, 1):
            if extent.handle != chunk.handle or blocks <= extent.blocks + TOLERATED_BLOCKS:
                return 0
            is_fixed = chunk.shared or chunk.handle < snapshots.catalog(tables).frontier
            if is_fixed and extent.cut_bytes is not None:
                return 0  # others still need what was truncated
            if volume_rows.nearest(tables, volume_rows.tag_of(tables, chunk.inode)):
                return blocks - extent.blocks
    return 0
