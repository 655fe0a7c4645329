"""Hedged reads: a read that is late is also asked of another replica, and the first answer counts.

A read is late after `limits.hedge_after_s`, and after four times the usual time of its kind. So
when all servers are equally slow or busy, few reads are late.

Invariants:
- A read that is answered in time has no task and no timer. One task watches all reads.
- A hedge takes a token, and returns it only if it wins by far. Each read earns a fraction of one.
  So hedges that do not help add at most that fraction to the load.
- A hedge never fails a read, and is cancelled when the read ends.
"""

import enum
import math
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any, NoReturn

import trio

from dfs.client.meter import ClientMeter
from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.net.rpc import Connection
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

LATE_FACTOR = 4
FIRST_USUAL_S = 0.05  # until reads have been measured
SMOOTHING = 0.1  # the weight of the newest read in the usual time
TOKENS_MAX = 4.0
TOKENS_PER_READ = 0.05
CLEAR_WIN_SHARE = 0.5  # of the time that the read had waited before
LARGE_BYTES = 256 << 10


class ReadKind(enum.IntEnum):
    """Reads of one kind take about equally long."""

    SMALL = enum.auto()
    LARGE = enum.auto()
    BATCH = enum.auto()
    LOCAL = enum.auto()
    TABLES = enum.auto()


def kind_of(length_bytes: int) -> ReadKind:
    return ReadKind.LARGE if length_bytes >= LARGE_BYTES else ReadKind.SMALL


@dataclass(slots=True, eq=False)
class _Read[T]:
    kind: ReadKind
    began: float
    hedge: Callable[[], Awaitable[T | None]]
    interrupt: Callable[[], None]
    hedge_scope: trio.CancelScope | None = None
    hedge_result: T | None = None


class Hedger:
    """Of one client. `is_allowed`: whether hedges may be sent at present."""

    def __init__(
        self, env: Env, limits: ClientLimits, meter: ClientMeter, nursery: trio.Nursery
    ) -> None:
        self._clock = env.clock
        self._limits = limits
        self._meter = meter
        self._nursery = nursery
        self._unhedged: dict[_Read[Any], None] = {}  # the oldest first
        self._begun = Broadcast()
        self._is_watching = False
        self._tokens = TOKENS_MAX
        self.usual_s = dict.fromkeys(ReadKind, FIRST_USUAL_S)
        self.is_allowed: Callable[[], bool] = lambda: True

    async def race[T](
        self,
        kind: ReadKind,
        first: Awaitable[T],
        hedge: Callable[[], Awaitable[T | None]],
        connection: Connection | None = None,
    ) -> T:
        """Return the result of `first`, or that of `hedge` if it comes earlier. Raises as `first`.

        `hedge` must not raise. It returns None if it has failed. If `first` only makes a call on an
        open `connection`, it can be ended there, which saves each read a cancel scope.
        """
        if not self._limits.hedge_after_s:
            return await first
        if not self._is_watching:
            self._is_watching = True
            self._nursery.start_soon(self._watch)
        scope = None
        if connection is None:
            scope = trio.CancelScope()
            interrupt = scope.cancel
        else:
            interrupt = partial(connection.abandon, trio.lowlevel.current_task())
        read = _Read(kind, self._clock.monotonic(), hedge, interrupt)
        self._unhedged[read] = None
        self._begun.notify_all()
        try:
            with scope or nullcontext():
                result = await first
                self.note_answered(kind, self._clock.monotonic() - read.began)
                return result
        except Failure:
            if read.hedge_result is None:
                raise
        finally:
            if read.hedge_scope is None:
                del self._unhedged[read]
            else:
                read.hedge_scope.cancel()
        assert read.hedge_result is not None
        return read.hedge_result

    def note_answered(self, kind: ReadKind, took_s: float, *, count: int = 1) -> None:
        """So many reads were answered by their first server, after that time on average."""
        self.usual_s[kind] += min(1, count * SMOOTHING) * (took_s - self.usual_s[kind])
        self._earn(count * TOKENS_PER_READ)

    def late_s(self, kind: ReadKind) -> float:
        """After how long a read of that kind is late."""
        return max(self._limits.hedge_after_s or math.inf, LATE_FACTOR * self.usual_s[kind])

    def server_read_s(self) -> float:
        """How long the faster kind of single reads from servers usually takes."""
        return min(self.usual_s[ReadKind.SMALL], self.usual_s[ReadKind.LARGE])

    def _earn(self, tokens: float) -> None:
        self._tokens = min(TOKENS_MAX, self._tokens + tokens)

    async def _watch(self) -> NoReturn:
        while True:
            if not self._unhedged:
                await self._begun.wait()
            await self._clock.sleep(self._limits.hedge_after_s / 2)
            self._hedge_late_reads()

    def _hedge_late_reads(self) -> None:
        now = self._clock.monotonic()
        for read in [read for read in self._unhedged if self._is_late(read, now)]:
            if self._tokens < 1 or not self.is_allowed():
                return
            self._tokens -= 1
            del self._unhedged[read]
            read.hedge_scope = trio.CancelScope()
            self._nursery.start_soon(self._hedge, read, read.hedge_scope)

    def _is_late(self, read: _Read[Any], now: float) -> bool:
        return now - read.began > self.late_s(read.kind)

    async def _hedge(self, read: _Read[Any], scope: trio.CancelScope) -> None:
        await trio.lowlevel.checkpoint()  # after a pause of this process the answer may be here
        if scope.cancel_called:
            self._earn(1)
            return
        began = self._clock.monotonic()
        self._meter.hedged_reads += 1
        with scope:
            read.hedge_result = await read.hedge()
        if read.hedge_result is None or scope.cancel_called:
            return
        self._meter.won_hedges += 1
        read.interrupt()
        if self._clock.monotonic() - began < CLEAR_WIN_SHARE * (began - read.began):
            self._earn(1)
