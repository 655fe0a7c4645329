"""Asks chunkservers about single chunks while their full reports are still arriving (S12).

The full reports of a large cluster take hours after a failover. Work on a chunk needs only the
reports of that chunk, so resync, repair and the packer ask for these first.

Invariants:
- A replica counts as reported only after its server has answered about it, under its present
  registration, and the chunk has not changed between question and answer.
- A server that does not answer is not asked for a while. Meanwhile it counts as one that has not
  reported: it is no source, no target, and no reason to remove another replica.
- An answer never completes a full report. Recoveries and the search for packs wait for those.
"""

import logging
from collections.abc import Callable

import trio

from dfs.errors import Failure
from dfs.messages.cluster import ReplicaReport, ReportChunk
from master.callbacks import required
from master.chunks.servers import Chunkservers, LiveServer
from master.shared import Shared
from master.state import queries
from master.state.records import Chunk

log = logging.getLogger(__name__)

SILENT_S = 5.0  # seconds until a server is asked again that has not answered


class EarlyReports:
    """The questions of one leadership."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._chunkservers = chunkservers
        self.on_answer: Callable[[LiveServer, Chunk, ReplicaReport], None] = required(
            lambda _live, _chunk, _replica: None
        )

    def to_ask(self, chunk: Chunk) -> list[LiveServer]:
        """The members that have not reported this chunk yet, and can be asked about it."""
        known = self._chunkservers
        ready = filter(None, map(known.ready, chunk.servers))
        return [live for live in ready if not live.has_reported(chunk.handle)]

    async def ask(self, chunk: Chunk) -> None:
        """Ask these members. Returns when all have answered or failed."""
        async with trio.open_nursery() as nursery:
            for live in self.to_ask(chunk):
                nursery.start_soon(self._ask, live, chunk)

    async def _ask(self, live: LiveServer, chunk: Chunk) -> None:
        question, timeout_s = ReportChunk(chunk.handle), self._limits.server_silence_s
        try:
            replica = await self._chunkservers.order(live.id, question, timeout_s=timeout_s)
        except Failure as error:
            text = "%s: chunkserver %d has not reported chunk %x: %s"
            log.info(text, self._env.name, live.id, chunk.handle, error.message)
            live.answers_from = self._env.clock.boottime() + SILENT_S
            return
        is_same_server = self._chunkservers.registration(live.id) is live
        if is_same_server and queries.readable_chunk(self._tables, chunk.handle) == chunk:
            live.answered.put(chunk.handle, True)
            self.on_answer(live, chunk, replica)
