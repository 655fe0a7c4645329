"""Sends a small synced write to all replicas at once: one round trip, not one for each link.

A chain orders the changes of a chunk, and its links report a change that only some have taken.
Without a chain, these rules do that:

1. Only a message that carries the file's end fans out (`dfs.client.file.deferred_size`). No earlier
   write is in flight then. If this client dies, the note makes the leader resync that very chunk
   before anybody gets the file.
2. No commit voids the note before all replicas have answered, or the chunk has its next version.
   The caller ensures this. Recalls and snapshots need a commit, so they wait as well.
3. The first message under a note takes the chain, and so does the first under a new version or
   after a lost write. Then no older packet can pass between two links any more, and a resync has
   ended on all replicas.
4. Every replica gets the session's number, and checks it as a primary does.
5. If an answer is an error or missing, the chunk gets its next version before the message is
   repeated down the chain. So a late copy is refused, and cannot replace newer bytes. Only a hard
   client waits for that as long as it takes, so no other fans out.
6. Chunks that are fresh, shared, frozen or to be truncated, and borrowed blocks, are left to
   `writer`.

Later writes may take the chain meanwhile. They never have the same bytes (`dfs.client.file.dirty`),
so their order does not matter.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from dfs.client.chunks import overlays
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.packet import Packet, fields_of
from dfs.client.chunks.probes import SILENT, find_silent
from dfs.client.chunks.writer import KEPT_WHEN_FULL, ChunkWriter
from dfs.client.masters.session import ClientSession
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.chunks import WriteChunk
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.net.rpc import Connection
from dfs.rules.chunk import bitmaps, tokens

MESSAGE_MAX_BYTES = 64 << 10  # with more, the client's own link would cost what the chain does
_UNFIT = Code.DISK, Code.UNAVAILABLE  # of a server whose disk fails, or that has lost the leader

Links = list[tuple[Replica, Connection]]
Failed = list[tuple[Replica, Failure]]


class Series(NamedTuple):
    """Messages under one note, between which no write of the file was lost."""

    note: int
    errors: int


class FanOut:
    """Fans out the writes of one file, in the session in which it was opened."""

    def __init__(
        self, shared: Shared, locations: ChunkLocations, writer: ChunkWriter, session: ClientSession
    ) -> None:
        self._shared, self._locations = shared, locations
        self._writer, self._session = writer, session
        self._chained: tuple[Series, int, int] | None = None  # with handle and version
        self._paused_until = -math.inf  # the chain may work where this fails, and needs no resync

    def chain_took(self, location: ChunkLocation, series: Series) -> None:
        """All links have acknowledged a message of the series."""
        self._chained = series, location.handle, location.version

    async def write(self, packets: Sequence[Packet], series: Series) -> ChunkLocation | None:
        """Return the location, once the packets are durable on all its replicas.

        None: they have to take the chain. Raises no Failure.
        """
        location = self._locations.known(packets[0].index)
        if location is None or self._chained != (series, location.handle, location.version):
            return None
        links = self._links(location) if self._is_possible() and _suits(location, packets) else []
        if not links or tokens.needs_renewal(location.token, self._shared.leases.now_ns):
            return None
        self._locations.changes += 1
        if failed := await self._send(location, packets, links):
            await self._retire(location, failed)
            return None
        return location

    def _is_possible(self) -> bool:
        shared = self._shared
        return (
            shared.hard
            and shared.leases.valid()
            and not shared.sessions.rate_limits.bytes_per_s  # a refusal would cost a resync
            and not self._session.is_over
            and shared.env.clock.monotonic() >= self._paused_until
        )

    def _links(self, location: ChunkLocation) -> Links:
        """Return connections to all replicas, or none: a client may reach only the primary."""
        pool, servers = self._shared.pool, self._shared.servers
        links: Links = []
        for replica in location.replicas:
            if replica.address and not servers.is_suspect(replica.server):
                connection = pool.get_at_once(replica.address)
                if connection is not None:
                    links.append((replica, connection))
        return links if len(links) == len(location.replicas) else []

    async def _send(
        self, location: ChunkLocation, packets: Sequence[Packet], links: Links
    ) -> Failed:
        limits, calls = self._shared.limits, []
        failed: Failed = []
        message = WriteChunk(
            handle=location.handle,
            version=location.version,
            generation=location.generation,
            chain=(),
            session=self._session.number,
            token=location.token,
            **fields_of(packets),
        )
        payload = [buffer for packet in packets for buffer in packet.buffers]
        slow_s, silent_s = limits.slow_timeout_s, limits.data_timeout_s
        for replica, connection in links:
            try:
                call = await connection.begin(
                    message, payload, timeout_s=slow_s, silence_s=silent_s
                )
                calls.append((replica, connection, call))
            except Failure as failure:
                failed.append((replica, failure))
        for replica, connection, call in calls:
            try:
                with self._shared.pool.doubting(replica.address):
                    answer = await connection.answer(call)
            except Failure as failure:
                failed.append((replica, failure))
        if not failed:
            self._writer.changed(location, answer.message)
        return failed

    async def _retire(self, old: ChunkLocation, failed: Failed) -> None:
        """Return when the chunk has a newer version, or the session is over."""
        shared, backoff, cause = self._shared, self._shared.backoff(), failed[0][1]
        self._writer.note_failure(old, cause)
        if any(failure.code is Code.NO_SESSION for _, failure in failed):
            shared.sessions.lose(self._session)
        dead = await self._dead(old, failed)
        try:
            while not self._session.is_over:
                try:
                    if await self._has_next_version(old, dead):
                        break
                    # Too few replicas would be left without them. The chain may still reach them.
                    for server in dead:
                        shared.servers.answered(server)
                    dead = ()
                    shared.stalls.failed(self, cause, (replica.address for replica, _ in failed))
                except Failure as failure:
                    shared.stalls.failed(self, failure, ())
                await backoff.wait()
        finally:
            shared.stalls.over(self)
        self._paused_until = shared.env.clock.monotonic() + shared.limits.avoid_server_s

    async def _dead(self, location: ChunkLocation, failed: Failed) -> tuple[int, ...]:
        """Return the servers that should leave the set.

        That includes one that only this client cannot reach: trying the chain first would make a
        dead server cost two timeouts. Repair replaces it.
        """
        suspects = [replica for replica, failure in failed if failure.code in SILENT]
        silent = await find_silent(self._shared, location.handle, suspects)
        dead = (*silent, *(replica.server for replica, why in failed if why.code in _UNFIT))
        if len(location.replicas) - len(dead) < KEPT_WHEN_FULL:
            dead = silent
        for server in dead:
            self._shared.servers.failed_write(server, silent=server in silent)
        self._shared.meter.dropped_replicas += len(dead)
        return dead

    async def _has_next_version(self, old: ChunkLocation, dead: tuple[int, ...]) -> bool:
        """Ask the masters for a resync without these servers. Returns whether it has begun."""
        await self._locations.drop(old, dead)
        now = await self._locations.for_read(old.index)
        if now is not None and _is_same(now, old):  # their answer may be older than the resync
            await self._locations.refetch(now)
            now = await self._locations.for_read(old.index)
        return now is None or not _is_same(now, old)


def _is_same(now: ChunkLocation, old: ChunkLocation) -> bool:
    return now.handle == old.handle and now.version <= old.version


def _suits(location: ChunkLocation, packets: Sequence[Packet]) -> bool:
    """Whether the write is small, and the replicas need nothing but its bytes."""
    if location.fresh or location.shared or location.cut_bytes is not None:
        return False
    borrowed = overlays.borrowed(location) if location.bases else 0
    if borrowed and any(
        borrowed & bitmaps.touched(p.chunk_offset, p.chunk_offset + p.length_bytes) for p in packets
    ):
        return False
    is_small = sum(packet.length_bytes for packet in packets) <= MESSAGE_MAX_BYTES
    return is_small and len(location.replicas) > 1
