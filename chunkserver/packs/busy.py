"""Finds the chunks that clients use all day, and reports them, so that they stay replicated.

A chunk is busy if it was used in `BUSY_HOURS` different hours of the last 24. A nightly backup does
not reach that. The counts are in memory, and bounded: chunks beyond the bound count as quiet.
"""

import logging

from chunkserver.packs.reader import Ask
from dfs.errors import Failure
from dfs.messages.packs import ReportBusy
from dfs.net.rpc import Request
from dfs.runtime import Env

log = logging.getLogger(__name__)

BUSY_HOURS, DAY = 4, (1 << 24) - 1
CHUNKS_MAX = 1 << 17  # of one hour, and of the day
REPORTED_AT_ONCE = 1024


class BusyChunks:
    """The use of this server's chunks."""

    def __init__(self, env: Env, hour_s: float, ask: Ask) -> None:
        self._env, self._hour_s, self._ask = env, hour_s, ask
        self._used: dict[int, None] = {}  # in this hour
        self._hours: dict[int, int] = {}  # a bitmap for each chunk; bit 0 is the last hour

    def note(self, request: Request) -> None:
        """Count a request about a chunk, if a client has sent it."""
        if request.connection.peer.role != "chunkserver":
            self.note_chunk(request.message.handle)

    def note_chunk(self, handle: int) -> None:
        if len(self._used) < CHUNKS_MAX:
            self._used[handle] = None

    async def run(self) -> None:
        """Report once an hour, until cancelled."""
        while True:
            await self._env.clock.sleep(self._hour_s)
            busy = self._end_hour()
            try:
                for at in range(0, len(busy), REPORTED_AT_ONCE):
                    await self._ask(ReportBusy(tuple(busy[at : at + REPORTED_AT_ONCE])))
            except Failure as error:  # they are reported again if they stay busy
                log.debug("%s: busy chunks not reported: %s", self._env.name, error.message)

    def _end_hour(self) -> list[int]:
        used, self._used = self._used, {}
        hours = {h: left for h, bits in self._hours.items() if (left := bits << 1 & DAY)}
        for handle in used:
            hours[handle] = hours.get(handle, 0) | 1
        if len(hours) > CHUNKS_MAX:  # those stay that were used most
            ranked = sorted(hours, key=lambda h: (-hours[h].bit_count(), hours[h]))
            hours = {handle: hours[handle] for handle in ranked[:CHUNKS_MAX]}
        self._hours = hours
        return [handle for handle in used if hours.get(handle, 0).bit_count() >= BUSY_HOURS]
