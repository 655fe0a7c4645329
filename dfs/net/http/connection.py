"""HTTP/1.1 as far as dfs needs it: the requests and answers of one connection.

h11 reads heads and chunked bodies, so its rules decide what is malformed. Programs mostly send
simple heads. Those are read without h11, at a tenth of the cost. Bodies of a known length bypass
h11, too, and arrive in buffers that are passed on without a copy. Heads and pieces are claimed
from the gateway's budget (`dfs.daemon.memory_budget`).
"""

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import responses
from itertools import repeat
from typing import Protocol
from urllib.parse import unquote, unquote_plus

import h11
import trio

from dfs.daemon import memory_budget
from dfs.errors import Refusal
from dfs.net.http.proxies import SIGNATURE, address_of
from dfs.runtime import Buffer, Env, Stream
from dfs.runtime.network import remaining

HEAD_MAX_BYTES = 32 << 10
HEAD_BYTES = 8 << 10  # enough for most heads and small bodies; a silent client takes no more memory
RECEIVE_BYTES = 64 << 10
PIECE_BYTES = 1 << 20  # size of the pieces of a body
FIRST_BYTES = 64 << 10  # size of the first piece, and of those from slow clients
COPIES = 3  # of a piece: the last one, the next one, and one that is decoded or encrypted
FIELD_BYTES = 400  # what a parsed header or parameter takes besides its text
QUICK_S = 1.0
IDLE_S = 75.0  # seconds without a byte in either direction, after which the connection ends
# An unread body up to this size is skipped; beyond it a new connection is cheaper.
DRAINED_BYTES = 256 << 10
LINGER_S = 30.0  # seconds to wait for a client that sends on after its answer
# A head in which nothing has to be interpreted or refused. h11 would read the same from it.
_PLAIN = re.compile(
    rb"([A-Z]+) ([!-~]+) HTTP/1\.1\r\n"
    rb"((?:[-!#$%&'*+.^_`|~0-9A-Za-z]+: (?! )[ -~]++(?<! )\r\n)+)\r\n"
)
LENGTH_DIGITS = 18  # enough for any real body
_NUMBER = re.compile(r"[0-9]{1,18}")
_URL = re.compile(r"https?://[^/?]*", re.IGNORECASE)


class Body(Protocol):
    """The body of a request."""

    @property
    def length_bytes(self) -> int | None:
        """The length; None if the body is sent in chunks."""
        ...

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        """The next piece, in its own buffer; empty at the end. Raises Refusal, OSError."""
        ...


class Pieces(Protocol):
    """Bytes that can be read once, piece by piece. The owner has to close them in any case."""

    def __aiter__(self) -> AsyncIterator[Buffer]: ...

    async def __anext__(self) -> Buffer: ...

    async def aclose(self) -> None: ...


async def nothing() -> None:
    """The default for `Request.still`: send no keep-alive bytes."""


@dataclass(slots=True)
class Request:
    """One request. `headers` have names in lower case. Several values of one name are joined."""

    method: str
    target: str  # the target as it was sent
    headers: dict[str, str]
    body: Body
    peer: str = ""  # the other end of the connection
    id: str = ""
    who: str = "-"  # the user, once known
    operation: str = "-"
    is_secure: bool = False
    tls_version: str = ""
    still: Callable[[], Awaitable[None]] = nothing  # to be called often during long work
    client: str = ""  # the client's address, if a trusted proxy has sent it
    is_forwarded: bool = False  # whether a trusted proxy has forwarded it
    for_pages: dict[str, str] = field(default_factory=dict)  # headers for the answer, for browsers
    path: str = field(init=False)
    query: dict[str, str] = field(init=False)

    def __post_init__(self) -> None:
        raw_path, _, raw_query = self.target.partition("?")
        self.path = unquote(raw_path, errors="surrogateescape") if "%" in raw_path else raw_path
        self.query = {}
        for pair in filter(None, raw_query.split("&")):
            name, _, value = pair.partition("=")
            self.query[unquote_plus(name)] = unquote_plus(value, errors="surrogateescape")

    def move_to(self, target: str) -> None:
        """Give the request another target."""
        self.target = target
        self.__post_init__()

    @property
    def address(self) -> str:
        """The client's address without a port."""
        return self.client or address_of(self.peer)

    @property
    def raw_query(self) -> str:
        return self.target.partition("?")[2]

    @property
    def raw_path(self) -> str:
        return self.target.partition("?")[0]


