"""Reads chunks that are to be packed, as a client would see them.

A chunk is read only if all its replicas serve its version, are undamaged, and have equal checksums.
Otherwise packing could change what a snapshot has shown. An overlay is read with its borrowed
blocks, and a chunk or base that is packed already through its recipe.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from chunkserver.disk.format import extent, unpack_bitmap
from chunkserver.packs.access import STEP_BYTES, together
from chunkserver.packs.reader import PackReader
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import CheckBlocks, ReadChunk
from dfs.messages.metadata import ChunkLocation
from dfs.messages.packs import DescribeReplicas, ReplicaShape
from dfs.net.rpc import Pool
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums, verify
from dfs.rules.chunk.recipes import Shape

DESCRIBED_AT_ONCE = 64
_EMPTY = Shape(0, 0, b"")
_ZEROS = memoryview(bytes(BLOCK_BYTES))

Described = dict[tuple[str, int], ReplicaShape | None]  # by address and handle


class _Layer(NamedTuple):
    """A chunk, and the blocks that are read from it."""

    location: ChunkLocation
    blocks: int


class Sources:
    """Reads for one job. `address` is this server's, whose replicas are preferred."""

    def __init__(
        self, limits: ChunkserverLimits, pool: Pool, reader: PackReader, address: str
    ) -> None:
        self._limits, self._pool, self._reader = limits, pool, reader
        self._address = address

    async def shapes(self, chunks: Sequence[ChunkLocation]) -> list[Shape | Failure]:
        """Return the shape of each chunk, or why it cannot be read now.

        The code is STALE_VERSION if its replicas differ.
        """
        wanted: dict[str, dict[tuple[int, int], None]] = {}
        for location, _ in (layer for chunk in chunks for layer in _layers(chunk)):
            for replica in () if location.recipe or location.fresh else location.replicas:
                wanted.setdefault(replica.address, {})[location.handle, location.version] = None
        described: Described = {}
        if wanted:
            await together(partial(self._describe, described, a, tuple(wanted[a])) for a in wanted)
        found: list[Shape | Failure] = []
        for chunk in chunks:
            try:
                whole = await self._shape(chunk, described)
                found.append(await self._without_tail(chunk, whole))
            except Failure as failure:
                found.append(failure)
        return found

    async def _describe(
        self, described: Described, address: str, replicas: tuple[tuple[int, int], ...]
    ) -> None:
        with suppress(Failure):  # the rest stays undescribed
            for at in range(0, len(replicas), DESCRIBED_AT_ONCE):
                message = DescribeReplicas(replicas[at : at + DESCRIBED_AT_ONCE])
                received = await self._pool.call(
                    address,
                    message,
                    timeout_s=self._limits.pack_timeout_s,
                    silence_s=self._limits.pack_timeout_s,
                )
                keys = ((address, handle) for handle, _ in message.replicas)
                described.update(zip(keys, received.message.shapes, strict=True))

    async def _shape(self, chunk: ChunkLocation, described: Described) -> Shape:
        layers = [(one, await self._own_shape(one.location, described)) for one in _layers(chunk)]
        (_, own), *bases = layers
        if not bases:
            return own
        ends = (min(s.length_bytes, one.blocks.bit_length() * BLOCK_BYTES) for one, s in bases)
        length, blocks, checksums = max(own.length_bytes, *ends), 0, []
        for block in range(-(-length // BLOCK_BYTES)):
            start, size = block * BLOCK_BYTES, extent(block, length)
            layer, shape = next(pair for pair in layers if pair[0].blocks >> block & 1)
            blocks |= shape.blocks & 1 << block
            if not blocks >> block:
                checksums.append(piece_checksums(_ZEROS[:size], 0))
            elif extent(block, shape.length_bytes) == size:
                checksums.append(shape.checksums_of(start, start + size))
            else:  # a short last block, beyond which another layer goes on
                padded = memoryview(bytearray(size))
                own_part = padded[: extent(block, shape.length_bytes)]
                await self._fill(layer.location, shape, start, own_part)
                checksums.append(piece_checksums(padded, 0))
        return Shape(length, blocks, b"".join(checksums))

    async def _without_tail(self, chunk: ChunkLocation, whole: Shape) -> Shape:
        """Return the shape of what lies before `cut_bytes`."""
        end = chunk.cut_bytes
        if end is None or end >= whole.length_bytes:
            return whole
        last, within = divmod(end, BLOCK_BYTES)
        checksums = whole.checksums_of(0, last * BLOCK_BYTES)
        if within:
            block = await self.data(chunk, whole._replace(blocks=whole.blocks & 1 << last))
            checksums += piece_checksums(block[:within] or _ZEROS[:within], 0)
        return Shape(end, whole.blocks & bitmaps.touched(0, end), checksums)

    async def _own_shape(self, chunk: ChunkLocation, described: Described) -> Shape:
        if chunk.recipe is not None:
            return (await self._reader.recipe(chunk.handle, chunk.recipe)).shape
        if chunk.fresh:
            return _EMPTY
        answers = [described.get((replica.address, chunk.handle)) for replica in chunk.replicas]
        shapes = [shape for shape in answers if shape is not None]
        if not shapes or len(shapes) < len(answers):
            raise Failure(Code.UNAVAILABLE, f"a replica of chunk {chunk.handle:x} is not in order")
        length, checksums = shapes[0].length_bytes, shapes[0].checksums
        if any((one.length_bytes, one.checksums) != (length, checksums) for one in shapes):
            raise Failure(Code.STALE_VERSION, f"the replicas of chunk {chunk.handle:x} differ")
        count = -(-length // BLOCK_BYTES)
        return Shape(length, unpack_bitmap(shapes[0].blocks) & (1 << count) - 1, checksums)

    async def data(self, chunk: ChunkLocation, shape: Shape) -> bytearray:
        """Return the chunk's blocks with data, one after the other, verified."""
        data = bytearray(shape.data_bytes)
        for location, blocks in _layers(chunk):
            for start, stop in shape.ranges(blocks):
                for at in range(start, stop, STEP_BYTES):
                    view = memoryview(data)[shape.data_before(at) :][: min(STEP_BYTES, stop - at)]
                    await self._fill(location, shape, at, view)
        return data

    async def _fill(self, chunk: ChunkLocation, shape: Shape, at: int, view: memoryview) -> None:
        """Read whole blocks. Where the chunk ends before, the view keeps its zeros."""
        expected, about = shape.checksums_of(at, at + len(view)), f"chunk {chunk.handle:x}"
        if chunk.recipe is not None:
            recipe = await self._reader.recipe(chunk.handle, chunk.recipe)
            data = await self._reader.read(recipe, at, len(view))
            view[: len(data)] = data
            verify(view, at, expected, about)
            return
        last = Failure(Code.NO_REPLICA, f"{about} has no replica")
        for replica in sorted(chunk.replicas, key=lambda one: one.address != self._address):
            try:
                message = ReadChunk(chunk.handle, chunk.version, offset=at, length_bytes=len(view))
                await self._pool.call(
                    replica.address,
                    message,
                    timeout_s=self._limits.pack_timeout_s,
                    silence_s=self._limits.pack_timeout_s,
                    into=view,
                )
                verify(view, at, expected, f"{about} from {replica.address}")
                return
            except Failure as failure:
                last = failure
            if last.code is Code.CORRUPT:
                check = CheckBlocks(chunk.handle, chunk.version, offset=at, length_bytes=len(view))
                (await self._pool.get(replica.address)).notify(check)
        raise last


def _layers(chunk: ChunkLocation) -> list[_Layer]:
    """Return the chunk itself, and then its bases."""
    bases = [_Layer(one.base, unpack_bitmap(one.blocks)) for one in chunk.bases]
    return [_Layer(chunk, ~sum(base.blocks for base in bases)), *bases]
