"""TLS on a real socket, compiled (`_tls.c`). Its twin in Python is `dfs.runtime.tls`.

Both keep the same contract and speak standard TLS 1.3, so either may be at the other end. This one
verifies no certificate: its user compares the fingerprint. It can also decrypt a large payload in a
thread, which needs neither the GIL nor the event loop until the payload is complete.
"""

import math
from collections.abc import Sequence
from contextlib import suppress

import trio

from dfs.runtime.network import Buffer
from dfs.runtime.real.network import RealStream

try:
    from dfs.runtime.real import _tls
except ImportError as _error:
    WHY_NOT = f"{_error}; install gcc and libssl-dev, then dfs anew"
else:
    WHY_NOT = ""


def make_context(curve: str, identity: bytes = b"") -> object:
    """Return a server's context for that key and certificate (PEM), or without them a client's."""
    return _tls.context(curve, identity)


class CompiledTlsStream:
    """A `TlsStream` for a socket, which it owns. Call `begin` first."""

    def __init__(self, stream: RealStream, context: object) -> None:
        self.stream = stream
        self.session = _tls.Session(context, stream.fileno())
        self._awaited: int | None = None  # the descriptor for which `recv_in_thread` waits

    @property
    def peer(self) -> str:
        return self.stream.peer

    @property
    def is_loopback(self) -> bool:
        return self.stream.is_loopback

    @property
    def version(self) -> str:
        return self.session.version().removeprefix("TLSv")

    @property
    def carried_bytes(self) -> int:
        return self.session.carried_bytes()

    def peer_certificate(self) -> bytes:
        return self.session.peer_certificate()

    async def begin(self) -> None:
        while need := self.session.handshake():
            await (self.stream.wait_readable if need == "read" else self.wait_writable)()

    def send_nowait(self, buffers: Sequence[Buffer]) -> int:
        return self.session.send(buffers)

    async def wait_writable(self) -> None:
        await self.stream.wait_writable()

    def recv_nowait(self, buffer: memoryview) -> int | None:
        return self.session.receive(buffer)

    async def wait_readable(self) -> None:
        if self.session.is_readable():
            await trio.lowlevel.checkpoint()
        else:
            await self.stream.wait_readable()

    def wait_in_place(self, *, is_shared: bool, within_s: float = math.inf) -> bool:
        if self.session.is_readable():
            return False
        return self.stream.wait_in_place(is_shared=is_shared, within_s=within_s)

    def wake(self) -> None:
        self.stream.wake()

    async def recv_in_thread(self, buffer: memoryview) -> int | None:
        """Like `recv_nowait`, but waits up to 50 ms to fill the buffer, while other tasks run.

        After a cancelled call it is unknown how much was received: close the stream.
        """
        try:
            self._awaited, has_thread = self.session.begin_fill(buffer)
            if not has_thread:
                trio.lowlevel.start_thread_soon(self.session.serve, lambda _: None, "tls")
        except OSError, RuntimeError:  # the process may have no more descriptors or threads
            self._awaited = None
            return self.session.end_fill() or self.recv_nowait(buffer)
        try:
            with suppress(trio.ClosedResourceError):
                await trio.lowlevel.wait_readable(self._awaited)
        finally:
            self._awaited = None
            received = self.session.end_fill()
        return received

    def interrupt(self) -> None:
        """Make `recv_in_thread` return what it has. Its buffer does not change after this call."""
        self.session.interrupt_fill()

    def close(self) -> None:
        awaited, self._awaited = self._awaited, None
        if awaited is not None:
            trio.lowlevel.notify_closing(awaited)
        self.session.close()
        self.stream.close()
