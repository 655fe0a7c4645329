"""Makes connections: `serve` accepts them, `connect` dials one.

A peer may fail to prove the cluster's key in time, or use another protocol version. Then the
accepting side writes one log line and closes the stream, and the dialling side gets a Failure.
Nothing else happens.
"""

import logging
from collections.abc import Callable
from contextlib import closing
from types import MappingProxyType
from typing import NoReturn

import trio

from dfs.errors import OTHER_SHARD, Code, Failure
from dfs.net.rpc.admission import Admission, NoLaneError
from dfs.net.rpc.connection import Connection
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.handshake import Introduction, admit, greet
from dfs.net.rpc.identity import Identity
from dfs.net.rpc.inbox import Inbox
from dfs.net.rpc.lanes import OpenLane
from dfs.net.rpc.load import ClientName
from dfs.net.rpc.service import Handlers
from dfs.runtime.network import Listener, Stream

log = logging.getLogger(__name__)

NO_HANDLERS: Handlers = MappingProxyType({})
OnConnection = Callable[[Connection], None]


async def connect(
    endpoint: Endpoint,
    address: str,
    nursery: trio.Nursery,
    handlers: Handlers = NO_HANDLERS,
    *,
    _open_lane: OpenLane | None = None,
) -> Connection:
    """Connect and do the handshake. The connection's tasks run in the nursery.

    Raises Failure: CONNECTION_LOST when nobody answers there, UNAUTHENTICATED when one side cannot
    prove the key or the versions differ, TIMEOUT (connect_timeout_s, handshake_timeout_s).
    """
    stream = await _dial(endpoint, address)
    try:
        inbox = Inbox(stream, endpoint.limits.receive_buffer_bytes)
        introduction = await _greet(endpoint, address, stream, inbox, is_lane=bool(_open_lane))
        _check_address(introduction.identity, address)
        connection = Connection(
            endpoint, introduction, handlers, dialled=True, _open_lane=_open_lane
        )
        nursery.start_soon(connection.run)
    except BaseException:
        stream.close()
        raise
    return connection


async def meet(endpoint: Endpoint, address: str) -> Identity:
    """Return the identity of the node at that address, and disconnect. Raises like `connect`."""
    with closing(await _dial(endpoint, address)) as stream:
        inbox = Inbox(stream, endpoint.limits.receive_buffer_bytes)
        return (await _greet(endpoint, address, stream, inbox)).identity


def _check_address(peer: Identity, address: str) -> None:
    """Raise Failure if a chunkserver has another address than the one that was dialled.

    Otherwise an attacker in the middle could send the data for two servers to the same one, and
    each write would count as copied.
    """
    if peer.role == "chunkserver" and peer.address != address:
        text = f"{address} leads to {peer}, which says that its address is {peer.address}"
        raise Failure(Code.CONNECTION_LOST, text)


async def _dial(endpoint: Endpoint, address: str) -> Stream:
    with endpoint.env.clock.move_on_after(endpoint.limits.connect_timeout_s):
        try:
            return await endpoint.env.network.connect(address)
        except OSError as error:
            why = (error.strerror or str(error)).removeprefix(f"connecting to {address}: ")
            text = f"cannot connect to {address}: {why}"
            raise Failure(Code.CONNECTION_LOST, text, errno=error.errno or 0) from None
    raise Failure(Code.TIMEOUT, f"{address} did not accept a connection in time")


async def _greet(
    endpoint: Endpoint, address: str, stream: Stream, inbox: Inbox, *, is_lane: bool = False
) -> Introduction:
    """Do the handshake within the time limit. Raises Failure."""
    with endpoint.env.clock.move_on_after(endpoint.limits.handshake_timeout_s):
        try:
            return await greet(endpoint, stream, inbox, _is_lane=is_lane)
        except Failure as failure:
            text = f"{address}: {failure.message}"
            if failure.detail == OTHER_SHARD:
                raise Failure(failure.code, text, errno=failure.errno, detail=OTHER_SHARD) from None
            code = Code.OVERLOADED if failure.code is Code.OVERLOADED else Code.UNAUTHENTICATED
            raise Failure(code, text, detail=failure.detail) from None
        except (OSError, EOFError) as error:
            text = f"{address} ended the connection during the handshake: {error}"
            raise Failure(Code.CONNECTION_LOST, text) from None
    text = f"{address} did not complete the handshake in time: it hangs, or is no port of dfs"
    raise Failure(Code.TIMEOUT, text)


async def serve(
    endpoint: Endpoint,
    listen_address: str,
    handlers: Handlers,
    *,
    on_connect: OnConnection = lambda _: None,
    on_disconnect: OnConnection = lambda _: None,
    task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    admission: Admission | None = None,
    _open_lane: OpenLane | None = None,
) -> NoReturn:
    """Accept connections until cancelled. `task_status` gets the address that was bound.

    `on_connect` is called before the first frame of a connection is read, `on_disconnect` when all
    its handlers have ended. Raises OSError if it cannot listen on the address.
    """
    with closing(await endpoint.env.network.listen(listen_address)) as listener:
        if not listener.is_loopback:  # made now, since it is slow and peers would wait
            await endpoint.env.run_blocking(endpoint.encryption.offer)
        server = _Server(endpoint, handlers, on_connect, on_disconnect, admission, _open_lane)
        await server.run(listener, task_status)


