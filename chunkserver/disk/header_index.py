"""One file with the headers of a disk's replicas at rest, so that a start need not read each.

A start lists the names in DIR/replicas, and reads only those headers that have no record here.

    DIR/arriving/0    slots of 64 bytes, padded with zeros. The first has "dfsindex 1" and a
                      newline. Each other one is free, or has a record: handle, version, generation
                      and length, then the xxh3_64 of the directory's identity and those fields.
                      All are 8 bytes, big-endian.

Invariant: if a valid record and its replica's file both exist, now or after a power loss, then the
file's header is SETTLED, has no intent, and agrees with the record. These rules keep it:

1. A record is written only after the header is durable, and only if no header was written since.
   The writer holds the chunk's turn, so none is written meanwhile (`indexing`).
2. A record is erased durably before the replica gets another header, and before another file gets
   its name (`erase`). Every change of a replica at rest begins with a header (`replica`).
3. A start syncs the file, and then reads it from the disk itself. A killed process may have left
   an erasure only in the page cache.
4. Releases 0.3 to 0.13 would break rule 2. But before they change any replica, they durably
   delete each file in DIR/arriving that is no replica. That is why the index is there, under a name
   that they take for a handle. Such a release may be started on the disk by mistake.

A missing record only costs a seek. So a damaged slot counts as free, and a file that cannot be used
is deleted, also if it has an unknown format. A slot lies within one sector, and is reused only when
it is durably free. A snapshot of a disk is like a disk after a power loss; `epochs` judges its age.

Files may also be replaced behind the server's back. So the first opening of a replica compares its
header with the record, before any data is served (`entries`). A start compares a sample, so that it
still notices a disk on which many files were damaged.

Threads: calls for one handle need its turn, except `note_removed`. One `add` runs at a time.
"""

import logging
import struct
from collections.abc import Callable, Iterable
from contextlib import closing, suppress

from chunkserver.disk import sectors
from chunkserver.disk.format import Header
from dfs.messages.chunks import ReplicaState
from dfs.rules.chunk.checksums import checksum
from dfs.runtime import Env, File
from dfs.runtime.disk_errors import Cause, cause_of

log = logging.getLogger(__name__)

INDEX_NAME = "0"
SLOT_BYTES = 64
_SAMPLES = 32  # records that a start compares with their files
_LEAST_STRIDE = 16  # between them, in a small index
_FIRST_SLOT = b"dfsindex 1\n".ljust(SLOT_BYTES, b"\0")
_FREE_SLOT = bytes(SLOT_BYTES)
_FIELDS = struct.Struct(">QQQQ")
_SLOT = struct.Struct(">32sQ24x")  # the fields, and their checksum


