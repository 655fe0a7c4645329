"""Queues commands, packs them into log entries, and answers them once they are applied.

One entry (a `CommandBatch`) has many commands, limited in bytes and number. The number of entries
in progress is limited, too. Commands that arrive meanwhile make the next batch larger. If the queue
is full, `submit` refuses commands (OVERLOADED). A master that stops leading answers all of them at
once (H18). Commands in an entry may still be committed by the next leader, so their outcome is
unknown. Commands in the queue were never proposed.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

import trio

from dfs.config import Raft
from dfs.errors import Code, Failure
from dfs.net.rpc import codec
from dfs.runtime.broadcast import Broadcast
from master.raft import formats
from master.state.commands import CommandBatch

_BATCH_OVERHEAD_BYTES = 64
_COMMAND_OVERHEAD_BYTES = 5  # per command in msgpack


class Waiter:
    """A caller that waits for its answer. `on_done` is called in the step that answers it."""

    __slots__ = ("_answer", "_done", "_failure", "is_done", "on_done")

    def __init__(self) -> None:
        self.on_done: Callable[[], None] = _nothing
        self.is_done = False
        self._done = Broadcast()
        self._answer: object = None
        self._failure: Failure | None = None

    def answer(self, value: object) -> None:
        self._answer = value
        self._end()

    def fail(self, failure: Failure) -> None:
        self._failure = failure
        self._end()

    def _end(self) -> None:
        self.is_done = True
        self._done.notify_all()
        self.on_done()

    async def wait(self) -> Any:
        if self.is_done:
            await trio.lowlevel.checkpoint()
        else:
            await self._done.wait()
        return self.result()

    def result(self) -> Any:
        """Return the answer, or raise the failure. Only if it `is_done`."""
        if self._failure is not None:
            raise self._failure
        return self._answer


def _nothing() -> None:
    """The default of `on_done`: do nothing."""


class Proposals:
    """The queue, and the entries in progress with their waiting callers."""

    def __init__(self, limits: Raft) -> None:
        self._limits = limits
        self._queue: deque[tuple[bytes, Waiter]] = deque()
        self._in_flight: dict[int, tuple[int, list[Waiter]]] = {}  # index -> term, waiters

    def __len__(self) -> int:
        return len(self._queue)

    def submit(self, command: object) -> Waiter:
        """Queue a command. Raises Failure: BAD_MESSAGE when it is too large, or OVERLOADED."""
        encoded = codec.encode(command)
        if len(encoded) + _BATCH_OVERHEAD_BYTES > self._limits.max_command_bytes:
            text = f"a {type(command).__name__} of {len(encoded)} bytes is too large for the log"
            raise Failure(Code.BAD_MESSAGE, text)
        if len(self._queue) >= self._limits.max_pending:
            text = f"{len(self._queue)} proposals wait already"
            raise Failure(Code.OVERLOADED, text)
        waiter = Waiter()
        self._queue.append((encoded, waiter))
        return waiter

    @property
    def in_flight(self) -> int:
        """How many entries with waiting callers are in the log, and not applied yet."""
        return len(self._in_flight)

    def ready(self) -> bool:
        """Whether there are commands for a new entry, and it may be added."""
        return bool(self._queue) and len(self._in_flight) < self._limits.max_batches_in_flight

    def begin(self, append: Callable[[bytes], int], term: int, now_ns: int) -> None:
        """Add as many entries as the limits allow."""
        while self.ready():
            taken = self._take()
            batch = CommandBatch(now_ns, tuple(command for command, _ in taken))
            index = append(bytes([formats.COMMANDS]) + codec.encode(batch))
            self.expect(index, term, [waiter for _, waiter in taken])

    def _take(self) -> list[tuple[bytes, Waiter]]:
        taken: list[tuple[bytes, Waiter]] = []
        bytes_left = self._limits.max_command_bytes - _BATCH_OVERHEAD_BYTES
        while self._queue and len(taken) < self._limits.max_commands_per_batch:
            bytes_left -= len(self._queue[0][0]) + _COMMAND_OVERHEAD_BYTES
            if taken and bytes_left < 0:
                break
            taken.append(self._queue.popleft())
        return taken

    def expect(self, index: int, term: int, waiters: list[Waiter]) -> None:
        """Register the callers that wait for the entry with that index and term."""
        self._in_flight[index] = (term, waiters)

    def applied(self, index: int, term: int, answers: list[Any]) -> None:
        """Answer the callers of an applied entry.

        `answers` has one answer for each of its commands.
        """
        expected = self._in_flight.pop(index, None)
        if expected is None:
            return
        if expected[0] != term:
            self._fail_unknown(expected[1])
            return
        for waiter, answer in zip(expected[1], answers, strict=True):
            waiter.answer(answer)

    def deposed(self, not_leader: Callable[[], Failure]) -> None:
        """This master has stopped leading: answer all callers (H18)."""
        for _, waiters in self._in_flight.values():
            self._fail_unknown(waiters)
        self._in_flight.clear()
        while self._queue:
            self._queue.popleft()[1].fail(not_leader())

    @staticmethod
    def _fail_unknown(waiters: list[Waiter]) -> None:
        for waiter in waiters:
            text = "the leader changed while the operation was being committed"
            waiter.fail(Failure(Code.OUTCOME_UNKNOWN, text))
