"""Compares the chunkservers' reports with the replicated state.

After registering, a server sends a full report, page by page. Later it reports new replicas and
suspicions. A replica that is not in order gets a note, and its chunk is resynced. If no chunk needs
a replica, the server is ordered to delete it (it asks again after a grace period before it does).
There are two exceptions: a copy is being made there, or the state already has a note to delete the
replica, which has its own grace period (`master.chunks.deletions`).

Full reports are paced: each answer says when to send the next page. From its first page on a server
can be asked about single chunks (`master.chunks.early_reports`). Neither holds during a recovery,
or during the search for packs.

If a replica has a higher version than its chunk, the metadata is older than the data: an old dump
was loaded. The replica is neither deleted nor served, even if its server is not a member of the
set. This changes with the chunk's next set: then the replica counts as one that has missed a
change.
"""

import logging
from array import array
from collections.abc import Callable

from dfs.errors import Failure
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import (
    DiskState,
    ReplicaReport,
    ReportAnswer,
    ReportReplicas,
    ReportSuspicions,
    Suspicion,
)
from dfs.messages.common import Done
from dfs.messages.mirror import UNKNOWN_GRACE_MIN_S
from dfs.net.rpc import Handlers, Request
from master.callbacks import required
from master.chunks.disaster_recovery import Recovery
from master.chunks.replica_notes import MISSING, Note
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers, LiveServer
from master.shared import Shared
from master.state import queries
from master.state.mirror.records import is_mirror
from master.state.packs import leftovers
from master.state.records import Chunk

log = logging.getLogger(__name__)

# The chunks of all servers are counted together, at most in a tenth of the time: after a failover
# every server reports at once.
HELD_TIMES = 10


