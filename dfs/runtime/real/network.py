"""Implements `Network` with streams over non-blocking TCP sockets.

The system call comes first; epoll is used only after EAGAIN.

A name may have several addresses. A listener listens on all of them. A client tries them one after
another. Each gets a short head start before the next one is tried, too. The first connection wins.
"""

import errno
import logging
import math
import os
import socket
from collections.abc import Awaitable, Callable, Sequence

import trio

from dfs.runtime.network import Buffer, Stream
from dfs.runtime.real.addresses import (
    Target,
    is_loopback,
    join_address,
    of_both_families,
    resolve,
    split_address,
)
from dfs.runtime.real.scheduler import InPlace
from dfs.tasks import backoff

log = logging.getLogger(__name__)

BACKLOG = 512
IOV_MAX = os.sysconf("SC_IOV_MAX")

# accept(2): errors that concern only the connection being accepted.
_LOST_WHILE_ACCEPTING = frozenset(
    {
        errno.ECONNABORTED,
        errno.EPROTO,
        errno.EPERM,
        errno.ENETDOWN,
        errno.ENOPROTOOPT,
        errno.EHOSTDOWN,
        errno.ENONET,
        errno.EHOSTUNREACH,
        errno.EOPNOTSUPP,
        errno.ENETUNREACH,
        errno.ETIMEDOUT,
    }
)
# accept(2): the machine or the process lacks resources, so an immediate retry would fail again.
_OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
# bind(2), socket(2): the machine does not have the address, or the kernel lacks its family.
_NOT_OURS = frozenset({errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT})
_FREE_PORT_TRIES = 10  # a port may be free on one address of a name, and used on another
HEAD_START_S = 0.25  # head start of an address before the next one is tried, too (RFC 8305)
_ACCEPT_PAUSE_MIN_S = 0.05
_ACCEPT_PAUSE_MAX_S = 1.0


class RealStream:
    """One connected socket."""

    def __init__(self, sock: socket.socket, peer: str) -> None:
        self._socket = sock
        self._peer = peer
        self._in_place = InPlace(sock.fileno())

    @property
    def peer(self) -> str:
        return self._peer

    @property
    def is_loopback(self) -> bool:
        try:
            host = str(self._socket.getpeername()[0])
        except OSError:  # the peer has disconnected already
            return False
        return is_loopback(host)

    def fileno(self) -> int:
        return self._socket.fileno()

    def send_nowait(self, buffers: Sequence[Buffer]) -> int:
        try:
            return self._socket.sendmsg(buffers if len(buffers) <= IOV_MAX else buffers[:IOV_MAX])
        except BlockingIOError:
            return 0

    def recv_nowait(self, buffer: memoryview) -> int | None:
        try:
            return self._socket.recv_into(buffer)
        except BlockingIOError:
            return None

    async def wait_writable(self) -> None:
        await _parked(trio.lowlevel.wait_writable, self._socket)

    async def wait_readable(self) -> None:
        await _parked(trio.lowlevel.wait_readable, self._socket)

    def wait_in_place(self, *, is_shared: bool, within_s: float = math.inf) -> bool:
        """See `InPlace.wait`."""
        return self._in_place.wait(is_shared=is_shared, within_s=within_s)

    def wake(self) -> None:
        """Let the tasks go on that are parked for this stream, although it may not be ready."""
        trio.lowlevel.notify_closing(self._socket)

    def close(self) -> None:
        self._in_place.close()
        _close(self._socket)


class RealListener:
    """The listening sockets of one address; a name may have several."""

    def __init__(self, sockets: Sequence[socket.socket], address: str) -> None:
        self._sockets = sockets
        self._address = address
        self._next = 0  # the next socket to accept from, so that each gets its turn

    @property
    def address(self) -> str:
        return self._address

    @property
    def is_loopback(self) -> bool:
        return all(is_loopback(sock.getsockname()[0]) for sock in self._sockets)

    async def accept(self) -> Stream:
        """Return the next connection.

        Aborted connections and a lack of descriptors do not end it.
        """
        failures = 0
        while True:
            try:
                accepted = self._accept_now()
                if accepted is None:
                    await self._wait()
                    continue
            except OSError as error:
                if error.errno in _LOST_WHILE_ACCEPTING:
                    await trio.lowlevel.checkpoint()
                elif error.errno in _OUT_OF_RESOURCES:
                    failures += 1
                    pause_s = backoff.delay_s(
                        failures, first_s=_ACCEPT_PAUSE_MIN_S, most_s=_ACCEPT_PAUSE_MAX_S
                    )
                    log.warning(
                        "%s cannot accept a connection: %s; trying again in %.2f s",
                        self._address,
                        error.strerror,
                        pause_s,
                    )
                    await trio.sleep(pause_s)
                else:
                    raise
            else:
                _prepare(accepted[0])
                # Many connections at once must not keep other tasks from running.
                await trio.lowlevel.cancel_shielded_checkpoint()
                return RealStream(accepted[0], join_address(*accepted[1][:2]))

    def _accept_now(self) -> tuple[socket.socket, tuple[str, int]] | None:
        """Return a connection that waits on any of the sockets, or None."""
        for _ in self._sockets:
            self._next = (self._next + 1) % len(self._sockets)
            try:
                return self._sockets[self._next].accept()
            except BlockingIOError:
                pass
        return None

    async def _wait(self) -> None:
        """Wait until there is a connection on one of the sockets."""
        if len(self._sockets) == 1:
            await _parked(trio.lowlevel.wait_readable, self._sockets[0])
            return
        problems: list[OSError] = []

        async def wait(sock: socket.socket, scope: trio.CancelScope) -> None:
            try:
                await _parked(trio.lowlevel.wait_readable, sock)
            except OSError as error:
                problems.append(error)
            scope.cancel()

        async with trio.open_nursery() as nursery:
            for sock in self._sockets:
                nursery.start_soon(wait, sock, nursery.cancel_scope)
        if problems:
            raise problems[0]

    def close(self) -> None:
        for sock in self._sockets:
            _close(sock)


