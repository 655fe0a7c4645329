"""Lists the files of a data directory with the space that each takes, for `dfs usage`.

The list comes from the file system and not from the server's index, so it lacks no file. It reads
no data: only the checksum table of a replica that is too small to be without holes. Each disk has
one listing at a time, which keeps the names of one subdirectory in memory.
"""

import re
from collections.abc import Iterator
from contextlib import closing
from functools import partial

from chunkserver.disk import format as layout
from chunkserver.disk.block_table import BlockTable
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.encryption import contents_of
from chunkserver.disk.header_index import INDEX_NAME
from chunkserver.disk.headers import read_headers
from chunkserver.disk.store import Store
from dfs.errors import Code, Failure
from dfs.messages.disk_usage import DiskFile, DiskFiles, FileKind, FileSystemUse, ListDiskFiles
from dfs.net.rpc import Handlers, Request
from dfs.rules.chunk import bitmaps
from dfs.runtime import Env

PAGE_FILES = 512
PAGE_S = 0.1
# A replica with data has at least a page for its header, and one of its checksum table.
HEAD_BYTES = 2 * layout.TABLE_OFFSET
_REPLICA = re.compile(r"replicas/[0-9a-f]+/([0-9a-f]{16})")


class DiskListing:
    """The handler of `ListDiskFiles`."""

    def __init__(self, env: Env, store: Store) -> None:
        self._env = env
        self._store = store
        self._listings: dict[str, tuple[int, Iterator[tuple[str, int]]]] = {}  # pages, and the rest

    def handlers(self) -> Handlers:
        return {ListDiskFiles: self._list}

    async def _list(self, request: Request) -> DiskFiles:
        order: ListDiskFiles = request.message
        directory = next((one for one in self._store.directories if one.path == order.disk), None)
        if directory is None or directory.is_missing:
            raise Failure(Code.DISK, "the disk is missing")
        directory.must_be_readable()
        directory.must_not_be_stuck()
        pages, rest = self._listings.pop(order.disk, (0, None))
        if order.after != pages and order.after:
            raise Failure(Code.STALE_VERSION, "its listing was interrupted")
        try:
            work = partial(self._page, directory, rest if order.after else None)
            page, rest = await self._env.run_blocking(work, directory.path)
        except OSError as error:
            raise Failure(Code.DISK, f"it cannot be listed: {error}") from None
        if page.file_system is None:
            self._listings[order.disk] = order.after + 1, rest
        return page

    def _page(
        self, directory: DataDir, rest: Iterator[tuple[str, int]] | None
    ) -> tuple[DiskFiles, Iterator[tuple[str, int]]]:
        """Return the next page, and what follows it. Blocks."""
        rest = rest or self._env.disk.allocated_files(directory.path)
        until = self._env.clock.monotonic() + PAGE_S
        files = []
        for name, allocated_bytes in rest:
            if allocated_bytes:
                files.append(self._described(directory, name, allocated_bytes))
            if len(files) >= PAGE_FILES or self._env.clock.monotonic() > until:
                return DiskFiles(tuple(files)), rest
        return DiskFiles(tuple(files), self._file_system(directory)), rest

    def _file_system(self, directory: DataDir) -> FileSystemUse:
        directory.measure()
        space = self._env.disk.space(directory.path)
        free_bytes = min(space.free_bytes, directory.free_bytes)
        reserve_bytes = space.free_bytes - free_bytes
        return FileSystemUse(space.file_system, space.total_bytes, free_bytes, reserve_bytes)

    def _described(self, directory: DataDir, name: str, allocated_bytes: int) -> DiskFile:
        if replica := _REPLICA.fullmatch(name):
            return self._replica(directory, int(replica[1], 16), allocated_bytes)
        if name.startswith("quarantine/"):
            return DiskFile(FileKind.QUARANTINED, allocated_bytes)
        if name.startswith("arriving/") and name != f"arriving/{INDEX_NAME}":
            return DiskFile(FileKind.ARRIVING, allocated_bytes)
        return DiskFile(FileKind.OTHER, allocated_bytes)

    def _replica(self, directory: DataDir, handle: int, allocated_bytes: int) -> DiskFile:
        try:
            entry = self._store.find(handle)
        except Failure:
            return DiskFile(FileKind.SPARE, allocated_bytes)
        if entry.directory is not directory:
            return DiskFile(FileKind.SPARE, allocated_bytes)
        length_bytes = entry.length_bytes
        room_bytes = max(0, allocated_bytes - HEAD_BYTES)
        holes = _holes(directory, handle, length_bytes) if room_bytes < length_bytes else 0
        written_bytes = length_bytes - bitmaps.bytes_within(holes, length_bytes)
        return DiskFile(
            FileKind.REPLICA,
            allocated_bytes,
            handle,
            length_bytes,
            data_bytes=min(written_bytes, room_bytes),
            holes=layout.pack_bitmap(holes),
        )


def _holes(directory: DataDir, handle: int, length_bytes: int) -> int:
    """Return the blocks of a replica that were never written, or are punched out."""
    table = bytearray(layout.block_count(length_bytes) * layout.ENTRY_BYTES)
    try:
        with closing(directory.open_apart(handle)) as file:
            for header, _ in read_headers(file, directory.path)[:1]:
                contents = contents_of(file, header, directory.keys)
                contents.pread_into(memoryview(table), layout.TABLE_OFFSET)
            written = BlockTable(file, bytes(table)).written
    except OSError, Failure:  # it was just deleted, lacks its key, or is damaged
        return 0
    return bitmaps.touched(0, length_bytes) & ~written
