"""Says which form a chunk should have, and counts what each class holds.

Only frozen chunks are packed, so no writer is in the way. A chunk is due once it is as old as its
class says, unless it is busy. A packed chunk is unpacked if it is busy, or if its class never
packs. It is packed again if its class has changed, or first of all if it has a tail. A chunk
without extents is left alone: it is only a base, and goes when its overlays are packed. Replicas
with another key than their class's are packed at once, and then unpacked if they are to stay.
"""

import enum
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.classes import NEVER
from dfs.rules.chunk.handles import FILES_END
from dfs.rules.chunk.recipes import Shape
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace import extents
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import key, key_number
from dfs.rules.namespace.tables import Tables
from master.packs.costs.replica_shapes import ReplicaShapes
from master.packs.walks import walk
from master.shared import Shared
from master.state import queries, snapshots
from master.state.level import level_at_least
from master.state.packs import packing, storage_classes
from master.state.records import Chunk
from master.tables import CHUNKS

NS = 10**9
_MEASURED_MAX = 4096  # chunks about which one census asks chunkservers


class Goal(enum.Enum):
    PACK = 1
    UNPACK = 2


class Rules:
    """The classes, the frontier and the time, as they are at one moment."""

    def __init__(self, shared: Shared) -> None:
        self._tables, self._limits = shared.tables, shared.limits
        self.classes = storage_classes.by_number(shared.tables)
        self.frontier = snapshots.catalog(shared.tables).frontier
        self.now_s = shared.raft.clock.now_ns() // NS
        self._born_s = queries.born_ns(shared.tables) // NS
        self._encrypts_replicas = level_at_least(shared.tables, ENCRYPTED_REPLICAS)

    def goal(self, chunk: Chunk, *, is_asked: bool) -> Goal | None:
        """Return what has to happen to a chunk. If it `is_asked` for, age and use do not count."""
        one = self.classes.get(chunk.storage_class)
        if one is None or chunk.handle >= self.frontier:
            return None
        is_busy = not is_asked and self.is_busy(chunk)
        may_have_replicas = not one.key or self._encrypts_replicas
        if may_have_replicas and (one.after_s == NEVER or is_busy):
            needs_job = chunk.has_tail if chunk.packing else chunk.has_other_key
            if needs_job and packing.may_pack(self._tables, chunk, one.number):
                return Goal.PACK
            return Goal.UNPACK if chunk.packing else None
        is_old = chunk.packing or self.now_s >= (chunk.made_s or self._born_s) + one.after_s
        is_due = is_old or is_asked or chunk.has_other_key
        return Goal.PACK if is_due and packing.may_pack(self._tables, chunk, one.number) else None

    def is_busy(self, chunk: Chunk) -> bool:
        return chunk.busy_s > 0 and self.now_s < chunk.busy_s + self._limits.quiet_s


def chunks_after(tables: Tables, after: int) -> Iterator[tuple[int, bytes]]:
    """Yield handle and row of the files' chunks above a handle."""
    found = tables.scan(CHUNKS, key(after + 1), key(FILES_END))
    return ((key_number(at), value) for at, value in found)


def plain_bytes(tables: Tables, chunk: Chunk) -> int:
    """Estimate the bytes of a chunk's own data, from the file for which it was made."""
    if chunk.packing is not None:
        return chunk.packing.plain_bytes
    inode = find_inode(tables, chunk.inode)
    size = 0 if inode is None else min(CHUNK_BYTES, inode.size_bytes - chunk.index * CHUNK_BYTES)
    for _, extent in extents.between(tables, chunk.inode, chunk.index, 1):
        size = min(size, extent.blocks * BLOCK_BYTES)
    size -= chunk.borrowed.bit_count() * BLOCK_BYTES
    return 0 if chunk.fresh else size if size > 0 else BLOCK_BYTES


@dataclass(slots=True)
class Census:
    """By class: the bytes of packed chunks, and of the others.

    `left` and `left_bytes` are the chunks below the handle `below` that lack their form. `done`
    is `Packer.done` at the beginning.
    """

    below: int
    done: tuple[int, int] = (0, 0)
    plain: Counter[int] = field(default_factory=Counter)
    waiting: Counter[int] = field(default_factory=Counter)
    unencrypted: Counter[int] = field(default_factory=Counter)  # plain replicas, despite a key
    left: Counter[int] = field(default_factory=Counter)
    left_bytes: int = 0
    began_s: float = 0.0  # monotonic


def _holder(chunk: Chunk) -> int:
    """Replicas count for the class whose key they need, so that nobody destroys it too early."""
    return chunk.key_class if chunk.key_class and chunk.has_other_key else chunk.storage_class


class _Waiting:
    """Adds up the bytes of replicated chunks, by class.

    A file tells the size only of the chunks that it has now. The others are measured, as far as one
    census may ask. The rest of those counts with their mean size.
    """

    def __init__(self, tables: Tables, shapes: ReplicaShapes | None, sums: Counter[int]) -> None:
        self._tables = tables
        self._shapes = shapes
        self._sums = sums
        self._to_measure: list[Chunk] = []
        self._unmeasured = Counter[int]()  # chunks, by class
        self._measured = 0
        self._measured_bytes = 0

    def add(self, chunk: Chunk, estimated_bytes: int) -> None:
        if self._shapes is None or self._is_told_by_file(chunk):
            self._sums[_holder(chunk)] += estimated_bytes
        elif (shape := self._shapes.known(chunk)) is None and len(self._to_measure) < _MEASURED_MAX:
            self._to_measure.append(chunk)
        else:
            self._add_shape(chunk, shape)

    def _is_told_by_file(self, chunk: Chunk) -> bool:
        for _, extent in extents.between(self._tables, chunk.inode, chunk.index, 1):
            has_own_blocks = extent.blocks > chunk.borrowed.bit_count()
            return extent.handle == chunk.handle and extent.cut_bytes is None and has_own_blocks
        return False

    def _add_shape(self, chunk: Chunk, shape: Shape | None) -> None:
        if shape is None:
            self._unmeasured[_holder(chunk)] += 1
        else:
            self._sums[_holder(chunk)] += shape.data_bytes
            self._measured += 1
            self._measured_bytes += shape.data_bytes

    async def finish(self) -> None:
        found = await self._shapes.of(self._to_measure) if self._shapes else {}
        for chunk in self._to_measure:
            self._add_shape(chunk, found.get(chunk.handle))
        mean_bytes = self._measured_bytes // max(1, self._measured) or BLOCK_BYTES
        for number, count in self._unmeasured.items():
            self._sums[number] += count * mean_bytes


async def take(shared: Shared, census: Census, shapes: ReplicaShapes | None = None) -> Census:
    """Walk through all chunks, and add them to an empty census."""
    tables, rules = shared.tables, Rules(shared)
    waiting = _Waiting(tables, shapes, census.waiting)

    async def visit(value: bytes) -> None:
        chunk = Chunk.decode(value)
        size = plain_bytes(tables, chunk)
        if chunk.packing is None:
            waiting.add(chunk, size)
            if chunk.has_other_key and not chunk.key_class:
                census.unencrypted[chunk.storage_class] += size
        else:
            census.plain[chunk.packing.storage_class] += size
        if chunk.handle < census.below and rules.goal(chunk, is_asked=True):
            census.left[chunk.storage_class] += 1
            census.left_bytes += size

    await walk(shared.env, partial(chunks_after, tables), visit)
    await waiting.finish()
    return census
