"""The receiving half of a connection. It needs few system calls.

One system call receives everything available, up to the buffer's size, so many small frames are
parsed at a time. The rest of a large payload is received directly into its destination. If a call
returns less than the buffer could hold, the stream is empty. The inbox then waits for new data
before the next call. Only one task reads at a time. While it is parked, another may receive in
its place (`receive_in_place`).

A thread receives and decrypts large payloads, if the stream can do that. The event loop then spends
the same time on a payload, whatever its size.
"""

import math
from collections.abc import Callable

import trio

from dfs.runtime.network import Stream
from dfs.runtime.real.network import RealStream
from dfs.runtime.real.tls import CompiledTlsStream

_BURST = 16  # receives in a row without waiting, before other tasks may run
THREAD_BYTES = 256 << 10  # with less, waking a thread costs more than it saves


class Inbox:
    """The bytes of a stream that have been received and not been taken yet.

    `receives` changes whenever something was received. `before_receive` is called before each
    system call.
    """

    def __init__(self, stream: Stream, capacity_bytes: int) -> None:
        self.data = bytearray(capacity_bytes)
        self.start = 0
        self.end = 0
        self.capacity_bytes = capacity_bytes
        self.receives = 0
        self.before_receive: Callable[[], None] = lambda: None
        self._view = memoryview(self.data)
        self._stream = stream
        self._threaded = stream if isinstance(stream, CompiledTlsStream) else None
        self._real = stream if isinstance(stream, RealStream | CompiledTlsStream) else None
        self._burst = 0
        self._is_dry = False  # the last receive emptied the stream

    async def need(self, count: int) -> None:
        """Wait until `count` bytes (at most the capacity) are available. Raises EOFError."""
        while self.end - self.start < count:
            if self.start == self.end:
                self.start = self.end = 0
            elif self.capacity_bytes - self.start < count:
                self._compact()
            self.before_receive()
            if self._is_dry or self._burst == _BURST:
                await self._wait()
                if self.end - self.start >= count:  # see `hand_back`; the stream may have ended
                    return
            free = self._view[self.end :] if self.end else self._view
            self.end += self._count(self._stream.recv_nowait(free), free)

    def receive_in_place(self, within_s: float = math.inf) -> bool:
        """Receive instead of the reading task, which is parked in `need`. Raises like that.

        After True, take what is wanted and call `hand_back`, before any other task runs.
        """
        if self._real is None or self.end:
            return False
        if not self._real.wait_in_place(is_shared=True, within_s=within_s):
            return False
        self._burst = 0
        self.end = self._count(self._real.recv_nowait(self._view), self._view)
        return True

    def hand_back(self) -> None:
        """Wake the reading task if anything is left for it, here or in the stream's buffers."""
        assert self._real is not None
        self._compact()
        if self.end or not self._is_dry:
            self._real.wake()

    def take(self, count: int) -> memoryview:
        """Take the next `count` available bytes.

        They are valid until the next `need`, `fill` or `skip`.
        """
        taken = self._view[self.start : self.start + count]
        self.start += count
        return taken

    async def fill(
        self, destination: memoryview, wanted: Callable[[], bool], *, in_thread: bool = True
    ) -> bool:
        """Fill the destination with the next bytes of the stream. Raises EOFError.

        If `wanted` returns False, the destination is no longer written, the remaining bytes are
        skipped, and the result is False. Whoever changes what it returns has to call `interrupt`.
        """
        filled = min(self.end - self.start, len(destination))
        destination[:filled] = self.take(filled)
        while filled < len(destination):
            self.before_receive()
            if self._is_dry or self._burst == _BURST:
                await self._wait()
            rest = destination[filled:]
            if not wanted():
                await self.skip(len(rest))
                return False
            if in_thread and self._threaded is not None and len(rest) >= THREAD_BYTES:
                filled += self._count(await self._threaded.recv_in_thread(rest), rest)
                self._burst = 0
            else:
                filled += self._count(self._stream.recv_nowait(rest), rest)
        return True

    def interrupt(self) -> None:
        """Let `fill` write nothing more before it has called `wanted` again."""
        if self._threaded is not None:
            self._threaded.interrupt()

    async def skip(self, count: int) -> None:
        """Skip the next `count` bytes. Raises EOFError."""
        while count:
            await self.need(1)
            step = min(count, self.end - self.start)
            self.start += step
            count -= step

    def _compact(self) -> None:
        count = self.end - self.start
        self.data[:count] = self.data[self.start : self.end]
        self.start, self.end = 0, count

    def _count(self, got: int | None, destination: memoryview) -> int:
        """Return the number of bytes that a receive has brought. Raises EOFError."""
        if got is None:
            self._is_dry = True
            return 0
        if got == 0:
            raise EOFError("the peer closed the connection")
        self.receives += 1
        self._burst += 1
        self._is_dry = got < len(destination)
        return got

    async def _wait(self) -> None:
        """Wait for more data, or after a burst only let other tasks run."""
        self._burst = 0
        if not self._is_dry:
            await trio.lowlevel.checkpoint()
        elif self._real is None or not self._real.wait_in_place(is_shared=False):
            await self._stream.wait_readable()
