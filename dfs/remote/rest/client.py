"""Sends requests to one gateway over kept connections. Each runs in a worker thread of trio.

Once the gateway has answered, a request is repeated for `retry_for_s` while it is away or busy. A
change is repeated only if it cannot have had an effect. Redirects are not followed, so the token
goes nowhere else. Everything raises `Failure`.

A request that a rate limit has refused had no effect. It is repeated until none of this client's
requests has been admitted for `SILENCE_S`, since the others may take all turns for a long time.
"""

import io
import json
import math
import os
import ssl
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http.client import HTTPException
from typing import IO, Any
from urllib.parse import quote, urlencode, urlsplit

import trio
from urllib3 import HTTPResponse
from urllib3.connection import HTTPConnection
from urllib3.exceptions import HTTPError

from dfs import __version__
from dfs.errors import Code, Failure
from dfs.remote.rest import errors
from dfs.remote.rest.connections import Connector
from dfs.tasks import backoff

Query = Mapping[str, str | bytes | int | list[bytes]]
Pace = Callable[[int], None]  # is called with the length of a block, in a worker thread

API = "/api/v1"
RETRY_FOR_S = 60.0
SILENCE_S = 300.0  # without a byte of an answer; a large copy takes long
PAUSE_S, PAUSE_MAX_S = 0.1, 2.0
KEPT_CONNECTIONS = 16
PACED_BYTES = 64 << 10
ERROR_MAX_BYTES = 1 << 16
LINE_MAX_BYTES = 1 << 16
_RATE_LIMITED = "slow_down"  # the API's error code
_OF_NETWORK = OSError, HTTPException, HTTPError


class _UnsentError(Exception):
    """The connection has ended before the whole request was sent, so that had no effect."""

    def __init__(self, error: Exception) -> None:
        self.error = error


class _Paced(io.BytesIO):
    """A body that is read in small blocks."""

    def __init__(self, data: bytes, pace: Pace) -> None:
        super().__init__(data)
        self._pace = pace

    def read(self, size: int | None = -1, /) -> bytes:
        block = super().read(PACED_BYTES)
        self._pace(len(block))
        return block


