"""Converts one data directory of a chunkserver: changes its replicas' headers in place.

    DIR/identity.json            has the format `HALF` while the headers are changed. No version
                                 accepts that, so no server starts on a half converted directory
    DIR/headers.before-upgrade   the old headers: "dfsheaders 1\\n", then for each replica # handle,
                                 u32 length, the zlib of its first 1536 bytes; at the end 12 zeros
                                 and the xxh3_64 of all before. The first record has handle 0 and
                                 the content of DIR/epoch

The order of steps, each durable before the next: HALF, the saved headers, the new headers, no HALF.
Rollback: HALF, the old headers, no saved ones, no HALF. So whatever a crash leaves, with HALF and
saved headers these are the old ones; with HALF alone nothing is changed; without HALF the directory
is wholly old or wholly new.

Servers of this version count in DIR/epoch how often they have used the directory, and masters
recognize old copies of a disk by it. So that file survives a rollback: the directory may be
converted again under the same masters. The old version ignores it.
"""

import errno
import json
import re
import struct
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing

from dfs.errors import Code, Failure
from dfs.migrate import headers
from dfs.migrate.headers import HEADER_BYTES, SLOT_BYTES
from dfs.rules.chunk.checksums import checksum
from dfs.runtime import Env, File

IDENTITY, KEPT = "identity.json", "headers.before-upgrade"
HALF = "half converted, run `dfs upgrade` again"

_MAGIC = b"dfsheaders 1\n"
_SAVED = struct.Struct(">QI")
_DIGEST = struct.Struct(">Q")
_WHOLE, _HALF = b'"format": 1,', b'"format": "%s",' % HALF.encode()
_EPOCH = 0  # no replica has this handle
_REPLICA = re.compile("[0-9a-f]{16}")
_REPORT_REPLICAS = 1000

Progress = Callable[[str], None]


