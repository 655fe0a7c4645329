"""The directory in which the processes of one mount leave what the next one needs.

    mount.json   a `Wanted`, from whoever has mounted
    lock         is locked while a process serves the mount
    init         the kernel's first request, which it sends only once
    facts        see `Facts`
    *.writes     see `journal`
    synced       everything here is durable, so it counts after a reboot, too

Nothing else is synced: the files have to outlast a process, not the machine.
"""

import fcntl
import logging
import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from dfs.errors import unknown_format

log = logging.getLogger(__name__)

WANTED, LOCK, INIT, FACTS, SYNCED = "mount.json", "lock", "init", "facts", "synced"
FORMAT = "dfs-mount 1"
SPARE_RECORDS = 20_000
_MAGIC, _LENGTH = b"DFSFACT\1", struct.Struct(">I")

Key = tuple[str | int | bytes, ...]


class Wanted(msgspec.Struct, frozen=True):
    """The directory `path`, with that inode, is mounted at `mountpoint` since the boot `boot`."""

    mountpoint: str
    path: str
    inode: int
    options: tuple[str, ...]
    boot: str
    format: str = FORMAT
    writer: str = ""  # this node, if no other one may write meanwhile (`writers`)

    @classmethod
    def read(cls, directory: Path) -> Wanted:
        """Raises OSError and Failure."""
        with suppress(msgspec.DecodeError):
            found = msgspec.json.decode((directory / WANTED).read_bytes(), type=cls)
            if found.format == FORMAT:
                return found
        raise unknown_format(str(directory / WANTED), f"it is not {FORMAT}")


def this_boot() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def waiting_writes(directory: Path) -> Wanted | None:
    """Return the mount whose writes are here; None if there are none that count.

    After a crash of the machine, any part of any file may be missing.
    """
    if not any(directory.glob("*.writes")):
        return None
    if (directory / SYNCED).exists() or this_boot().encode() in (directory / WANTED).read_bytes():
        return Wanted.read(directory)
    return None


def write_whole(path: Path, data: bytes) -> None:
    (new := path.with_suffix(".new")).write_bytes(data)
    new.rename(path)


def try_lock(directory: Path) -> int | None:
    """Return a descriptor that holds the directory's lock; None if another process does."""
    descriptor = os.open(directory / LOCK, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


class Facts:
    """A small dictionary whose changes are in the file before `put` returns.

    The file has the magic `DFSFACT` and the version 1, in one byte. Each change follows as its
    length, in four bytes, and msgpack of [key, value]. Nil removes the key. An incomplete last
    change does not count. A key is a list that begins with its kind.
    """

    def __init__(self, directory: Path) -> None:
        self._path, self._facts = directory / FACTS, dict[Key, Any]()
        self._descriptor: int | None = None  # None: the file has to be written anew
        self._records = 0
        with suppress(FileNotFoundError):
            self._read(self._path.read_bytes())

    def _read(self, data: bytes) -> None:
        if not data.startswith(_MAGIC):
            raise unknown_format(str(self._path), "it has another magic")
        at = len(_MAGIC)
        while (start := at + _LENGTH.size) <= len(data):
            if (at := start + _LENGTH.unpack_from(data, at)[0]) <= len(data):
                key, value = msgspec.msgpack.decode(data[start:at])
                self._set(tuple(key), value)

    def _set(self, key: Key, value: object) -> None:
        if value is None:
            self._facts.pop(key, None)
        else:
            self._facts[key] = value

    def get[T](self, kind: type[T], *key: str | int | bytes) -> T | None:
        found = self._facts.get(key)
        return None if found is None else msgspec.convert(found, kind)

    def keys(self, kind: str) -> list[Any]:
        """Return the keys of one kind, without it."""
        return [key[1:] for key in self._facts if key[0] == kind]

    def put(self, key: Key, value: object) -> None:
        """Change a fact. If the disk refuses that, the next change writes all again."""
        if self._facts.get(key) == value:
            return
        self._set(key, value)
        try:
            if self._descriptor is None or self._records > 2 * len(self._facts) + SPARE_RECORDS:
                self._write_all()
            elif os.write(self._descriptor, record := _record(key, value)) != len(record):
                raise OSError("the disk is full")
            self._records += 1
        except OSError as error:
            if self._descriptor is not None:
                log.warning("%s: open files would not outlast this process: %s", self._path, error)
            self.close()

    def _write_all(self) -> None:
        write_whole(self._path, _MAGIC + b"".join(_record(*fact) for fact in self._facts.items()))
        self.close()
        self._descriptor, self._records = os.open(self._path, os.O_WRONLY | os.O_APPEND), 0

    def close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def _record(key: Key, value: object) -> bytes:
    packed = msgspec.msgpack.encode((key, value))
    return _LENGTH.pack(len(packed)) + packed