class RealNetwork:
    """TCP."""

    async def listen(self, address: str) -> RealListener:
        host, port = split_address(address)
        targets = await resolve(host, port, passive=True)
        tries_left = 1 if port else _FREE_PORT_TRIES
        while True:
            tries_left -= 1
            try:
                sockets = self._bound(targets, port)
                break
            except OSError as error:
                if host == "::" and error.errno in _NOT_OURS:  # this machine has no IPv6
                    return await self.listen(join_address("0.0.0.0", port))
                if not tries_left or error.errno != errno.EADDRINUSE:
                    text = f"listening on {address}: {error.strerror}"
                    raise OSError(error.errno, text) from None
        name, port = sockets[0].getsockname()[:2]
        bound = join_address(name if len(sockets) == 1 else host, port)
        return RealListener(sockets, bound)

    def _bound(self, targets: list[Target], port: int) -> list[socket.socket]:
        """Return a listening socket for each address of this machine, all with one port.

        Raises OSError.
        """
        sockets: list[socket.socket] = []
        problem = OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
        try:
            for family, name in targets:
                try:
                    # A single wildcard socket accepts IPv4, too. With several, each has its own
                    # family.
                    sock = self._listening(family, (name[0], port, *name[2:]), len(targets) > 1)
                except OSError as error:
                    if error.errno not in _NOT_OURS:
                        raise
                    problem = error
                else:
                    sockets.append(sock)
                    port = sock.getsockname()[1]
        except OSError:
            for sock in sockets:
                sock.close()
            raise
        if not sockets:
            raise problem
        return sockets

    def _listening(
        self, family: socket.AddressFamily, name: tuple[str | int, ...], is_one_of_many: bool
    ) -> socket.socket:
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, is_one_of_many)
            sock.setblocking(False)
            sock.bind(name)
            sock.listen(BACKLOG)
        except OSError:
            sock.close()
            raise
        return sock

    async def connect(self, address: str) -> Stream:
        host, port = split_address(address)
        race = _Race(address)
        return await race.run(of_both_families(await resolve(host, port, passive=False)))

    async def own_host(self, towards: str) -> str:
        host, port = split_address(towards)
        family, name = (await resolve(host, port, passive=False))[0]
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            sock.connect(name)  # on a datagram socket this only looks up the route
            return join_address(sock.getsockname()[0], 0).removesuffix(":0")


class _Race:
    """Connects to the address of a name that answers first."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._problem = OSError(errno.EHOSTUNREACH, f"{address} has no address")
        self._winner: socket.socket | None = None

    async def run(self, targets: list[Target]) -> Stream:
        """Start with the first address. Each failure, or HEAD_START_S, starts the next one."""
        try:
            if len(targets) == 1:
                await self._try(targets[0])
            else:
                await self._try_all(targets)
        except BaseException:  # if cancelled, the socket must still be closed
            if self._winner is not None:
                self._winner.close()
            raise
        if self._winner is None:
            raise self._problem
        return RealStream(self._winner, self._address)

    async def _try_all(self, targets: list[Target]) -> None:
        async with trio.open_nursery() as nursery:

            async def attempt(target: Target, failed: trio.Event) -> None:
                await self._try(target)
                if self._winner is not None:
                    nursery.cancel_scope.cancel()
                failed.set()

            for target in targets:
                failed = trio.Event()
                nursery.start_soon(attempt, target, failed)
                with trio.move_on_after(HEAD_START_S):
                    await failed.wait()

    async def _try(self, target: Target) -> None:
        family, name = target
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
        except OSError as error:  # the kernel does not support that family
            self._note(error)
            return
        try:
            _prepare(sock)
            await _connect(sock, name)
            if self._winner is None:
                self._winner = sock
        except OSError as error:
            self._note(error)
        finally:
            if self._winner is not sock:
                sock.close()

    def _note(self, error: OSError) -> None:
        self._problem = OSError(error.errno, f"connecting to {self._address}: {error.strerror}")


async def _parked(wait: Callable[[socket.socket], Awaitable[None]], sock: socket.socket) -> None:
    if sock.fileno() < 0:
        raise OSError(errno.EBADF, "the stream is closed")
    try:
        await wait(sock)
    except trio.ClosedResourceError:
        if sock.fileno() < 0:  # otherwise it was only `wake`
            raise OSError(errno.EBADF, "the stream was closed meanwhile") from None


def _close(sock: socket.socket) -> None:
    if sock.fileno() < 0:
        return
    try:
        trio.lowlevel.notify_closing(sock)
    except RuntimeError:  # no event loop is running, so no task waits
        log.debug("closing a socket outside an event loop")
    sock.close()


def _prepare(sock: socket.socket) -> None:
    """Set the socket's options, but no buffer sizes.

    The kernel adapts these to each connection, unless a program has set them.
    """
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


async def _connect(sock: socket.socket, name: tuple[str, int] | tuple[str, int, int, int]) -> None:
    try:
        sock.connect(name)
    except BlockingIOError:
        await trio.lowlevel.wait_writable(sock)
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code)) from None
    # A client's port may be the port that it connects to. Then the socket is connected with itself.
    if sock.getsockname() == sock.getpeername():
        raise OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
