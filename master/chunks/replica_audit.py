"""Finds replicas that a server should have but does not, after every full report.

A disk may come back empty, a file may be missing, or a replica may have been set aside without a
valid header after a power loss. Reports do not contain any of that. So the leader compares the
number of replicas in a report with the replica sets. If there are fewer, it goes through all
chunks, some at a time. It asks the server again about each that was not reported, since it may have
been made later, and then notes it as missing. A server that does not answer is asked again after a
time that doubles. Resync and repair deal with missing replicas.

A fresh chunk may have no replicas: no write to it was committed. But a member may have joined after
the write, so its servers are asked once the chunk is no longer fresh.
"""

import logging
from array import array
from bisect import bisect_left

import trio

from dfs.errors import Code, Failure
from dfs.messages.chunks import InspectReplica
from dfs.net.rpc import Pool
from dfs.tasks import backoff
from master.chunks.repair import Repair
from master.chunks.replica_notes import MISSING
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.shared import Shared
from master.state import queries
from master.state.records import Chunk

log = logging.getLogger(__name__)

PAUSE_S = 0.02  # seconds between two parts of the walk
AGAIN_S, AGAIN_MAX_S = 5.0, 600.0  # seconds before another walk, for servers that did not answer


class ReplicaAudit:
    """A task of the leader. It has the reports that are not checked yet."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, resync: Resync, repair: Repair
    ) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._chunkservers, self._notes = chunkservers, chunkservers.notes
        self._resync, self._repair = resync, repair
        self._reports: dict[int, array[int]] = {}  # server -> sorted handles of its replicas
        self._fresh: dict[tuple[int, int], None] = {}  # (handle, server) that were not reported
        self._wake = trio.Event()
        self._retries = 0

    def reported(self, server: int, handles: array[int]) -> None:
        """Take the full report of a server: the chunks of which it has a replica, as it should."""
        self._reports.pop(server, None)
        live = self._chunkservers.registered(server)
        # Repair may have made it a member of a chunk meanwhile, which would hide a missing one.
        if live.listed < live.expected or not live.answered.is_empty:
            self._reports[server] = array("Q", sorted(handles))
            self._retries = 0
            self._wake.set()

    async def run(self, pool: Pool) -> None:
        """Check the reports as they arrive, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            unsure = await self._walk(pool)
            await self._look_at_written(pool)
            if self._wake.is_set():
                continue  # the walk has not covered these new reports from its beginning
            self._reports = {s: of for s, of in self._reports.items() if s in unsure}
            if self._reports or self._fresh:
                self._retries += 1
                again_s = backoff.delay_s(self._retries, first_s=AGAIN_S, most_s=AGAIN_MAX_S)
                await self._env.clock.wait(self._wake, again_s)
                self._wake.set()

    async def _walk(self, pool: Pool) -> dict[int, None]:
        """Look for all replicas that were not reported. Returns the servers that did not answer."""
        unsure: dict[int, None] = {}
        after = 0
        while self._reports:
            limit = self._limits.repair_scan_chunks
            page = queries.chunks_after(self._tables, after, limit)
            for chunk in page:
                unsure.update(dict.fromkeys(await self._look_at(pool, chunk)))
            if len(page) < limit:
                break
            after = page[-1].handle
            await self._env.clock.sleep(PAUSE_S)
        return unsure

    async def _look_at(self, pool: Pool, chunk: Chunk) -> list[int]:
        """Note the chunk's missing replicas. Returns the servers that did not answer."""
        unsure: list[int] = []
        for server in chunk.servers:
            handles = self._reports.get(server)
            if handles is None or _has(handles, chunk.handle):
                continue
            if chunk.fresh:
                self._fresh[chunk.handle, server] = None
            elif not await self._check(pool, server, chunk):
                unsure.append(server)
        return unsure

    async def _look_at_written(self, pool: Pool) -> None:
        """Check the replicas of those chunks that were fresh, and are not any more."""
        for handle, server in list(self._fresh):
            chunk = queries.readable_chunk(self._tables, handle)
            if (
                chunk is None
                or server not in chunk.servers
                or (not chunk.fresh and await self._check(pool, server, chunk))
            ):
                del self._fresh[handle, server]

    async def _check(self, pool: Pool, server: int, chunk: Chunk) -> bool:
        """Note the replica if it is missing. False: the server does not answer."""
        missing = await self._is_missing(pool, server, chunk.handle)
        if missing:
            self._note(server, chunk)
        return missing is not None

    async def _is_missing(self, pool: Pool, server: int, handle: int) -> bool | None:
        """Whether the server has no replica; None if it does not answer."""
        if server in self._notes.of(handle):
            return False
        live = self._chunkservers.connected(server)
        if live is None:
            return None
        message, timeout_s = InspectReplica(handle), self._limits.server_silence_s
        try:
            await pool.call(live.address, message, timeout_s=timeout_s)
        except Failure as error:
            if error.code is Code.NO_REPLICA:
                return True
            text = "%s: whether chunkserver %d has chunk %x: %s"
            log.info(text, self._env.name, server, handle, error.message)
            return None if error.retryable else False
        return False

    def _note(self, server: int, before: Chunk) -> None:
        chunk = queries.readable_chunk(self._tables, before.handle)
        if chunk is None or server not in chunk.servers:
            return
        text = "%s: chunkserver %d has lost its replica of %s"
        log.error(text, self._env.name, server, chunk.about)
        self._notes.put(chunk.handle, server, MISSING)
        self._resync.need(chunk.handle)
        self._repair.look_at(chunk.handle)


def _has(handles: array[int], handle: int) -> bool:
    at = bisect_left(handles, handle)
    return at < len(handles) and handles[at] == handle
