"""Ends the write access of credentials to the files in the trash.

A removed file loses its tag when the reaper keeps it, and so gets no new write tokens. If it stays
open, the trash gets a clone instead (`master.state.trash.detached_files`). In both cases
chunkservers then refuse the old tokens. The table of orphans is the queue of this work, so a new
leader goes on with it.

No removal waits for this. What a client can write in the seconds until then, it could also have
written just before the removal.
"""

import logging
import struct
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress

import trio

from dfs.errors import Code, Failure
from dfs.messages.credentials import EndWrites
from dfs.rules.namespace import extents
from master.chunks.servers import Chunkservers
from master.leases.dry_run import dry_run
from master.leases.leases import Leases
from master.shared import Shared
from master.state import queries, snapshots, trash
from master.state.trash.detached_files import DetachFile, can_detach
from master.state.volumes import credentials, volume_rows

log = logging.getLogger(__name__)

CHUNKS_AT_ONCE = 1024
ORDER_S = 10.0  # for a chunkserver that sends heartbeats, but does not answer
_UNREADABLE = (Failure, struct.error)  # fsck reports such rows, and other files must not wait

HandlesByServer = dict[int, list[int]]


class RemovedFiles:
    """The reaper calls `protect_open` in each pass, and keeps files within `ending_writes`."""

    def __init__(self, shared: Shared, leases: Leases, chunkservers: Chunkservers) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._leases = leases
        self._chunkservers = chunkservers
        self._protected: set[int] = set()  # open orphans whose tokens have ended
        self._busy_volumes: set[int] = set()

    def protect_open(self, nursery: trio.Nursery, orphans: Sequence[int]) -> None:
        """Begin the work on these open orphans. A slow client delays only its own volume."""
        self._protected.intersection_update(orphans)
        due = defaultdict[int, list[int]](list)
        for inode, volume in self._in_trash_of_volumes(orphans):
            with suppress(*_UNREADABLE):
                if inode not in self._protected or can_detach(self._tables, inode):
                    due[volume].append(inode)
        for volume, inodes in due.items():
            if volume not in self._busy_volumes:
                self._busy_volumes.add(volume)
                nursery.start_soon(self._protect, volume, inodes[: self._shared.limits.reap_batch])

    async def _protect(self, volume: int, inodes: list[int]) -> None:
        try:
            if credentials.has_writers(self._tables, volume):
                await self._detach([inode for inode in inodes if can_detach(self._tables, inode)])
                await self._end_writes(await self._unfrozen_chunks(inodes))
                self._protected.update(inodes)
        except _UNREADABLE as error:
            log.info(
                "open files in the trash of volume %d stay writable for now: %s", volume, error
            )
        finally:
            self._busy_volumes.remove(volume)

    async def _detach(self, inodes: list[int]) -> None:
        """The clones are new orphans, so a later pass of the reaper ends their tokens."""
        await self._leases.until_reported()
        self._leases.occupy(inodes)
        try:
            await self._leases.clear(inodes)
            for inode in inodes:
                dry_run(self._tables, DetachFile(inode), self._shared.raft.clock.now_ns())
                await self._leases.submit(DetachFile(inode), (inode,)).wait()
        finally:
            self._leases.release(inodes)

    @asynccontextmanager
    async def ending_writes(self, orphans: Sequence[int]) -> AsyncIterator[None]:
        """End the tokens of the files that the body keeps in the trash. Raises TIMEOUT.

        That is done before it, since a new leader would not know of these files afterwards. It is
        repeated for the tokens that were issued meanwhile.
        """
        handles = await self._unfrozen_chunks(orphans)
        await self._end_writes(handles)
        yield
        await self._end_writes(handles)

    def _in_trash_of_volumes(self, orphans: Iterable[int]) -> Iterator[tuple[int, int]]:
        """Yield those that the trash of a volume has, each with that volume."""
        tables = self._tables
        if not volume_rows.exist(tables):
            return
        for inode in orphans:
            volume = 0
            with suppress(*_UNREADABLE):
                if trash.leads_to(tables, inode):
                    volume = volume_rows.nearest(tables, volume_rows.tag_of(tables, inode))
            if volume:
                yield inode, volume

    async def _unfrozen_chunks(self, orphans: Sequence[int]) -> HandlesByServer:
        found: HandlesByServer = defaultdict(list)
        for inode, _ in self._in_trash_of_volumes(orphans):
            with suppress(*_UNREADABLE):
                first = 0
                while page := extents.some(self._tables, inode, first, CHUNKS_AT_ONCE):
                    self._add_unfrozen(found, (extent.handle for _, extent in page))
                    first = page[-1][0] + 1
                    await trio.lowlevel.checkpoint()
        return found

    def _add_unfrozen(self, found: HandlesByServer, handles: Iterable[int]) -> None:
        frontier = snapshots.catalog(self._tables).frontier
        for handle in handles:
            if handle >= frontier and (chunk := queries.chunk_by_handle(self._tables, handle)):
                for server in chunk.servers:
                    found[server].append(handle)

    async def _end_writes(self, handles: HandlesByServer) -> None:
        if not handles:
            return
        with self._shared.env.clock.move_on_after(ORDER_S) as scope:
            async with trio.open_nursery() as nursery:
                for server, some in handles.items():
                    nursery.start_soon(self._end_writes_at, server, some)
        if scope.cancelled_caught:
            raise Failure(Code.TIMEOUT, "a chunkserver has not ended the writes to removed files")

    async def _end_writes_at(self, server: int, handles: list[int]) -> None:
        for first in range(0, len(handles), CHUNKS_AT_ONCE):
            page = tuple(handles[first : first + CHUNKS_AT_ONCE])
            order = EndWrites(page, self._shared.raft.clock.now_ns())
            await self._chunkservers.fence_at(server, order)
