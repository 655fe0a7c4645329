"""Reads ranges of several chunks from one server in one request, and verifies each (C5).

Packed data arrives compressed. It is decompressed here, and then compared with its writer's
checksums, or with its frames' digests if the request takes those. Large amounts go to a thread,
except on a machine with one or two cores. An answer never takes more memory than the requested
blocks and a few segments.

`fuse/lanes/answers.c` has the same checks, but leaves answers that end early to this module.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ChunkRanges, RangeData, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc.problem import Problem, to_failure
from dfs.rules.chunk import segments
from dfs.rules.chunk.checksums import piece_checksums, verify
from dfs.runtime.network import Buffer

INLINE_BYTES = 256 << 10  # so much is decompressed in the event loop
# By so much the stored form of a range may be longer than the range.
OVERHANG_BYTES = 2 * (BLOCK_BYTES + segments.SEGMENT_MAX_BYTES) + 4096


class Fetched(NamedTuple):
    """Verified bytes of a chunk, from `offset` on, with the checksums of their blocks.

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
    has_digests = any(isinstance(result, RangeData) and result.digests for result in results)
    if has_digests and not message.takes_digests:
        raise Failure(Code.BAD_MESSAGE, f"{address} has not sent the writer's checksums")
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
    if not _is_about(read, result):
        raise Failure(Code.BAD_MESSAGE, f"{about}: the answer is about another range")
    if len(payload) != result.payload_bytes:
        raise Failure(Code.CORRUPT, f"{about}: the answer has a wrong length")
    if result.digests:
        data = _by_digests(result, payload, about)
        return Fetched(read.offset, memoryview(data), piece_checksums(data, read.offset))
    if result.items:
        data = segments.extract(payload, result.items, result.skipped_bytes, result.length_bytes)
    else:
        data = bytes(payload)  # a view would keep the whole answer in memory
    verify(data, result.offset, result.checksums, about)
    return Fetched(result.offset, memoryview(data), result.checksums)


def _is_about(read: ReadChunk, result: RangeData) -> bool:
    if result.offset < 0 or not 0 <= result.skipped_bytes < segments.SEGMENT_MAX_BYTES:
        return False
    if result.digests:
        return (
            result.offset + result.skipped_bytes == read.offset
            and result.length_bytes == read.length_bytes < BLOCK_BYTES
            and len(result.digests) == len(result.items)
        )
    before_bytes = read.offset % BLOCK_BYTES if result.items else 0
    return (
        result.offset == read.offset - before_bytes
        and 0 <= result.length_bytes < read.length_bytes + 2 * BLOCK_BYTES
    )


def _by_digests(result: RangeData, payload: memoryview, about: str) -> bytes:
    """Return the requested bytes, from items that are verified as a whole."""
    stop = result.skipped_bytes + result.length_bytes
    data = b""
    for item_bytes, digest in zip(result.items, result.digests, strict=True):
        data += segments.verified(payload[:item_bytes], digest)[: stop - len(data)]
        payload = payload[item_bytes:]
    if len(data) < stop:
        raise Failure(Code.CORRUPT, f"{about}: the answer lacks an item")
    return data[result.skipped_bytes :]