def _client_name(connection: Connection) -> ClientName | None:
    if connection.peer.role != "client":
        return None
    host = connection.address.rpartition(":")[0]
    credential = connection.credential
    if credential is None:
        return ClientName(host, connection.description, credential="", volume=0)
    return ClientName(host, connection.description, credential.name, credential.volume)


class _Server:
    """The connections of one listener.

    The number of peers that have not proven the key is limited separately. A new one replaces the
    oldest. Peers with the key need only a moment for the handshake, so silent strangers cannot lock
    them out.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        handlers: Handlers,
        on_connect: OnConnection,
        on_disconnect: OnConnection,
        admission: Admission | None,
        open_lane: OpenLane | None,
    ) -> None:
        self._open_lane = open_lane
        self._admission = admission
        self._endpoint = endpoint
        self._name = endpoint.env.name
        self._handlers = handlers
        self._on_connect = on_connect
        self._on_disconnect = on_disconnect
        self._open = 0
        self._unproven: dict[Stream, trio.CancelScope] = {}  # oldest first

    async def run(self, listener: Listener, task_status: trio.TaskStatus[str]) -> NoReturn:
        async with trio.open_nursery() as nursery:
            task_status.started(listener.address)
            while True:
                stream = await listener.accept()
                self._free_up_space()
                scope = self._unproven[stream] = trio.CancelScope()
                nursery.start_soon(self._serve, stream, scope)

    def _free_up_space(self) -> None:
        """If there are too many unproven peers, disconnect the oldest."""
        if len(self._unproven) >= self._endpoint.limits.max_handshakes:
            oldest = next(iter(self._unproven))
            self._unproven.pop(oldest).cancel()

    async def _serve(self, stream: Stream, scope: trio.CancelScope) -> None:
        try:
            connection = await self._admit(stream, scope)
            if connection is not None:
                await self._attend(connection)
        except Exception:  # a failure with one peer must not affect the others
            log.exception("%s: the connection with %s failed", self._name, stream.peer)
        finally:
            stream.close()

    async def _attend(self, connection: Connection) -> None:
        self._open += 1
        self._endpoint.inbound[connection] = None
        loads = self._endpoint.meter.loads
        client = _client_name(connection)
        if client is not None:
            connection.load = loads.connect(client, self._endpoint.env.clock.wall_ns())
        try:
            self._on_connect(connection)
            await connection.run()
        finally:
            self._open -= 1
            del self._endpoint.inbound[connection]
            if client is not None:
                loads.disconnect(client)
            self._on_disconnect(connection)

    async def _admit(self, stream: Stream, scope: trio.CancelScope) -> Connection | None:
        """Return the connection of a peer that has proven the key. Log any other peer."""
        inbox = Inbox(stream, self._endpoint.limits.receive_buffer_bytes)
        why = "it was crowded out by others that had not proven the cluster key either"
        try:
            with scope:
                introduction = await self._prove(stream, inbox)
                return Connection(
                    self._endpoint,
                    introduction,
                    self._handlers,
                    admission=self._admission,
                    _open_lane=self._open_lane,
                )
        except NoLaneError as failure:
            log.debug("%s: refused %s: %s", self._name, stream.peer, failure.message)
            return None
        except Failure as failure:
            why = failure.message
        except (OSError, EOFError) as error:
            why = f"it ended the connection during the handshake: {error}"
            if not inbox.receives:  # the peer only tested whether the port is open
                log.debug("%s: refused %s: %s", self._name, stream.peer, why)
                return None
        finally:
            self._unproven.pop(stream, None)
        self._endpoint.meter.strangers += 1
        log.warning("%s: refused %s: %s", self._name, stream.peer, why)
        return None

    def _check_space(self, peer: Identity) -> None:
        """Raise Failure if there are too many connections. Masters are always admitted.

        There are few masters, and nothing works without them. This is checked once per handshake,
        so the limit may be exceeded by `max_handshakes` connections.
        """
        if self._open >= self._endpoint.limits.max_connections and peer.role != "master":
            raise Failure(Code.OVERLOADED, f"{self._open} connections are open already")

    async def _prove(self, stream: Stream, inbox: Inbox) -> Introduction:
        """Do the handshake within the time limit, unless there are too many connections.

        Raises Failure, OSError, EOFError.
        """
        with self._endpoint.env.clock.move_on_after(self._endpoint.limits.handshake_timeout_s):
            return await admit(self._endpoint, stream, inbox, self._check_space, self._admission)
        raise Failure(Code.TIMEOUT, "it did not complete the handshake in time")
