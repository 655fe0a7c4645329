"""The ways in which programs read and write a file, by name.

A reader is a function of offset and length, and a writer one of offset and data.
"""

import errno
import mmap
import os
import random
from collections.abc import Callable
from pathlib import Path

from tests.coherence.history import Way
from tests.waiting import pause

PAGE = mmap.PAGESIZE
DIRTY_MAX_S = 0.003  # how long a store stays in its page, so that recalls find dirty pages

Reader = Callable[[int, int], bytes]
Writer = Callable[[int, bytes], None]


def way_of(how: str) -> Way:
    if how == "pwrite-rw":
        return Way.COPY
    return Way.PAGES if how.startswith(("mmap", "sendfile", "store")) else Way.CALL


def reader(path: Path, how: str) -> Reader:
    """`pread`, `mmap`, `sendfile`, `direct` or `reopen`. With `-rw` the file is opened O_RDWR."""
    name, _, is_writable = how.partition("-")
    if name == "reopen":
        return lambda at, length: _read_anew(path, at, length)
    flags = os.O_RDWR if is_writable else os.O_RDONLY
    descriptor = os.open(path, flags | (os.O_DIRECT if name == "direct" else 0))
    make = {"pread": _pread, "mmap": _mapped, "sendfile": _sent, "direct": _direct}[name]
    return make(descriptor)


def _read_anew(path: Path, at: int, length: int) -> bytes:
    with path.open("rb", buffering=0) as file:
        return os.pread(file.fileno(), length, at)


def _pread(descriptor: int) -> Reader:
    return lambda at, length: os.pread(descriptor, length, at)


def _mapped(descriptor: int) -> Reader:
    mapping = mmap.mmap(descriptor, 0, prot=mmap.PROT_READ)
    return lambda at, length: mapping[at : at + length]


def _sent(descriptor: int) -> Reader:
    copy = os.memfd_create("sent")

    def read(at: int, length: int) -> bytes:
        os.lseek(copy, 0, os.SEEK_SET)
        return os.pread(copy, os.sendfile(copy, descriptor, at, length), 0)

    return read


def _direct(descriptor: int) -> Reader:
    def read(at: int, length: int) -> bytes:
        with mmap.mmap(-1, length) as aligned:
            return aligned[: os.preadv(descriptor, [aligned], at)]

    return read


def mapped_pages(mapping: mmap.mmap) -> bytes:
    """The mapping up to its first page beyond the file's end.

    The kernel copies it, and so reports that page with EFAULT in place of SIGBUS.
    """
    with open(os.memfd_create("mapped"), "r+b", buffering=0) as copy, memoryview(mapping) as view:
        try:
            for at in range(0, len(view), PAGE):
                copy.write(view[at : at + PAGE])
        except OSError as error:
            if error.errno != errno.EFAULT:
                raise
        return os.pread(copy.fileno(), copy.tell(), 0)


def writer(path: Path, how: str, length: int) -> tuple[int, Writer]:
    """`pwrite`, `pwrite-rw`, `direct` or `store`, in the first `length` bytes; with the descriptor.

    A store is synced before it returns, unless it is a `store-unsynced`.
    """
    flags = {"pwrite": os.O_WRONLY, "direct": os.O_RDWR | os.O_DIRECT}.get(how, os.O_RDWR)
    descriptor = os.open(path, flags)
    mapping = mmap.mmap(descriptor, length) if how.startswith("store") else None

    def write(at: int, data: bytes) -> None:
        assert os.pwrite(descriptor, data, at) == len(data)

    def write_aligned(at: int, data: bytes) -> None:
        with mmap.mmap(-1, len(data)) as aligned:
            aligned[:] = data
            write(at, aligned)

    def store(at: int, data: bytes) -> None:
        mapping[at : at + len(data)] = data
        pause(random.uniform(0, DIRTY_MAX_S))
        mapping.flush(at, len(data))

    def store_unsynced(at: int, data: bytes) -> None:
        mapping[at : at + len(data)] = data

    ways = {"store": store, "store-unsynced": store_unsynced, "direct": write_aligned}
    return descriptor, ways.get(how, write)