class ChunkserverDirectory:
    """One data directory, which nobody else uses."""

    def __init__(self, env: Env, path: str) -> None:
        self.path, self._disk = path, env.disk
        self._kept = f"{path}/{KEPT}"

    # -- what is there

    def is_old(self) -> bool:
        """Whether the replicas have old headers, or some may have. Changes nothing."""
        return self._is_half() or self._has_old_replicas() is True

    def is_to_convert(self) -> bool:
        """Whether it is old, or has no replicas yet: it must allow a rollback like the others."""
        is_empty = self._has_old_replicas() is None and not self._disk.exists(self._kept)
        return self.is_old() or is_empty

    def _has_old_replicas(self) -> bool | None:
        """None if there is no replica with a valid header."""
        for path in self._replicas():
            header = self._header(path)
            if headers.is_old(header) or headers.is_new(header):
                return headers.is_old(header)
        return None

    def can_go_back(self) -> bool:
        return self._is_half() or self._disk.exists(self._kept)

    def is_used(self) -> bool:
        """Whether a server of this version has served the new replicas."""
        return any(h == _EPOCH and old != self._epoch() for h, old in self._records())

    def check(self) -> None:
        """Raise Failure if the directory cannot be converted."""
        identity = self._disk.read_file(f"{self.path}/{IDENTITY}")
        if identity.count(_WHOLE) + identity.count(_HALF) != 1:
            raise Failure(Code.CONFIG, f"{self.path}/{IDENTITY} is not as dfs writes it")

    def changed(self) -> int:
        """How many of the old replicas were changed since they were converted."""
        if self._is_half() or not self._disk.exists(self._kept):
            return 0
        found = ((self._header(self._at(handle)), old) for handle, old in self._saved())
        return sum(header not in (b"", headers.convert(old)) for header, old in found)

    # -- conversion and rollback

    def convert(self, report: Progress) -> str:
        """Give all replicas new headers. Returns what was done."""
        self._mark(_WHOLE, _HALF)
        replicas = list(self._replicas())
        if not self._disk.exists(self._kept):
            self._save(replicas)
        for count, path in enumerate(replicas, 1):
            self._write(path, headers.convert(self._header(path)))
            if count % _REPORT_REPLICAS == 0:
                report(f"{self.path}: {count} of {len(replicas)} replicas")
        self._mark(_HALF, _WHOLE)
        return f"{len(replicas)} replicas"

    def undo(self) -> None:
        """Give all replicas their old headers, and new ones an old format."""
        self._mark(_WHOLE, _HALF)
        if self._disk.exists(self._kept):
            for handle, old in self._saved():
                if self._disk.exists(self._at(handle)):
                    self._write(self._at(handle), old)
        for path in self._replicas():
            self._write(path, headers.revert(self._header(path)))
        if self._disk.exists(self._kept):
            self.finish()
        self._mark(_HALF, _WHOLE)

    def finish(self) -> None:
        """Delete the old headers."""
        self._disk.unlink(self._kept)
        self._disk.sync_directory(self.path)

    # -- the identity

    def _is_half(self) -> bool:
        return _HALF in self._disk.read_file(f"{self.path}/{IDENTITY}")

    def _mark(self, before: bytes, after: bytes) -> None:
        path = f"{self.path}/{IDENTITY}"
        identity = self._disk.read_file(path)
        if before in identity:
            self._disk.write_file(path, identity.replace(before, after))

    # -- headers

    def _replicas(self) -> Iterator[str]:
        top = f"{self.path}/replicas"
        for directory in self._disk.list_directory(top) if self._disk.exists(top) else ():
            for name in self._disk.list_directory(f"{top}/{directory}"):
                if _REPLICA.fullmatch(name):
                    yield f"{top}/{directory}/{name}"

    def _at(self, handle: int) -> str:
        return f"{self.path}/replicas/{handle >> 12:x}/{handle:016x}"

    def _header(self, path: str) -> bytes:
        """The first bytes of a replica; none where there is no such file.

        None either where the disk cannot read them. That replica stays as it is. A server reports
        it, and its chunk is copied from others.
        """
        if not self._disk.exists(path):
            return b""
        file = self._disk.open(path)
        try:
            return _start_of(file)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return b""
        finally:
            file.close()

    def _save(self, replicas: list[str]) -> None:
        packed = zlib.compress(self._epoch())
        saved = bytearray(_MAGIC + _SAVED.pack(_EPOCH, len(packed)) + packed)
        for path in replicas:
            handle = int(path.rpartition("/")[2], 16)
            packed = zlib.compress(self._header(path))
            saved += _SAVED.pack(handle, len(packed)) + packed
        saved += bytes(_SAVED.size)
        self._disk.write_file(self._kept, bytes(saved) + _DIGEST.pack(checksum(saved)))

    def _epoch(self) -> bytes:
        path = f"{self.path}/epoch"
        return self._disk.read_file(path) if self._disk.exists(path) else b""

    def _saved(self) -> Iterator[tuple[int, bytes]]:
        """Each replica's handle and its old header. Raises Failure if they are damaged."""
        return ((handle, old) for handle, old in self._records() if handle != _EPOCH)

    def _records(self) -> Iterator[tuple[int, bytes]]:
        content = memoryview(self._disk.read_file(self._kept))
        end = len(content) - _DIGEST.size
        if end < 0 or _DIGEST.pack(checksum(content[:end])) != content[end:]:
            raise Failure(Code.DISK, f"{self._kept} is damaged")
        at = len(_MAGIC)
        while at < end - _SAVED.size:
            handle, length = _SAVED.unpack_from(content, at)
            at += _SAVED.size + length
            yield handle, zlib.decompress(content[at - length : at])

    def _write(self, path: str, header: bytes) -> None:
        """Write the slots that differ. Each lies in a sector of its own."""
        if not header:
            return
        with closing(self._disk.open(path, write=True)) as file:
            found = _start_of(file)
            for at in range(0, len(header), SLOT_BYTES):
                if found[at : at + SLOT_BYTES] != header[at : at + SLOT_BYTES]:
                    file.pwrite([header[at : at + SLOT_BYTES]], at)
            file.datasync()


def _start_of(file: File) -> bytes:
    header = bytearray(HEADER_BYTES)
    return bytes(header[: file.pread_into(memoryview(header), 0)])


def is_identity(content: bytes) -> bool:
    """Whether that is the identity.json of a chunkserver's data directory."""
    try:
        return bool(json.loads(content)["magic"] == "dfs chunkserver data directory")
    except ValueError, KeyError, TypeError:
        return False
