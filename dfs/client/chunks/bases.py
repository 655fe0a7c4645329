"""Short cuts for what a writer asks the bases of an overlay: their shape, and scattered blocks.

Each is tried once, and raises no Failure. What it does not bring is asked for in the usual way,
which retries and reports damage. All bytes are verified (C5).
"""

import logging

import trio

from dfs.client.chunks.batched_reads import OVERHANG_BYTES, read_chunks
from dfs.client.chunks.holes import ask_any
from dfs.client.chunks.probes import SILENT
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import READS_MAX, ReadChunks
from dfs.messages.chunks import DataMap, GetDataMap, ReadChunk
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.rules.chunk import bitmaps
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)


async def durable_shape(shared: Shared, chunk: ChunkLocation) -> DataMap | None:
    """Return the chunk's own blocks and length, if it needs no sync before it lends them.

    That takes the word of every replica. They are asked at the same time.
    """
    if chunk.fresh:
        return None
    question = GetDataMap(chunk.handle, chunk.version, chunk.recipe, chunk.token)
    if chunk.recipe is not None:
        received = await ask_any(shared, chunk, question)
        return None if received is None else received.message
    if any(not one.address or shared.servers.has_failed(one.server) for one in chunk.replicas):
        return None
    durable: list[DataMap] = []

    async def ask(replica: Replica) -> None:
        timeout_s = shared.limits.probe_timeout_s
        try:
            answer = await shared.pool.call(replica.address, question, timeout_s=timeout_s)
        except Failure as failure:
            _note(shared, chunk, replica, failure)
            return
        if answer.message.is_durable:
            durable.append(answer.message)

    async with trio.open_nursery() as nursery:
        for replica in chunk.replicas:
            nursery.start_soon(ask, replica)
    if not durable or len(durable) < len(chunk.replicas):
        return None
    return durable[0]


async def read_blocks(shared: Shared, base: ChunkLocation, blocks: int) -> dict[int, Buffer]:
    """Return these blocks by their numbers, as far as one server gives them in few requests."""
    found: dict[int, Buffer] = {}
    replica = shared.servers.choose(base, asked=())
    if replica is None:
        return found
    reads = tuple(
        ReadChunk(base.handle, base.version, offset, length, base.recipe, base.token)
        for offset, length in bitmaps.pieces(blocks, BLOCK_BYTES)
    )
    answer_bytes = BLOCK_BYTES + (0 if base.recipe is None else OVERHANG_BYTES)
    at_once = max(1, min(shared.rpc.max_payload_bytes // answer_bytes, READS_MAX))
    for first in range(0, len(reads), at_once):
        batch = ReadChunks(reads[first : first + at_once])
        try:
            results = await read_chunks(
                shared, replica.address, batch, silence_s=shared.limits.read_timeout_s
            )
        except Failure as failure:
            _note(shared, base, replica, failure)
            break
        for read, result in zip(batch.reads, results, strict=True):
            if not isinstance(result, Failure):
                found[read.offset // BLOCK_BYTES] = result.part(read.offset, BLOCK_BYTES)
    return found


def _note(shared: Shared, chunk: ChunkLocation, replica: Replica, failure: Failure) -> None:
    log.debug("chunk %x: %s: %s", chunk.handle, replica.address, failure.message)
    if failure.code in SILENT:
        shared.servers.failed(replica.server)
