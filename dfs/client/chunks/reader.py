"""Reading from chunks: any replica may answer, and every byte is verified (C5).

If a replica fails, stays silent or answers what does not match its checksums, the next one is
asked. Zeros stand only for holes: chunks never written, and what lies beyond a replica's end or a
pending truncation. Without any good replica the read fails with EIO.
"""

from __future__ import annotations

import errno
import logging
from contextlib import suppress

from dfs.chunk.checksums import verify
from dfs.client.chunks.local_reads import LocalChunks
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.chunks import CheckBlocks, ChunkData, ReadChunk
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

_LASTING = (Code.CORRUPT, Code.DISK, Code.NO_REPLICA)  # what waiting does not fix


class ChunkReader:
    """Reads one file's chunks."""

    def __init__(self, shared: Shared, locations: ChunkLocations) -> None:
        self._shared = shared
        self._locations = locations
        self._local_chunks = LocalChunks(shared.local_replicas, locations)
        self.is_cached = False  # the last read needed no server: reading ahead would not help

    async def read(self, index: int, offset: int, length_bytes: int) -> Buffer:
        """Return exactly that range of a chunk, which must lie within the file. Raises EIO."""
        backoff, lasting = None, 0
        while True:
            location = await self._locations.for_read(index)
            if location is None or self._locations.is_fresh(location):
                return bytes(length_bytes)
            readable = length_bytes
            if location.cut_bytes is not None:
                readable = max(0, min(length_bytes, location.cut_bytes - offset))
            if not readable:
                return bytes(length_bytes)
            if readable == length_bytes:
                found = await self._local_chunks.read(location, offset, length_bytes)
                self.is_cached = found is not None
                if found is not None:
                    return found
            backoff = backoff or self._shared.backoff()
            answer = await self._from_any(location, offset, readable, length_bytes)
            if not isinstance(answer, Failure):
                return answer
            lasting += answer.code in _LASTING
            if lasting > 1 or backoff.is_over:
                raise self._unreadable(location, offset, length_bytes, answer)
            if not await self._locations.refetch(location):
                await backoff.wait()

    def read_at_once(self, index: int, offset: int, length_bytes: int) -> Buffer | None:
        """Like `read`, if a file on this machine has all of the range in the page cache."""
        location = self._locations.known(index)
        if location is None or location.cut_bytes is not None:
            return None
        return self._local_chunks.read_at_once(location, offset, length_bytes)

    async def load(self, index: int, offset: int, length_bytes: int) -> None:
        """Prepare a replica on this machine for reads of that range. This is a hint."""
        with suppress(Failure):  # a read of the range will meet it, too
            location = await self._locations.for_read(index)
            if location is not None and not self._locations.is_fresh(location):
                await self._local_chunks.load(location, offset, length_bytes)

    def leave(self) -> None:
        """Close the files of replicas on this machine. They are opened again when needed."""
        self._local_chunks.invalidate()

    async def _from_any(
        self, location: ChunkLocation, offset: int, readable: int, length_bytes: int
    ) -> Buffer | Failure:
        """Return the bytes from the first good replica, or else the most hopeful failure."""
        salt = self._locations.inode + location.index
        replicas = self._shared.servers.order(location.replicas, salt)
        message = ReadChunk(location.handle, location.version, offset, readable)
        failures: list[Failure] = []
        for replica in replicas:
            buffer = memoryview(bytearray(length_bytes))
            try:
                is_last = replica is replicas[-1]
                await self._fill(buffer[:readable], replica, message, is_last=is_last)
                return buffer.toreadonly()
            except Failure as failure:
                self._note(location, replica, failure)
                failures.append(failure)
        hopeful = [f for f in failures if f.code not in _LASTING]
        if len(replicas) < len(location.replicas) and not hopeful:
            text = f"no replica of chunk {location.handle:x} is reachable"
            return Failure(Code.UNAVAILABLE, text)
        return (hopeful or failures)[0]

    async def _fill(
        self, buffer: memoryview, replica: Replica, message: ReadChunk, *, is_last: bool
    ) -> None:
        """Read from one replica into the buffer. There is more time if no other can be asked."""
        shared, limits = self._shared, self._shared.limits
        received = await shared.pool.call(
            replica.address,
            message,
            timeout_s=limits.slow_timeout_s,
            silence_s=limits.data_timeout_s if is_last else limits.read_timeout_s,
            into=buffer,
        )
        data: ChunkData = received.message
        about = f"chunk {message.handle:x} from {replica.address}"
        try:
            verify(received.payload, message.offset, data.checksums, about)
        except Failure:
            await self._report_damage(replica, message)
            raise
        shared.servers.gave_data(replica.server)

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

    def _unreadable(
        self, location: ChunkLocation, offset: int, length_bytes: int, last: Failure
    ) -> Failure:
        text = (
            f"inode {self._locations.inode}: chunk {location.index} ({location.handle:x}) is"
            f" unreadable at [{offset}, {offset + length_bytes}): {last.message}"
        )
        log.error("%s: %s", self._shared.env.name, text, extra=self._locations.extra(location))
        return Failure(last.code, text, errno=errno.EIO)
