"""Fetches the checksum tables with which cached blocks are compared: one request for each server.

There is one attempt. A chunk without a table is a miss, and the read from its servers then deals
with whatever is wrong.
"""

import logging
from collections import defaultdict
from collections.abc import Sequence

import trio

from dfs.client.chunks.hedging import Hedger, ReadKind
from dfs.client.chunks.servers import Servers
from dfs.client.disk_cache.format import CHECKSUM_BYTES, Entry
from dfs.errors import Code, Failure
from dfs.messages.chunks import TABLES_MAX, ChecksumTables, ReadTable, ReadTables
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.net.rpc import Pool

log = logging.getLogger(__name__)


def agree(entries: list[Entry], table: bytes) -> bool:
    """Whether the chunk with that table has these consecutive blocks."""
    checksums = b"".join([entry.checksum for entry in entries])
    return table.startswith(checksums, entries[0].block * CHECKSUM_BYTES)


class TableFetcher:
    """Asks chunkservers for one client."""

    def __init__(
        self, pool: Pool, servers: Servers, timeout_s: float, hedger: Hedger | None = None
    ) -> None:
        self._pool, self._servers, self._timeout_s = pool, servers, timeout_s
        self._hedger = hedger

    async def fetch(
        self, chunks: Sequence[ChunkLocation], *, without: Replica | None = None
    ) -> list[bytes]:
        """Return the packed checksums of each chunk; b"" if they are not to be had.

        `without`: the late server, if this is a hedge.
        """
        by_server = defaultdict[Replica, list[int]](list)
        for number, chunk in enumerate(chunks):
            if replica := self._servers.choose(chunk, by_server, without=without):
                by_server[replica].append(number)
        ask_server = self._ask if without else self._ask_hedged
        tables = [b""] * len(chunks)

        async def ask(replica: Replica, numbers: list[int]) -> None:
            for start in range(0, len(numbers), TABLES_MAX):
                page = numbers[start : start + TABLES_MAX]
                found = await ask_server(replica, [chunks[number] for number in page])
                for number, table in zip(page, found, strict=False):
                    tables[number] = table

        if len(by_server) == 1:
            await ask(*by_server.popitem())
        elif by_server:
            async with trio.open_nursery() as nursery:
                for replica, numbers in by_server.items():
                    nursery.start_soon(ask, replica, numbers)
        return tables

    async def _ask_hedged(self, replica: Replica, chunks: list[ChunkLocation]) -> tuple[bytes, ...]:
        async def hedge() -> tuple[bytes, ...] | None:
            tables = await self.fetch(chunks, without=replica)
            if not all(tables):
                return None
            self._servers.lost_hedge(replica.server)
            return tuple(tables)

        if self._hedger is None:
            return await self._ask(replica, chunks)
        return await self._hedger.race(ReadKind.TABLES, self._ask(replica, chunks), hedge)

    async def _ask(self, replica: Replica, chunks: list[ChunkLocation]) -> tuple[bytes, ...]:
        wanted = tuple(
            ReadTable(chunk.handle, chunk.version, chunk.recipe, chunk.token) for chunk in chunks
        )
        try:
            received = await self._pool.call(
                replica.address,
                ReadTables(wanted),
                timeout_s=self._timeout_s,
                silence_s=self._timeout_s,
            )
        except Failure as failure:
            log.debug("no checksum tables from %s: %s", replica.address, failure.message)
            if failure.code is not Code.OVERLOADED:
                self._servers.failed(replica.server)
            return ()
        answer: ChecksumTables = received.message
        return answer.tables
