"""One count of all disks and outside buckets.

A disk counts completely or not at all. The leader works on one page of one disk at a time, and then
pauses for as long as that took. A disk rests for as long as it needed for its page.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

import trio
from msgspec.structs import replace

from dfs.admin.disk_usage import distinct, merged
from dfs.errors import Code, Failure
from dfs.messages.cluster import DiskReport
from dfs.messages.disk_usage import (
    Amount,
    DiskFile,
    DiskFiles,
    DiskUsage,
    FileKind,
    FileSystemUse,
    ListDiskFiles,
)
from dfs.messages.packs import BodyPage, ListBodies
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.bodies import LABEL_BYTES
from dfs.rules.chunk.handles import is_of_pack
from dfs.rules.namespace.records import key2
from dfs.tasks.parallel import for_each
from master.chunks.servers import Chunkservers
from master.packs import walks
from master.shared import Shared
from master.state import queries
from master.state.packs import pack_rows, storage_classes
from master.tables import DELETIONS
from master.usage.disks.claims import Claims
from master.usage.disks.kinds import Kind, divided
from master.usage.disks.packs import ORDER_TIMEOUT_S, PackWeights

DISKS_AT_ONCE = 16
FILE_SYSTEMS_MAX = 1024  # in a result; further ones are added up
UNCOUNTED_MAX = 100  # that a result names
_WHOLE_FILES = {
    FileKind.SPARE: Kind.DELETIONS,
    FileKind.ARRIVING: Kind.UNFINISHED,
    FileKind.QUARANTINED: Kind.QUARANTINE,
}


class _PackPart(NamedTuple):
    """The bytes that one copy or piece has of a pack's body."""

    pack: int
    size_bytes: int


