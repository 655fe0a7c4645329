"""Finds the replicated chunks that keep blocks on the disks which nothing reads any more.

Such blocks are in a base without extents, or behind a truncation that all extents have. The packer
frees them by a *rewrite*: it packs the chunk, cuts its tail, and unpacks it again if it should have
replicas. That needs no job and no format of its own, and a recovery knows each step.

A base goes only with its last overlay. So each overlay is credited with an equal part of it, and is
charged with the borrowed blocks that it would store itself.

One walk looks at a bounded number of chunks, by handle. The next one goes on behind them.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.handles import FILES_END
from dfs.rules.chunk.recipes import Shape
from master.packs.chunk_uses import Use, walk_uses
from master.packs.costs.replica_shapes import ReplicaShapes
from master.packs.following import CHUNKS_MAX, POSITIONS_MAX
from master.packs.walks import PAGE
from master.shared import Shared
from master.state import queries
from master.state.records import Chunk

CANDIDATES_MAX = 8192  # of one walk
WORTHWHILE_SHARE = 0.25  # of its live data has to be freed, unless an operator asks for the rewrite


class Rewrite(NamedTuple):
    """A chunk that is worth a rewrite as long as it has that version."""

    handle: int
    version: int
    truncated: tuple[bytes, ...]  # the positions of all its extents, if it has a tail to cut


@dataclass(slots=True)
class _Truncations:
    positions: list[bytes] = field(default_factory=list)
    last_bytes: int = 0  # where the longest of these extents ends


class DeadBlocks:
    """One walk, for the chunks from the handle `first` on that `concerns` accepts."""

    def __init__(
        self, shared: Shared, shapes: ReplicaShapes, concerns: Callable[[Chunk], bool], first: int
    ) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._shapes = shapes
        self._concerns = concerns
        self._first = first
        self._stop = FILES_END
        self._candidates: dict[int, _Truncations] = {}  # by handle

    @property
    def next_first(self) -> int:
        """Where the next walk begins; 0 if this one has reached the last chunk."""
        return self._stop % FILES_END

    def note(self, use: Use) -> None:
        """Learn from one extent."""
        chunk, cut_bytes = use.chunk, use.extent.cut_bytes
        if chunk.packing is not None or not self._first <= chunk.handle < self._stop:
            return
        has_bare_base = any(not base.references for base in use.bases)
        if not (cut_bytes or has_bare_base) or not self._concerns(chunk):
            return
        truncations = self._candidates.setdefault(chunk.handle, _Truncations())
        if cut_bytes and len(truncations.positions) < POSITIONS_MAX:
            truncations.positions.append(use.position)
            truncations.last_bytes = max(truncations.last_bytes, cut_bytes)
        if len(self._candidates) > CANDIDATES_MAX:
            self._stop = sorted(self._candidates)[CANDIDATES_MAX // 2]
            self._candidates = {h: one for h, one in self._candidates.items() if h < self._stop}

    async def visit(self, use: Use) -> None:
        self.note(use)

    async def rewrites(
        self, least_share: float, skips: Callable[[Chunk], bool] = lambda _: False
    ) -> list[Rewrite]:
        """After the walk: return those that free at least that share of their live data."""
        handles, found = sorted(self._candidates), list[Rewrite]()
        for at in range(0, len(handles), PAGE):
            rows = (queries.readable_chunk(self._tables, one) for one in handles[at : at + PAGE])
            chunks = [one for one in rows if one and one.packing is None and not skips(one)]
            bases = [base for chunk in chunks for base in self._bare_bases(chunk)]
            shapes = await self._shapes.of(one for one in chunks + bases if one.packing is None)
            judged = (self._judge(chunk, shapes, least_share) for chunk in chunks)
            found += filter(None, judged)
            await self._shared.env.clock.sleep(0)
        return found

    def _bare_bases(self, chunk: Chunk) -> list[Chunk]:
        bases = (queries.readable_chunk(self._tables, base.handle) for base in chunk.bases)
        return [base for base in bases if base is not None and not base.references]

    def _judge(self, chunk: Chunk, shapes: dict[int, Shape], least_share: float) -> Rewrite | None:
        own = shapes.get(chunk.handle)
        if own is None:
            return None
        truncations = self._candidates[chunk.handle]
        can_cut = len(truncations.positions) == chunk.references and not chunk.borrowers
        end_bytes = truncations.last_bytes if can_cut else chunk.cut_bytes or CHUNK_BYTES
        live = ((own.blocks | chunk.borrowed) & bitmaps.touched(0, end_bytes)).bit_count()
        credit = sum(
            _stored_blocks(base, shapes) / max(1, base.borrowers)
            for base in self._bare_bases(chunk)
        )
        freed = own.blocks.bit_count() + credit - live
        if freed < max(1, least_share * live):
            return None
        return Rewrite(chunk.handle, chunk.version, tuple(truncations.positions) if can_cut else ())


async def of_classes(
    shared: Shared, shapes: ReplicaShapes, numbers: Collection[int]
) -> list[Rewrite]:
    """Return the rewrites for `dfs class compact`, whatever the chunks' age."""
    found, first = list[Rewrite](), 0
    while True:
        dead = DeadBlocks(shared, shapes, lambda chunk: chunk.storage_class in numbers, first)
        await walk_uses(shared, dead.visit)
        found += await dead.rewrites(shared.limits.dead_fraction)
        first = dead.next_first
        if not first or len(found) >= CHUNKS_MAX:
            return found


def _stored_blocks(base: Chunk, shapes: dict[int, Shape]) -> int:
    """Return how many whole blocks a base stores; 0 if that is not known."""
    if base.packing is not None:
        return base.packing.plain_bytes // BLOCK_BYTES
    return shapes[base.handle].data_bytes // BLOCK_BYTES if base.handle in shapes else 0
