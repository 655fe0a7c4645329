"""Holds a credential's requests to a rate, with a token bucket that may go into debt.

A request waits until those before it are paid for. To its handler that looks like a slow network.
No request waits longer than `DELAY_MAX_S`, or its client would take the server for dead. One that
would is refused after that time, as THROTTLED, and clients repeat it.

Gateways use the same bucket with their own waiting times (`dfs.gateway.common.rates`).

A server does not throttle by leaving the connection unread: that would hold up heartbeats and
answers to recalls, and so end sessions. Clients shrink their write buffers to their limit, or a
recall would wait for a long queue of throttled writes.
"""

import math
from collections.abc import Callable
from typing import Any

from dfs.errors import THROTTLED, Code, Failure
from dfs.net.rpc.service import Request
from dfs.runtime.clock import Clock

BURST_S = 0.5  # an idle credential may use the allowance of so much time at once
DELAY_MAX_S = 0.5


class Throttle:
    """The bucket of one credential at one server. `rate` is per second; 0: no limit."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.rate = 0.0
        self.charged = 0  # in all
        self._debt = 0.0
        self._paid_at = clock.monotonic()

    def run(self, request: Request, cost: int, handle: Callable[[], Any]) -> Any:
        """Return the result of `handle`, or an awaitable of it, as a handler does."""
        if not self.rate:
            return handle()
        delay_s = self.owed_s() - BURST_S
        if delay_s <= DELAY_MAX_S:
            self._debt += cost
            self.charged += cost
        if delay_s <= 0:
            return handle()
        request.connection.load.throttled += 1
        return self._run_later(delay_s, handle)

    def run_or_refuse(
        self, request: Request, cost: int, handle: Callable[[], Any], *, burst_s: float
    ) -> Any:
        """Like `run`, for a request that later ones must not overtake."""
        if self.owed_s() > burst_s:
            request.connection.load.throttled += 1
            return self._run_later(math.inf, handle)
        self._debt += cost
        return handle()

    def charge(self, cost: int) -> float:
        """Add to the debt. Returns the time in which the earlier debt will be paid."""
        owed_s = self.owed_s()
        self._debt += cost
        return owed_s

    def owed_s(self) -> float:
        now = self._clock.monotonic()
        self._debt = max(0.0, self._debt - (now - self._paid_at) * self.rate)
        self._paid_at = now
        return self._debt / self.rate

    async def _run_later(self, delay_s: float, handle: Callable[[], Any]) -> Any:
        await self._clock.sleep(min(delay_s, DELAY_MAX_S))
        if delay_s > DELAY_MAX_S:
            text = "the credential is at its rate limit: see `dfs top`"
            raise Failure(Code.OVERLOADED, text, detail=THROTTLED)
        result = handle()
        return await result if hasattr(result, "__await__") else result