class Reports:
    """The handlers of the chunkservers' reports."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, resync: Resync, recovery: Recovery
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits = shared.limits
        self._chunkservers, self._notes = chunkservers, chunkservers.notes
        self._resync, self._recovery = resync, recovery
        self.on_ready: Callable[[int], None] = required(lambda _server: None)
        self.on_reported: Callable[[int, array[int]], None] = required(
            lambda _server, _handles: None
        )
        resync.early_reports.on_answer = self._judge_answer
        self._next_page_at = 0.0  # monotonic
        self._held: dict[int, int] = {}  # server -> number of chunks, counted a moment ago
        self._held_at, self._held_until = -1, 0.0  # applied index; monotonic

    def handlers(self) -> Handlers:
        return {ReportReplicas: self._report, ReportSuspicions: self._suspect}

    async def _report(self, request: Request) -> ReportAnswer:
        message: ReportReplicas = request.message
        live = self._chunkservers.registered(message.server)
        await self._recovery.search.report(message)
        if self._recovery.in_progress():
            return await self._recovery.report(message, request.connection)
        seen_before = len(live.seen)
        delete = tuple(r.handle for r in message.replicas if not self._judge(live, r))
        pause_s = 0.0
        if not message.is_extra:
            live.listed += len(live.seen) - seen_before
        if not live.reported and (message.last or not message.is_extra):
            pause_s = self._take_page(live, is_last=message.last)
        grace_s = UNKNOWN_GRACE_MIN_S if is_mirror(self._tables) else 0.0
        return ReportAnswer(delete, grace_s, pause_s)

    def _take_page(self, live: LiveServer, *, is_last: bool) -> float:
        """Go on with a full report. Returns the pause before its next page."""
        live.expected = max(live.expected, self._expected(live.id))
        if is_last:
            live.reported, seen = True, live.seen
            live.seen = array("Q")
            self.on_reported(live.id, seen)
            live.answered.clear()
            return 0.0
        if self._recovery.search.is_on:
            return 0.0
        if self._chunkservers.ready(live.id) is None:
            live.answers_from = self._env.clock.boottime()
            self.on_ready(live.id)
        now = self._env.clock.monotonic()
        self._next_page_at = max(now, self._next_page_at) + 1 / self._limits.report_pages_per_s
        return self._next_page_at - now

    def _judge_answer(self, live: LiveServer, chunk: Chunk, replica: ReplicaReport) -> None:
        """Check the early report of a member. A fresh chunk may have no replicas yet."""
        if replica.version:
            self._judge(live, replica)
        elif not chunk.fresh and live.id not in self._notes.of(chunk.handle):
            text = "%s: chunkserver %d has lost its replica of %s"
            log.error(text, self._env.name, live.id, chunk.about)
            self._notes.put(chunk.handle, live.id, MISSING)
            self._resync.need(chunk.handle)

    def _expected(self, server: int) -> int:
        """The number of chunks of which the server should have a replica."""
        now, applied = self._env.clock.monotonic, self._raft.applied_index
        if applied != self._held_at and now() >= self._held_until:
            began, self._held_at = now(), applied
            self._held = queries.held(self._tables)
            self._held_until = now() + HELD_TIMES * (now() - began)
        return self._held.get(server, 0)

    def _judge(self, live: LiveServer, replica: ReplicaReport) -> bool:
        """Check a replica, and note if it is not in order. Returns whether it may stay."""
        server = live.id
        live.faults += replica.disk != DiskState.WORKS
        try:
            chunk = queries.chunk_by_handle(self._tables, replica.handle)
        except Failure:
            return True  # the chunk's row cannot be read, so this may be the last replica
        if chunk is not None and _is_ahead(replica, chunk):
            self._log_ahead(server, replica, chunk)
            if server not in chunk.servers:
                return True
        if chunk is None or server not in chunk.servers:
            noted = queries.deletion_noted(self._tables, server, replica.handle)
            is_kept = noted is not None or leftovers.is_held(self._tables, replica.handle)
            return is_kept or self._notes.is_copying(server, replica.handle)
        if not live.reported:
            live.seen.append(replica.handle)
        if replica.disk != DiskState.WORKS:  # there is nothing to resync: repair makes another copy
            readable = replica.disk == DiskState.READ_ONLY and _in_order(replica, chunk)
            may_return = replica.is_hung and replica.state < ReplicaState.LOST
            note = Note(0, disk_failed=True, readable=readable, may_return=may_return)
            self._notes.put(replica.handle, server, note)
            return True
        if _in_order(replica, chunk):
            self._notes.drop(replica.handle, server)
            return True
        about = replica.state, replica.damaged, replica.length_bytes, replica.old
        note = Note(replica.version, *about)
        self._notes.put(replica.handle, server, note)
        self._resync.need(replica.handle)
        return True

    def _log_ahead(self, server: int, replica: ReplicaReport, chunk: Chunk) -> None:
        log.error(
            "%s: chunkserver %d has version %d of %s, the metadata know"
            " only %d: they are older than the data. The replica is not served",
            self._env.name,
            server,
            replica.version,
            chunk.about,
            chunk.version,
        )

    def _suspect(self, request: Request) -> Done:
        message: ReportSuspicions = request.message
        if not self._recovery.in_progress():
            for suspicion in message.suspicions:
                self._weigh(message.server, suspicion)
        return Done()

    def _weigh(self, server: int, suspicion: Suspicion) -> None:
        """Deal with a suspicion. One about an older version is outdated, since that change was
        resynced.

        Version 0 stands for a replica that cannot be read at all.
        """
        chunk = queries.readable_chunk(self._tables, suspicion.handle)
        if chunk is None or server not in chunk.servers:
            return
        if suspicion.damaged and not suspicion.version:
            self._notes.put(suspicion.handle, server, MISSING)
            self._resync.need(suspicion.handle)
        if suspicion.version != chunk.version:
            return
        if suspicion.damaged:
            text = "%s: chunkserver %d has damaged blocks in %s"
            log.warning(text, self._env.name, server, chunk.about)
            note = Note(suspicion.version, ReplicaState.SETTLED, damaged=True)
            self._notes.put(suspicion.handle, server, note)
            self._resync.need(suspicion.handle)
        else:
            self._resync.suspect(suspicion.handle, suspicion.version)


def _is_ahead(replica: ReplicaReport, chunk: Chunk) -> bool:
    """Whether the replica has changes that the metadata does not know.

    An unfinished copy has none.
    """
    return replica.version > chunk.version and replica.state != ReplicaState.JOINING


def _in_order(replica: ReplicaReport, chunk: Chunk) -> bool:
    in_sync = replica.state == ReplicaState.SETTLED and not replica.damaged
    return in_sync and replica.version == chunk.version
