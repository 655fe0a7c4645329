"""Has the chunkservers measure their free space, before a writer is told that there is none.

The figures of heartbeats are up to two intervals old, and older on a busy machine. Disks may have
filled up since, so that the trash has to give way. Or they may have space again.
"""

import math

import trio

from dfs.runtime import Env
from master.chunks.servers import Chunkservers

PAUSE_S = 0.001  # for each server, between two rounds: as much load as the heartbeats of 1,000


class Measuring:
    """Asks all servers, one round at a time. Callers that wait together share the next round."""

    def __init__(self, env: Env, chunkservers: Chunkservers) -> None:
        self._clock, self._chunkservers = env.clock, chunkservers
        self._turn = trio.StrictFIFOLock()
        self._began_at = -math.inf  # of the last round that has ended
        self._silent: list[int] = []  # in that round

    async def refresh(self) -> bool:
        """Get figures that are newer than this call. Returns whether all servers have answered."""
        called_at = self._clock.monotonic()
        async with self._turn:
            if self._began_at <= called_at:
                await self._round()
            return not self._silent

    async def _round(self) -> None:
        servers, silent = self._chunkservers, []
        asked = [live.id for live in servers.alive() if not live.connection.closed.is_set()]

        async def ask(server: int) -> None:
            if await servers.delete_replicas(server, ()) is None:
                silent.append(server)

        await self._clock.sleep(PAUSE_S * len(asked))
        began_at = self._clock.monotonic()
        async with trio.open_nursery() as nursery:
            for server in asked:
                nursery.start_soon(ask, server)
        self._began_at, self._silent = began_at, silent
