"""Asks the gateway for the answers that say whether the cluster's folder has changed.

One `watch` request brings many answers, so it costs the gateway less than a `wait` for each. But a
proxy may hold its lines back. So after a `watch` has failed, `wait` is used for a while, which
doubles with each failure in a row. A change arrives at once either way.
"""

from collections.abc import AsyncGenerator, Awaitable
from contextlib import aclosing

from dfs.errors import Code, Failure
from dfs.remote.drive.api import Api
from dfs.remote.drive.seams import Clock
from dfs.remote.sync_protocol.messages import WAIT_MAX_S, Waited
from dfs.tasks import backoff

WAIT_S = WAIT_MAX_S + 15  # after which a connection is taken for dead
FALLBACK_S, FALLBACK_MAX_S = 30.0, 3600.0


class LongPoll:
    """The waiting requests of one synced folder."""

    def __init__(self, clock: Clock, api: Api) -> None:
        self._clock, self._api = clock, api
        self._failures = 0
        self._watches_from_s = clock.monotonic()

    async def answers(self, cursor: str, *, only_one: bool) -> AsyncGenerator[Waited]:
        """Yield the answers to one request; none if the gateway lacks `watch`. Raises Failure."""
        if only_one or not self._api.can_watch or self._clock.monotonic() < self._watches_from_s:
            yield await self._in_time(self._api.wait(cursor))
            return
        try:
            async with aclosing(self._api.watch(cursor)) as stream:
                while answer := await self._in_time(anext(stream, None)):
                    if not answer.has_changes:  # a proxy that buffers lets only the last line pass
                        self._failures = 0
                    yield answer
        except Failure as failure:
            self._failures += 1
            pause_s = backoff.delay_s(self._failures, first_s=FALLBACK_S, most_s=FALLBACK_MAX_S)
            self._watches_from_s = self._clock.monotonic() + pause_s
            if failure.code is not Code.ERRNO:
                raise

    async def _in_time[T](self, answer: Awaitable[T]) -> T:
        with self._clock.move_on_after(WAIT_S):
            return await answer
        raise Failure(Code.TIMEOUT, f"the gateway has been silent for {WAIT_S} s")
