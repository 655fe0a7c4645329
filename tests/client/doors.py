"""Stands before the handlers of all masters and chunkservers of this process.

Notes the requests that come, and lets a test order what no fault of disks, networks or processes
brings about at a given moment: a certain request is refused, a server takes requests and never
answers, an answer is lost.
"""

from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import trio

from dfs.errors import Failure
from dfs.messages.metadata import Submit, SubmitDone
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import Handler, Service
from tests.simulation.taps import Taps

CHANGES = (Submit, SubmitDone)
Fault = Callable[[str, Any], Any]  # of a node and a message: what is answered at once, if anything


class Doors:
    """Where requests enter the servers."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, Any]] = []  # which node, and what
        self.fault: Fault = lambda node, message: None
        self.stuck: list[str] = []  # nodes that never answer
        self.lost: deque[Failure | None] = deque()  # instead of the next answers to `losing`
        self.losing: tuple[type, ...] = CHANGES

    def attach(self, taps: Taps) -> None:
        taps.around(Service, "__init__", self._begin)

    def count(self, kind: type, node: str = "") -> int:
        """How many requests of that kind have come, to all nodes whose names begin so."""
        return sum(isinstance(m, kind) and name.startswith(node) for name, m in self.asked)

    def refuse(self, failure: Failure, *kinds: type) -> None:
        """Have all servers refuse these requests; without any kind, none any more."""
        self.fault = lambda node, message: failure if isinstance(message, kinds) else None

    def _begin(self, original: Any, service: Service, *arguments: Any) -> None:
        connection, endpoint, handlers, *admission = arguments
        if endpoint.identity.role != "client":
            handlers = self._watched(endpoint.env.name, handlers)
        original(service, connection, endpoint, handlers, *admission)

    def _watched(self, node: str, handlers: Handlers) -> Any:
        def get(kind: type) -> Handler | None:
            handler = handlers.get(kind)
            return handler and partial(self._enter, node, handler)

        return SimpleNamespace(get=get)

    def _enter(self, node: str, handler: Handler, request: Request) -> Any:
        self.asked.append((node, request.message))
        if node in self.stuck:
            return trio.Event().wait()
        answer = self.fault(node, request.message)
        if isinstance(answer, Failure):
            raise answer
        if answer is not None:
            return answer
        answer = handler(request)
        return self._lose(answer, request) if isinstance(request.message, self.losing) else answer

    async def _lose(self, answer: object, request: Request) -> object:
        found = await answer if isinstance(answer, Awaitable) else answer
        if self.lost:
            failure = self.lost.popleft()
            if failure is not None:
                raise failure
            request.connection.close()
            await trio.lowlevel.checkpoint()
        return found
