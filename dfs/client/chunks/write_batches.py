"""Sends the data of small new files in batches (`CreateChunks`), as `tar` and `cp -r` produce them.

A file that follows another one closely waits a moment for more files whose chunks have the same
servers. A program that waits for the data ends that wait (`send_now`). While batches are on their
way, every small file joins one: sent alone, it would slow down disks that are behind already. If
several are on their way to the same servers, the next one leaves when it is full, or when one of
them has ended. So the batches grow with the load.

A batch is a short cut, and is tried once. It lasts as long as its servers report progress. After a
failure each file is left to its `ChunkWriter`, which knows how to recover, and first probes a
server that was silent. Batching then pauses, longer with each failure in a row.
"""

import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from dfs.client.chunks.packet import Packet
from dfs.client.masters.sessions import Sessions
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.metadata import ChunkLocation
from dfs.messages.new_chunks import CHUNKS_MAX, CreateChunks, FirstData
from dfs.net.rpc import Pool
from dfs.runtime import Env
from dfs.tasks import backoff

log = logging.getLogger(__name__)

GATHER_S = 0.1
_IN_FLIGHT = 4  # batches to the same servers, from which on further ones wait
PAUSE_MIN_S = 1.0
PAUSE_MAX_S = 600.0

ReplicaSet = tuple[int, ...]  # servers, rising


@dataclass(frozen=True, slots=True)
class _Write:
    location: ChunkLocation
    packet: Packet
    is_allowed: Callable[[], bool]


@dataclass(slots=True, eq=False)
class _Batch:
    servers: ReplicaSet
    writes: list[_Write] = field(default_factory=list)
    size_bytes: int = 0
    due: trio.Event = field(default_factory=trio.Event)  # it need not wait for more files
    closed: trio.Event = field(default_factory=trio.Event)  # it takes no more
    over: trio.Event = field(default_factory=trio.Event)
    is_held: bool = False  # until another batch to its servers ends
    sending: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_durable: bool = False


class WriteBatches:
    """The batches of one client."""

    def __init__(
        self, env: Env, limits: ClientLimits, pool: Pool, sessions: Sessions, nursery: trio.Nursery
    ) -> None:
        self._env = env
        self._limits = limits
        self._pool = pool
        self._sessions = sessions
        self._nursery = nursery
        self._gathering: dict[ReplicaSet, _Batch] = {}
        self._unfinished: list[_Batch] = []
        self._offered_at = -math.inf
        self._paused_until = -math.inf
        self._pauses_in_a_row = 0
        self.on_silent: Callable[[int], None] = lambda _: None  # a server that may be dead

    def expects(self, length_bytes: int) -> bool:
        """Whether a new file of that length would join the batches that are on their way."""
        return bool(self._unfinished) and 2 * length_bytes <= self._limits.packet_bytes

    def offer(self, packet: Packet) -> bool:
        """Note that a file has only this data to send. Returns whether to call `write` for it."""
        if 2 * packet.length_bytes > self._limits.packet_bytes:
            return False
        now = self._env.clock.monotonic()
        follows_another = now - self._offered_at < GATHER_S or bool(self._unfinished)
        self._offered_at = now
        return follows_another and now >= self._paused_until

    async def write(
        self, location: ChunkLocation, packet: Packet, is_allowed: Callable[[], bool]
    ) -> bool:
        """Write the first packet of a new chunk. Returns whether it is durable on all replicas.

        `is_allowed` is asked just before the batch is sent.
        """
        servers = tuple(sorted(replica.server for replica in location.replicas))
        batch = self._gathering.get(servers)
        if batch and batch.size_bytes + packet.length_bytes > self._limits.packet_bytes:
            self._close(servers)
            batch = None
        if batch is None:
            batch = self._gathering[servers] = _Batch(servers)
            self._unfinished.append(batch)
            self._nursery.start_soon(self._gather_and_send, batch)
        batch.writes.append(_Write(location, packet, is_allowed))
        batch.size_bytes += packet.length_bytes
        if len(batch.writes) == CHUNKS_MAX:
            self._close(servers)
        await batch.over.wait()
        return batch.is_durable

    def send_now(self) -> None:
        """End the wait for more files. A batch may still wait for earlier ones to its servers."""
        for batch in self._gathering.values():
            batch.due.set()

    def _close(self, servers: ReplicaSet) -> None:
        batch = self._gathering.pop(servers)
        batch.due.set()
        batch.closed.set()

    async def _gather_and_send(self, batch: _Batch) -> None:
        is_early = await self._env.clock.wait(batch.due, GATHER_S)
        in_flight = sum(other.servers == batch.servers for other in self._unfinished) - 1
        if not batch.closed.is_set():
            if in_flight < _IN_FLIGHT:
                self._close(batch.servers)
            else:
                batch.is_held = True
                await batch.closed.wait()
        if is_early and len(batch.writes) == len(self._unfinished) == 1:
            # A program such as rsync waits for each file, and a plain write is answered sooner.
            self._paused_until = max(self._paused_until, self._env.clock.monotonic() + GATHER_S)
        elif not batch.sending.cancel_called and all(write.is_allowed() for write in batch.writes):
            with batch.sending:
                batch.is_durable = await self._send(batch.writes)
        self._unfinished.remove(batch)
        following = self._gathering.get(batch.servers)
        if following is not None and following.is_held:
            self._close(batch.servers)
        batch.over.set()

    async def _send(self, writes: list[_Write]) -> bool:
        chain = tuple(replica.address for replica in writes[0].location.replicas)
        if not all(chain):
            return False
        message = CreateChunks(tuple(map(_described, writes)), chain[1:], self._sessions.id)
        payload = [buffer for write in writes for buffer in write.packet.buffers]
        timeout_s = self._limits.data_timeout_s
        try:
            await self._pool.call(
                chain[0], message, payload, timeout_s=timeout_s, silence_s=timeout_s
            )
        except Failure as failure:
            for server in self._silent_servers(writes[0].location, failure):
                self._give_up_on(server)
            self._pause(failure.message)
            return False
        self._pauses_in_a_row = 0
        return True

    def _silent_servers(self, location: ChunkLocation, failure: Failure) -> list[int]:
        if failure.code is Code.CHAIN_BROKEN:
            return [one.server for one in location.replicas if one.address == failure.detail]
        if failure.code not in (Code.TIMEOUT, Code.CONNECTION_LOST):
            return []
        return [replica.server for replica in location.replicas[:1]]

    def _give_up_on(self, server: int) -> None:
        """So that a dead server costs one timeout, and not one for each batch and file (C6)."""
        self.on_silent(server)
        for batch in self._unfinished:
            if server in batch.servers:
                batch.sending.cancel()

    def _pause(self, reason: str) -> None:
        now = self._env.clock.monotonic()
        if now < self._paused_until:
            return
        self._pauses_in_a_row += 1
        pause_s = backoff.delay_s(self._pauses_in_a_row, first_s=PAUSE_MIN_S, most_s=PAUSE_MAX_S)
        text = "%s: new files are sent one by one for %.0f s: %s"
        log.info(text, self._env.name, pause_s, reason)
        self._paused_until = now + pause_s


def _described(write: _Write) -> FirstData:
    location, packet = write.location, write.packet
    return FirstData(
        location.handle,
        location.version,
        packet.length_bytes,
        packet.checksums(),
        location.token,
        location.key_digest,
    )
