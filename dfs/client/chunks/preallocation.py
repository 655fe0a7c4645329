"""Places for new chunks, reserved at the leader ahead: so a new file's data goes out at once.

A place is a chunk handle that no other client gets, and the servers for its replicas. It is good
for `limits.place_s`, because servers come and go.
"""

from __future__ import annotations

import logging
from collections.abc import Collection

import trio

from dfs.client.masters.leader import Leader
from dfs.client.masters.session import ClientSession, PreallocatedChunk
from dfs.client.masters.sessions import Sessions
from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.messages.metadata import ChunksTaken, TakeChunks
from dfs.runtime import Env

log = logging.getLogger(__name__)


class ChunkPreallocator:
    """Reserves places for one client. They belong to its session (`ClientSession.places`)."""

    def __init__(
        self,
        env: Env,
        leader: Leader,
        limits: ClientLimits,
        nursery: trio.Nursery,
        sessions: Sessions,
    ) -> None:
        self._env, self._leader, self._limits = env, leader, limits
        self._nursery, self._sessions = nursery, sessions
        self._taking = False
        self._forgotten = 0  # raised to refuse answers to questions asked before

    def forget(self) -> None:
        """Give up all places: a snapshot has frozen their handles."""
        self._sessions.current.places.clear()
        self._forgotten += 1

    def take(self, avoid: Collection[int]) -> PreallocatedChunk | None:
        """Return a place without those servers; None where the leader has to make the chunk."""
        now, found = self._env.clock.monotonic(), None
        places = self._sessions.current.places
        while places and found is None:
            place = places.popleft()
            bad = any(replica.server in avoid for replica in place.replicas)
            found = None if bad or place.until < now else place
        if len(places) < self._limits.places // 2 and not self._taking:
            self._taking = True
            self._nursery.start_soon(self._take_more, tuple(avoid))
        return found

    async def get(self, avoid: Collection[int]) -> PreallocatedChunk:
        """As `take`, but ask the leader where no place is left. Raises its Failure, as ENOSPC.

        The leader knows whether there are enough other servers. If not, the place has one of those.
        """
        place = self.take(avoid)
        if place is None:
            (place,) = await self._ask(self._sessions.current, 1, tuple(avoid))
        return place

    async def _take_more(self, avoid: tuple[int, ...]) -> None:
        session = self._sessions.current
        try:
            session.places.extend(await self._ask(session, self._limits.places, avoid))
        except Failure as failure:
            # The leader makes each chunk until it gives places again.
            log.debug("%s: no places for chunks: %s", self._env.name, failure.message)
        finally:
            self._taking = False

    async def _ask(
        self, session: ClientSession, count: int, avoid: tuple[int, ...]
    ) -> list[PreallocatedChunk]:
        forgotten = -1
        while forgotten != self._forgotten:
            forgotten = self._forgotten
            taken = await self._leader.ask(
                lambda: TakeChunks(session.number, count, avoid), ChunksTaken
            )
        until = self._env.clock.monotonic() + self._limits.place_s
        return [
            PreallocatedChunk(taken.first_handle + number, chain, taken.wanted, until)
            for number, chain in enumerate(taken.chains)
        ]
