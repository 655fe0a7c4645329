"""The answering half of a connection: it passes requests to handlers and sends their answers.

The reader task calls handlers in the order in which requests arrive. A handler's result is sent at
once. If the result is an awaitable, it runs in a task of its own. There are two limits. Beyond
`max_in_flight` such tasks, requests are answered OVERLOADED. The peer knows this limit, so it can
only exceed it if handlers go on after their calls were cancelled. Beyond `max_request_bytes` of
payloads in use, the reader waits before it receives another large one.

A handler's task is cancelled when the caller cancels or gives up, and when the connection ends.
Work that must be finished has to shield itself.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from dfs.errors import Code, Failure
from dfs.net.rpc.codec import Message
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.meter import Kind
from dfs.runtime.clock import Clock
from dfs.runtime.network import Buffer

if TYPE_CHECKING:
    from dfs.net.rpc.connection import Connection

log = logging.getLogger(__name__)


_TOGETHER = 3  # from so many running handlers on, small answers are sent together

AT_WORK_S = 0.25
NOTICE_ID = 0  # the request id of requests without an answer


@dataclass(slots=True)
class Request:
    """A request as handlers get it. `payload` is valid until the handler has ended."""

    message: Any
    payload: memoryview
    connection: Connection
    number: int = NOTICE_ID

    def is_at_work(self) -> None:
        """Notify the caller that its request makes progress, if the answer takes long (`calls`)."""
        if self.number != NOTICE_ID:
            self.connection.say_at_work(self.number)


@dataclass(slots=True)
class Reply:
    """An answer with a payload.

    The payload's buffers must not change until they are sent. Then, or when the connection has
    ended, `on_sent` is called, so that a handler may reuse them.
    """

    message: Any
    payload: Sequence[Buffer] = ()
    on_sent: Callable[[], None] | None = None


# A handler returns a message, a Reply, or an awaitable of either; None for a notice.
Handler = Callable[[Request], Any]
Handlers = Mapping[type, Handler]


async def at_work[T](clock: Clock, request: Request, work: Awaitable[T]) -> T:
    """Do work whose waits all have limits, and keep its caller waiting meanwhile."""

    async def report() -> None:
        while True:
            await clock.sleep(AT_WORK_S)
            request.is_at_work()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(report)
        try:
            return await work
        except Failure as error:
            failure = error  # raised outside of the nursery, so that it is in no group
        finally:
            nursery.cancel_scope.cancel()
    raise failure


class Service:
    """The handlers of one connection, and their running tasks."""

    def __init__(self, connection: Connection, endpoint: Endpoint, handlers: Handlers) -> None:
        self._admission = connection.admission  # set if the connection is limited
        self._connection = connection
        self._handlers = handlers
        self._endpoint = endpoint
        self._name = endpoint.env.name
        self._monotonic = endpoint.env.clock.monotonic
        self._requests, self._refusals = endpoint.meter.requests, endpoint.meter.refusals
        self._max_in_flight = endpoint.limits.max_in_flight
        self._max_held_bytes = endpoint.limits.max_request_bytes
        self._running: dict[int, trio.CancelScope] = {}
        self._notices = 0
        self._held_bytes = 0
        self._space = trio.lowlevel.ParkingLot()
        self.holds_up_reader = False  # whether the reader waits for memory in `borrow`
        self.nursery: trio.Nursery | None = None  # set while the connection runs

    def dispatch(
        self, request_id: int, message: Message, payload: memoryview, buffer: bytearray | None
    ) -> None:
        """Handle a request or a notice. `buffer` is the buffer of `payload`, from `borrow`.

        Raises Failure(BAD_MESSAGE) when the peer uses an id twice.
        """
        if request_id in self._running:
            raise Failure(Code.BAD_MESSAGE, f"request id {request_id} used twice")
        if request_id and len(self._running) >= self._max_in_flight:
            text = f"{self._name} has {self._max_in_flight} requests of this connection in progress"
            self._refuse(request_id, Failure(Code.OVERLOADED, text), buffer)
            return
        kind, began = self._requests[type(message)], self._monotonic()
        load = self._connection.load
        load.requests[type(message)] += 1
        if payload:
            load.received_bytes += len(payload)
            kind.received_bytes += len(payload)
        try:
            handler = self._handlers.get(type(message))
            if handler is None:
                raise _not_taken(self._name, message)
            if self._admission is not None:
                handler = partial(self._admission.answer, handler)
            result = handler(Request(message, payload, self._connection, request_id))
            if hasattr(result, "__await__"):
                self._start(request_id, message, result, buffer, kind, began)
                return
            self._answer(request_id, result, buffer, kind)
        except Failure as failure:
            self._refuse(request_id, failure, buffer)
        except Exception:  # noqa: BLE001  a handler's bug must not end the connection
            self._refuse(request_id, self._bug(message), buffer)
        kind.observe(self._monotonic() - began)

    @property
    def is_busy(self) -> bool:
        """Whether handlers of this connection are running."""
        return bool(self._running)

    def cancel(self, request_id: int) -> None:
        """Cancel the handler of a request whose caller has stopped waiting."""
        scope = self._running.get(request_id)
        if scope is not None:
            scope.cancel()

    async def borrow(self, length_bytes: int) -> bytearray:
        """Return a buffer for a large payload. Waits while handlers use too many bytes."""
        while self._held_bytes and self._held_bytes + length_bytes > self._max_held_bytes:
            self.holds_up_reader = True
            await self._space.park()
        self.holds_up_reader = False
        buffer = self._endpoint.buffers.take(length_bytes)
        self._held_bytes += len(buffer)
        return buffer

    def release(self, buffer: bytearray | None) -> None:
        """Give a payload's buffer back to the pool."""
        if buffer is not None:
            self._held_bytes -= len(buffer)
            self._endpoint.buffers.give_back(buffer)
            self._space.unpark_all()

    def _start(
        self,
        request_id: int,
        message: Message,
        work: Awaitable[Any],
        buffer: bytearray | None,
        kind: Kind,
        began: float,
    ) -> None:
        scope, key = trio.CancelScope(), request_id
        if len(self._running) >= self._max_in_flight:  # only a notice: a request was refused above
            log.info("%s is too busy for a notice of %s", self._name, self._connection.name)
            scope.cancel()  # the task still starts, to release what its handler has taken for it
        if request_id == NOTICE_ID:
            self._notices += 1
            key = -self._notices
        self._running[key] = scope
        assert self.nursery is not None
        self.nursery.start_soon(self._run, key, scope, message, work, buffer, kind, began)

    async def _run(
        self,
        key: int,
        scope: trio.CancelScope,
        message: Message,
        work: Awaitable[Any],
        buffer: bytearray | None,
        kind: Kind,
        began: float,
    ) -> None:
        """Run a handler's awaitable and answer the request."""
        request_id = max(key, NOTICE_ID)
        answered = False
        try:
            with scope:
                result = await work
                answered = True
                self._answer(request_id, result, buffer, kind)
        except Failure as failure:
            answered = True
            self._refuse(request_id, failure, buffer)
        except Exception:  # noqa: BLE001  a handler's bug must not end the connection
            answered = True
            self._refuse(request_id, self._bug(message), buffer)
        finally:
            kind.observe(self._monotonic() - began)
            del self._running[key]
            if not answered:
                self.release(buffer)

    def _answer(
        self, request_id: int, result: object, buffer: bytearray | None, kind: Kind
    ) -> None:
        if request_id == NOTICE_ID:
            self.release(buffer)  # a notice has no answer
            return
        reply = result if type(result) is Reply else Reply(result)
        if reply.payload:
            sent_bytes = sum(map(len, reply.payload))
            kind.sent_bytes += sent_bytes
            self._connection.load.sent_bytes += sent_bytes
        on_sent = reply.on_sent
        if buffer is not None:  # the reply's payload may be in the request's buffer
            on_sent = partial(self._sent, on_sent, buffer)
        together = len(self._running) >= _TOGETHER
        self._connection.send_reply(
            request_id, reply.message, reply.payload, on_sent, together=together
        )

    def _sent(self, on_sent: Callable[[], None] | None, buffer: bytearray) -> None:
        self.release(buffer)
        if on_sent is not None:
            on_sent()

    def _refuse(self, request_id: int, failure: Failure, buffer: bytearray | None) -> None:
        self.release(buffer)
        self._refusals[failure.code] += 1
        if request_id != NOTICE_ID:
            self._connection.send_failure(request_id, failure)
        else:
            peer = self._connection.name
            log.info("%s: a notice of %s failed: %s", self._name, peer, failure.message)

    def _bug(self, message: Message) -> Failure:
        """Log the present exception and return the Failure for the peer."""
        what = type(message).__name__
        log.exception("%s: handling %s of %s", self._name, what, self._connection.name)
        return Failure(Code.UNAVAILABLE, f"{self._name} failed to handle {what}; see its log")


def _not_taken(name: str, message: Message) -> Failure:
    return Failure(Code.BAD_MESSAGE, f"{name} does not take {type(message).__name__}")
