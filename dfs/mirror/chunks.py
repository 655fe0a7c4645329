"""Stages the source's extents with chunks of the mirror, and writes those that it lacks (M3).

A chunk that was copied before is shared. For another one, the checksums of its blocks are compared
with those of the mirror's chunk at that place. Equal blocks are used only if their SHA-256 is
equal, too: checksums can be forged. The new chunk borrows them, or has copies. The other blocks
come over the link, and must match the checksums.

A mirror keeps replicas that no master knows for a minute at least. So the blocks are collected in
memory first, and a chunk that is not staged soon after its first write is given up.
"""

import errno
import logging
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import nullcontext
from functools import partial

import trio
from msgspec.structs import replace

from dfs.client.chunks.copy_on_write import Copies
from dfs.client.chunks.tables import BlockTable
from dfs.client.file.budget import ByteBudget
from dfs.client.shared import Shared
from dfs.errors import KEY_WITHHELD, Code, Failure, ignoring
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkLocation
from dfs.messages.mirror import (
    PRESENT,
    UNKNOWN_GRACE_MIN_S,
    ExtentPlan,
    NewChunk,
    PlanExtent,
    Round,
    StageExtent,
)
from dfs.mirror.link import Link, nonsense
from dfs.mirror.protocol import BLOCKS_AT_ONCE, Bytes, GetBlocks, GetDigest, GetTable, Place, Table
from dfs.mirror.reading import PIECE_BYTES, StoredChunk, place_of
from dfs.mirror.space import SpaceKeeper
from dfs.net.rpc.retry import retry
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums, unpack_checksums
from dfs.rules.namespace.records import Extent
from dfs.runtime.network import Buffer
from dfs.tasks import parallel

log = logging.getLogger(__name__)


CHUNKS_AT_ONCE, PIECES_AT_ONCE = 32, 8
MEMORY_BYTES = 2 * CHUNK_BYTES
STAGE_WITHIN_S = 0.75 * UNKNOWN_GRACE_MIN_S
UNREADABLE_S, AGAIN_S = 600.0, 10.0  # until a chunk that the source cannot read lands as lost


async def for_each[T](
    items: Iterable[T], work: Callable[[T], Awaitable[None]], at_once: int
) -> None:
    """Do the work for all items, several at a time. Raises the first Failure."""
    await parallel.for_each(items, work, at_once=at_once)