class Count:
    """`files` is the number of files that `run` has seen so far."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._clock = shared.env.clock
        self._chunkservers = chunkservers
        self._claims = Claims(shared)
        self._packs = PackWeights(shared, chunkservers, self._claims)
        self._turn = trio.StrictFIFOLock()
        self._on_disks = Counter[Kind]()
        self._in_buckets = Counter[Kind]()
        self._file_systems: list[FileSystemUse] = []
        self._uncounted: list[str] = []
        self.files = 0

    async def run(self) -> DiskUsage:
        began_ns = self._shared.raft.clock.now_ns()
        await self._claims.gather()
        await for_each(self._disks(), self._count_disk, at_once=DISKS_AT_ONCE)
        await self._count_buckets()
        file_systems = distinct(self._file_systems)
        if rest := file_systems[FILE_SYSTEMS_MAX:]:
            file_systems[FILE_SYSTEMS_MAX:] = [merged(rest)]
        uncounted = sorted(self._uncounted)
        if more := uncounted[UNCOUNTED_MAX:]:
            uncounted[UNCOUNTED_MAX:] = [f"{len(more)} more"]
        return DiskUsage(
            began_ns,
            self._shared.raft.clock.now_ns(),
            amounts=tuple(Amount(*k.value, self._on_disks[k], self._in_buckets[k]) for k in Kind),
            file_systems=tuple(file_systems),
            uncounted=tuple(uncounted),
            estimated=self._claims.rounded + self._packs.estimated,
        )

    # -- disks

    def _disks(self) -> Iterator[tuple[int, DiskReport]]:
        for server, _, _ in queries.servers(self._tables):
            live = self._chunkservers.connected(server)
            if live is None:
                self._uncounted.append(f"chunkserver {server}: it is not connected")
            elif not all(disk.is_listable for disk in live.disks):
                self._uncounted.append(f"chunkserver {server}: it runs dfs {live.release.version}")
            else:
                yield from ((server, disk) for disk in live.disks)

    async def _count_disk(self, place: tuple[int, DiskReport]) -> None:
        server, disk = place
        found = Counter[Kind]()
        try:
            file_system = await self._list(server, disk.path, found)
        except Failure as failure:
            self._uncounted.append(f"{disk.path} of chunkserver {server}: {failure.message}")
        else:
            self._on_disks.update(found)
            self._file_systems.append(replace(file_system, held_bytes=found.total()))

    async def _list(self, server: int, disk: str, found: Counter[Kind]) -> FileSystemUse:
        pages = 0
        while True:
            began = self._clock.monotonic()
            page: DiskFiles = await self._chunkservers.order(
                server, ListDiskFiles(disk, after=pages), timeout_s=ORDER_TIMEOUT_S
            )
            listing_s = self._clock.monotonic() - began
            await self._add_page(server, page.files, found)
            if page.file_system is not None:
                return page.file_system
            pages += 1
            await self._clock.sleep(listing_s)

    async def _add_page(self, server: int, files: Sequence[DiskFile], found: Counter[Kind]) -> None:
        async with self._turn:
            began = self._clock.monotonic()
            parts = [part for file in files if (part := self._add_file(server, file, found))]
            await self._clock.sleep(self._clock.monotonic() - began)
            for part in parts:
                found.update(divided(part.size_bytes, await self._packs.of(part.pack)))
        self.files += len(files)

    def _add_file(self, server: int, file: DiskFile, found: Counter[Kind]) -> _PackPart | None:
        """Add the file's bytes, apart from those of a pack, which it returns."""
        if file.kind != FileKind.REPLICA:
            whole = next((k for of, k in _WHOLE_FILES.items() if of == file.kind), Kind.OTHER_FILES)
            found[whole] += file.allocated_bytes
            return None
        chunk = queries.readable_chunk(self._tables, file.handle)
        if chunk is None or server not in chunk.servers:
            found[self._kind_of_stray(server, file.handle)] += file.allocated_bytes
            return None
        if is_of_pack(file.handle):
            body_bytes = max(0, file.data_bytes - LABEL_BYTES)
            found[Kind.HEADERS] += file.allocated_bytes - body_bytes
            return _PackPart(chunk.inode, body_bytes)
        found[Kind.HEADERS] += file.allocated_bytes - file.data_bytes
        if file.data_bytes:
            found.update(divided(file.data_bytes, self._weights_of_blocks(file)))
        return None

    def _kind_of_stray(self, server: int, handle: int) -> Kind:
        """Judge a replica that belongs to no chunk. A job notes its results for deletion first."""
        is_noted = self._tables.get(DELETIONS, key2(server, handle)) is not None
        is_coming = self._chunkservers.notes.is_copying(server, handle)
        return Kind.DELETIONS if is_noted and not is_coming else Kind.UNFINISHED

    def _weights_of_blocks(self, file: DiskFile) -> dict[Kind, int]:
        left = bitmaps.ALL_BLOCKS & ~bitmaps.decode(file.holes)
        weights = {}
        for kind, blocks in self._claims.on(file.handle).items():
            weights[kind] = bitmaps.bytes_within(left & blocks, file.length_bytes)
            left &= ~blocks
        weights[Kind.DEAD_BLOCKS] = bitmaps.bytes_within(left, file.length_bytes)
        return weights

    # -- outside buckets

    async def _count_buckets(self) -> None:
        async def visit(value: bytes) -> None:
            body = storage_classes.decode_row(pack_rows.Pack, value).body
            if body.bucket:
                self._in_buckets.update(divided(body.length_bytes, await self._packs.of(body.pack)))
                self._in_buckets[Kind.HEADERS] += LABEL_BYTES

        await walks.walk(self._shared.env, partial(pack_rows.after, self._tables), visit)
        bucket = ""
        while bucket := pack_rows.next_bucket(self._tables, bucket):
            try:
                self._in_buckets[Kind.DELETIONS] += await self._unneeded_bytes(bucket)
            except Failure as failure:
                self._uncounted.append(f"old packs in bucket {bucket}: {failure.message}")

    async def _unneeded_bytes(self, bucket: str) -> int:
        """Return the size of the objects that are noted for deletion. Only the bucket knows it."""
        able = [live for live in self._chunkservers.alive() if not live.bucket_problem(bucket)]
        if not able:
            raise Failure(Code.UNAVAILABLE, "no chunkserver reaches it")
        found_bytes, token = 0, ""
        while True:
            page: BodyPage = await self._chunkservers.order(
                able[0].id, ListBodies(bucket, token), timeout_s=ORDER_TIMEOUT_S
            )
            labels = ((number, LABEL_BYTES) for number in page.labels)
            for number, size_bytes in (*zip(page.bodies, page.sizes, strict=False), *labels):
                if pack_rows.is_unneeded(self._tables, bucket, number):
                    found_bytes += size_bytes
            if not (token := page.token):
                return found_bytes
