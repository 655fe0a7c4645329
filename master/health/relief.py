"""Takes chunks that clients keep changing off servers that are avoided.

Each write waits for the slowest replica, and so would a resync that included it. So the slow
replica leaves first, and repair then makes a new one. That happens only if

- the chunk has all its copies, in order and on sound servers,
- at least two of them stay, and `min_replicas`,
- repair would choose a sound server, and
- repair has little else to do.

A chunk with too few copies for that gets its new replica first.
"""

import logging
from collections.abc import Sequence

import trio

from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES
from master.chunks.fleet import Fleet
from master.chunks.repair import Repair
from master.chunks.repair_plan import UNBOUNDED, Needs, Remove, RepairClass, choose_target, classify
from master.chunks.repair_queue import is_repairable
from master.chunks.repair_steps import RepairSteps
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers, LiveServer
from master.shared import Shared
from master.state import queries
from master.state.records import Chunk

log = logging.getLogger(__name__)

KEPT_COPIES = 2
AT_ONCE = 16
LACKING_MAX = 64  # chunks that wait for a copy; with more, no further one gives up a replica


class Relief:
    """The moves of one leadership."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, resync: Resync, repair: Repair
    ) -> None:
        self._shared, self._chunkservers = shared, chunkservers
        self._resync, self._repair = resync, repair
        self._steps = RepairSteps(shared, chunkservers, resync)
        self._running: dict[int, None] = {}

    def begin(self, alive: Sequence[LiveServer], nursery: trio.Nursery) -> None:
        """Begin to move the chunks that the latest heartbeats have named."""
        evidence = ((live.id, live.condition.evidence) for live in alive)
        named = [(id, handle) for id, one in evidence if one for handle in one.rewritten]
        if not named or not self._shared.may_change_chunks() or self._is_repair_behind():
            return
        fleet, least = self._repair.views(), max(KEPT_COPIES, self._shared.limits.min_replicas)
        for server, handle in named:
            chunk = queries.readable_chunk(self._shared.tables, handle)
            if chunk is None or not self._may_leave(chunk, server, fleet):
                continue
            if len(chunk.servers) <= least:
                self._repair.move_away(handle, (server,))
            elif len(self._running) < AT_ONCE:
                self._running[handle] = None
                nursery.start_soon(self._remove, chunk, server)

    def _is_repair_behind(self) -> bool:
        counts = self._repair.assessment.counts
        lacking = counts.get(RepairClass.UNDER_REPLICATED, 0)
        return lacking >= LACKING_MAX or counts.get(RepairClass.ENDANGERED, 0) > 0

    def _may_leave(self, chunk: Chunk, server: int, fleet: Fleet) -> bool:
        if server not in chunk.servers or not self._is_in_order(chunk):
            return False
        needs = Needs(chunk.redundancy, chunk.servers, CHUNK_BYTES)
        if not self._is_slow(server) or classify(needs, fleet) is not None:
            return False
        staying = tuple(other for other in chunk.servers if other != server)
        if not all(self._is_sound(other, chunk.handle) for other in staying):
            return False
        needs = Needs(chunk.redundancy, staying, CHUNK_BYTES)
        target = choose_target(needs, [fleet[other] for other in staying], fleet, UNBOUNDED)
        return target is not None and not self._is_slow(target.id)

    def _is_slow(self, server: int) -> bool:
        live = self._chunkservers.find(server)
        return live is not None and live.is_slow

    def _is_in_order(self, chunk: Chunk) -> bool:
        handle = chunk.handle
        if handle in self._running or handle in self._repair.running or not is_repairable(chunk):
            return False
        has_notes = bool(self._chunkservers.notes.of(handle))
        return not (has_notes or chunk.fresh) and self._resync.is_resynced(handle, chunk.version)

    def _is_sound(self, server: int, handle: int) -> bool:
        live = self._chunkservers.connected(server)
        if live is None or not live.has_reported(handle):
            return False
        return not (live.is_slow or live.condition.stalled_disks or live.condition.is_loop_stalled)

    async def _remove(self, chunk: Chunk, server: int) -> None:
        name = self._shared.env.name
        try:
            if await self._steps.remove(chunk, Remove((server,))):
                log.info(
                    "%s: chunk %x has left the slow chunkserver %d", name, chunk.handle, server
                )
        except Failure as failure:
            log.info("%s: chunk %x not moved: %s", name, chunk.handle, failure.message)
        finally:
            del self._running[chunk.handle]
