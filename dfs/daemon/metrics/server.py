"""The HTTP server for metrics. It limits connections, the size of requests, and their time.

Everybody who can connect may send a request, one for each connection. At most `max_connections` are
served at a time, and a new one replaces the oldest, so silent clients cannot lock others out. An
invalid, too long or too slow request ends its connection with one log line.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import NoReturn

import trio

from dfs.config import Metrics
from dfs.errors import Code, Failure, Refusal
from dfs.net.http.connection import Connection, Request, Response, head_of
from dfs.runtime import Env, Stream
from dfs.runtime.network import Listener

log = logging.getLogger(__name__)

TEXT = "text/plain; charset=utf-8"
_STATUS = {"NotFound": 404, "MethodNotAllowed": 405, "RequestHeaderSectionTooLarge": 431}

Routes = Mapping[str, Callable[[], Awaitable[Response]]]


def answer(status: int, body: bytes, content_type: str = TEXT) -> Response:
    return Response(status, {"Content-Type": content_type, "Cache-Control": "no-store"}, body)


class HttpServer:
    """Answers GET for the paths of `routes`."""

    def __init__(self, env: Env, limits: Metrics, routes: Routes) -> None:
        self._env, self._limits, self._routes = env, limits, routes
        self._open: dict[Stream, trio.CancelScope] = {}  # oldest first

    async def run(
        self, listen: str, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> NoReturn:
        """Serve until cancelled. `task_status` gets the address. Raises Failure(CONFIG)."""
        try:
            listener = await self._env.network.listen(listen)
        except OSError as error:
            text = f"metrics_listen: {error.strerror or error}"
            raise Failure(Code.CONFIG, text, errno=error.errno or 0) from None
        try:
            await self._accept(listener, task_status)
        finally:
            listener.close()

    async def _accept(self, listener: Listener, task_status: trio.TaskStatus[str]) -> NoReturn:
        async with trio.open_nursery() as nursery:
            task_status.started(listener.address)
            while True:
                stream = await listener.accept()
                if len(self._open) >= self._limits.max_connections:
                    self._open.pop(next(iter(self._open))).cancel()
                scope = self._open[stream] = trio.CancelScope()
                nursery.start_soon(self._serve, stream, scope)

    async def _serve(self, stream: Stream, scope: trio.CancelScope) -> None:
        why = "it was crowded out by others"
        try:
            with scope:
                why = await self._serve_in_time(stream)
        except OSError as error:
            why = f"it ended the connection: {error}"
        finally:
            self._open.pop(stream, None)
            stream.close()
        if why:
            log.warning("%s: metrics endpoint: %s: %s", self._env.name, stream.peer, why)

    async def _serve_in_time(self, stream: Stream) -> str:
        """Answer one request. Returns what was wrong with the peer, or ""."""
        seconds = self._limits.request_timeout_s
        with self._env.clock.move_on_after(seconds):
            return await self._exchange(stream)
        return f"it took longer than {seconds:g} s to ask or to take the answer"

    async def _exchange(self, stream: Stream) -> str:
        connection = Connection(self._env, stream, head_max_bytes=self._limits.max_request_bytes)
        request, why = None, ""
        try:
            if (request := await connection.request()) is None:
                return ""  # the peer only tested whether the port is open
            response = await self._answer(request)
        except Refusal as error:
            why = error.message
            response = answer(_STATUS.get(error.code, 400), f"{why}\n".encode())
        body = b"" if request and request.method == "HEAD" else response.body
        await connection.send(head_of(response, len(response.body), keeps=False), body)
        return why

    async def _answer(self, request: Request) -> Response:
        """Raises Refusal."""
        shown = repr(request.path[:40])
        if request.method not in ("GET", "HEAD"):
            text = f"it asked {request.method[:16]} of {shown}; only GET is known here"
            raise Refusal("MethodNotAllowed", text)
        route = self._routes.get(request.path)
        if route is None:
            raise Refusal("NotFound", f"there is no {shown} here, but {', '.join(self._routes)}")
        try:
            return await route()
        except Exception:  # an error in a collector must not end the node
            log.exception("%s: metrics endpoint: answering %s", self._env.name, request.path)
            return answer(500, b"this program failed to answer; see its log\n")
