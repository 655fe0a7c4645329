"""Reads ranges of several chunks from one server in one request, and verifies each (C5).

Packed data arrives compressed. It is decompressed here, and then compared with its writer's
checksums. Large amounts go to a thread, except on a machine with one or two cores. An answer never
unpacks to more than the requested blocks and the start of one segment.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from dfs.chunk import segments
from dfs.chunk.checksums import verify
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ChunkRanges, RangeData, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.rpc.problem import Problem, to_failure
from dfs.runtime.network import Buffer

INLINE_BYTES = 256 << 10  # so much is decompressed in the event loop
# By so much the stored form of a range may be longer than the range.
OVERHANG_BYTES = 2 * (BLOCK_BYTES + segments.SEGMENT_MAX_BYTES) + 4096


class Fetched(NamedTuple):
    """Verified bytes of a chunk, from `offset` on, with their checksums (`dfs.chunk.checksums`).

    They may begin earlier and end later than what was asked for. They end earlier only where the
    chunk ends.
    """

    offset: int
    data: memoryview
    checksums: bytes

    def part(self, offset: int, length_bytes: int) -> Buffer:
        """Return exactly that range. Beyond the chunk's end are zeros."""
        start = offset - self.offset
        found = self.data[start : start + length_bytes]
        return found if len(found) == length_bytes else bytes(found).ljust(length_bytes, b"\0")


async def read_chunks(
    shared: Shared, address: str, message: ReadChunks, *, silence_s: float
) -> list[Fetched | Failure]:
    """Return a result for each read. Raises Failure if the request fails as a whole."""
    received = await shared.pool.call(
        address, message, timeout_s=shared.limits.slow_timeout_s, silence_s=silence_s
    )
    results = received.message.results if isinstance(received.message, ChunkRanges) else ()
    if len(results) != len(message.reads):
        raise Failure(Code.BAD_MESSAGE, f"{address} has not answered each read")
    shared.meter.fetched_bytes += len(received.payload)
    compressed_bytes = sum(
        result.length_bytes
        for result in results
        if isinstance(result, RangeData) and result.payload_bytes < result.length_bytes
    )
    work = partial(_decode_all, address, message.reads, results, received.payload)
    if compressed_bytes > INLINE_BYTES and shared.env.has_spare_cores:
        return await shared.env.run_blocking(work, "packs")
    return work()


def _decode_all(
    address: str,
    reads: Sequence[ReadChunk],
    results: Sequence[RangeData | Problem],
    payload: memoryview,
) -> list[Fetched | Failure]:
    decoded: list[Fetched | Failure] = []
    for read, result in zip(reads, results, strict=True):
        if isinstance(result, Problem):
            decoded.append(to_failure(result))
            continue
        own_bytes = result.payload_bytes
        try:
            decoded.append(_decode(address, read, result, payload[:own_bytes]))
        except Failure as failure:
            decoded.append(failure)
        payload = payload[own_bytes:]
    return decoded


def _decode(address: str, read: ReadChunk, result: RangeData, payload: memoryview) -> Fetched:
    about = f"chunk {read.handle:x} from {address}"
    if not (
        0 <= read.offset - result.offset < BLOCK_BYTES
        and 0 <= result.length_bytes < read.length_bytes + 2 * BLOCK_BYTES
        and 0 <= result.skipped_bytes < segments.SEGMENT_MAX_BYTES
    ):
        raise Failure(Code.BAD_MESSAGE, f"{about}: the answer is about another range")
    if result.items:
        data = segments.extract(payload, result.items, result.skipped_bytes, result.length_bytes)
    else:
        data = bytes(payload)  # a view would keep the whole answer in memory
    verify(data, result.offset, result.checksums, about)
    return Fetched(result.offset, memoryview(data), result.checksums)
