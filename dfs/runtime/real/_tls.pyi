"""See the top of `_tls.c`. Failures of the socket and of TLS raise OSError."""

from collections.abc import Sequence
from typing import Literal

from dfs.runtime.network import Buffer

def context(curve: str, identity: bytes, /) -> object:
    """A server's context with that key and certificate (PEM), or a client's for b""."""

class Session:
    def __init__(self, context: object, socket: int, /) -> None: ...
    def handshake(self) -> Literal["read", "write", ""]:
        """Go on with the handshake. Returns what it has to wait for; "" once it is complete."""

    def peer_certificate(self) -> bytes: ...
    def version(self) -> str: ...
    def carried_bytes(self) -> int: ...
    def send(self, buffers: Sequence[Buffer], /) -> int: ...
    def receive(self, buffer: memoryview, /) -> int | None: ...
    def is_readable(self) -> bool:
        """Whether `receive` may have a result although the socket is empty."""

    def begin_fill(self, buffer: memoryview, /) -> tuple[int, bool]:
        """Returns a descriptor that gets readable for `end_fill`, and whether a thread serves."""

    def interrupt_fill(self) -> None: ...
    def end_fill(self) -> int | None:
        """Take the buffer back, at any time. The result is that of `receive`."""

    def serve(self) -> None:
        """Fill buffers until the session is idle or closed. To be called in another thread."""

    def close(self) -> None:
        """Stop using the socket, which the caller then closes."""
