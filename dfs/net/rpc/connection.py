"""A connection to a proven peer: many calls at a time, in both directions, over one stream.

Its parts are `Inbox` and `Outbox`, which receive and send bytes, `Calls`, which has the outstanding
calls, and `Service`, which runs handlers. It has three tasks. The reader handles what the peer
sends. The writer is idle unless the stream is full. The watchdog sleeps until the earliest
deadline, or until the peer has been silent for too long. Then it sends a PING and closes the
connection if no answer comes. While the event loop has nothing else to do, a caller receives a
small answer itself, so that no task has to be woken (`dfs.runtime.real.scheduler`).

Invariants: a frame is always sent completely, unless the stream ends. After the end of the
connection every call fails at once with CONNECTION_LOST. A peer that sends invalid data causes one
log line and the end of this connection, and nothing else.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import trio

from dfs.errors import Code, Failure
from dfs.net.rpc import codec, frame
from dfs.net.rpc.admission import Admission
from dfs.net.rpc.calls import Call, Calls, Received
from dfs.net.rpc.codec import Message
from dfs.net.rpc.endpoint import Endpoint
from dfs.net.rpc.frame import PREFIX_BYTES, FrameLimits, Kind, Prefix
from dfs.net.rpc.handshake import Introduction
from dfs.net.rpc.identity import Identity
from dfs.net.rpc.inbox import Inbox
from dfs.net.rpc.lanes import Lane, OpenLane
from dfs.net.rpc.liveness import Liveness, Verdict
from dfs.net.rpc.load import Load
from dfs.net.rpc.outbox import Outbox, Outgoing
from dfs.net.rpc.problem import Problem, to_failure, to_problem
from dfs.net.rpc.service import NOTICE_ID, Handlers, Service
from dfs.net.rpc.tls_contexts import EncryptedStream
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

_EMPTY = memoryview(b"")
_SMALL_BYTES = 16 << 10  # requests up to this size may be delayed a little, to be sent together
_BATCH_BYTES = 1 << 20  # of an answer
# If this process has missed a deadline by so much, it first reads what has arrived meanwhile.
_LATE_S, _CATCH_UP_S = 0.1, 0.02
_TOGETHER = 3  # this happens from so many outstanding calls on


class Connection:
    """One connection after its handshake. `closed` is set when it has ended for any reason.

    `connect` and `serve` create connections.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        introduction: Introduction,
        handlers: Handlers,
        *,
        dialled: bool = False,
        admission: Admission | None = None,
        _open_lane: OpenLane | None = None,
    ) -> None:
        limits, stream, inbox = endpoint.limits, introduction.stream, introduction.inbox
        self.lane: Lane | None = None
        if _open_lane is not None and introduction.is_lane:
            self.lane = _open_lane(stream, bytes(inbox.data[inbox.start : inbox.end]))
        if self.lane is not None:
            inbox = Inbox(self.lane, inbox.capacity_bytes)
        self.peer: Identity = introduction.identity
        self.closed = trio.Event()
        self.begun_at = endpoint.env.clock.boottime()
        self.address = stream.peer
        self.key = introduction.key
        self.credential = introduction.credential  # of the peer; None: it has the cluster key
        self.description = introduction.description
        self.load = Load()  # a server replaces it by that of the client
        self.admission = None if self.credential is None else admission
        self.is_encrypted = isinstance(stream, EncryptedStream)
        self.is_lane = introduction.is_lane  # at least for the side that has dialled
        self.is_worn = False  # new calls should use another connection
        self._dialled = dialled
        self.name = f"{introduction.identity} at {stream.peer}"  # for log lines
        self._endpoint = endpoint
        self._stream = stream
        self._inbox = inbox
        self._heard_first = inbox.receives
        self._outbox = Outbox(
            self.lane or stream, limits.max_queued_bytes, endpoint.env.clock.monotonic
        )
        self._calls = Calls(min(limits.max_in_flight, introduction.max_in_flight))
        self._service = Service(self, endpoint, handlers)
        self._frame_limits = FrameLimits(limits.max_header_bytes, limits.max_payload_bytes)
        self._clock = endpoint.env.clock
        self._meter = endpoint.meter
        self._scope = trio.CancelScope()
        self._is_closed = False
        self._is_between_frames = False  # the reader waits for the next one
        inbox.before_receive = self._uncork
        if not (self.is_encrypted or stream.is_loopback):
            self._meter.in_clear += 1

    @property
    def heard(self) -> int:
        """A value that changes whenever the peer has sent something."""
        return self._inbox.receives

    @property
    def is_awaited(self) -> bool:
        """Whether any call waits for an answer."""
        return len(self._calls) > 0

    # -- calling

    async def call(
        self,
        message: Message,
        payload: Sequence[Buffer] = (),
        *,
        timeout_s: float,
        silence_s: float | None = None,
        into: memoryview | None = None,
        arrived: Callable[[Any], None] | None = None,
    ) -> Received:
        """Send a request and return the answer.

        `timeout_s` limits the whole call. With `silence_s` the call may last as long as the peer
        makes progress (see `calls`).

        The payload's buffers must not change until this returns. If `into` is given, the answer's
        payload is received directly into it; BAD_MESSAGE if it is too short. `arrived` is called
        with the answer's message before anything that the peer sent later is read. Cancellation is
        passed on to the peer. Raises the peer's Failure, or Failure TIMEOUT, CONNECTION_LOST.
        """
        call = await self.begin(
            message, payload, timeout_s=timeout_s, silence_s=silence_s, into=into, arrived=arrived
        )
        return await self.answer(call)

    async def begin(
        self,
        message: Message,
        payload: Sequence[Buffer] = (),
        *,
        timeout_s: float,
        silence_s: float | None = None,
        into: memoryview | None = None,
        arrived: Callable[[Any], None] | None = None,
    ) -> Call:
        """Send a request, as `call` does, and return without its answer.

        The caller has to await `answer` in any case: until then the payload is in use. This waits
        only if too many calls are outstanding, or too much is queued.
        """
        header = codec.encode(message)
        payload_bytes = self._payload_bytes(header, payload)
        begun = self._clock.monotonic()
        call = Call(type(message), begun, timeout_s, silence_s, into, arrived)
        call.payload_bytes = payload_bytes
        if self._calls.crowded or self._outbox.full:
            await self._wait_for_slot(call)
        request_id = self._calls.begin(call)
        together = len(self._calls) >= _TOGETHER
        call.outgoing = self._post(
            Kind.REQUEST, request_id, header, payload, payload_bytes, later=together
        )
        return call

    async def answer(self, call: Call) -> Received:
        """Return the answer to a request that `begin` has sent. Raises as `call`."""
        is_small = call.into is None or len(call.into) <= _SMALL_BYTES
        if call.result is None and is_small and self._is_between_frames:
            await self._guard(self._receive_in_place)
        if call.result is None:
            await self._park(call, call.number)
        if call.outgoing is not None:  # the answer came before the whole request was sent
            self._outbox.release(call.outgoing)
        kind = self._meter.calls[call.kind]
        kind.observe(self._clock.monotonic() - call.begun)
        if call.payload_bytes:
            kind.sent_bytes += call.payload_bytes
        if isinstance(call.result, Received):
            if call.result.payload:
                kind.received_bytes += len(call.result.payload)
            return call.result
        assert call.result is not None
        self._meter.failed_calls[call.result.code] += 1
        raise call.result

    def notify(self, message: Message, payload: Sequence[Buffer] = ()) -> bool:
        """Send a request that has no answer. Never waits.

        The buffers may be reused at once. Returns False when the connection is closed or too much
        is queued. True does not guarantee that the peer gets the request.
        """
        if self._is_closed or self._outbox.full:
            return False
        header = codec.encode(message)
        payload_bytes = self._payload_bytes(header, payload)
        outgoing = self._post(Kind.NOTICE, NOTICE_ID, header, payload, payload_bytes)
        if outgoing is not None:
            self._outbox.keep(outgoing)
        return not self._is_closed

    def close(self) -> None:
        """End the connection: outstanding calls fail, handlers are cancelled. May be repeated."""
        self._end(f"the connection with {self.name} was closed")

    def abandon(self, task: trio.lowlevel.Task) -> None:
        """Fail the call for which that task waits, if any, and cancel it at the peer."""
        if (call := self._calls.awaited_by(task)) is not None:
            self._calls.end(call.number)
            self._withdraw(call, call.number)
            call.finish(Failure(Code.UNAVAILABLE, f"the answer of {self.name} is no longer needed"))

    async def _park(self, call: Call, request_id: int) -> None:
        call.task = trio.lowlevel.current_task()

        def abort(_: object) -> trio.lowlevel.Abort:
            call.task = None
            self._calls.end(request_id)
            self._withdraw(call, request_id)
            return trio.lowlevel.Abort.SUCCEEDED

        await trio.lowlevel.wait_task_rescheduled(abort)

    def _withdraw(self, call: Call, request_id: int) -> None:
        """The caller has stopped waiting: unqueue the request, or cancel it at the peer."""
        self._inbox.interrupt()  # a thread may be writing to the caller's buffer
        unsent = call.outgoing is not None and self._outbox.release(call.outgoing)
        if not unsent and not self._is_closed:
            self._post(Kind.CANCEL, request_id, b"")

    async def _wait_for_slot(self, call: Call) -> None:
        while (left_s := call.deadline - self._clock.monotonic()) > 0:
            with self._clock.move_on_after(left_s):
                if self._outbox.full:
                    await self._outbox.wait_for_space()
                if self._calls.crowded:
                    await self._calls.slot()
                call.moved_at = self._clock.monotonic()
                return
            self._postpone(call)
        text = f"could not queue {call.kind.__name__} for {self.name} in time"
        raise Failure(Code.TIMEOUT, text)

    def _postpone(self, call: Call) -> None:
        """Extend a call's deadline if the peer has made progress since it was set."""
        if call.silence_s is None:
            return
        if call.outgoing is not None:
            taken_at = self._outbox.moved_at(call.outgoing)
        else:  # it was sent at once, or waits for space in the queue
            taken_at = 0.0 if call.number else self._outbox.taken_at
        call.deadline = self._calls.gives_up_at(call, taken_at)

    # -- sending, also used by `Service`

    def send_reply(
        self,
        request_id: int,
        message: Message,
        payload: Sequence[Buffer],
        on_sent: Callable[[], None] | None,
        *,
        together: bool,
    ) -> None:
        """Answer a request. If this raises, nothing was sent.

        `together`: the answer may be delayed a little, to be sent with others.
        """
        header = codec.encode(message)
        payload_bytes = self._payload_bytes(header, payload)
        self._post(Kind.REPLY, request_id, header, payload, payload_bytes, on_sent, later=together)

    def send_failure(self, request_id: int, failure: Failure) -> None:
        """Answer a request with an error."""
        self._post(Kind.ERROR, request_id, codec.encode(to_problem(failure)))

    def say_at_work(self, request_id: int) -> None:
        """Notify the peer that its request makes progress.

        Does nothing while the peer reads no data.
        """
        if not self._outbox.full:
            self._post(Kind.PONG, request_id, b"", later=True)  # a busy server has many

    def _payload_bytes(self, header: bytes, payload: Sequence[Buffer]) -> int:
        """Return the payload's length.

        Raises Failure(TOO_LARGE) if the frame would be too large.
        """
        count = sum(map(len, payload)) if payload else 0
        limits = self._frame_limits
        if len(header) > limits.header_bytes or count > limits.payload_bytes:
            text = f"a frame of {len(header)} + {count} bytes is too large to send"
            raise Failure(Code.TOO_LARGE, text)
        return count

    def _post(
        self,
        kind: Kind,
        request_id: int,
        header: bytes,
        payload: Sequence[Buffer] = (),
        payload_bytes: int = 0,
        on_sent: Callable[[], None] | None = None,
        *,
        later: bool = False,
    ) -> Outgoing | None:
        """Send or queue one frame. Returns None if it is sent already."""
        head = frame.pack(kind, request_id, len(header), payload_bytes) + header
        size = len(head) + payload_bytes
        later = later and size <= _SMALL_BYTES
        try:
            return self._outbox.post([head, *payload], size, on_sent, later=later)
        except OSError as error:
            self._lost(error)
            return None

    def _uncork(self) -> None:
        self._outbox.corked = False
        self._outbox.flush()

    # -- the tasks

    async def run(self) -> None:
        """Run until the connection ends. Then none of its tasks is running any more."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    self._service.nursery = nursery
                    nursery.start_soon(self._guard, self._outbox.run)
                    nursery.start_soon(self._guard, self._watchdog)
                    if self.lane is not None:
                        nursery.start_soon(self._guard, self.lane.run)
                    await self._guard(self._read)
        finally:
            self.close()

    async def _guard(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run one of the tasks. Errors caused by the peer end only this connection."""
        try:
            await work()
        except (OSError, EOFError) as error:
            self._lost(error)
        except Failure as failure:
            if not self._is_closed:
                text = "%s: closing the connection with %s: %s"
                log.warning(text, self._endpoint.env.name, self.name, failure.message)
            self._end(f"{self.name} broke the protocol: {failure.message}")

    def _lost(self, error: OSError | EOFError) -> None:
        if not self._is_closed:
            # A peer that sends nothing after the handshake only asked for this node's identity.
            level = logging.INFO if self.heard != self._heard_first else logging.DEBUG
            log.log(level, "%s: lost %s: %s", self._endpoint.env.name, self.name, error)
        self._end(f"lost the connection with {self.name}: {error}")

    def _end(self, why: str) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._calls.end_all(Failure(Code.CONNECTION_LOST, why))
        self._outbox.close()
        if self.lane is not None:
            self.lane.close()
        self._stream.close()
        self.closed.set()
        self._scope.cancel()

    async def _watchdog(self) -> None:
        """The watchdog: enforces deadlines and checks that the peer is still there."""
        limits, clock = self._endpoint.limits, self._clock
        liveness = Liveness(clock.monotonic(), limits.idle_probe_s, limits.probe_timeout_s)
        while True:
            self._check_key()
            now = clock.monotonic()
            late = self._expire(now)
            if liveness.asked and now >= liveness.check_at:
                # After a pause of this process the answer may have arrived but not been read yet.
                await trio.lowlevel.checkpoint()
            verdict = liveness.judge(now, self._activity(), suspicious=late)
            if verdict is Verdict.GONE:
                raise EOFError(f"the peer was silent for {limits.probe_timeout_s:g} s")
            if verdict is Verdict.ASK:
                self._post(Kind.PING, 0, b"")
            alarm, alarm_at = self._calls.set_alarm()
            await clock.wait(alarm, min(alarm_at, liveness.check_at) - now)
            if clock.monotonic() - alarm_at > _LATE_S:
                await clock.sleep(_CATCH_UP_S)

    def _check_key(self) -> None:
        """End a connection whose key was removed, and a replaced one that nobody uses any more."""
        if self.credential is not None:
            return
        keyring = self._endpoint.keyring
        keyring.refresh()
        if self.key not in keyring.keys:
            raise EOFError("it was proven with a key that is no longer accepted")
        if not self._dialled:
            return
        stream = self._stream
        carried_bytes = stream.carried_bytes if isinstance(stream, EncryptedStream) else 0
        too_much = carried_bytes >= self._endpoint.limits.max_connection_bytes
        self.is_worn = too_much or self.key != keyring.first
        if self.is_worn and not (self.is_awaited or self._service.is_busy):
            raise EOFError("it is replaced by a new one")

    def _expire(self, now: float) -> bool:
        """Fail the calls whose time is over. Returns whether there were any."""
        overdue = self._calls.overdue(now)
        for call in overdue:
            self._postpone(call)
        late = [call for call in overdue if call.deadline <= now]
        for call in late:
            if self._calls.end(call.number) is None:
                break  # the connection was lost while another call was cancelled at the peer
            self._withdraw(call, call.number)
            text = f"{self.name} did not answer {call.kind.__name__} in time"
            call.finish(Failure(Code.TIMEOUT, text))
        return bool(late)

    def _activity(self) -> object:
        """A value that changes whenever the peer has sent something or taken some bytes.

        While this side has stopped reading, the peer counts as alive.
        """
        if self._service.holds_up_reader:
            return object()
        return self._inbox.receives, self._outbox.taken_at, self.lane and self.lane.activity

    # -- receiving

    async def _read(self) -> None:
        inbox, outbox, limits = self._inbox, self._outbox, self._frame_limits
        while not self._is_closed:
            if inbox.end - inbox.start < PREFIX_BYTES:
                self._is_between_frames = True
                await inbox.need(PREFIX_BYTES)
                self._is_between_frames = False
            prefix = frame.parse(inbox.data, inbox.start, limits)
            frame_bytes = PREFIX_BYTES + prefix.header_bytes + prefix.payload_bytes
            outbox.corked |= inbox.end - inbox.start > frame_bytes  # more answers will follow
            kind = prefix.kind
            if kind is Kind.REPLY:
                await self._receive_reply(prefix)
            elif kind is Kind.REQUEST or kind is Kind.NOTICE:
                await self._receive_request(prefix)
            else:
                await self._receive_control(prefix)

    async def _receive_in_place(self) -> None:
        """Receive one whole answer in the task of a caller. No other task runs meanwhile."""
        inbox = self._inbox
        if self._outbox.queued_bytes or not inbox.receive_in_place():
            return
        if inbox.end >= PREFIX_BYTES:
            prefix = frame.parse(inbox.data, 0, self._frame_limits)
            frame_bytes = PREFIX_BYTES + prefix.header_bytes + prefix.payload_bytes
            if prefix.kind is Kind.REPLY and frame_bytes <= inbox.end:
                await self._receive_reply(prefix)
        inbox.hand_back()

    @property
    def has_backlog(self) -> bool:
        """Whether other frames, or answers to them, wait for the present handler to return."""
        return self._inbox.end > self._inbox.start or self._outbox.corked

    def receive_notice_in_place(self, within_s: float) -> bool:
        """Wait for a small notice and handle it, without any other task. Returns whether one came.

        Any other frame is left to the reader, also a malformed one.
        """
        inbox = self._inbox
        if self._is_closed or not self._is_between_frames or self._outbox.queued_bytes:
            return False
        try:
            if not inbox.receive_in_place(within_s):
                return False
        except (OSError, EOFError) as error:
            self._lost(error)
            return False
        notice = self._take_notice()
        inbox.hand_back()
        if notice is not None:
            self._service.dispatch(NOTICE_ID, notice.message, notice.payload, None)
        return notice is not None

    def _take_notice(self) -> Received | None:
        """Take the first frame of the inbox, if it is a whole and valid notice."""
        inbox = self._inbox
        if inbox.end < PREFIX_BYTES:
            return None
        try:
            prefix = frame.parse(inbox.data, 0, self._frame_limits)
            payload_at = PREFIX_BYTES + prefix.header_bytes
            end = payload_at + prefix.payload_bytes
            if prefix.kind is not Kind.NOTICE or prefix.request_id != NOTICE_ID or end > inbox.end:
                return None
            message = codec.decode(inbox.data[PREFIX_BYTES:payload_at])
        except Failure:
            return None
        inbox.start = end
        return Received(message, memoryview(inbox.data[payload_at:end]))

    async def _header(self, prefix: Prefix) -> Buffer:
        """Return the header's bytes, which are valid until the inbox is used again."""
        inbox, count = self._inbox, prefix.header_bytes
        if PREFIX_BYTES + count <= inbox.capacity_bytes:
            if inbox.end - inbox.start < PREFIX_BYTES + count:
                await inbox.need(PREFIX_BYTES + count)
            inbox.start += PREFIX_BYTES
            return inbox.take(count)
        inbox.take(PREFIX_BYTES)
        header = bytearray(count)
        await inbox.fill(memoryview(header), _always)
        return header

    async def _receive_reply(self, prefix: Prefix) -> None:
        header = await self._header(prefix)
        call = self._calls.find(prefix.request_id)
        try:
            message = codec.decode(header)
        except codec.UnknownMessageError as failure:
            return await self._unusable(prefix, failure)
        if not prefix.payload_bytes:
            payload: memoryview | None = _EMPTY
        else:
            payload = await self._reply_payload(prefix, call)
        done = self._calls.answered(prefix.request_id, self._clock.monotonic)
        if done is not None and payload is not None:
            done.finish(Received(message, payload))
        return None

    async def _reply_payload(self, prefix: Prefix, call: Call | None) -> memoryview | None:
        """Receive the payload into the caller's buffer.

        Returns None if the caller has stopped waiting.
        """
        count, request_id = prefix.payload_bytes, prefix.request_id
        if call is None:
            await self._inbox.skip(count)
            return None
        if call.into is None:
            destination = memoryview(bytearray(count))
        elif count <= len(call.into):
            destination = call.into[:count]
        else:
            text = f"an answer of {count} bytes where {len(call.into)} were expected"
            await self._unusable(prefix, Failure(Code.BAD_MESSAGE, text))
            return None
        if count <= self._inbox.end - self._inbox.start:
            destination[:] = self._inbox.take(count)
            return destination

        # Answers without a buffer are decoded next, which a busy second core would only delay.
        # A very large one is a batch, and the loop can serve its predecessor's readers meanwhile.
        is_decoded_next = call.into is None and count < _BATCH_BYTES
        in_thread = not is_decoded_next or self._endpoint.env.has_spare_cores

        def is_wanted() -> bool:
            self._calls.receives(call, self._clock.monotonic())
            return self._calls.find(request_id) is call

        is_filled = await self._inbox.fill(destination, is_wanted, in_thread=in_thread)
        return destination if is_filled else None

    async def _unusable(self, prefix: Prefix, failure: Failure) -> None:
        """Fail the call whose answer cannot be used. The connection goes on."""
        await self._inbox.skip(prefix.payload_bytes)
        call = self._calls.end(prefix.request_id)
        if call is not None:
            call.finish(failure)

    async def _receive_request(self, prefix: Prefix) -> None:
        if (prefix.kind is Kind.NOTICE) != (prefix.request_id == NOTICE_ID):
            raise _unexpected(prefix)
        if self._outbox.full:  # the peer does not read its answers: wait until it does
            self._uncork()
            await self._outbox.wait_for_space()
        header = await self._header(prefix)
        try:
            message = codec.decode(header)
        except codec.UnknownMessageError as failure:
            await self._inbox.skip(prefix.payload_bytes)
            if prefix.request_id != NOTICE_ID:
                self.send_failure(prefix.request_id, failure)
            return
        count, inbox = prefix.payload_bytes, self._inbox
        buffer = None
        if not count:
            payload = _EMPTY
        elif count <= inbox.end - inbox.start:
            payload = memoryview(bytes(inbox.take(count)))
        else:
            self._uncork()
            buffer = await self._service.borrow(count)
            payload = memoryview(buffer)[:count]
            # A thread that decrypts writes costs a server a tenth more processor time in all.
            await inbox.fill(payload, _always, in_thread=self._endpoint.env.has_spare_cores)
        self._service.dispatch(prefix.request_id, message, payload, buffer)

    async def _receive_control(self, prefix: Prefix) -> None:
        if prefix.payload_bytes:
            raise _unexpected(prefix)
        header = await self._header(prefix)
        if prefix.kind is Kind.ERROR:
            self._calls.find(prefix.request_id)
            problem = codec.decode_as(Problem, header)
            call = self._calls.answered(prefix.request_id, self._clock.monotonic)
            if call is not None:
                call.finish(to_failure(problem))
        elif prefix.kind is Kind.CANCEL:
            self._service.cancel(prefix.request_id)
        elif prefix.kind is Kind.PING:
            if not self._outbox.full:
                self._post(Kind.PONG, 0, b"")
        elif prefix.kind is not Kind.PONG:
            raise _unexpected(prefix)
        elif prefix.request_id:
            call = self._calls.find(prefix.request_id)
            if call is not None:
                self._calls.moves(call, self._clock.monotonic())


def _always() -> bool:
    return True


def _unexpected(prefix: Prefix) -> Failure:
    text = f"a {prefix.kind.name} frame (id {prefix.request_id}) was not expected"
    return Failure(Code.BAD_MESSAGE, text)