def number_in(text: str) -> int | None:
    """A number in a request; None if it is not a number, or too long."""
    return int(text) if _NUMBER.fullmatch(text) else None


def about_of(request: Request) -> str:
    """The user and the operation, for the access log."""
    return f"{request.who} {request.operation} {request.method} {request.raw_path}"


@dataclass(slots=True)
class Response:
    """One answer. It has a `body`, or `pieces` of `length_bytes` together, if that is known."""

    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    pieces: Pieces | None = None
    length_bytes: int | None = None
    sent_bytes: int = 0


class Connection:
    """A client's connection. `pending` was received, but not read yet."""

    refusal: type[Refusal] = Refusal  # what is raised for a request that cannot be read

    def __init__(
        self, env: Env, stream: Stream, idle_s: float = IDLE_S, head_max_bytes: int = HEAD_MAX_BYTES
    ) -> None:
        self.env, self.stream, self._idle_s = env, stream, idle_s
        self._head_max_bytes = head_max_bytes
        self.pending = b""
        self._heads = memoryview(bytearray(HEAD_BYTES))
        self.body: _Counted | _Chunked | None = None
        self._keeps = True
        self._is_head = False
        self.takes_chunks = False

    async def request(self) -> Request | None:
        """The next request; None at the end. Raises Refusal for a malformed one."""
        received = await self.heard()
        if not received:
            return None
        self._keeps = self._is_head = False  # until the request turns out to be valid
        plain = plain_head(received)
        if plain is not None:
            method, target, headers, end = plain
            _claim_head(received[:end])
            self.pending = received[end:]
            return self._requested(method, target, headers, None)
        return await self._read_by_h11(received)

    async def heard(self) -> bytes:
        """The first bytes of the next request, which `request` then reads; b"" at the end.

        This waits without a limit: the server ends idle connections.
        """
        if not self._keeps:
            await self._linger()
            self.body = None
            return b""
        body = self.body
        if body is not None and body.length_bytes != 0 and not await body.finish():
            return b""
        self.body = None
        if not self.pending:
            got = self.stream.recv_nowait(self._heads)
            if got is not None:
                await trio.lowlevel.checkpoint()  # let other tasks run, however fast this client is
            while got is None:
                await self.stream.wait_readable()
                got = self.stream.recv_nowait(self._heads)
            self.pending = bytes(self._heads[:got])
        return self.pending

    async def _read_by_h11(self, received: bytes) -> Request | None:
        reader = h11.Connection(h11.SERVER, max_incomplete_event_size=self._head_max_bytes)
        reader.receive_data(received)
        claimed, head = 0, bytearray(received)
        try:
            while (event := reader.next_event()) is h11.NEED_DATA:
                memory_budget.take(3 * len(head) + HEAD_BYTES - claimed)
                claimed, more = 3 * len(head) + HEAD_BYTES, await self.receive(HEAD_BYTES)
                head += more
                reader.receive_data(more)
            del head[len(head) - len(reader.trailing_data[0]) :]
            if len(head) > self._head_max_bytes:  # h11 looks only at incomplete heads
                raise h11.RemoteProtocolError("", HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)
        except h11.RemoteProtocolError as error:
            if error.error_status_hint == HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
                text = f"the head of a request has {self._head_max_bytes} bytes at most"
                raise self.refusal("RequestHeaderSectionTooLarge", text) from None
            if received.startswith((b"PROXY ", SIGNATURE)):
                text = "this is the PROXY protocol: it takes --trusted-proxy and --proxy-protocol"
                raise self.refusal("InvalidRequest", text) from None
            raise self.refusal("InvalidRequest", f"this is no HTTP/1.1 request: {error}") from None
        if not isinstance(event, h11.Request):
            return None
        _claim_head(head)
        headers: dict[str, str] = {}
        for name_bytes, value_bytes in event.headers:
            name, value = name_bytes.decode("latin-1"), _text(value_bytes)
            headers[name] = f"{headers[name]},{value}" if name in headers else value
        self.pending = bytes(reader.trailing_data[0])
        is_new = event.http_version == b"1.1"
        method, target = event.method.decode(), event.target.decode("latin-1")
        return self._requested(method, target, headers, reader, is_new=is_new)

    async def _linger(self) -> None:
        """Read what the client still sends, for a limited time (RFC 9112, section 9.6).

        If the connection is closed earlier it is reset, and most clients then never read the
        answer.
        """
        if self.body is not None and not self.body.waits:
            with (
                self.env.clock.move_on_after(LINGER_S),
                suppress(Refusal, memory_budget.OverloadedError),
            ):
                while len(await self.body.read(FIRST_BYTES)):
                    pass

    def _requested(
        self,
        method: str,
        target: str,
        headers: dict[str, str],
        reader: h11.Connection | None,
        *,
        is_new: bool = True,
    ) -> Request:
        """Make a request from its parts. `is_new`: HTTP/1.1. Chunked bodies need the `reader`."""
        waits = headers.get("expect", "").lower() == "100-continue"
        if reader is not None and "chunked" in headers.get("transfer-encoding", "").lower():
            self.body = _Chunked(self, waits, reader)
        else:
            self.body = _Counted(self, waits, int(headers.get("content-length", "0")))
        closes = "close" in headers.get("connection", "").lower()
        # With both, a proxy may have seen another end of the body (RFC 9112, section 6.1).
        is_ambiguous = "transfer-encoding" in headers and "content-length" in headers
        self._keeps = is_new and not closes and not is_ambiguous
        self._is_head = method == "HEAD"
        self.takes_chunks = is_new
        return Request(method, _in_server(target), headers, self.body, self.stream.peer)

    async def answer(self, response: Response) -> None:
        """Send an answer. Raises OSError if the client has left."""
        if self.body is not None and not self.body.can_finish:
            self._keeps = False
        if response.pieces is not None and response.length_bytes is None and not self._is_head:
            await self._stream(response, response.pieces)
            return
        length = len(response.body) if response.length_bytes is None else response.length_bytes
        head = head_of(response, length, keeps=self._keeps)
        if self._is_head or response.status in (204, 304):
            if response.pieces is not None:
                await response.pieces.aclose()
            await self.send(head)
            return
        if response.pieces is None:
            await self.send(head, response.body)
            response.sent_bytes = len(response.body)
            return
        async with aclosing(response.pieces):
            async for piece in response.pieces:
                await self.send(head, piece) if head else await self.send(piece)
                head, response.sent_bytes = b"", response.sent_bytes + len(piece)
                del piece  # before the next one is read
        if head:
            await self.send(head)
        # Not all promised bytes are available; the client sees that from the closed connection.
        if response.sent_bytes != length:
            self._keeps = False

    async def _stream(self, response: Response, pieces: Pieces) -> None:
        """Send pieces of unknown length: in chunks, or for HTTP/1.0 until the connection ends."""
        self._keeps &= self.takes_chunks
        if self.takes_chunks:
            response.headers["Transfer-Encoding"] = "chunked"
        async with aclosing(pieces):
            await self.send(head_of(response, None, keeps=self._keeps))
            async for piece in pieces:
                await self.send(chunk(bytes(piece)) if self.takes_chunks and piece else piece)
                response.sent_bytes += len(piece)
        if self.takes_chunks:
            await self.send(chunk(b""))

    async def send(self, *buffers: Buffer) -> None:
        """Send bytes, even if the client takes them slowly. Raises OSError.

        Some programs process what they read before they read on.
        """
        sent = self.stream.send_nowait(buffers)
        rest = remaining([*buffers], sent) if sent < sum(map(len, buffers)) else []
        while rest:
            with self.env.clock.move_on_after(self._idle_s) as scope:
                await self.stream.wait_writable()
            if scope.cancelled_caught:
                raise OSError(f"{self.stream.peer} takes nothing any more")
            rest = remaining(rest, self.stream.send_nowait(rest))

    async def receive(self, most_bytes: int) -> bytes:
        """The received bytes, at least one; b"" at the end. Raises Refusal RequestTimeout."""
        buffer = bytearray(most_bytes)
        return bytes(buffer[: await self.receive_into(memoryview(buffer))])

    async def fill(self, buffer: memoryview) -> tuple[int, float]:
        """Fill the buffer as far as the time allows. Returns the number of bytes, and the seconds
        it took.

        Raises Refusal if the body ends, or if the client is too slow.
        """
        clock, filled, took_s = self.env.clock, 0, 0.0
        began_s = clock.monotonic()
        while filled < len(buffer) and took_s < self._idle_s:
            got = await self.receive_into(buffer[filled:])
            if not got:
                text = "the connection ended in the middle of the body"
                raise self.refusal("IncompleteBody", text)
            filled += got
            took_s = clock.monotonic() - began_s
        if filled < min(len(buffer), FIRST_BYTES):
            self._keeps = False
            text = f"{filled} bytes took {took_s:.0f} s"
            raise self.refusal("RequestTimeout", text)
        return filled, took_s

    async def receive_into(self, buffer: memoryview) -> int:
        """Receive bytes. Returns their number; 0 at the end."""
        got = self.stream.recv_nowait(buffer)
        if got is not None:
            await trio.lowlevel.checkpoint()  # let other tasks run, however fast this client is
            return got
        with self.env.clock.move_on_after(self._idle_s):
            while got is None:
                await self.stream.wait_readable()
                got = self.stream.recv_nowait(buffer)
            return got
        self._keeps = False
        raise self.refusal("RequestTimeout", f"nothing came for {self._idle_s:.0f} s")


