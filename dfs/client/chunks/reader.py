"""Reading from chunks: any replica may answer, and every byte is verified (C5).

Zeros stand only for holes: chunks never written, and what lies beyond a replica's end or a pending
truncation. Without any good replica the read fails with EIO.

Each block of an overlay is read from the one chunk that its map names. A packed chunk is read like
any other, from servers that are told its recipe. Beneath all that, a range comes from a replica on
this machine, or else from the disk cache, or else from a server.
"""

import errno
import logging
from collections import defaultdict
from contextlib import suppress
from functools import partial

from dfs.client.chunks import overlays
from dfs.client.chunks.fetching import LASTING, ChunkFetcher
from dfs.client.chunks.hedging import ReadKind
from dfs.client.chunks.local_reads import LocalChunks
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.disk_cache.chunks import CachedChunks
from dfs.client.shared import Shared
from dfs.errors import THROTTLED, Code, Failure
from dfs.messages.metadata import ChunkLocation
from dfs.rules.chunk.key_errors import key_problem
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)


class ChunkReader:
    """Reads one file's chunks.

    With `uses_disk_cache` the caller must keep `locations` current under a lease, and call `leave`
    whenever it drops the file's data from memory.
    """

    def __init__(
        self, shared: Shared, locations: ChunkLocations, *, uses_disk_cache: bool = False
    ) -> None:
        self._shared = shared
        self._locations = locations
        self._fetcher = ChunkFetcher(shared, locations)
        # By `Part.number`: for the file's own chunks, for their first bases, and so on.
        self._local: dict[int, LocalChunks] = defaultdict(
            partial(LocalChunks, shared.local_replicas, locations)
        )
        self.is_cached = False  # the last read needed no server: reading ahead would not help
        self._on_disk: CachedChunks | None = None
        if uses_disk_cache and shared.disk_cache:
            self._on_disk = CachedChunks(shared.disk_cache, locations)
        self._has_fetched = False

    @property
    def may_read_at_once(self) -> bool:
        """Whether `read_at_once` is worth trying. With a disk cache it is for the first read."""
        return self.is_cached or (self._on_disk is not None and not self._has_fetched)

    async def read(self, index: int, offset: int, length_bytes: int) -> Buffer:
        """Return exactly that range of a chunk, which must lie within the file. Raises EIO."""
        backoff, lasting = None, 0
        while True:
            location = self._locations.known(index) or await self._locations.for_read(index)
            if location is None:
                return bytes(length_bytes)
            answer = await self._read_once(location, offset, length_bytes)
            if not isinstance(answer, Failure):
                return answer
            backoff = backoff or self._shared.backoff()
            if answer.detail == THROTTLED and self._shared.hard:
                backoff.extend()
            lasting += answer.code in LASTING
            is_new = not backoff.is_over and await self._locations.refetch(location)
            if is_new and (answer.code is Code.NO_REPLICA or self._has_other_form(location)):
                lasting = 0
            if lasting > 1 or (backoff.is_over and not is_new):
                raise self._unreadable(location, offset, length_bytes, answer)
            if not is_new:
                await backoff.wait()

    def _has_other_form(self, old: ChunkLocation) -> bool:
        """Whether the bytes are now in other chunks or packs, not only in other replicas."""
        new = self._locations.known(old.index)
        return new is None or _form(new) != _form(old)

    async def _read_once(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> Buffer | Failure:
        stop = offset + length_bytes
        if location.cut_bytes is not None:
            stop = min(stop, location.cut_bytes)
        elif length_bytes and not location.bases:
            return await self._read_part(offset, stop, 0, location)
        found: list[Buffer] = []
        for part in overlays.parts(location, offset, stop) if offset < stop else ():
            answer = await self._read_part(*part)
            if isinstance(answer, Failure) or len(answer) == length_bytes:
                return answer
            found.append(answer)
        return b"".join(found).ljust(length_bytes, b"\0")

    async def _read_part(
        self, start: int, stop: int, number: int, source: ChunkLocation
    ) -> Buffer | Failure:
        if self._locations.is_fresh(source):
            return bytes(stop - start)
        found = None
        if self.is_cached or self._shared.local_replicas.may_have(source):
            found = await self._read_local(self._local[number], source, start, stop - start)
        if found is None and self._on_disk:
            found = await self._on_disk.read(source, start, stop - start)
        self.is_cached = found is not None
        return await self._fetch(source, start, stop) if found is None else found

    async def _read_local(
        self, local: LocalChunks, source: ChunkLocation, offset: int, length_bytes: int
    ) -> Buffer | None:
        """Read a replica on this machine. If its disk is late, a hedge asks another server."""
        if (found := local.read_at_once(source, offset, length_bytes)) is not None:
            return found

        async def hedge() -> Buffer | None:
            late = local.server_of(source)
            fetched = (
                await self._fetcher.hedge(late, source, offset, length_bytes) if late else None
            )
            return None if fetched is None else fetched.part(offset, length_bytes)

        first = local.load_and_read(source, offset, length_bytes)
        if not local.may_wait(source, length_bytes):
            return await first
        return await self._shared.hedger.race(ReadKind.LOCAL, first, hedge)

    async def _fetch(self, source: ChunkLocation, start: int, stop: int) -> Buffer | Failure:
        self._has_fetched = True
        first, end = start, stop
        if self._on_disk:
            first, end = self._on_disk.range_to_fetch(source, start, stop)
        fetched = await self._fetcher.fetch(source, first, end - first)
        if isinstance(fetched, Failure):
            return fetched
        if self._on_disk:
            self._on_disk.store(source, fetched.offset, fetched.data, fetched.checksums)
        return fetched.part(start, stop - start)

    def read_at_once(self, index: int, offset: int, length_bytes: int) -> Buffer | None:
        """Like `read`, if a file on this machine has all of the range in the page cache."""
        location, number = self._locations.known(index), 0
        if location is None:
            return None
        if location.cut_bytes is not None and location.cut_bytes < offset + length_bytes:
            return None
        if location.bases:
            parts = overlays.parts(location, offset, offset + length_bytes)
            if len(parts) != 1:
                return None
            _, _, number, location = parts[0]
        found = None
        if number in self._local:
            found = self._local[number].read_at_once(location, offset, length_bytes)
        if found is None and self._on_disk:
            found = self._on_disk.read_at_once(location, offset, length_bytes)
            self.is_cached = self.is_cached or found is not None
        return found

    async def load(self, index: int, offset: int, length_bytes: int) -> None:
        """Prepare files on this machine for reads of that range. This is a hint."""
        with suppress(Failure):  # a read of the range will meet it, too
            location = await self._locations.for_read(index)
            parts = overlays.parts(location, offset, offset + length_bytes) if location else []
            for start, stop, number, source in parts:
                if self._locations.is_fresh(source):
                    continue
                is_local = await self._local[number].load(source, start, stop - start)
                if self._on_disk and not is_local:
                    await self._on_disk.load(source, start, stop - start)

    def leave(self) -> None:
        """Close the files of replicas on this machine. They are opened again when needed."""
        for chunks in self._local.values():
            chunks.invalidate()
        if self._on_disk:
            self._on_disk.invalidate()

    def _unreadable(
        self, location: ChunkLocation, offset: int, length_bytes: int, last: Failure
    ) -> Failure:
        text = (
            f"inode {self._locations.inode}: chunk {location.index} ({location.handle:x}) is"
            f" unreadable at [{offset}, {offset + length_bytes}): {last.message}"
        )
        log.error("%s: %s", self._shared.env.name, text, extra=self._locations.extra(location))
        # A write that needs these bytes waits for a rate limit or a key, and so may a mirror.
        detail = THROTTLED if last.detail == THROTTLED else key_problem(last)
        return Failure(last.code, text, errno=errno.EIO, detail=detail)


def _form(location: ChunkLocation) -> list[tuple[int, tuple[int, int] | None]]:
    return [(source.handle, source.recipe) for source, _ in overlays.sources(location)]