class Extents:
    """The extents of one round. `on_loss` is awaited before a chunk is staged as lost."""

    def __init__(
        self,
        shared: Shared,
        link: Link,
        round: Round,
        on_loss: Callable[[], Awaitable[None]],
        space: SpaceKeeper | None = None,
    ) -> None:
        self._space = space
        self._shared, self._link, self._round, self._on_loss = shared, link, round, on_loss
        self._clock, self._leader = shared.env.clock, shared.leader
        self._memory = ByteBudget(MEMORY_BYTES, lambda: None)
        self._pieces = trio.CapacityLimiter(PIECES_AT_ONCE)
        self._patience_s = UNREADABLE_S
        self.pending_bytes = 0
        self.problem = ""  # that it waits for

    async def stage(self, rows: Sequence[tuple[bytes, bytes]]) -> None:
        """Return when all are staged. Those of one chunk take turns, so it travels once."""
        by_chunk: dict[int, list[tuple[bytes, bytes]]] = {}
        for at, value in rows:
            by_chunk.setdefault(Extent.decode(value).handle, []).append((at, value))
        self.pending_bytes = sum(map(_size_of, by_chunk.values()))

        async def stage_all(same: list[tuple[bytes, bytes]]) -> None:
            for at, value in same:
                await self._stage(at, value)
            self.pending_bytes -= _size_of(same)

        await for_each(by_chunk.values(), stage_all, CHUNKS_AT_ONCE)

    async def _stage(self, at: bytes, value: bytes) -> None:
        since = math.inf  # it has been unreadable
        while True:
            plan = await self._leader.call(PlanExtent(self._round.number, at, value), ExtentPlan)
            if plan.is_staged:
                return
            try:
                with ignoring(errno.ENOENT):  # an own chunk has gone meanwhile
                    await self._stage_as_planned(at, value, plan)
                    self.problem = ""
                    return
            except Failure as failure:
                if failure.code is not Code.CORRUPT:
                    raise
                if plan.is_unchanged and not self._round.base:
                    return  # the mirror has the last good copy
                self.problem = f"the source cannot read a chunk: {failure.message}"
                since = min(since, self._clock.monotonic())
                if self._clock.monotonic() >= since + self._patience_s:
                    await self._give_up(at, value)
                    return
            await self._clock.sleep(AGAIN_S)

    async def _give_up(self, at: bytes, value: bytes) -> None:
        """Stage a chunk as lost. There may be thousands, so the others get less time."""
        self._patience_s = UNREADABLE_S / 10
        log.error("%s: %s; it is lost here, too", self._shared.env.name, self.problem)
        await self._on_loss()
        target = await self._shared.places.get(())
        new = NewChunk(tuple(one.server for one in target.replicas), target.wanted, True)
        await self._commit(StageExtent(self._round.number, at, value, target.handle, new, True))

    async def _commit(self, message: StageExtent, written_at: float = math.inf) -> None:
        def in_time() -> StageExtent:
            if self._clock.boottime() > written_at + STAGE_WITHIN_S:
                text = f"the mirror has needed more than {STAGE_WITHIN_S:g} s to store a chunk"
                raise Failure(Code.ERRNO, text, errno=errno.ETIMEDOUT)
            return message

        await self._leader.ask(in_time, Done)

    async def _stage_as_planned(self, at: bytes, value: bytes, plan: ExtentPlan) -> None:
        staged = partial(StageExtent, self._round.number, at, value)
        if plan.copy and (self._round.base or plan.similar is None):  # a comparison looks again
            await self._commit(staged(plan.copy))
            return
        place, extent = place_of(self._round.mark.token, at), Extent.decode(value)
        own = StoredChunk(self._shared, Place(PRESENT, plan.inode or place.inode, place.index))
        own.locations.use_key_of(plan.storage_class)
        table = await self._link.ask(GetTable(place), Table)
        theirs = BlockTable(_checksums(table), bitmaps.decode(table.with_data))
        equal = await self._equal_blocks(place, theirs, own) if plan.similar else 0
        similar = own.locations.known(place.index) if equal else None
        if similar and equal == bitmaps.ALL_BLOCKS and _stays_hidden(similar, extent):
            await self._commit(staged(similar.handle))
            return
        missing = theirs.with_data & ~equal
        await self._memory.take(size_bytes := missing.bit_count() * BLOCK_BYTES)
        try:
            fetched = await self._fetch(place, missing, table.checksums)
            builder = _Builder(self._shared, own, similar, theirs.with_data & equal, fetched)
            async with self._space.writing(size_bytes) if self._space else nullcontext():
                handle, new = await builder.write(extent.generation)
                new = replace(new, is_due=table.is_packed)
                await self._commit(staged(handle, new), builder.began_at)
        finally:
            self._memory.give_back(size_bytes)

    async def _equal_blocks(self, place: Place, theirs: BlockTable, own: StoredChunk) -> int:
        """Return the blocks that the mirror's own chunk has already; none if it is unreadable."""
        try:
            ours = await own.table()
            pairs = enumerate(zip(theirs.checksums, ours.checksums, strict=True))
            equal = sum(1 << block for block, (one, other) in pairs if one == other)
            with_data = equal & (theirs.with_data | ours.with_data)
            digest = await own.digest(with_data)
        except Failure as failure:
            if failure.code is not Code.CORRUPT and failure.detail != KEY_WITHHELD:
                raise
            return 0
        if not with_data:
            return equal
        answer = await self._link.ask(GetDigest(place, bitmaps.encode(with_data)), Bytes)
        return equal if answer.data == digest else 0

    async def _fetch(self, place: Place, blocks: int, checksums: bytes) -> dict[int, bytes]:
        """Return the source's blocks in pieces, by their offset."""
        fetched: dict[int, bytes] = {}

        async def fetch(piece: tuple[int, int]) -> None:
            first, count = (size // BLOCK_BYTES for size in piece)
            async with self._pieces:
                data = (await self._link.ask(GetBlocks(place, first, count), Bytes)).data
            expected = checksums[8 * first : 8 * (first + count)]
            if len(data) != piece[1] or piece_checksums(data, 0) != expected:
                raise nonsense(f"blocks of inode {place.inode} that do not match their checksums")
            fetched[piece[0]] = data

        pieces = bitmaps.pieces(blocks, BLOCKS_AT_ONCE * BLOCK_BYTES)
        await for_each(pieces, fetch, PIECES_AT_ONCE)
        return fetched


class _Builder:
    """Writes one new chunk: the `fetched` pieces, and the blocks `kept` of a `similar` one."""

    def __init__(
        self,
        shared: Shared,
        own: StoredChunk,
        similar: ChunkLocation | None,
        kept: int,
        fetched: dict[int, bytes],
    ) -> None:
        self._shared, self._own, self._similar = shared, own, similar
        self._kept, self._fetched = kept, fetched
        self._copies = Copies(shared, own.locations, shared.sessions.current, lambda _: None)
        self.began_at = math.inf  # the last attempt; by `boottime`, since the machine may sleep

    async def write(self, generation: int) -> tuple[int, NewChunk]:
        """Return the durable chunk and its handle. If a server fails, others are tried."""
        backoff = self._shared.backoff()

        async def recover(failure: Failure) -> None:
            if failure.errno == errno.ENOSPC:
                raise Failure(
                    Code.DISK, f"the mirror is full: {failure.message}", errno=errno.ENOSPC
                )
            if backoff.is_over or failure.code is Code.NO_SESSION:
                raise Failure(Code.UNAVAILABLE, f"the mirror cannot write: {failure.message}")
            await backoff.wait()

        return await retry(partial(self._try, generation), recover)

    async def _try(self, generation: int) -> tuple[int, NewChunk]:
        bases = await self._copies.bases(self._similar, self._kept) if self._similar else {}
        key_class = self._own.locations.key_class
        target = await self._shared.places.get(self._shared.servers.to_avoid(), key_class)
        self.began_at = self._shared.env.clock.boottime()
        pieces = self._pieces(self._kept & ~sum(bases.values()))
        blocks = await self._copies.fill(target.handle, target, generation, pieces)
        lent = tuple((handle, bitmaps.encode(some)) for handle, some in bases.items())
        servers = tuple(replica.server for replica in target.replicas)
        return target.handle, NewChunk(
            servers, target.wanted, blocks > 0, lent, key_class=key_class
        )

    async def _pieces(self, copied: int) -> AsyncGenerator[tuple[int, Buffer]]:
        """Yield offset and data in order. The last piece is not filled up with zeros."""
        lengths = dict(bitmaps.pieces(copied, PIECE_BYTES))
        offsets = sorted((*lengths, *self._fetched))
        for offset in offsets:
            data = self._fetched.get(offset) or await self._own.read(offset, lengths[offset])
            if offset == offsets[-1]:
                data = bytes(data).rstrip(b"\0") or b"\0"
            yield offset, data


def _size_of(same: list[tuple[bytes, bytes]]) -> int:
    return Extent.decode(same[0][1]).blocks * BLOCK_BYTES


def _checksums(table: Table) -> tuple[int, ...]:
    if (len(table.checksums), len(table.with_data)) != (
        8 * BLOCKS_PER_CHUNK,
        BLOCKS_PER_CHUNK // 8,
    ):
        raise nonsense("a table of checksums with a wrong length")
    return unpack_checksums(table.checksums)


def _stays_hidden(own: ChunkLocation, extent: Extent) -> bool:
    """Whether the bytes that a truncation of the own extent hides stay hidden in the new one."""
    new_cut = CHUNK_BYTES if extent.cut_bytes is None else extent.cut_bytes
    return own.cut_bytes is None or new_cut <= own.cut_bytes