class _Body:
    """The common part of both kinds of bodies.

    A client that waits for "100 Continue" gets it when somebody reads the body.
    """

    def __init__(self, connection: Connection, waits: bool) -> None:
        self._connection, self.waits = connection, waits

    async def _begin(self) -> None:
        if self.waits:
            self.waits = False
            await self._connection.send(b"HTTP/1.1 100 Continue\r\n\r\n")

    @property
    def can_finish(self) -> bool:
        """Whether another request can follow on this connection."""
        raise NotImplementedError

    async def finish(self) -> bool:
        """Skip the unread rest of the body. Returns whether that was possible."""
        raise NotImplementedError


class _Counted(_Body):
    """A body with a known length."""

    def __init__(self, connection: Connection, waits: bool, length_bytes: int) -> None:
        super().__init__(connection, waits and length_bytes > 0)
        self.length_bytes: int | None = length_bytes
        self._left = length_bytes
        # Piece size; it grows if the client is fast, so slow clients take little memory.
        self._pace = FIRST_BYTES

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        await self._begin()
        length, pending = min(most_bytes, self._pace, self._left), self._connection.pending
        if not length:
            return b""
        if length > FIRST_BYTES and not memory_budget.try_keep("body", COPIES * length):
            length = FIRST_BYTES
        memory_budget.keep("body", COPIES * length)
        if len(pending) >= length:
            self._connection.pending = pending[length:]
            self._left -= length
            return pending[:length]
        buffer = bytearray(length)
        buffer[: len(pending)] = pending
        self._connection.pending = b""
        view = memoryview(buffer)
        filled, took_s = await self._connection.fill(view[len(pending) :])
        self._pace = min(2 * self._pace, PIECE_BYTES) if took_s < QUICK_S else FIRST_BYTES
        length = len(pending) + filled
        self._left -= length
        return view[:length]

    @property
    def can_finish(self) -> bool:
        return not self._left or (not self.waits and self._left <= DRAINED_BYTES)

    async def finish(self) -> bool:
        if not self.can_finish:
            return False
        while self._left:
            await self.read(HEAD_BYTES)
        return True


