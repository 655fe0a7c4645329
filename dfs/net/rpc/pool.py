"""Shares one connection per address among all tasks of a node."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

import trio

from dfs.errors import THROTTLED, Code, Failure
from dfs.net.rpc.buffers import BufferPool
from dfs.net.rpc.calls import Received, copy_of
from dfs.net.rpc.codec import Message
from dfs.net.rpc.connection import Connection
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.meter import Meter
from dfs.net.rpc.retry import Backoff
from dfs.net.rpc.server import NO_HANDLERS, connect
from dfs.net.rpc.service import Handlers
from dfs.runtime.network import Buffer


class _Dial:
    """An attempt to connect. Several tasks may wait for it."""

    def __init__(self) -> None:
        self.ended = trio.Event()
        self.result: Connection | Failure | None = None


class Pool:
    """Connections by address. They are made when first needed, and again after they were lost.

    There are at most `max_connections` (a limit of the endpoint). `handlers` answer requests of the
    peers.
    """

    def __init__(
        self, endpoint: Endpoint, nursery: trio.Nursery, handlers: Handlers = NO_HANDLERS
    ) -> None:
        self._endpoint = endpoint
        self._nursery = nursery
        self._handlers = handlers
        self._connections: dict[str, Connection] = {}
        self._dials: dict[str, _Dial] = {}
        self._left: dict[Connection, None] = {}  # replaced, but calls may still wait on them

    @property
    def meter(self) -> Meter:
        """The counters of all connections of this node's endpoint."""
        return self._endpoint.meter

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The cluster's keys, as this node has them."""
        return self._endpoint.keyring.keys

    @property
    def buffers(self) -> BufferPool:
        """The buffers of this node's endpoint."""
        return self._endpoint.buffers

    async def get(self, address: str) -> Connection:
        """Return the open connection to an address. Raises like `connect`, and OVERLOADED."""
        connection = self._usable(address)
        if connection is not None:
            return connection
        dial = self._dials.get(address) or self._start(address)
        await dial.ended.wait()
        if isinstance(dial.result, Connection):
            return dial.result
        assert dial.result is not None
        raise copy_of(dial.result)

    def get_at_once(self, address: str) -> Connection | None:
        """Return the open connection. If there is none, begin to connect, and return None."""
        connection = self._usable(address)
        if connection is None and address not in self._dials:
            with suppress(Failure):  # too many are open
                self._start(address)
        return connection

    async def call(
        self,
        address: str,
        message: Message,
        payload: Sequence[Buffer] = (),
        *,
        timeout_s: float,
        silence_s: float | None = None,
        into: memoryview | None = None,
    ) -> Received:
        """Get the connection and make a call on it, both within the timeout.

        With `silence_s` the connection must be made within that time, too, and counts as progress.
        If the peer then stays silent, the next call uses a new connection (`doubting`).

        A call that exceeds a credential's rate limit is repeated for `throttled_s`. The timeout
        applies to each attempt.
        """
        connection = self._usable(address)
        if connection is None:
            begun = self._endpoint.env.clock.monotonic()
            patience_s = timeout_s if silence_s is None else min(timeout_s, silence_s)
            connection = await self.get_within(address, patience_s)
            if silence_s is None:  # otherwise it counts from the last progress, which this is
                timeout_s -= self._endpoint.env.clock.monotonic() - begun
        patience: Backoff | None = None
        while True:
            heard = connection.heard
            try:
                call = await connection.begin(
                    message, payload, timeout_s=timeout_s, silence_s=silence_s, into=into
                )
                return await connection.answer(call)
            except Failure as failure:
                if silence_s is not None and failure.code is Code.TIMEOUT:
                    self._leave_silent(address, connection, heard)
                if failure.detail != THROTTLED:  # the server has waited before it said so
                    raise
                limits = self._endpoint.limits
                patience = patience or Backoff(self._endpoint.env, limits, limits.throttled_s)
                if patience.is_over:
                    raise

    @contextmanager
    def doubting(self, address: str) -> Iterator[None]:
        """If the body fails with TIMEOUT and the peer was silent, later calls use a new connection.

        The old connection may lead to a server that has restarted since, or into a network
        partition. Other calls on it may go on for a while. If they failed too early, they would be
        repeated and wait for a dead server once more.
        """
        connection = self._connections.get(address)
        heard = connection.heard if connection is not None else 0
        try:
            yield
        except Failure as failure:
            if connection is not None and failure.code is Code.TIMEOUT:
                self._leave_silent(address, connection, heard)
            raise

    def close(self) -> None:
        """Close all connections. The pool may be used again."""
        connections = [*self._connections.values(), *self._left]
        self._connections = {}
        for connection in connections:
            connection.close()

    def _usable(self, address: str) -> Connection | None:
        connection = self._connections.get(address)
        if connection is None or connection.closed.is_set():
            return None
        if connection.is_worn:
            self._leave(address, connection)
            return None
        return connection

    def _leave(self, address: str, connection: Connection) -> None:
        """Use a new connection for later calls. Calls that wait on this one go on."""
        del self._connections[address]
        self._left[connection] = None
        self._nursery.start_soon(self._end, connection)

    def _leave_silent(self, address: str, connection: Connection, heard: int) -> None:
        if connection.heard == heard and self._connections.get(address) is connection:
            self._leave(address, connection)

    async def _end(self, connection: Connection) -> None:
        """Close a replaced connection once no call waits on it. A slow peer may still answer."""
        limits, clock = self._endpoint.limits, self._endpoint.env.clock
        while connection.is_awaited:
            await clock.wait(connection.closed, limits.probe_timeout_s)
        connection.close()
        del self._left[connection]

    async def get_within(self, address: str, timeout_s: float) -> Connection:
        """As `get`. Raises TIMEOUT when it takes longer. The attempt to connect goes on."""
        connection = self._usable(address)
        if connection is not None:
            return connection
        with self._endpoint.env.clock.move_on_after(timeout_s):
            return await self.get(address)
        raise Failure(Code.TIMEOUT, f"no connection with {address} in time")

    def _start(self, address: str) -> _Dial:
        self._connections = {a: c for a, c in self._connections.items() if not c.closed.is_set()}
        count = len(self._connections) + len(self._dials)
        if count >= self._endpoint.limits.max_connections:
            raise Failure(Code.OVERLOADED, f"{count} connections are open: none to {address}")
        dial = self._dials[address] = _Dial()
        self._nursery.start_soon(self._dial, address, dial)
        return dial

    async def _dial(self, address: str, dial: _Dial) -> None:
        """Connect.

        This runs in the pool's nursery, so that a cancelled caller does not cancel it.
        """
        dial.result = Failure(Code.CONNECTION_LOST, f"dialling {address} was given up")
        try:
            connection = await connect(self._endpoint, address, self._nursery, self._handlers)
            dial.result = self._connections[address] = connection
        except Failure as failure:
            dial.result = failure
        finally:
            del self._dials[address]
            dial.ended.set()
