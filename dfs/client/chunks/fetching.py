"""Fetches a range of one chunk from its servers, and verifies every byte (C5).

If a server fails, stays silent or answers what does not match its checksums, the next one is asked.
This module knows nothing of overlays, truncations or retries with new locations (`reader.py`).
"""

from __future__ import annotations

import logging
from typing import NamedTuple

from dfs.chunk.checksums import verify
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.chunks import CheckBlocks, ChunkData, ReadChunk
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

LASTING = (Code.CORRUPT, Code.DISK, Code.NO_REPLICA)  # what waiting does not fix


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


class ChunkFetcher:
    """Asks the servers of one file's chunks."""

    def __init__(self, shared: Shared, locations: ChunkLocations) -> None:
        self._shared = shared
        self._locations = locations

    async def fetch(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> Fetched | Failure:
        """Return the bytes from the first good replica, or else the most hopeful failure."""
        is_packed = location.recipe is not None
        salt = location.handle if is_packed else self._locations.inode + location.index
        replicas = self._shared.servers.order(location.replicas, salt, is_packed=is_packed)
        message = ReadChunk(
            location.handle, location.version, offset, length_bytes, location.recipe
        )
        failures: list[Failure] = []
        for replica in replicas:
            try:
                is_last = replica is replicas[-1]
                return await self._ask(replica, message, is_last=is_last)
            except Failure as failure:
                self._note(location, replica, failure)
                failures.append(failure)
        hopeful = [f for f in failures if f.code not in LASTING]
        if not hopeful and (not replicas or len(replicas) < len(location.replicas)):
            text = f"no replica of chunk {location.handle:x} is reachable"
            return Failure(Code.UNAVAILABLE, text)
        return (hopeful or failures)[0]

    async def _ask(self, replica: Replica, message: ReadChunk, *, is_last: bool) -> Fetched:
        """Read from one replica. There is more time if no other can be asked."""
        shared, limits = self._shared, self._shared.limits
        received = await shared.pool.call(
            replica.address,
            message,
            timeout_s=limits.slow_timeout_s,
            silence_s=limits.data_timeout_s if is_last else limits.read_timeout_s,
            into=shared.buffers.lend(message.length_bytes),
        )
        data: ChunkData = received.message
        about = f"chunk {message.handle:x} from {replica.address}"
        try:
            verify(received.payload, message.offset, data.checksums, about)
        except Failure:
            if message.recipe is None:
                await self._report_damage(replica, message)
            raise
        shared.servers.gave_data(replica.server)
        return Fetched(message.offset, received.payload.toreadonly(), data.checksums)

    async def _report_damage(self, replica: Replica, read: ReadChunk) -> None:
        """Have a server check blocks that it took for good, so that they are repaired."""
        try:
            connection = await self._shared.pool.get(replica.address)
        except Failure as error:
            name = self._shared.env.name
            log.info("%s: cannot report damage to %s: %s", name, replica.address, error.message)
            return
        message = CheckBlocks(read.handle, read.version, read.offset, read.length_bytes)
        connection.notify(message)

    def _note(self, location: ChunkLocation, replica: Replica, failure: Failure) -> None:
        self._shared.meter.failed_reads += 1
        self._shared.meter.checksum_mismatches += failure.code is Code.CORRUPT
        if failure.code not in (Code.STALE_VERSION, Code.OVERLOADED):
            self._shared.servers.failed(replica.server)
        log.warning(
            "%s: replica at %s not read: %s",
            self._locations.about(location.index),
            replica.address,
            failure.message,
            extra=self._locations.extra(location, server=replica.server, code=failure.code.name),
        )
