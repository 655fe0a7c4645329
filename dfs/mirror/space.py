"""Has a mirror pack its chunks before it runs out of space (M12).

Chunks arrive as whole copies, which may take many times the space that they have at the source.
When a quarter of the space is left, new chunks wait until all others are packed, whatever their
age. That is repeated each time the free space has halved. So a mirror with nothing to pack waits
only a few times before it reports that it is full.
"""

import logging
import math
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from dfs.client import Client, classes
from dfs.errors import Failure
from dfs.runtime.lock import Lock

log = logging.getLogger(__name__)

LOW_FRACTION = 0.25
LOOK_S = 0.5
AGAIN_S = 300.0  # until a full mirror packs again, although no chunk has arrived
REPORTED_S = 2.0  # until the free space that the leader reports includes a chunk
FREED_S = 10.0  # to wait for the deletion of replicas, if the next chunk hardly fits


class SpaceKeeper:
    """Admits the new chunks of one link process."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._clock = client.shared.env.clock
        self._turn = Lock()
        self._total_bytes = self._free_bytes = 0
        self._measured_at = -math.inf
        self._most_free_bytes = math.inf  # since the last packing
        self._writing_bytes = 0
        self._written = deque[tuple[float, int]]()  # time and size of chunks not yet reported
        self._may_pack_at = -math.inf

    @asynccontextmanager
    async def writing(self, size_bytes: int) -> AsyncIterator[None]:
        """Wait until a chunk of that size may be written. Raises Failure if no leader answers."""
        async with self._turn:
            left_bytes = await self._available_bytes() - size_bytes
            low_bytes = min(LOW_FRACTION * self._total_bytes, self._most_free_bytes / 2)
            may_gain = self._writing_bytes or self._clock.monotonic() >= self._may_pack_at
            if self._total_bytes and left_bytes < low_bytes and may_gain:
                await self._pack_all()
                await self._until_freed(size_bytes)
            self._writing_bytes += size_bytes
        try:
            yield
            self._may_pack_at = -math.inf
            self._written.append((self._clock.monotonic(), size_bytes))
        finally:
            self._writing_bytes -= size_bytes

    async def _available_bytes(self) -> int:
        if self._clock.monotonic() >= self._measured_at + LOOK_S:
            space = await self._client.stat_fs()
            self._total_bytes, self._free_bytes = space.total_bytes, space.free_bytes
            self._most_free_bytes = max(self._most_free_bytes, space.free_bytes)
            self._measured_at = self._clock.monotonic()
        while self._written and self._written[0][0] < self._measured_at - REPORTED_S:
            self._written.popleft()
        unreported_bytes = sum(size_bytes for _, size_bytes in self._written)
        return self._free_bytes - self._writing_bytes - unreported_bytes

    async def _pack_all(self) -> None:
        while self._writing_bytes:
            await self._clock.sleep(LOOK_S)
        name = self._client.shared.env.name
        log.info("%s: space is getting short: packing before more is copied", name)
        try:
            await classes.freeze(self._client)
            await classes.apply(self._client, None)
        except Failure as failure:  # `dfs status` reports jobs that fail
            log.info("%s: not all chunks are packed: %s", name, failure.message)
        self._may_pack_at = self._clock.monotonic() + AGAIN_S

    async def _until_freed(self, size_bytes: int) -> None:
        with self._clock.move_on_after(FREED_S):
            await self._clock.sleep(REPORTED_S)
            while await self._available_bytes() < 2 * size_bytes:
                await self._clock.sleep(LOOK_S)
        self._most_free_bytes = self._free_bytes
