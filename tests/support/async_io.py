"""Reads and writes with io_submit(2) and io_uring, one at a time. Errors are raised as OSError."""

import ctypes
import mmap
import os
import platform
import struct
from contextlib import ExitStack

import pytest

from tests.support.syscalls import LIBC

AIO_CALLS = {"x86_64": (206, 207, 208, 209), "aarch64": (0, 1, 4, 2)}
URING_SETUP, URING_ENTER = 425, 426
URING_WRITE, AIO_WRITE = 23, 1
AT_POSITION = -1  # as the offset for io_uring
BAD_ADDRESS = mmap.PAGESIZE


def aligned(data: bytes) -> mmap.mmap:
    """These bytes in memory that suits O_DIRECT."""
    memory = mmap.mmap(-1, len(data))
    memory[:] = data
    return memory


def address_of(memory: mmap.mmap) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(memory))


def _call(number: int, *arguments: object) -> int:
    longs = (ctypes.c_long(one) if isinstance(one, int) else one for one in arguments)
    result = LIBC.syscall(number, *longs)
    return _checked(-ctypes.get_errno() if result < 0 else result)


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(-result, os.strerror(-result))
    return result


class Pwrite(ExitStack):
    """The ordinary call, in the same form as the others."""

    def write(self, descriptor: int, address: int, length_bytes: int, offset: int) -> int:
        size, at = ctypes.c_size_t(length_bytes), ctypes.c_int64(offset)
        result = LIBC.pwrite64(descriptor, ctypes.c_void_p(address), size, at)
        return _checked(-ctypes.get_errno() if result < 0 else result)


class Aio(ExitStack):
    def __init__(self) -> None:
        super().__init__()
        setup, destroy, self._wait, self._submit = AIO_CALLS[platform.machine()]
        self._context = ctypes.c_ulong()
        try:
            _call(setup, 4, ctypes.byref(self._context))
        except OSError:
            pytest.skip("this kernel has no asynchronous I/O of that kind")
        self.callback(_call, destroy, self._context)

    def write(self, descriptor: int, address: int, length_bytes: int, offset: int) -> int:
        fields = AIO_WRITE, 0, descriptor, address, length_bytes, offset
        order = ctypes.create_string_buffer(struct.pack("=16xHhIQQq16x", *fields))
        event = ctypes.create_string_buffer(32)
        _call(self._submit, self._context, 1, (ctypes.c_void_p * 1)(ctypes.addressof(order)))
        _call(self._wait, self._context, 1, 1, event, None)
        return _checked(struct.unpack_from("=q", event, 16)[0])


class Uring(ExitStack):
    """A ring of one entry."""

    def __init__(self) -> None:
        super().__init__()
        about = ctypes.create_string_buffer(120)  # struct io_uring_params
        try:
            self._ring = _call(URING_SETUP, 1, about)
        except OSError:
            pytest.skip("this kernel has no asynchronous I/O of that kind")
        self.callback(os.close, self._ring)
        _, self._tail = struct.unpack_from("=II", about, 40)
        self._head, _, _, _, _, self._results = struct.unpack_from("=6I", about, 80)
        self._queues = self.enter_context(mmap.mmap(self._ring, mmap.PAGESIZE))
        self._entry = self.enter_context(mmap.mmap(self._ring, 64, offset=0x1000_0000))
        self._done = 0

    def write(self, descriptor: int, address: int, length_bytes: int, offset: int) -> int:
        fields = URING_WRITE, descriptor, offset, address, length_bytes
        self._entry[:] = struct.pack("=B3xiqQI36x", *fields)
        struct.pack_into("=I", self._queues, self._tail, self._done + 1)
        _call(URING_ENTER, self._ring, 1, 1, 1, None, 0)
        (result,) = struct.unpack_from("=8xi", self._queues, self._results + self._done % 2 * 16)
        self._done += 1
        struct.pack_into("=I", self._queues, self._head, self._done)
        return _checked(result)
