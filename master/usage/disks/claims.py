"""Finds out who needs which blocks of each chunk: files, the trash, or snapshots.

An extent claims its chunk up to its pending truncation, and what the chunk borrows of its bases.
The state has no index from chunks to extents, so this walks through all extents.

Memory: a claim to a whole chunk takes one bit. One to some blocks takes up to 300 bytes, and after
`PARTIAL_MAX` of those, further ones count as claims to the whole chunk.
"""

from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.bitmaps import ALL_BLOCKS
from dfs.rules.chunk.handles import HandleSet
from dfs.rules.namespace import extents
from dfs.rules.namespace.records import Extent, key_number
from dfs.rules.namespace.tables import EXTENTS, Tables
from master.shared import Shared
from master.state import queries, snapshots, trash
from master.state.records import Chunk
from master.state.snapshots import past
from master.tables import SETTINGS
from master.usage.disks.kinds import CLAIMANTS, Kind
from master.usage.walking import walk

PARTIAL_MAX = 200_000


class Claims:
    """The result of one walk. `rounded` counts the claims that were too many to keep exactly."""

    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._whole = {kind: HandleSet() for kind in CLAIMANTS}
        self._partial: dict[tuple[Kind, int], int] = {}  # by claimant and handle
        self.rounded = 0

    async def gather(self) -> None:
        # The present comes first, since an extent that changes meanwhile moves into the past.
        await walk(self._shared, EXTENTS, self._visit_present)
        await walk(self._shared, SETTINGS, self._visit_past, *past.range_of_table(EXTENTS))

    def on(self, handle: int) -> dict[Kind, int]:
        """Return the blocks that each claimant needs, in the order of `CLAIMANTS`.

        Nobody follows one that needs all blocks.
        """
        found = {}
        for kind in CLAIMANTS:
            if handle in self._whole[kind]:
                found[kind] = ALL_BLOCKS
                break
            if (kind, handle) in self._partial:
                found[kind] = self._partial[kind, handle]
        return found or {self._late_claimant(handle): ALL_BLOCKS}

    def _late_claimant(self, handle: int) -> Kind:
        """Judge a chunk that had no extent during the walk: it is newer, or a mirror stages it."""
        chunk = queries.readable_chunk(self._tables, handle)
        if chunk is not None:
            for _, extent in extents.between(self._tables, chunk.inode, chunk.index, 1):
                if extent.handle == handle:
                    return claimant_of(self._tables, chunk.inode)
        return Kind.UNFINISHED

    def _visit_present(self, at: bytes, value: bytes) -> None:
        self._claim_extent(claimant_of(self._tables, key_number(at)), Extent.decode(value))

    def _visit_past(self, at: bytes, stored: bytes) -> None:
        if value := past.value_of(stored):
            old = past.Old.decode(at.removeprefix(past.PAST))
            self._claim_extent(claimant_of_past(self._tables, old), Extent.decode(value))

    def _claim_extent(self, kind: Kind, extent: Extent) -> None:
        chunk = queries.readable_chunk(self._tables, extent.handle)
        if chunk is None:
            return
        reached = ALL_BLOCKS if extent.cut_bytes is None else bitmaps.touched(0, extent.cut_bytes)
        self._claim(kind, chunk.handle, reached if _is_longer(chunk, extent) else ALL_BLOCKS)
        for base in chunk.bases:
            self._claim(kind, base.handle, base.blocks & reached)

    def _claim(self, kind: Kind, handle: int, blocks: int) -> None:
        if handle in self._whole[kind]:
            return
        is_known = (kind, handle) in self._partial
        if blocks != ALL_BLOCKS and (is_known or len(self._partial) < PARTIAL_MAX):
            self._partial[kind, handle] = self._partial.get((kind, handle), 0) | blocks
            return
        self.rounded += blocks != ALL_BLOCKS
        self._partial.pop((kind, handle), None)
        self._whole[kind].add(handle)


def claimant_of(tables: Tables, inode: int) -> Kind:
    """Return the kind for which the data of a present inode counts."""
    if past.is_named(tables, inode):
        return Kind.FILES
    return Kind.TRASH if trash.records_of(tables, inode, 1) else Kind.UNLINKED


def claimant_of_past(tables: Tables, old: past.Old) -> Kind:
    """The same for a record of the past. If only removed snapshots have it, it awaits the sweep."""
    is_sweeping = next(snapshots.deleting(tables), None) is not None
    is_gone = is_sweeping and past.newest_with(tables, old) is None
    return Kind.DELETIONS if is_gone else Kind.SNAPSHOTS


def _is_longer(chunk: Chunk, extent: Extent) -> bool:
    """Whether the chunk may store more than the extent reads. A packed one loses its tail."""
    return extent.cut_bytes is not None and not 0 < chunk.length_bytes <= extent.cut_bytes
