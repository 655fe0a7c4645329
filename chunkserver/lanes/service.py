"""Gives connections their lanes, decides who may read on them, and collects their counters.

Invariants:
- A peer with the cluster key may read every source. One with a credential needs a permit for each
  chunk, which its connection gets when Python has checked a token (T10).
- Permits count only during the credential's lease (T3), and while it has no rate limit. They end
  with the keys of their tokens.
- A connection beyond `max_lanes` gets no thread, and Python answers all its reads. A thread
  that a disk holds beyond the end of its connection still counts.
"""

import math
from dataclasses import dataclass
from typing import cast

from chunkserver.access.admission import ChunkserverAdmission
from chunkserver.disk.store import Store
from chunkserver.lanes.engine import ANSWER_MAX_BYTES, Counts, Engine, ServerLane, Thread
from chunkserver.lanes.sources import Sources
from chunkserver.packs.service import PackService
from dfs.config import Chunkserver
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc import Connection, Endpoint
from dfs.rules.chunk.handles import is_of_pack
from dfs.runtime.network import Stream

DESCRIPTORS_SHARE = 8  # files take at most one in so many of the process's, and so do lanes
USUAL_FILES_MAX = 512  # if the process knows no limit of open files
CACHE_SHARE = 4  # packs take one in so many of `pack_cache_bytes` once more, and so do recipes


@dataclass(slots=True)
class _Peer:
    thread: Thread
    token_keys: tuple[bytes, ...] = ()


class Lanes:
    """The lanes of one server."""

    def __init__(
        self,
        engine: Engine,
        endpoint: Endpoint,
        config: Chunkserver,
        store: Store,
        packs: PackService,
        admission: ChunkserverAdmission,
    ) -> None:
        self._engine = engine
        self._meter = endpoint.meter
        self._store = store
        self._packs = packs
        self._admission = admission
        self._peers: dict[Connection, _Peer] = {}
        self._lingering: list[Thread] = []
        limits = config.limits
        most_files = endpoint.env.usage().max_open_files // DESCRIPTORS_SHARE
        most_files = most_files or USUAL_FILES_MAX
        self._most_lanes = min(limits.max_lanes, most_files // 2)  # each has a socket pair
        if config.rpc.max_payload_bytes < ANSWER_MAX_BYTES:
            self._most_lanes = 0
        most_bytes = limits.pack_cache_bytes // CACHE_SHARE
        self._sources = Sources(
            engine, store, packs.reader, most_files=most_files, most_bytes=most_bytes
        )
        admission.on_renewed = self._follow_leases

    # -- connections

    def open_lane(self, stream: Stream, received: bytes) -> ServerLane | None:
        self._drop_exited()
        if len(self._peers) + len(self._lingering) >= self._most_lanes:
            return None
        return self._engine.open_lane(stream, received)

    def connected(self, connection: Connection) -> None:
        if connection.lane is not None:
            self._peers[connection] = _Peer(cast(ServerLane, connection.lane).thread)
            self._store.meter.lanes = len(self._peers)
            self._admit(connection)

    def disconnected(self, connection: Connection) -> None:
        if connection in self._peers:
            self._count(connection)
            self._lingering.append(self._peers.pop(connection).thread)
            self._drop_exited()
            self._store.meter.lanes = len(self._peers)

    def _drop_exited(self) -> None:
        self._lingering = [thread for thread in self._lingering if thread.lingers()]

    # -- permissions

    def grant(self, connection: Connection, read: ReadChunk) -> None:
        """Python has admitted a read, and answered it, both in this step of the event loop."""
        peer = self._peers.get(connection)
        if peer is None:
            return
        if connection.credential is not None:
            peer.thread.permit(read.handle, read.version, read.recipe)
        self._sources.publish(read)

    def _follow_leases(self) -> None:
        for connection in self._peers:
            self._admit(connection)

    def _admit(self, connection: Connection) -> None:
        peer = self._peers[connection]
        if connection.credential is None:
            peer.thread.admit(math.inf, needs_permits=False)
            return
        until, token_keys = self._admission.unthrottled_lease(connection.credential)
        if token_keys != peer.token_keys:
            peer.token_keys = token_keys
            peer.thread.drop_permits()
        peer.thread.admit(until, needs_permits=True)

    # -- counters

    def look(self) -> None:
        """Called after each look at the disks."""
        self._sources.revoke_on_sick_disks()
        self._drop_exited()
        self.count_reads()

    def count_reads(self) -> None:
        """Count the lanes' reads wherever Python counts its own."""
        for connection in self._peers:
            self._count(connection)
        for handle in self._engine.take_used():
            self._store.note_use(handle)
            if not is_of_pack(handle):
                self._packs.busy.note_chunk(handle)

    def _count(self, connection: Connection) -> None:
        counts = Counts(*self._peers[connection].thread.take_counts())
        if not counts.reads:
            return
        self._store.meter.lane_reads += counts.reads
        self._store.client_bytes += counts.replica_bytes
        self._packs.count_read(counts.packed_bytes)
        connection.load.requests[ReadChunks] += counts.reads
        connection.load.sent_bytes += counts.sent_bytes
        requests = self._meter.requests[ReadChunks]
        requests.observe_many(counts.reads, sum_s=counts.seconds)
        requests.sent_bytes += counts.sent_bytes
