"""Local pipes, terminals and devices as ends of a copy.

These include standard input and output. The other end may take any time. Meanwhile the session's
heartbeats go on, and Ctrl-C works.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
from typing import TYPE_CHECKING

import trio

from dfs.library.sides import Node

if TYPE_CHECKING:
    from dfs.runtime import Buffer, Env

STDIN, STDOUT = 0, 1
BINARY, NONBLOCK = getattr(os, "O_BINARY", 0), getattr(os, "O_NONBLOCK", 0)
# Interval of attempts to open a fifo without a reader, since nothing reports one.
READER_POLL_S = 0.1
_ZEROS_BYTES = 1 << 20


class StreamSource:
    """Reads from a descriptor, as a `sides.Source`."""

    def __init__(self, env: Env, descriptor: int) -> None:
        self._env, self._descriptor = env, descriptor

    async def read(self, length_bytes: int) -> Buffer:
        while await self._readable():
            try:
                return os.read(self._descriptor, length_bytes)
            except BlockingIOError:  # another process has read the data
                continue
        return await self._env.run_blocking(lambda: os.read(self._descriptor, length_bytes))

    async def _readable(self) -> bool:
        """Wait for data from a pipe or terminal. Returns False for files that need no waiting."""
        if sys.platform != "linux":  # only epoll distinguishes the two
            return False
        try:
            await trio.lowlevel.wait_readable(self._descriptor)
        except OSError as error:
            if error.errno != errno.EPERM:  # epoll's error for regular files
                raise
            return False
        return True

    async def skip_hole(self) -> int:
        return 0

    async def close(self) -> None:
        os.close(self._descriptor)


class StreamTarget:
    """Writes to a descriptor, as a `sides.Target`. Written data cannot be taken back."""

    def __init__(self, env: Env, descriptor: int) -> None:
        self._env, self._descriptor = env, descriptor

    async def write(self, data: Buffer) -> None:
        await self._env.run_blocking(lambda: write_all(self._descriptor, data))

    async def skip(self, length_bytes: int) -> None:
        for start in range(0, length_bytes, _ZEROS_BYTES):
            await self.write(bytes(min(_ZEROS_BYTES, length_bytes - start)))

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        """A device keeps its owner, and there is nothing to sync."""
        os.close(self._descriptor)

    async def discard(self) -> None:
        os.close(self._descriptor)


def descriptor_at(path: bytes) -> int | None:
    """Return this process's descriptor for a path like /dev/stdout, or None.

    The file behind it must not be replaced, because the program that opened it continues to write
    to it.
    """
    for name in (path, os.readlink(path) if os.path.islink(path) else b""):
        directory, number = os.path.split(name)
        if number.isdigit() and os.path.realpath(directory) == b"/proc/%d/fd" % os.getpid():
            return int(number)
    return None


async def open_target(env: Env, path: bytes) -> StreamTarget:
    """Open a device, or wait until a fifo has a reader. Raises OSError."""
    while True:
        try:
            descriptor = os.open(path, os.O_WRONLY | BINARY | NONBLOCK)
            break
        except OSError as error:
            if error.errno != errno.ENXIO or not stat.S_ISFIFO(os.stat(path).st_mode):
                raise
        await env.clock.sleep(READER_POLL_S)
    if NONBLOCK:
        os.set_blocking(descriptor, True)
    return StreamTarget(env, descriptor)


def write_all(descriptor: int, data: Buffer) -> None:
    """Write all bytes to a descriptor that may accept only some at a time."""
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]
