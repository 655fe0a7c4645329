"""Asks chunkservers which blocks the replicas of chunks store.

The state knows that only through a chunk's extents. So it does not know it for a base without
extents, nor for what a pending truncation has cut off. Answers about chunks that cannot change are
remembered. The question does not count as a use of the chunk.
"""

import logging
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import batched

import trio

from dfs.caches.lru import LruCache
from dfs.errors import Failure
from dfs.messages.packs import DescribeReplicas
from dfs.net.rpc import Pool
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.recipes import Shape
from dfs.tasks.parallel import for_each
from master.chunks.servers import Chunkservers
from master.shared import Shared
from master.state import queries, snapshots
from master.state.records import Chunk

log = logging.getLogger(__name__)

REMEMBERED_MAX = 65_536  # chunks, of about 400 bytes each
ASKED_AT_ONCE = 64  # chunks in a message
SERVERS_AT_ONCE = 8


class ReplicaShapes:
    """The answers of one leadership. Shapes have no checksums here."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._shared = shared
        self._chunkservers = chunkservers
        self._known = LruCache[tuple[int, int], Shape](most_entries=REMEMBERED_MAX)

    def known(self, chunk: Chunk) -> Shape | None:
        """Return the shape of a chunk that is not packed, if that needs no question."""
        return Shape(0, 0, b"") if chunk.fresh else self._known.get((chunk.handle, chunk.version))

    async def of(self, chunks: Iterable[Chunk]) -> dict[int, Shape]:
        """Return shapes by handle. A chunk is left out if its server does not answer now."""
        found: dict[int, Shape] = {}
        by_server: dict[int, list[Chunk]] = {}
        for chunk in chunks:
            if (shape := self.known(chunk)) is not None:
                found[chunk.handle] = shape
            elif servers := list(filter(self._chunkservers.connected, chunk.servers)):
                by_server.setdefault(servers[0], []).append(chunk)
        if by_server:
            async with trio.open_nursery() as nursery:
                ask = partial(self._ask, Pool(self._shared.endpoint, nursery), found)
                await for_each(by_server.items(), ask, at_once=SERVERS_AT_ONCE)
                nursery.cancel_scope.cancel()
        return found

    async def _ask(
        self, pool: Pool, found: dict[int, Shape], of_server: tuple[int, list[Chunk]]
    ) -> None:
        server, chunks = of_server
        entry = queries.server_entry(self._shared.tables, server)
        if entry is None:
            return
        try:
            for some in batched(chunks, ASKED_AT_ONCE, strict=False):
                found.update(await self._describe(pool, entry[0], some))
        except Failure as failure:
            name = self._shared.env.name
            log.debug("%s: chunkserver %d describes no replicas: %s", name, server, failure.message)

    async def _describe(
        self, pool: Pool, address: str, chunks: Sequence[Chunk]
    ) -> dict[int, Shape]:
        frontier = snapshots.catalog(self._shared.tables).frontier
        question = DescribeReplicas(tuple((chunk.handle, chunk.version) for chunk in chunks))
        received = await pool.call(address, question, timeout_s=self._shared.limits.check_timeout_s)
        found = {}
        for chunk, answer in zip(chunks, received.message.shapes, strict=False):
            if answer is None:
                continue
            blocks = bitmaps.decode(answer.blocks) & bitmaps.touched(0, answer.length_bytes)
            found[chunk.handle] = Shape(answer.length_bytes, blocks, b"")
            if chunk.shared or chunk.handle < frontier:
                self._known.put((chunk.handle, chunk.version), found[chunk.handle])
        return found
