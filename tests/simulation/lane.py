"""The twin of `dfs/net/rpc/lanes/lane.c`: two tasks in place of the thread, on any stream.

A subclass implements `take`. Other tasks run wherever that awaits, as the event loop runs beside
the real thread.
"""

import errno
from typing import NamedTuple

import trio

from dfs.errors import Failure
from dfs.net.rpc import frame
from dfs.runtime.network import send_all

ANY_LENGTH = frame.FrameLimits(header_bytes=1 << 32, payload_bytes=1 << 32)
RECEIVE_BYTES = 256 << 10


class Frame(NamedTuple):
    kind: frame.Kind
    id: int
    header: bytes
    payload: bytes = b""

    def encode(self):
        prefix = frame.pack(self.kind, self.id, len(self.header), len(self.payload))
        return prefix + self.header + self.payload


def pop_frame(data):
    """Remove and return the first frame of a bytearray, if it is whole. Raises Failure."""
    if len(data) < frame.PREFIX_BYTES:
        return None
    prefix = frame.parse(data, 0, ANY_LENGTH)
    payload_at = frame.PREFIX_BYTES + prefix.header_bytes
    end = payload_at + prefix.payload_bytes
    if len(data) < end:
        return None
    header, payload = bytes(data[frame.PREFIX_BYTES : payload_at]), bytes(data[payload_at:end])
    del data[:end]
    return Frame(prefix.kind, prefix.request_id, header, payload)


class TwinLane:
    """A `Lane`. The class is an `OpenLane`."""

    is_loopback = True

    def __init__(self, stream, received):
        self.peer = stream.peer
        self.activity = 0
        self.has_ended = False
        self._stream = stream
        self._from_peer = bytearray(received)
        self._from_python = bytearray()
        self._to_python = bytearray()
        self._readable = trio.Event()
        self._post, self._to_peer = trio.open_memory_channel(float("inf"))
        self._scope = trio.CancelScope()

    async def take(self, offered):
        """Return False to pass the frame on to Python."""
        raise NotImplementedError

    def ended(self):
        """Called once, when `send` has begun to fail."""

    def send(self, outgoing):
        """`lane_send` and `lane_try_send`."""
        if not self.has_ended:
            self._post.send_nowait(outgoing)
        return not self.has_ended

    async def run(self):
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._until_failure, self._transmit)
                await self._until_failure(self._receive)

    async def _until_failure(self, work):
        try:
            await work()
        except OSError:
            pass
        except Failure:  # no frame: Python says why
            self._to_python += self._from_peer
        self.close()

    async def _transmit(self):
        async for outgoing in self._to_peer:
            await send_all(self._stream, [outgoing.encode()])

    async def _receive(self):
        buffer = memoryview(bytearray(RECEIVE_BYTES))
        while not self.has_ended:
            if offered := pop_frame(self._from_peer):
                if not await self.take(offered):
                    self._to_python += offered.encode()
                    self._readable.set()
            elif (count := self._stream.recv_nowait(buffer)) is None:
                await self._stream.wait_readable()
            elif count:
                self._from_peer += buffer[:count]
                self.activity += 1
            else:
                return

    # -- the stream of the `Connection`

    def send_nowait(self, buffers):
        if self.has_ended:
            raise OSError(errno.EPIPE, "the lane has ended")
        self._from_python += b"".join(buffers)
        while outgoing := pop_frame(self._from_python):
            self.send(outgoing)
        return sum(map(len, buffers))

    def recv_nowait(self, buffer):
        count = min(len(buffer), len(self._to_python))
        buffer[:count] = self._to_python[:count]
        del self._to_python[:count]
        return count if count or self.has_ended else None

    async def wait_writable(self):
        await trio.lowlevel.checkpoint()

    async def wait_readable(self):
        if not (self._to_python or self.has_ended):
            self._readable = trio.Event()
        await self._readable.wait()

    def close(self):
        if not self.has_ended:
            self.has_ended = True
            self._scope.cancel()
            self._readable.set()
            self.ended()
