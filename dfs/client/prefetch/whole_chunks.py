"""Fetches the chunks of many small files with few requests.

Each chunk gets one attempt, and a hedge if that is late. A chunk that fails has no data afterwards,
and no error is raised: the ordinary reader tries all replicas, and reports what remains.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio

from dfs.client.chunks.batched_reads import read_chunks
from dfs.client.chunks.fetching import report_damage
from dfs.client.chunks.hedging import ReadKind, kind_of
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.batched_reads import READS_MAX, ChunksUsed, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.messages.metadata import ChunkLocation, Replica

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Chunk:
    """The only chunk of a file that has `size_bytes`."""

    location: ChunkLocation
    size_bytes: int
    data: memoryview | None = None

    def read(self) -> ReadChunk:
        location = self.location
        return ReadChunk(
            location.handle, location.version, 0, self.size_bytes, location.recipe, location.token
        )


def is_plain(location: ChunkLocation, size_bytes: int) -> bool:
    """Whether the file's bytes are just those that a server has of that chunk."""
    is_truncated = location.cut_bytes is not None and location.cut_bytes < size_bytes
    return not (location.fresh or location.bases or is_truncated)


async def fetch(shared: Shared, chunks: Sequence[Chunk], *, ahead: bool) -> None:
    """Give the chunks their data. `ahead`: no program has asked for it yet."""
    if shared.disk_cache:
        ranges = [(chunk.location, 0, chunk.size_bytes) for chunk in chunks]
        for chunk, data in zip(chunks, await shared.disk_cache.read_many(ranges), strict=True):
            chunk.data = data
    groups = _by_server(shared, [chunk for chunk in chunks if chunk.data is None])
    if len(groups) == 1:
        server, group = groups.popitem()
        await _ask_hedged(shared, server, group, ahead)
    elif groups:
        async with trio.open_nursery() as nursery:
            for server, group in groups.items():
                nursery.start_soon(_ask_hedged, shared, server, group, ahead)


def _by_server(
    shared: Shared, chunks: Sequence[Chunk], *, without: Replica | None = None
) -> dict[Replica, list[Chunk]]:
    groups: dict[Replica, list[Chunk]] = {}
    for chunk in chunks:
        server = shared.servers.choose(chunk.location, groups, without=without)
        if server is not None and not shared.servers.has_failed(server.server):
            groups.setdefault(server, []).append(chunk)
    return groups


async def _ask_hedged(
    shared: Shared, server: Replica, chunks: Sequence[Chunk], ahead: bool
) -> None:
    async def hedge() -> bool | None:
        async with trio.open_nursery() as nursery:
            for other, group in _by_server(shared, chunks, without=server).items():
                nursery.start_soon(_ask, shared, other, group, ahead)
        if any(chunk.data is None for chunk in chunks):
            return None
        shared.note_lost_hedge(server)
        return True

    kind = ReadKind.BATCH if len(chunks) > 1 else kind_of(chunks[0].size_bytes)
    await shared.hedger.race(kind, _ask(shared, server, chunks, ahead), hedge)


async def _ask(shared: Shared, server: Replica, chunks: Sequence[Chunk], ahead: bool) -> None:
    message = ReadChunks(tuple(chunk.read() for chunk in chunks), ahead=ahead)
    silence_s = shared.limits.read_timeout_s
    try:
        results = await read_chunks(shared, server.address, message, silence_s=silence_s)
    except Failure as failure:
        shared.meter.failed_reads += 1
        if failure.code is not Code.OVERLOADED:
            shared.servers.failed(server.server)
        log.info("%s: no files from %s: %s", shared.env.name, server.address, failure.message)
        return
    for chunk, result in zip(chunks, results, strict=True):
        if not isinstance(result, Failure):
            chunk.data = memoryview(result.part(0, chunk.size_bytes))
            if shared.disk_cache:
                shared.disk_cache.store(
                    chunk.location, result.offset, result.data, result.checksums
                )
        elif result.code is Code.CORRUPT:
            shared.meter.checksum_mismatches += 1
            shared.servers.failed(server.server)
            await report_damage(shared, server, chunk.read())


async def report_use(shared: Shared, chunks: Sequence[ChunkLocation]) -> None:
    """Tell servers that prefetched chunks were read, so that busy ones stay unpacked."""
    by_server: dict[Replica, list[ChunkLocation]] = {}
    for chunk in chunks:
        # As for packed chunks, all clients choose the same server.
        for server in shared.servers.order(chunk.replicas, chunk.handle, is_packed=True)[:1]:
            by_server.setdefault(server, []).append(chunk)
    for server, used in by_server.items():
        with suppress(Failure):
            connection = await shared.pool.get_within(server.address, shared.limits.read_timeout_s)
            for first in range(0, len(used), READS_MAX):
                connection.notify(_use_of(used[first : first + READS_MAX]))


def _use_of(chunks: Sequence[ChunkLocation]) -> ChunksUsed:
    reads = (
        ReadChunk(one.handle, one.version, 0, 0, one.recipe, one.token)
        for one in chunks
        if one.token
    )
    return ChunksUsed(tuple(one.handle for one in chunks), tuple(reads))
