"""Accepts connections, dispatches their requests, and writes the access log."""

import logging
from dataclasses import replace
from functools import partial
from itertools import count
from typing import NoReturn

import trio

from dfs.daemon import memory_budget
from dfs.daemon.memory_budget import Budget, Claim, OverloadedError
from dfs.errors import Code, Failure, Refusal
from dfs.net.http.access_log import AccessLog
from dfs.net.http.connection import IDLE_S, Connection, Request, Response, about_of
from dfs.net.http.proxies import Arrival, Proxies, network_of
from dfs.net.http.tls import Certificate
from dfs.runtime import Env, Stream, tls
from dfs.runtime.tls import TlsStream

log = logging.getLogger(__name__)

CONNECTIONS_MAX = 20_000
HANDSHAKE_S = 15.0
WATCH_S = 5.0
CONNECTION_BYTES = 32 << 10  # its task and buffers
REQUEST_BYTES = 32 << 10  # that each connection has for a request, so most need no claim
LINE_MAX = 8192  # characters of a line of the access log
OVERLOADED = "SlowDown"  # the code of a `Refusal` for lack of memory


class Server:
    """Serves one address.

    Beyond the limits on connections and on memory, those connections are ended that were idle
    longest. A subclass answers the requests.
    """

    connection: type[Connection] = Connection
    access_log = log

    def __init__(
        self,
        env: Env,
        certificate: Certificate | None = None,
        connections_max: int = CONNECTIONS_MAX,
        proxies: Proxies | None = None,
    ) -> None:
        self._env, self._certificate = env, certificate
        self._max, self._proxies = connections_max, proxies or Proxies()
        # Connections between two requests, with the time since when. The longest comes first.
        self._idle: dict[int, tuple[Stream, float]] = {}
        self._claims: dict[Stream, list[Claim]] = {}  # of each connection, and of its request
        self.budget = Budget(shed=self._shed)
        self._numbers = count()
        self._open = 0
        # Whether it was logged that a proxy does not use the PROXY protocol.
        self._has_warned = False
        self._log = AccessLog(env, self.access_log)

    async def run(
        self, listen: str, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> NoReturn:
        """Serve until cancelled. The task starts with the address. Raises Failure(CONFIG)."""
        try:
            listener = await self._env.network.listen(listen)
        except OSError as error:
            raise Failure(Code.CONFIG, f"{error.strerror or error}") from None
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._log.run)
                nursery.start_soon(self._end_silent)
                task_status.started(listener.address)
                while True:
                    stream = await listener.accept()
                    own = Claim(self.budget, partial(str, stream.peer), step_bytes=0)
                    is_welcome = self._open < self._max or self._shed()
                    if is_welcome and own.try_take(self._connection_bytes()):
                        nursery.start_soon(self._serve, stream, own)
                    else:
                        stream.close()  # all connections are busy
        finally:
            listener.close()
            self._log.write()

    async def _end_silent(self) -> NoReturn:
        """Close idle connections. One task for all costs less than a timeout for each."""
        while True:
            await self._env.clock.sleep(WATCH_S)
            while self._shed(IDLE_S):
                pass

    def _connection_bytes(self) -> int:
        plain = CONNECTION_BYTES + REQUEST_BYTES
        return plain if self._certificate is None else plain + tls.STREAM_BYTES

    def _shed(self, idle_s: float = 0.0) -> bool:
        """End the connection that was idle longest. Returns False if none was for that long."""
        number = next(iter(self._idle), None)
        if number is None or self._idle[number][1] > self._env.clock.monotonic() - idle_s:
            return False
        stream = self._idle.pop(number)[0]
        stream.close()
        for claim in self._claims.get(stream, ()):
            claim.release()
        return True

    async def _serve(self, stream: Stream, own: Claim) -> None:
        self._open += 1
        try:
            arrival = await self._greet(stream)
            if self._certificate is not None:
                stream = secured = await self._secured(stream, self._certificate, own)
                arrival = replace(arrival, is_secure=True, tls_version=secured.version)
            self._claims[stream] = [own]
            await self._serve_requests(self.connection(self._env, stream), arrival)
        except (OSError, EOFError, OverloadedError) as error:
            log.debug("%s: %s has left: %s", self._env.name, stream.peer, error)
        except Failure as failure:  # the client sees that the answer is short
            level = logging.INFO if failure.code is Code.ERRNO else logging.WARNING
            text = "%s: an answer to %s is broken off: %s"
            log.log(level, text, self._env.name, stream.peer, failure.message)
        except Exception:  # a bug with one connection must not end the others
            log.exception("%s: serving %s", self._env.name, stream.peer)
        finally:
            self._open -= 1
            self._claims.pop(stream, None)
            own.release()
            stream.close()

    async def _greet(self, stream: Stream) -> Arrival:
        """The origin of a connection. Raises OSError, EOFError."""
        with self._env.clock.move_on_after(HANDSHAKE_S):
            try:
                return await self._proxies.greet(stream)
            except ValueError as error:
                level = logging.DEBUG if self._has_warned else logging.WARNING
                self._has_warned = True  # it may concern every connection
                text = "%s: the trusted proxy %s is not served: %s. Its setting is send-proxy or so"
                log.log(level, text, self._env.name, stream.peer, error)
                raise OSError(f"no PROXY protocol: {error}") from None
        raise OSError("a trusted proxy did not say in time for whom it asks")

    async def _secured(self, stream: Stream, certificate: Certificate, own: Claim) -> TlsStream:
        def may_grow() -> bool:
            """Large buffers are only faster, so they leave half of the budget to requests."""
            is_grown = own.held_bytes > tls.GROWTH_BYTES
            is_spare = self.budget.used_bytes + 2 * tls.GROWTH_BYTES < self.budget.limit_bytes // 2
            return is_grown or (is_spare and own.try_take(tls.GROWTH_BYTES))

        secured = TlsStream(stream, certificate.context(), accepts=True, may_grow=may_grow)
        with self._env.clock.move_on_after(HANDSHAKE_S):
            await secured.begin()
            return secured
        raise OSError("no keys were agreed on in time")

    async def _serve_requests(self, connection: Connection, arrival: Arrival) -> None:
        goes_on = True
        while goes_on:
            claim = Claim(self.budget, partial(network_of, arrival.address), REQUEST_BYTES)
            self._claims[connection.stream][1:] = [claim]
            with memory_budget.claiming(claim):
                goes_on = await self._serve_request(connection, arrival, claim)

    async def _serve_request(self, connection: Connection, arrival: Arrival, claim: Claim) -> bool:
        """Returns False at the end of the connection."""
        request = await self._next(connection)
        if request is None:
            return False
        asked = self._proxies.requested(arrival, request.headers)
        request.is_secure, request.tls_version = asked.is_secure, asked.tls_version
        request.client, request.is_forwarded = asked.address, asked.is_forwarded
        claim.owner, of_head = partial(_owner_of, request), claim.held_bytes
        body = request.body
        response = await self._answer(request)
        # The work is done, but the client may take the answer slowly.
        if response.pieces is None and not claim.release(of_head + len(response.body)):
            response = self._overloaded()
        try:
            await connection.answer(response)
        finally:
            about = f"{asked.shown} {self._about(request)[:LINE_MAX]} {response.status}"
            self._note(about, response.sent_bytes, request.id)
            request.body = body  # a wrapper is a reference cycle, and collections stall all clients
        return True

    def _overloaded(self) -> Response:
        return self._refused(Refusal(OVERLOADED, OverloadedError().message))

    async def _next(self, connection: Connection) -> Request | None:
        number = next(self._numbers)
        self._idle[number] = connection.stream, self._env.clock.monotonic()
        try:
            return await connection.request()
        except Refusal as error:
            await connection.answer(self._refused(error))
        except OverloadedError:
            await connection.answer(self._overloaded())
        finally:
            self._idle.pop(number, None)
        return None

    async def _answer(self, request: Request) -> Response:
        """Return the answer to a request. Raises nothing but OSError, if the client has left."""
        raise NotImplementedError

    def _refused(self, error: Refusal) -> Response:
        """Return the answer to a request that cannot be read."""
        raise NotImplementedError

    def _about(self, request: Request) -> str:
        """Return what the access log says of a request."""
        return about_of(request)

    def _note(self, about: str, sent_bytes: int, id_: str) -> None:
        """Add a line to the access log. Paths contain no secrets."""
        self._log.add(f"{self._env.name}: {about} {sent_bytes} {id_}")


def _owner_of(request: Request) -> str:
    """Return the user, or the client's network while the user is not known."""
    return network_of(request.address) if request.who == "-" else request.who.partition(",")[0]
