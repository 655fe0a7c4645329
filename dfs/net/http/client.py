"""HTTP/1.1 requests to one server over a few kept connections, with h11 and the node's network.

Each request is sent once, and every wait has a limit. A connection is kept only after a complete
exchange. A body is sent from the caller's buffer in slices, between which other tasks run. It is
announced first ("Expect: 100-continue"), so that most refusals arrive before it is sent.
The environment may name a proxy: TLS passes it in a tunnel, and plain requests name their server.
"""

import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

import h11
import trio

from dfs.net.http import authorities
from dfs.net.http.forward_proxy import ForwardProxy, proxy_for
from dfs.runtime import Buffer, Env, Stream
from dfs.runtime.network import send_all
from dfs.runtime.tls import TlsStream

CONNECTIONS_MAX = 8  # further requests wait for their turn
SLICE_BYTES = 256 << 10
CONNECT_S = 10.0  # with the handshake of TLS
CONTINUE_S = 1.0  # then the body is sent without the server's consent
SILENCE_S = 30.0  # for one slice, or the next bytes of the answer
EXCHANGE_S = 900.0
# No request begins on an older connection: a firewall may have forgotten it, the host may have
# another address, and TLS cannot renew its keys.
REUSE_S = 60.0


class Answer(NamedTuple):
    """`headers` have names in lower case. A `body` over the caller's limit is not complete."""

    status: int
    headers: dict[str, str]
    body: bytes


class HttpClient:
    """The connections to one server. `trusted` makes the context for TLS, and may block."""

    def __init__(
        self, env: Env, host: str, port: int, trusted: Callable[[], ssl.SSLContext] | None
    ) -> None:
        self._env, self._host, self._port, self._trusted = env, host, port, trusted
        self._context: ssl.SSLContext | None = None
        self._turns = trio.Semaphore(CONNECTIONS_MAX)
        self._idle: list[_Connection] = []
        self._is_closed = False

    async def exchange(
        self,
        method: str,
        target: str,
        headers: Callable[[], Mapping[str, str]],
        body: Buffer,
        most_bytes: int,
    ) -> Answer:
        """Send a request, whose headers are made when it is its turn. Raises OSError."""
        async with self._turns:
            try:
                connection = self._kept() or await self._connect()
                try:
                    with self._env.clock.fail_after(EXCHANGE_S):
                        return await connection.ask(method, target, headers(), body, most_bytes)
                finally:
                    if connection.is_ready and not self._is_closed:
                        self._idle.append(connection)
                    else:
                        connection.stream.close()
            except trio.TooSlowError:
                raise OSError("it takes too long") from None
            except h11.RemoteProtocolError:
                raise OSError("what it sends is cut off, or is no HTTP") from None

    def close(self) -> None:
        """Close the idle connections, and keep none from now on."""
        self._is_closed = True
        while self._idle:
            self._idle.pop().stream.close()

    def _kept(self) -> _Connection | None:
        while self._idle:
            connection = self._idle.pop()
            if connection.is_usable():
                return connection
            connection.stream.close()
        return None

    async def _connect(self) -> _Connection:
        if self._trusted is not None and self._context is None:
            self._context = await self._env.run_blocking(self._trusted, "bucket")
        proxy = proxy_for("https" if self._context else "http", self._host, self._port)
        address = f"{self._host}:{self._port}"
        with self._env.clock.fail_after(CONNECT_S):
            stream = await (self._reach(proxy) if proxy else self._env.network.connect(address))
            if self._context is None:
                return _Connection(self._env, stream, proxy)
            if proxy is not None:
                await _Connection(self._env, stream).open_tunnel(proxy, address)
            return _Connection(self._env, await _secured(stream, self._context, self._host))

    async def _reach(self, proxy: ForwardProxy) -> Stream:
        try:
            if proxy.scheme == "http":
                return await self._env.network.connect(proxy.address)
            context = await self._env.run_blocking(authorities.client_context, "bucket")
            stream = await self._env.network.connect(proxy.address)
            return await _secured(stream, context, proxy.host)
        except OSError as error:
            raise proxy.error(error.strerror or str(error)) from None


async def _secured(stream: Stream, context: ssl.SSLContext, host: str) -> Stream:
    """Begin TLS. The stream is closed if that fails."""
    try:
        secured = TlsStream(stream, context, accepts=False, host=host.strip("[]"))
        await secured.begin()
    except BaseException:
        stream.close()
        raise
    return secured


