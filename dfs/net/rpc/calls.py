"""The calling half of a connection: requests that wait for their answers.

Each call is a parked task. The reader wakes it with its answer or failure, the watchdog wakes it at
its deadline, and cancellation wakes it, too. Calls have no timers of their own, because few ever
reach their deadline. Instead the connection's watchdog sleeps until the earliest deadline.
A caller that has received its own answer does not park, so a call is not always a checkpoint.

Most calls have a fixed timeout. That does not suit calls with data, which may wait behind other
data for as long as the link needs. So a call may have a `silence_s`. It then fails when one of
these times is over:

- `silence_s` since the peer last made progress with any call of that kind (calls that receive data,
  or those that do not);
- `timeout_s` since the last progress of this call. Progress is: the call was made; the peer took
  some of its bytes, or sent some of its answer; the peer did so for an earlier call, or answered
  it; the peer reported that it is working on this call (`Request.is_at_work`), or on any
  call while this one waits for a slot.

The earlier calls and the call's own bytes are finite. So the call also fails if the peer takes all
bytes and answers nothing, or answers everything except this call. Bytes count as taken when a full
stream accepts data again, because bytes in local buffers prove nothing.

Invariant: an id is in the table exactly as long as its caller waits. An answer to any other id is
late, and is dropped.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import trio

from dfs.errors import Code, Failure
from dfs.net.rpc.outbox import Outgoing


@dataclass(slots=True)
class Received:
    """The answer to a call. The payload belongs to the caller (or is a slice of its `into`)."""

    message: Any
    payload: memoryview


class Call:
    """One request that waits for its answer."""

    __slots__ = (
        "arrived",
        "begun",
        "deadline",
        "into",
        "kind",
        "moved_at",
        "number",
        "outgoing",
        "payload_bytes",
        "result",
        "silence_s",
        "task",
        "timeout_s",
    )

    def __init__(
        self,
        kind: type,
        begun: float,
        timeout_s: float,
        silence_s: float | None,
        into: memoryview | None,
        arrived: Callable[[Any], None] | None = None,
    ) -> None:
        self.kind, self.begun = kind, begun
        self.payload_bytes = 0
        self.timeout_s = timeout_s
        self.silence_s = silence_s
        self.deadline = begun + (timeout_s if silence_s is None else min(timeout_s, silence_s))
        self.moved_at = begun
        self.number = 0  # the request's id, once it has one
        self.into = into
        self.arrived = arrived
        self.outgoing: Outgoing | None = None  # set unless the request was sent at once
        self.task: trio.lowlevel.Task | None = None  # set while parked
        self.result: Received | Failure | None = None

    def finish(self, result: Received | Failure) -> None:
        """Wake the caller with the result. The call must have been removed from the table."""
        self.result = result
        if self.arrived is not None and isinstance(result, Received):
            self.arrived(result.message)
        if self.task is not None:
            trio.lowlevel.reschedule(self.task)
            self.task = None


class Calls:
    """The outstanding calls of one connection, at most `limit` of them."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._calls: dict[int, Call] = {}
        self._slots = trio.lowlevel.ParkingLot()
        self._last_id = 0
        self._alarm = trio.Event()
        self._alarm_at = math.inf
        self._failure: Failure | None = None
        self._done_at = {True: 0.0, False: 0.0}  # last progress, by whether calls receive data
        self._received = 0, 0.0  # the last call whose answer came or is coming, and when

    def __len__(self) -> int:
        return len(self._calls)

    @property
    def crowded(self) -> bool:
        """Whether a new call has to wait for a slot."""
        return len(self._calls) >= self._limit or bool(self._slots)

    async def slot(self) -> None:
        """Wait for a slot, or for the connection's end.

        The caller must use it without waiting again.
        """
        await self._slots.park()
        while len(self._calls) >= self._limit and self._failure is None:
            await self._slots.park()

    def begin(self, call: Call) -> int:
        """Add a call and return its request id. Raises the Failure that ended the connection."""
        if self._failure is not None:
            raise copy_of(self._failure)
        self._last_id += 1
        call.number = self._last_id
        self._calls[self._last_id] = call
        if call.deadline < self._alarm_at:
            self._alarm.set()
        return self._last_id

    def find(self, request_id: int) -> Call | None:
        """Return the call that waits for this answer, or None if it waits no longer.

        Raises Failure(BAD_MESSAGE) for an id that was never used.
        """
        call = self._calls.get(request_id)
        if call is None and not 0 < request_id <= self._last_id:
            raise Failure(Code.BAD_MESSAGE, f"an answer to request {request_id}, never made")
        return call

    def awaited_by(self, task: trio.lowlevel.Task) -> Call | None:
        return next((call for call in self._calls.values() if call.task is task), None)

    def end(self, request_id: int) -> Call | None:
        """Remove a call: it was answered, cancelled or late.

        Returns None if it was removed before.
        """
        call = self._calls.pop(request_id, None)
        if call is not None and self._slots:
            self._slots.unpark()
        return call

    def answered(self, request_id: int, clock: Callable[[], float]) -> Call | None:
        """Like `end`. Also records progress for the calls that were made later."""
        call = self.end(request_id)
        if call is not None and call.silence_s is not None:
            now = clock()
            self.moves(call, now)
            for later in reversed(self._calls.values()):
                if later.number < request_id:
                    break
                later.moved_at = now
        return call

    def moves(self, call: Call, now: float) -> None:
        """Record that the peer has made progress with this call."""
        call.moved_at = self._done_at[call.into is not None] = now

    def receives(self, call: Call, now: float) -> None:
        """Record that a part of the answer to this call has come."""
        self.moves(call, now)
        self._received = call.number, now

    def gives_up_at(self, call: Call, taken_at: float) -> float:
        """Return when a call with `silence_s` fails unless there is more progress.

        `taken_at` is when the peer last took bytes of this call or of earlier frames.
        """
        assert call.silence_s is not None
        moved_at = max(call.moved_at, taken_at)
        if not call.number:  # it waits for a slot, and all calls that have one are ahead of it
            moved_at = max(moved_at, *self._done_at.values())
        number, received_at = self._received
        if number < call.number:
            moved_at = max(moved_at, received_at)
        done_at = max(moved_at, self._done_at[call.into is not None])
        return min(done_at + call.silence_s, moved_at + call.timeout_s)

    def end_all(self, failure: Failure) -> None:
        """The connection has ended: all present and future calls fail at once."""
        self._failure = failure
        calls, self._calls = self._calls, {}
        for call in calls.values():
            call.finish(copy_of(failure))
        self._slots.unpark_all()
        self._alarm.set()

    def overdue(self, now: float) -> list[Call]:
        """Return the calls whose deadline has passed."""
        return [call for call in self._calls.values() if call.deadline <= now]

    def set_alarm(self) -> tuple[trio.Event, float]:
        """Return the earliest deadline, and an event that is set when a call has an earlier one."""
        self._alarm = trio.Event()
        self._alarm_at = min((c.deadline for c in self._calls.values()), default=math.inf)
        return self._alarm, self._alarm_at


def copy_of(failure: Failure) -> Failure:
    """Copy a failure.

    If many tasks raised the same exception, their tracebacks would be mixed up.
    """
    return Failure(failure.code, failure.message, errno=failure.errno, detail=failure.detail)
