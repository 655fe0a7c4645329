"""The interface to the network: reliable byte streams between addresses of the form `host:port`.

The basic operations never block. A caller makes the system call first, and waits only if that would
block. This is faster than waiting for readiness before each call. `send_all` and `recv_exactly` are
based on these operations, and are the same for the real and the simulated network.

Errors: a dead peer or a broken stream raises `OSError` with the system's errno. An orderly end is
reported as 0 by `recv_nowait` and as `EOFError` by `recv_exactly`.
"""

from collections.abc import Sequence
from typing import Protocol

Buffer = bytes | bytearray | memoryview


class Stream(Protocol):
    """A connected, ordered, reliable byte stream.

    Only one task may read and one may write at a time.
    """

    @property
    def peer(self) -> str:
        """The peer's address, for log lines."""
        ...

    @property
    def is_loopback(self) -> bool:
        """Whether the data never leaves this machine."""
        ...

    def send_nowait(self, buffers: Sequence[Buffer]) -> int:
        """Send as much as fits now, in order.

        Returns the number of bytes, 0 if the stream would block.
        """
        ...

    def recv_nowait(self, buffer: memoryview) -> int | None:
        """Receive into `buffer`.

        Returns the number of bytes, 0 at the end, None if it would block.
        """
        ...

    async def wait_writable(self) -> None: ...

    async def wait_readable(self) -> None: ...

    def close(self) -> None:
        """End the stream in both directions. Tasks that wait on it get `OSError`."""
        ...


class Listener(Protocol):
    """Accepts connections on one address."""

    @property
    def address(self) -> str:
        """The bound address, with the real port if port 0 was requested."""
        ...

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can connect to it."""
        ...

    async def accept(self) -> Stream: ...

    def close(self) -> None: ...


class Network(Protocol):
    """Makes and accepts connections."""

    async def listen(self, address: str) -> Listener: ...

    async def connect(self, address: str) -> Stream:
        """Connect.

        Raises OSError (ECONNREFUSED, EHOSTUNREACH, ...). The caller sets a time limit.
        """
        ...

    async def own_host(self, towards: str) -> str:
        """Return the host part of this machine's address as the machine at `towards` sees it.

        Sends nothing to that machine. Raises OSError when there is no route.
        """
        ...


async def send_all(stream: Stream, buffers: Sequence[Buffer]) -> None:
    """Send all bytes of the buffers, in order, without copying them.

    After a cancelled or failed call it is unknown how much was sent: close the stream.
    """
    rest: list[Buffer] = [b for b in buffers if len(b)]
    while rest:
        sent = stream.send_nowait(rest)
        if sent == 0:
            await stream.wait_writable()
            continue
        rest = remaining(rest, sent)


def remaining(buffers: list[Buffer], sent: int) -> list[Buffer]:
    """Return the rest of the buffers after `sent` bytes. Each must be contiguous bytes."""
    for i, buffer in enumerate(buffers):
        if sent < len(buffer):
            return [memoryview(buffer)[sent:], *buffers[i + 1 :]] if sent else buffers[i:]
        sent -= len(buffer)
    return []


async def recv_exactly(stream: Stream, buffer: memoryview) -> None:
    """Fill the whole buffer. Raises EOFError if the stream ends earlier."""
    filled = 0
    while filled < len(buffer):
        got = stream.recv_nowait(buffer[filled:])
        if got is None:
            await stream.wait_readable()
        elif got == 0:
            raise EOFError(f"{stream.peer} closed after {filled} of {len(buffer)} bytes")
        else:
            filled += got