class RestClient:
    """One user's requests to one gateway. Tasks may share it."""

    def __init__(
        self, url: str, token: str, retry_for_s: float | None = None, ca_file: str = ""
    ) -> None:
        try:
            parts = urlsplit(url)
            host, port = parts.hostname, parts.port
        except ValueError:
            host = None
        if not host or parts.scheme not in ("http", "https") or parts.username or " " in url:
            raise Failure(Code.CONFIG, "the gateway's URL must look like https://HOST[:PORT]")
        if not (token.isascii() and token.isprintable()):
            raise Failure(Code.CONFIG, "the token has characters that no token has: copy it again")
        self.url = url.rstrip("/")
        self.connector = Connector(parts.scheme, host, port, ca_file)
        self._base = self.connector.prefix + quote(parts.path.rstrip("/"), "/%") + API
        self._headers = {"Authorization": f"Bearer {token}", "User-Agent": f"dfs/{__version__}"}
        self._headers |= self.connector.headers
        self._retry_for_s = RETRY_FOR_S if retry_for_s is None else retry_for_s
        self._idle = deque[HTTPConnection]()
        self._has_answered = False
        self._admitted_s = -math.inf

    async def call(
        self,
        method: str,
        route: str,
        query: Query | None = None,
        body: Mapping[str, object] | bytes | IO[bytes] | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        about: str = "",
    ) -> Any:
        """Return the JSON of the answer. A file is sent from its start; a mapping as JSON.

        `route` is below /api/v1 and percent-encoded. Errors name `about`.
        """
        headers = dict(headers or {})
        if isinstance(body, Mapping):
            body, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
        content, target = (
            body,
            f"{route}?{urlencode(query, doseq=True, quote_via=quote)}" if query else route,
        )

        def attempt(connection: HTTPConnection) -> Any:
            data = self._exchange(connection, method, target, content, headers, about).read()
            self.release(connection)
            try:
                return json.loads(data) if data else None
            except ValueError:
                raise errors.of_answer(200, b"", self.url, about) from None

        return await self._repeat(attempt, is_safe=method == "GET")

    async def send(self, method: str, route: str, body: bytes, sent: Pace, received: Pace) -> bytes:
        """Return the bytes of the answer. The functions may delay each block of the bodies."""

        def attempt(connection: HTTPConnection) -> bytes:
            answer = self._exchange(connection, method, route, _Paced(body, sent), {}, "")
            blocks = []
            while block := answer.read(PACED_BYTES):
                received(len(block))
                blocks.append(block)
            self.release(connection)
            return b"".join(blocks)

        return await self._repeat(attempt, is_safe=method == "GET")

    async def download(self, route: str, headers: Mapping[str, str], about: str = "") -> Download:
        """Begin a GET of bytes."""

        def attempt(connection: HTTPConnection) -> Download:
            answer = self._exchange(connection, "GET", route, None, headers, about)
            return Download(self, connection, answer)

        return await self._repeat(attempt, is_safe=True)

    async def stream(self, route: str, body: bytes) -> Download:
        """Begin a POST whose answer is read as it arrives."""

        def attempt(connection: HTTPConnection) -> Download:
            answer = self._exchange(connection, "POST", route, body, {}, "")
            return Download(self, connection, answer)

        return await self._repeat(attempt, is_safe=False)

    def release(self, connection: HTTPConnection) -> None:
        """Keep a connection whose answer has been read."""
        if connection.sock is not None and len(self._idle) < KEPT_CONNECTIONS:
            self._idle.append(connection)
        else:
            connection.close()

    def close(self) -> None:
        """Close the kept connections."""
        while self._idle:
            self._idle.pop().close()

    async def _repeat[T](self, attempt: Callable[[HTTPConnection], T], *, is_safe: bool) -> T:
        began_s = trio.current_time()
        deadline = began_s + self._retry_for_s
        failures = 0
        while True:
            connection, is_unsent = None, False
            try:
                connection = self._kept() or await _in_thread(self._connect)
                result = await _in_thread(attempt, connection)
                self._admitted_s = trio.current_time()
                return result
            except _OF_NETWORK as error:
                failure = errors.of_network(error, self.url)
            except _UnsentError as unsent:
                failure, is_unsent = errors.of_network(unsent.error, self.url), True
            except Failure as refusal:
                failure = refusal
            if connection is not None:
                connection.close()
            is_harmless = is_safe or is_unsent or connection is None or failure.detail == "too_many"
            failures += 1
            pause_s = backoff.delay_s(failures, first_s=PAUSE_S, most_s=PAUSE_MAX_S)
            is_in_time = trio.current_time() + pause_s < deadline
            if failure.detail == _RATE_LIMITED:
                if trio.current_time() > max(began_s, self._admitted_s) + SILENCE_S:
                    raise failure
                deadline = trio.current_time() + pause_s + self._retry_for_s
            elif not (failure.retryable and is_harmless and is_in_time and self._has_answered):
                raise failure
            await trio.sleep(pause_s)

    def _kept(self) -> HTTPConnection | None:
        while self._idle:
            connection = self._idle.pop()
            if connection.is_connected:
                return connection
            connection.close()  # the gateway has closed it
        return None

    def _connect(self) -> HTTPConnection:
        return self.connector.connect(min(self._retry_for_s, SILENCE_S))

    def _exchange(
        self,
        connection: HTTPConnection,
        method: str,
        target: str,
        body: bytes | IO[bytes] | None,
        headers: Mapping[str, str],
        about: str,
    ) -> HTTPResponse:
        headers = {**self._headers, **headers}
        if body is not None and not isinstance(body, bytes):
            headers["Content-Length"] = str(body.seek(0, os.SEEK_END))
            body.seek(0)
        if self._has_answered:
            connection.timeout = SILENCE_S
        try:
            connection.request(
                method,
                self._base + target,
                body,
                headers,
                preload_content=False,
                decode_content=False,
            )
        except (ConnectionError, ssl.SSLEOFError) as error:
            if connection.sock is None:
                raise _UnsentError(error) from None
            try:
                answer = connection.getresponse()  # a refusal may have come before the body's end
            except _OF_NETWORK:
                raise _UnsentError(error) from None
        else:
            answer = connection.getresponse()
        if answer.status == 407 and self.connector.proxy is not None:
            raise self.connector.proxy.refusal(answer.status)
        if answer.status >= 300:
            raise errors.of_answer(answer.status, answer.read(ERROR_MAX_BYTES), self.url, about)
        self._has_answered = True
        return answer


class Download:
    """The body of an answer, which is read in order. It has to be closed."""

    def __init__(self, rest: RestClient, connection: HTTPConnection, answer: HTTPResponse) -> None:
        self._rest, self._answer = rest, answer
        self._connection: HTTPConnection | None = connection
        self.etag = answer.headers.get("ETag", "")
        self.is_range = answer.status == 206
        self.length_bytes = answer.length_remaining

    async def read(self, length_bytes: int) -> bytes:
        """Return exactly so many bytes. Raises CONNECTION_LOST if the answer ends before."""
        with self._reading():
            data = await _in_thread(self._answer.read, length_bytes)
            if len(data) < length_bytes:
                raise ConnectionResetError("the download has ended early")
        return data

    async def read_line(self) -> bytes:
        """Return the next line; b"" at the end. Raises CONNECTION_LOST if the answer is cut."""
        with self._reading():
            line = await _in_thread(self._answer.readline, LINE_MAX_BYTES)
        if not line:
            self._end(is_whole=True)
        return line

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except trio.Cancelled:
            self._connection = None  # the thread still uses it
            raise
        except _OF_NETWORK as error:
            self._end(is_whole=False)
            raise errors.of_network(error, self._rest.url) from None

    def close(self) -> None:
        """End the download, also before its end."""
        self._end(is_whole=self._answer.length_remaining == 0)

    def _end(self, *, is_whole: bool) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            self._answer.close()
            if is_whole:
                self._rest.release(connection)
            else:
                connection.close()


async def _in_thread[T](work: Callable[..., T], *arguments: object) -> T:
    return await trio.to_thread.run_sync(work, *arguments, abandon_on_cancel=True)
