"""Preallocates chunks at the leader, so that a new file's data can be sent at once.

A preallocated chunk is a handle that no other client gets, and the servers for its replicas. It is
valid for `limits.place_s`, because servers come and go.
"""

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

_REFILL_WAIT_S = 1.0  # without a chunk, the caller would wait for the leader anyway


class ChunkPreallocator:
    """Preallocates one client's chunks. They belong to its session (`ClientSession.places`)."""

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
        self._taking: trio.Event | None = None  # set when the request in progress is over
        self._invalidations = 0  # raised so that answers to earlier requests are ignored

    def invalidate(self) -> None:
        """Give up all preallocated chunks: a snapshot has frozen their handles."""
        self._sessions.current.places.clear()
        self._invalidations += 1

    def take(self, avoid: Collection[int], key_class: int = 0) -> PreallocatedChunk | None:
        """Return a chunk without those servers; None where the leader has to make the chunk."""
        now, found = self._env.clock.monotonic(), None
        places = self._sessions.current.places
        while places and found is None:
            chunk = places.popleft()
            bad = any(replica.server in avoid for replica in chunk.replicas)
            lacks_key = key_class and not chunk.key_digest(key_class)
            found = None if bad or lacks_key or chunk.until < now else chunk
        self._refill(avoid)
        return found

    def _refill(self, avoid: Collection[int]) -> None:
        if len(self._sessions.current.places) < self._limits.places // 2 and self._taking is None:
            self._taking = trio.Event()
            self._nursery.start_soon(self._take_more, tuple(avoid), self._taking)

    async def until_refilled(self) -> None:
        """Wait briefly for the request in progress, if no chunk is left."""
        deadline = self._env.clock.monotonic() + _REFILL_WAIT_S
        while self._taking is not None and not self._sessions.current.places:
            left_s = deadline - self._env.clock.monotonic()
            if left_s <= 0 or not await self._env.clock.wait(self._taking, left_s):
                return

    async def get(self, avoid: Collection[int], key_class: int = 0) -> PreallocatedChunk:
        """As `take`, but ask the leader if no chunk is left. Raises its Failure, as ENOSPC.

        The leader knows whether there are enough other servers. If not, the chunk has one of those.
        """
        chunk = self.take(avoid, key_class)
        if chunk is None:
            (chunk,) = await self._ask(self._sessions.current, 1, tuple(avoid))
        return chunk

    async def _take_more(self, avoid: tuple[int, ...], over: trio.Event) -> None:
        session = self._sessions.current
        try:
            session.places.extend(await self._ask(session, self._limits.places, avoid))
        except Failure as failure:
            # The leader makes each chunk until it preallocates again.
            log.debug("%s: no chunks preallocated: %s", self._env.name, failure.message)
        finally:
            self._taking = None
            over.set()

    async def _ask(
        self, session: ClientSession, count: int, avoid: tuple[int, ...]
    ) -> list[PreallocatedChunk]:
        invalidations = -1
        while invalidations != self._invalidations:
            invalidations = self._invalidations
            taken = await self._leader.ask(
                lambda: TakeChunks(session.number, count, avoid), ChunksTaken
            )
        until = self._env.clock.monotonic() + self._limits.place_s
        tokens = taken.tokens or (b"",) * len(taken.chains)
        return [
            PreallocatedChunk(
                taken.first_handle + number,
                chain,
                taken.wanted,
                until,
                tokens[number],
                taken.key_digests,
            )
            for number, chain in enumerate(taken.chains)
        ]
