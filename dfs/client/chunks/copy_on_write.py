"""Copy-on-write: a chunk that several files share is copied before one of them changes it.

The copy is made in a preallocated chunk, and holds only blocks that have data. It is durable
before the masters put it in the file. If this client dies before that, no file refers to the copy,
and the masters have it deleted.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Callable

from dfs.chunk.checksums import piece_checksums
from dfs.client.chunks.holes import data_map, reported_data_map, runs
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.probes import SILENT, find_silent, probe
from dfs.client.chunks.reader import ChunkReader
from dfs.client.masters.session import ClientSession, PreallocatedChunk
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ChunkChanged, SyncChunk, WriteChunk
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkLocation, MoveAway
from dfs.messages.operations import ReplaceChunk
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

PIECE_BYTES = 1 << 20
FULL_FOR_S = 2.0  # after so long a refusal for lack of space is out of date


class Copies:
    """Copies shared chunks for one file.

    `on_copied` gets the old chunk as it was after its data was read.
    """

    def __init__(
        self,
        shared: Shared,
        locations: ChunkLocations,
        session: ClientSession,
        on_copied: Callable[[ChunkLocation], None],
    ) -> None:
        self._on_copied = on_copied
        self._shared, self._locations, self._session = shared, locations, session
        self._reader = ChunkReader(shared, locations)

    async def replace(
        self, location: ChunkLocation, *, is_last: bool, full: dict[int, None] | None = None
    ) -> bool:
        """Put a copy in the chunk's place; whether that succeeded.

        Only the last attempt raises its Failure. ENOSPC, when no server has space, is always
        raised. `full` collects the servers that have had no space in these attempts.
        """
        target = None
        try:
            target = await self._shared.places.get(self._shared.servers.to_avoid())
            await self._copy(location, target)
        except Failure as failure:
            servers = ", ".join(r.address for r in target.replicas) if target else "any server"
            about = self._locations.about(location.index)
            log.warning("%s: no copy at %s: %s", about, servers, failure.message)
            if is_last or (target is None and not failure.retryable):
                raise
            if target is not None and full is not None and failure.errno == errno.ENOSPC:
                full.update(dict.fromkeys(await self._to_blame(target, failure)))
                await self._until_others_have_space(full, failure)
            return False
        return True

    async def _until_others_have_space(self, full: dict[int, None], failure: Failure) -> None:
        """Wait while the masters free space. Raises the failure if they can free none.

        A server with less space than one piece needs still counts as having some.
        """
        clock = self._shared.env.clock
        asked_at = clock.monotonic()
        try:
            await self._shared.leader.call(MoveAway(0, tuple(full)), Done)
        except Failure as refusal:
            if not refusal.retryable and clock.monotonic() < asked_at + FULL_FOR_S:
                raise failure from refusal
            full.clear()

    async def _copy(self, location: ChunkLocation, target: PreallocatedChunk) -> None:
        chain = tuple(replica.address for replica in target.replicas)
        blocks = 0  # of the copy, whose replicas are made by its first piece
        for first, stop in runs(await self._data_map(location)):
            for at in range(first * BLOCK_BYTES, stop * BLOCK_BYTES, PIECE_BYTES):
                length = min(PIECE_BYTES, stop * BLOCK_BYTES - at)
                data = await self._reader.read(location.index, at, length)
                message = WriteChunk(
                    target.handle,
                    1,
                    location.generation,
                    at,
                    piece_checksums(data, at),
                    chain[1:],
                    create=not blocks,
                    session=self._session.number,
                )
                answer = await self._call(location.handle, target, message, data)
                assert isinstance(answer, ChunkChanged)
                blocks = answer.blocks
        if blocks:
            await self._call(location.handle, target, SyncChunk(target.handle, 1, chain[1:]))
        servers = tuple(replica.server for replica in target.replicas)
        about = self._locations.inode, location.index, location.handle, location.generation
        operation = ReplaceChunk(*about, target.handle, servers, target.wanted, blocks)
        source = await self._present(location)
        await self._locations.change(operation, self._session)
        self._on_copied(source)

    async def _data_map(self, location: ChunkLocation) -> int:
        """Return which blocks have data. An old location must not turn holes into zeros."""
        reported = await reported_data_map(self._shared, location)
        if reported is not None:
            return reported
        await self._locations.refetch(location)
        await self._reader.read(location.index, 0, 1)  # waits until a replica serves
        return await data_map(self._shared, await self._present(location))

    async def _present(self, location: ChunkLocation) -> ChunkLocation:
        """Return the same chunk in the newest version that is known."""
        known = await self._locations.for_read(location.index)
        return known if known is not None and known.handle == location.handle else location

    async def _call(
        self,
        source: int,
        target: PreallocatedChunk,
        message: WriteChunk | SyncChunk,
        *payload: Buffer,
    ) -> object:
        """Send a request along the new chunk's chain. If it fails, other servers are used next.

        `source` is the chunk that is copied.
        """
        limits, servers = self._shared.limits, self._shared.servers
        try:
            for replica in target.replicas:
                if servers.has_failed(replica.server):  # perhaps as the data was read from it
                    await probe(self._shared, source, replica)
            received = await self._shared.pool.call(
                target.replicas[0].address,
                message,
                payload,
                timeout_s=limits.slow_timeout_s,
                silence_s=limits.data_timeout_s,
            )
        except Failure as failure:
            for server in await self._to_blame(target, failure):
                servers.failed_write(server, silent=failure.code in SILENT)
            raise
        for replica in target.replicas:
            servers.took_write(replica.server)
        return received.message

    async def _to_blame(self, target: PreallocatedChunk, failure: Failure) -> tuple[int, ...]:
        """Return the servers that the failure names. If it names none, probe for silent ones."""
        named = tuple(r.server for r in target.replicas if r.address == failure.detail)
        if named or failure.code not in SILENT:
            return named
        silent = await find_silent(self._shared, target.handle, target.replicas)
        return silent or (target.replicas[0].server,)
