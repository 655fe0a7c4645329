"""Reading from chunks: any replica may answer, and every byte is verified (C5).

Zeros stand only for holes: chunks never written, and what lies beyond a replica's end or a pending
truncation. Without any good replica the read fails with EIO.

Each block of an overlay is read from the one chunk that its map names. A packed chunk is read like
any other, from servers that are told its recipe.
"""

from __future__ import annotations

import errno
import logging
from collections import defaultdict
from contextlib import suppress
from functools import partial

from dfs.client.chunks import overlays
from dfs.client.chunks.fetching import LASTING, ChunkFetcher
from dfs.client.chunks.local_reads import LocalChunks
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.metadata import ChunkLocation
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)


class ChunkReader:
    """Reads one file's chunks."""

    def __init__(self, shared: Shared, locations: ChunkLocations) -> None:
        self._shared = shared
        self._locations = locations
        self._fetcher = ChunkFetcher(shared, locations)
        # By `Part.number`: for the file's own chunks, for their first bases, and so on.
        self._local = defaultdict[int, LocalChunks](
            partial(LocalChunks, shared.local_replicas, locations)
        )
        self.is_cached = False  # the last read needed no server: reading ahead would not help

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
            found = await self._local[number].read(source, start, stop - start)
        self.is_cached = found is not None
        if found is not None:
            return found
        fetched = await self._fetcher.fetch(source, start, stop - start)
        return fetched if isinstance(fetched, Failure) else fetched.part(start, stop - start)

    def read_at_once(self, index: int, offset: int, length_bytes: int) -> Buffer | None:
        """Like `read`, if a file on this machine has all of the range in the page cache."""
        location, number = self._locations.known(index), 0
        if location is None or location.cut_bytes is not None:
            return None
        if location.bases:
            parts = overlays.parts(location, offset, offset + length_bytes)
            if len(parts) != 1:
                return None
            _, _, number, location = parts[0]
        return self._local[number].read_at_once(location, offset, length_bytes)

    async def load(self, index: int, offset: int, length_bytes: int) -> None:
        """Prepare replicas on this machine for reads of that range. This is a hint."""
        with suppress(Failure):  # a read of the range will meet it, too
            location = await self._locations.for_read(index)
            parts = overlays.parts(location, offset, offset + length_bytes) if location else []
            for start, stop, number, source in parts:
                if not self._locations.is_fresh(source):
                    await self._local[number].load(source, start, stop - start)

    def leave(self) -> None:
        """Close the files of replicas on this machine. They are opened again when needed."""
        for chunks in self._local.values():
            chunks.invalidate()

    def _unreadable(
        self, location: ChunkLocation, offset: int, length_bytes: int, last: Failure
    ) -> Failure:
        text = (
            f"inode {self._locations.inode}: chunk {location.index} ({location.handle:x}) is"
            f" unreadable at [{offset}, {offset + length_bytes}): {last.message}"
        )
        log.error("%s: %s", self._shared.env.name, text, extra=self._locations.extra(location))
        return Failure(last.code, text, errno=errno.EIO)


def _form(location: ChunkLocation) -> list[tuple[int, tuple[int, int] | None]]:
    return [(source.handle, source.recipe) for source, _ in overlays.sources(location)]