class _Connection:
    """With `proxy`, the stream leads to that proxy, which reads and forwards each request."""

    def __init__(self, env: Env, stream: Stream, proxy: ForwardProxy | None = None) -> None:
        self._clock, self.stream = env.clock, stream
        self._proxy = proxy
        self._http = h11.Connection(h11.CLIENT)
        self._received = memoryview(bytearray(SLICE_BYTES))
        self._until_s = env.clock.monotonic() + REUSE_S

    @property
    def is_ready(self) -> bool:
        """Whether the last exchange is complete, and nothing has followed it."""
        return self._http.our_state is h11.IDLE and not self._http.trailing_data[0]

    def is_usable(self) -> bool:
        """Whether it is young, and the server has neither closed it nor sent anything unasked."""
        with suppress(OSError):
            is_young = self._clock.monotonic() < self._until_s
            return is_young and self.stream.recv_nowait(self._received) is None
        return False

    async def open_tunnel(self, proxy: ForwardProxy, address: str) -> None:
        """Let the proxy connect the stream to a server. The stream is closed if that fails."""
        try:
            headers = {"host": address, **proxy.headers}
            head = await self._request("CONNECT", address, headers, memoryview(b""))
            while not isinstance(head, h11.Response):
                head = await self._event()
            if head.status_code >= 300:
                raise proxy.refusal(head.status_code)
        except BaseException:
            self.stream.close()
            raise

    async def ask(
        self, method: str, target: str, headers: Mapping[str, str], body: Buffer, most_bytes: int
    ) -> Answer:
        if self._proxy is not None:
            target = f"http://{headers['host']}{target}"
            headers = {**headers, **self._proxy.headers}
        head = await self._request(method, target, headers, memoryview(body))
        while not isinstance(head, h11.Response):
            head = await self._event()
        if self._proxy is not None and head.status_code == 407:
            raise self._proxy.refusal(head.status_code)
        pieces: list[Buffer] = []
        while most_bytes >= 0 and isinstance(event := await self._event(), h11.Data):
            pieces.append(event.data)
            most_bytes -= len(event.data)
        if self._http.our_state is self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
        fields = {name.decode(): value.decode("latin-1") for name, value in head.headers}
        return Answer(head.status_code, fields, b"".join(pieces))

    async def _request(
        self, method: str, target: str, headers: Mapping[str, str], body: memoryview
    ) -> object:
        """Send the request. Returns the head of a refusal before the body's end, or None."""
        fields = [*headers.items()]
        if method == "PUT":
            fields.append(("content-length", str(len(body))))
        if body:
            fields.append(("expect", "100-continue"))
        await self._send(h11.Request(method=method, target=target, headers=fields))
        if body:
            with self._clock.move_on_after(CONTINUE_S):
                if refusal := await self._early_refusal():
                    return refusal
        try:
            for start in range(0, len(body), SLICE_BYTES):
                piece = body[start : start + SLICE_BYTES]
                await self._send(h11.Data(piece))  # type: ignore[arg-type]  # h11 only counts it
        except ConnectionError:  # the server may have said why
            while not (refusal := await self._early_refusal()):
                pass
            return refusal
        await self._send(h11.EndOfMessage())
        return None

    async def _early_refusal(self) -> h11.Response | None:
        """Return the answer to a request whose body is not sent yet; None for "100 Continue"."""
        head = await self._event()
        if not isinstance(head, h11.Response):
            return None
        if head.status_code < 300:
            raise OSError("it confirms data that it has not received")
        return head

    async def _send(self, event: h11.Event) -> None:
        with self._clock.fail_after(SILENCE_S):
            await send_all(self.stream, self._http.send_with_data_passthrough(event) or ())
        await trio.lowlevel.checkpoint()

    async def _event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            await trio.lowlevel.checkpoint()
            with self._clock.fail_after(SILENCE_S):
                while (got := self.stream.recv_nowait(self._received)) is None:
                    await self.stream.wait_readable()
            self._http.receive_data(bytes(self._received[:got]))
        if event is h11.PAUSED or isinstance(event, h11.ConnectionClosed):
            raise OSError("it has closed the connection")
        return event