class _Chunked(_Body):
    """A chunked body."""

    length_bytes: int | None = None

    def __init__(self, connection: Connection, waits: bool, reader: h11.Connection) -> None:
        super().__init__(connection, waits)
        self._reader, self._ended = reader, False
        self._rest = b""

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        await self._begin()
        if not self._rest and not self._ended:
            self._rest = await self._next()
        piece, self._rest = self._rest[:most_bytes], self._rest[most_bytes:]
        return piece

    async def _next(self) -> bytes:
        memory_budget.keep("body", (COPIES + 2) * RECEIVE_BYTES)  # h11 has a buffer, too
        try:
            while (event := self._reader.next_event()) is h11.NEED_DATA:
                self._reader.receive_data(await self._connection.receive(RECEIVE_BYTES))
        except h11.RemoteProtocolError as error:
            raise self._connection.refusal(
                "IncompleteBody", f"the body's chunks are wrong: {error}"
            ) from None
        if isinstance(event, h11.Data):
            return bytes(event.data)
        self._ended = True
        self._connection.pending = bytes(self._reader.trailing_data[0])
        return b""

    @property
    def can_finish(self) -> bool:
        return self._ended

    async def finish(self) -> bool:
        return self._ended


def _claim_head(head: Buffer) -> None:
    """Claim what a head takes when it is parsed. Raises OverloadedError."""
    text = bytes(head)
    memory_budget.take(8 * len(text) + FIELD_BYTES * (text.count(b"\n") + text.count(b"&")))


