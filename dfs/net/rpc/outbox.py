"""The sending half of a connection. One vectored send carries a large frame or many small ones.

A frame is sent at once if no other is queued. What the stream does not accept stays in the queue,
and the writer task sends it later. While `corked`, small frames are only queued: the reader corks
the outbox while it handles several frames of one receive, and then flushes all answers together.

Frames refer to their payload's buffers until they are sent. `release` frees these buffers for
reuse: it removes the frame if nothing of it is sent yet, and otherwise copies the rest. A frame
that was begun is always completed, so the stream never has a partial frame.

Invariant: `queued_bytes` is the size of the queue. Answers of handlers and control frames may
exceed the limit; callers wait for space before they add to the queue.
"""

from collections import deque
from collections.abc import Callable

import trio

from dfs.runtime.network import Buffer, Stream, remaining

_BATCH_BUFFERS = 256  # per vectored send
_LARGE_BYTES = 128 << 10  # such a frame is not corked: it is in the processor's cache now
_BURST = 16  # sends in a row without waiting, before other tasks may run


class Outgoing:
    """A queued frame, or the rest of it."""

    __slots__ = ("begun", "buffers", "on_sent", "size_bytes", "taken_at")

    def __init__(
        self, buffers: list[Buffer], size_bytes: int, on_sent: Callable[[], None] | None
    ) -> None:
        self.buffers = buffers
        self.size_bytes = size_bytes
        self.on_sent = on_sent
        self.begun = False
        self.taken_at = 0.0  # once the frame is sent: the value of `Outbox.taken_at` at that moment


class Outbox:
    """The queue of frames that one connection has to send."""

    def __init__(self, stream: Stream, limit_bytes: int, now: Callable[[], float]) -> None:
        self.queued_bytes = 0
        self.corked = False
        self.taken_at = 0.0  # when a stream that was full last accepted data
        self._now = now
        self._stream = stream
        self._limit_bytes = limit_bytes
        self._queue: deque[Outgoing] = deque()
        self._closed = False
        self._work = trio.lowlevel.ParkingLot()
        self._space = trio.lowlevel.ParkingLot()

    @property
    def full(self) -> bool:
        return self.queued_bytes >= self._limit_bytes

    def post(
        self,
        buffers: list[Buffer],
        size_bytes: int,
        on_sent: Callable[[], None] | None = None,
        *,
        later: bool = False,
    ) -> Outgoing | None:
        """Send or queue a frame. Returns None if it is sent already.

        With `later` the writer task sends it, together with the frames of other tasks. Raises
        OSError when the stream is broken.
        """
        sent = size_bytes  # a frame that will never be sent needs its buffers no longer, either
        try:
            if not self._closed:
                waits = self._queue or later or (self.corked and size_bytes < _LARGE_BYTES)
                sent = 0 if waits else self._stream.send_nowait(buffers)
        finally:
            if sent == size_bytes and on_sent is not None:
                on_sent()
        if sent == size_bytes:
            return None
        outgoing = Outgoing(buffers, size_bytes, on_sent)
        if sent:
            _shorten(outgoing, sent)
        self._queue.append(outgoing)
        self.queued_bytes += outgoing.size_bytes
        if self._work and not self.corked:
            self._work.unpark()
        return outgoing

    def flush(self) -> None:
        """Send what the stream accepts. The writer task sends the rest. Raises OSError."""
        if self._queue:
            while self._send_some():
                pass
            if self._queue:
                self._work.unpark()

    def release(self, outgoing: Outgoing) -> bool:
        """Free the frame's buffers for reuse.

        Returns whether nothing of the frame was or will be sent.
        """
        if not outgoing.buffers:
            return False
        if not outgoing.begun:
            self._queue.remove(outgoing)
            self._taken(outgoing.size_bytes)
            _finish(outgoing)
            return True
        self.keep(outgoing)
        return False

    def moved_at(self, outgoing: Outgoing) -> float:
        """When the stream last accepted bytes of this frame or of an earlier one."""
        return self.taken_at if outgoing.buffers else outgoing.taken_at

    def keep(self, outgoing: Outgoing) -> None:
        """Copy the unsent rest of the frame, so that its buffers may be reused."""
        outgoing.buffers = [b if type(b) is bytes else bytes(b) for b in outgoing.buffers]

    async def wait_for_space(self) -> None:
        """Wait until the queue is below its limit, or closed."""
        while self.full and not self._closed:
            await self._space.park()

    async def run(self) -> None:
        """The writer task. Raises OSError when the stream breaks."""
        while not self._closed:
            if not self._queue:
                await self._work.park()
                continue
            burst = 0
            while self._send_some():
                burst += 1
                if burst == _BURST:
                    await trio.lowlevel.checkpoint()
                    burst = 0
            if self._queue:
                await self._stream.wait_writable()
                self.taken_at = self._now()

    def close(self) -> None:
        """Drop the queue, and wake all tasks that wait for space or for a frame to be sent."""
        self._closed = True
        dropped, self._queue, self.queued_bytes = self._queue, deque(), 0
        for outgoing in dropped:
            _finish(outgoing)
        self._work.unpark_all()
        self._space.unpark_all()

    def _send_some(self) -> bool:
        """Do one send. Returns whether another one may send more."""
        if not self._queue:
            return False
        batch = self._batch()
        sent = self._stream.send_nowait(batch)
        self._consume(sent)
        return sent > 0

    def _batch(self) -> list[Buffer]:
        first = self._queue[0]
        if len(self._queue) == 1:
            return first.buffers
        batch: list[Buffer] = []
        for outgoing in self._queue:
            batch += outgoing.buffers
            if len(batch) >= _BATCH_BUFFERS:
                break
        return batch

    def _consume(self, sent: int) -> None:
        count = sent
        queue = self._queue
        while count:
            first = queue[0]
            if count < first.size_bytes:
                _shorten(first, count)
                break
            count -= first.size_bytes
            queue.popleft()
            first.taken_at = self.taken_at
            _finish(first)
        self._taken(sent)

    def _taken(self, count: int) -> None:
        self.queued_bytes -= count
        if self._space and not self.full:
            self._space.unpark_all()


def _shorten(outgoing: Outgoing, count: int) -> None:
    """Remove the first `count` bytes, which are sent, from the frame."""
    outgoing.begun = True
    outgoing.size_bytes -= count
    outgoing.buffers = remaining(outgoing.buffers, count)


def _finish(outgoing: Outgoing) -> None:
    outgoing.buffers = []
    on_sent, outgoing.on_sent = outgoing.on_sent, None
    if on_sent is not None:
        on_sent()