class HeaderIndex:
    """The index of one data directory. Methods that use the file block, and raise OSError."""

    def __init__(self, env: Env, data_directory: str) -> None:
        self._env = env
        self._directory = f"{data_directory}/arriving"
        self.path = f"{self._directory}/{INDEX_NAME}"
        self._identity = b""
        self._offsets: dict[int, int] = {}  # by handle: all slots that may have a record
        self._free_offsets: list[int] = []
        self._end = SLOT_BYTES
        self.is_given_up = False  # until the next start; an erasure then deletes the whole file
        self.pending: dict[int, Header] = {}  # the headers of replicas at rest without a record
        self.obsolete: dict[int, None] = {}  # handles that have a record, but no file

    def __contains__(self, handle: int) -> bool:
        return handle in self._offsets

    @property
    def has_records(self) -> bool:
        return bool(self._offsets)

    # -- starting

    def load(self, identity: str, agrees: Callable[[Header], bool]) -> dict[int, Header]:
        """Return the records by handle. After an OSError no replica may be changed.

        `agrees` compares a record with its replica's file.
        """
        self._identity = identity.encode()
        disk = self._env.disk
        if not disk.exists(self._directory):
            return {}
        headers: dict[int, Header] = {}
        if INDEX_NAME in disk.list_directory(self._directory):
            try:
                headers = self._parse(self._read(), agrees)
            except (OSError, ValueError) as error:
                log.info("%s: the index %s is made anew: %s", self._env.name, self.path, error)
                disk.unlink(self.path)
        disk.sync_directory(self._directory)  # also if a killed process has deleted it
        return headers

    def _read(self) -> bytes:
        with closing(self._env.disk.open(self.path, write=True)) as file:
            sectors.datasync(file)
            file.forget(0, file.size())
            return sectors.read_start(file, 0, file.size())

    def _parse(self, content: bytes, agrees: Callable[[Header], bool]) -> dict[int, Header]:
        if not content.startswith(_FIRST_SLOT) or len(content) % SLOT_BYTES:
            raise ValueError("it is incomplete, or of another format")
        headers: dict[int, Header] = {}
        offsets: dict[int, int] = {}
        free_offsets = []
        for offset in range(SLOT_BYTES, len(content), SLOT_BYTES):
            fields, expected = _SLOT.unpack_from(content, offset)
            if checksum(self._identity + fields) != expected:
                free_offsets.append(offset)
                continue
            header = Header(0, *_FIELDS.unpack(fields))
            if header.handle in headers:
                raise ValueError(f"it has two records of replica {header.handle:x}")
            headers[header.handle] = header
            offsets[header.handle] = offset
        stride = max(_LEAST_STRIDE, len(headers) // _SAMPLES)
        if not all(map(agrees, list(headers.values())[stride - 1 :: stride])):
            raise ValueError("replicas were changed from outside")
        self._offsets = offsets
        self._free_offsets = free_offsets
        self._end = len(content)
        return headers

    # -- following the replicas

    def offer(self, header: Header) -> None:
        """Note a replica's present header, which need not be durable. This does not block."""
        is_at_rest = not (header.intent or header.cutting)
        if is_at_rest and header.state is ReplicaState.SETTLED and header.handle not in self:
            self.pending[header.handle] = header

    def note_removed(self, handle: int) -> None:
        """Note that a replica's file is gone. Its record does no harm, and is erased later."""
        self.pending.pop(handle, None)
        if handle in self:
            self.obsolete[handle] = None

    def erase(self, handle: int) -> None:
        """Durably forget a header that is about to change. Blocks only if it has a record."""
        self.pending.pop(handle, None)
        if handle in self._offsets:
            self.erase_records([handle])

    def erase_records(self, handles: list[int]) -> None:
        try:
            with closing(self._env.disk.open(self.path, write=True)) as file:
                end = file.size()  # a full disk may have refused the last record
                for handle in handles:
                    if self._offsets[handle] < end:
                        self._write_slot(file, _FREE_SLOT, self._offsets[handle])
                sectors.datasync(file)
        except FileNotFoundError:  # somebody has deleted the index
            self.is_given_up = True
        if self.is_given_up:
            with suppress(FileNotFoundError):
                self._env.disk.unlink(self.path)
            self._env.disk.sync_directory(self._directory)
        for handle in handles:
            self.obsolete.pop(handle, None)
            self._free_offsets.append(self._offsets.pop(handle))

    def _write_slot(self, file: File, content: bytes, offset: int) -> None:
        """The kernel reads the page first. A bad sector there must not fail the whole disk."""
        if self.is_given_up:
            return
        try:
            file.pwrite([content], offset)
        except OSError as error:
            if cause_of(error) is not Cause.IO_ERROR:
                raise
            log.info("%s: the index %s is given up: %s", self._env.name, self.path, error)
            self.is_given_up = True

    # -- adding records

    def create_file(self) -> None:
        """Create the file, unless it exists."""
        disk = self._env.disk
        disk.make_directory(self._directory)
        with closing(disk.open(self.path, write=True, create=True)) as file:
            self._write_slot(file, _FIRST_SLOT, 0)
        disk.sync_directory(self._directory)

    def add(self, durable: Iterable[Header]) -> None:
        """Write records for those of these headers that are still pending."""
        with closing(self._env.disk.open(self.path, write=True)) as file:
            for header in durable:
                if self.pending.get(header.handle) is header:
                    self.pending.pop(header.handle, None)
                    offset = self._offsets[header.handle] = self._take_slot()
                    self._write_slot(file, self._pack(header), offset)

    def sync(self) -> None:
        with closing(self._env.disk.open(self.path, write=True)) as file:
            sectors.datasync(file)

    def _take_slot(self) -> int:
        if self._free_offsets:
            return self._free_offsets.pop()
        self._end += SLOT_BYTES
        return self._end - SLOT_BYTES

    def _pack(self, header: Header) -> bytes:
        fields = _FIELDS.pack(header.handle, header.version, header.generation, header.length_bytes)
        return _SLOT.pack(fields, checksum(self._identity + fields))