def chunk(data: bytes) -> bytes:
    """One chunk of an answer. An empty chunk is the last."""
    return b"%x\r\n%b\r\n" % (len(data), data)


def head_of(response: Response, length: int | None, *, keeps: bool) -> bytes:
    """The head of an answer. `length` is that of its body; None if it is not known."""
    lines = [f"HTTP/1.1 {response.status} {responses[response.status]}"]
    fields = map(": ".join, response.headers.items())
    lines += fields if "".join(response.headers.values()).isprintable() else map(_clean, fields)
    if response.status not in (204, 304) and length is not None:
        lines.append(f"Content-Length: {length}")
    lines += ["Connection: keep-alive" if keeps else "Connection: close", "", ""]
    text = "\r\n".join(lines)
    return text.encode() if text.isascii() else b"\r\n".join(map(_bytes, lines))


def plain_head(received: bytes) -> tuple[str, str, dict[str, str], int] | None:
    """Method, target, headers and end of a simple head; None if h11 has to read it."""
    found = _PLAIN.match(received)
    if found is None:
        return None
    lines = found[3].decode().splitlines()
    names, _, values = zip(*map(str.partition, lines, repeat(": ")), strict=True)
    headers = dict(zip(map(str.lower, names), values, strict=True))
    length = headers.get("content-length", "0")
    is_plain = "host" in headers and "transfer-encoding" not in headers and "upgrade" not in headers
    is_plain = is_plain and length.isdecimal() and len(length) <= LENGTH_DIGITS
    if not is_plain or len(headers) != len(lines):
        return None
    return found[1].decode(), found[2].decode(), headers, found.end()


def _in_server(target: str) -> str:
    """The path and query of a target. Some clients send the whole URL, as to a proxy."""
    found = _URL.match(target)
    return target if found is None else "/" + target[found.end() :].removeprefix("/")


def _text(value: bytes) -> str:
    """Decode the value of a header. SDKs send UTF-8, browsers Latin-1."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value.decode("latin-1")


def _bytes(line: str) -> bytes:
    """Encode a header. Clients expect Latin-1 where it suffices."""
    try:
        return line.encode("latin-1")
    except UnicodeEncodeError:
        return line.encode("utf-8", "surrogateescape")


def _clean(value: str) -> str:
    """The value without line ends, so that it cannot begin another header."""
    return value.replace("\r", " ").replace("\n", " ").replace("\0", " ")
