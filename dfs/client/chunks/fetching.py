"""Fetches a range of one chunk from its servers, and verifies every byte (C5).

If a server fails, stays silent or answers what does not match its checksums, the next one is asked.
If it is only late, the next one is asked as well (`hedging.py`).
This module knows nothing of overlays, truncations or retries with new locations (`reader.py`).
"""

import logging
from functools import partial

from dfs.client.chunks.batched_reads import OVERHANG_BYTES, Fetched, read_chunks
from dfs.client.chunks.hedging import kind_of
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import CheckBlocks, ChunkData, ReadChunk
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.rules.chunk.checksums import verify

log = logging.getLogger(__name__)

LASTING = (Code.CORRUPT, Code.DISK, Code.NO_REPLICA)  # what waiting does not fix


class ChunkFetcher:
    """Asks the servers of one file's chunks."""

    def __init__(self, shared: Shared, locations: ChunkLocations) -> None:
        self._shared = shared
        self._locations = locations

    async def fetch(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> Fetched | Failure:
        """Return the bytes from the first good replica, or else the most hopeful failure."""
        replicas = self._order(location)
        message = _request(location, offset, length_bytes)
        failures: list[Failure] = []
        for replica in replicas:
            self._shared.servers.awaited_reads += 1
            try:
                if replica is replicas[-1]:
                    return await self._ask(replica, message, is_last=True)
                first = self._ask(replica, message, is_last=False)
                hedge = partial(self.hedge, replica, location, offset, length_bytes)
                connection = self._shared.pool.get_at_once(replica.address)
                kind = kind_of(length_bytes)
                return await self._shared.hedger.race(kind, first, hedge, connection)
            except Failure as failure:
                self._note(location, replica, failure)
                failures.append(failure)
            finally:
                self._shared.servers.awaited_reads -= 1
        hopeful = [f for f in failures if f.code not in LASTING]
        if not hopeful and (not replicas or len(replicas) < len(location.replicas)):
            text = f"no replica of chunk {location.handle:x} is reachable"
            return Failure(Code.UNAVAILABLE, text)
        return (hopeful or failures)[0]

    async def hedge(
        self, late: Replica, location: ChunkLocation, offset: int, length_bytes: int
    ) -> Fetched | None:
        """Ask the best replica other than the late one, once. See `Hedger.race`."""
        other = next((replica for replica in self._order(location) if replica != late), None)
        if other is None:
            return None
        message = _request(location, offset, length_bytes)
        try:
            fetched = await self._ask(other, message, is_last=False)
        except Failure as failure:
            self._note(location, other, failure)
            return None
        self._shared.note_lost_hedge(late)
        return fetched

    def _order(self, location: ChunkLocation) -> list[Replica]:
        return replicas_in_order(self._shared, self._locations.inode, location)

    async def _ask(self, replica: Replica, message: ReadChunk, *, is_last: bool) -> Fetched:
        """Read from one replica. There is more time if no other can be asked."""
        shared, limits = self._shared, self._shared.limits
        silence_s = limits.data_timeout_s if is_last else limits.read_timeout_s
        if self._travels_compressed(message):
            batch = ReadChunks((message,))
            (result,) = await read_chunks(shared, replica.address, batch, silence_s=silence_s)
            if isinstance(result, Failure):
                raise result
            shared.servers.gave_data(replica.server)
            return result
        received = await shared.pool.call(
            replica.address,
            message,
            timeout_s=limits.slow_timeout_s,
            silence_s=silence_s,
            into=shared.buffers.lend(message.length_bytes),
        )
        data: ChunkData = received.message
        about = f"chunk {message.handle:x} from {replica.address}"
        try:
            verify(received.payload, message.offset, data.checksums, about)
        except Failure:
            await report_damage(shared, replica, message)
            raise
        shared.meter.fetched_bytes += len(received.payload)
        shared.servers.gave_data(replica.server)
        return Fetched(message.offset, received.payload.toreadonly(), data.checksums)

    def _travels_compressed(self, read: ReadChunk) -> bool:
        if read.recipe is None:
            return False
        return read.length_bytes + OVERHANG_BYTES <= self._shared.rpc.max_payload_bytes

    def _note(self, location: ChunkLocation, replica: Replica, failure: Failure) -> None:
        self._shared.meter.failed_reads += 1
        self._shared.meter.checksum_mismatches += failure.code is Code.CORRUPT
        if failure.code not in (Code.STALE_VERSION, Code.OVERLOADED):
            self._shared.servers.failed(replica.server)
        if failure.code is Code.TIMEOUT:
            self._shared.unreached.doubt(replica)
        log.warning(
            "%s: replica at %s not read: %s",
            self._locations.about(location.index),
            replica.address,
            failure.message,
            extra=self._locations.extra(location, server=replica.server, code=failure.code.name),
        )


def replicas_in_order(shared: Shared, inode: int, location: ChunkLocation) -> list[Replica]:
    """Return the reachable replicas of a file's chunk, in the order to ask."""
    is_packed = location.recipe is not None
    salt = location.handle if is_packed else inode + location.index
    return shared.servers.order(location.replicas, salt, is_packed=is_packed)


def _request(location: ChunkLocation, offset: int, length_bytes: int) -> ReadChunk:
    return ReadChunk(
        location.handle, location.version, offset, length_bytes, location.recipe, location.token
    )


async def report_damage(shared: Shared, replica: Replica, read: ReadChunk) -> None:
    """Have a server check blocks of a replica that it took for good, so that they are repaired."""
    if read.recipe is not None:
        return  # the server has verified the items that it sent
    try:
        connection = await shared.pool.get(replica.address)
    except Failure as error:
        text = "%s: cannot report damage to %s: %s"
        log.info(text, shared.env.name, replica.address, error.message)
        return
    connection.notify(
        CheckBlocks(read.handle, read.version, read.offset, read.length_bytes, read.token)
    )
