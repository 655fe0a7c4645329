"""Puts the thread of `dfs/net/rpc/lanes/lane.c` between a real socket and its `Connection`.

This module owns the socket pair, and closes it only when the thread no longer uses it.
"""

import socket
from collections.abc import Callable
from typing import NamedTuple, Protocol

from dfs.runtime.network import Stream
from dfs.runtime.real.network import RealStream
from dfs.runtime.real.tls import CompiledTlsStream

PAIR_BUFFER_BYTES = 1 << 20  # for an answer of Python's; the kernel may grant less


class Link(NamedTuple):
    """What `lane_init` takes."""

    peer: int
    session: object | None
    python: int
    received: bytes


class Thread(Protocol):
    """`LANE_METHODS`."""

    def start(self) -> None: ...

    def close(self) -> None: ...

    def activity(self) -> int: ...


class CompiledLane[T: Thread](RealStream):
    """A `Lane`: Python's end of the socket pair."""

    def __init__(self, thread: T, peer: str, ours: socket.socket, threads: socket.socket) -> None:
        super().__init__(ours, peer)
        self.thread = thread
        self._threads_end = threads

    @property
    def is_loopback(self) -> bool:
        return True

    @property
    def activity(self) -> int:
        return self.thread.activity()

    async def run(self) -> None:
        self.thread.start()

    def close(self) -> None:
        self.thread.close()
        self._threads_end.close()
        super().close()


def open_compiled[T: Thread](
    make_thread: Callable[[Link], T], stream: Stream, received: bytes
) -> CompiledLane[T] | None:
    """With its first argument bound, this is an `OpenLane`."""
    session = None
    if isinstance(stream, CompiledTlsStream):
        session = stream.session
        stream = stream.stream
    if not isinstance(stream, RealStream):
        return None
    try:
        ours, threads = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    except OSError:  # the process has no more descriptors
        return None
    try:
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PAIR_BUFFER_BYTES)
        thread = make_thread(Link(stream.fileno(), session, threads.fileno(), received))
    except BaseException:
        ours.close()
        threads.close()
        raise
    return CompiledLane(thread, stream.peer, ours, threads)
