"""Decides how long to retry a call to another node, and how long to wait between attempts.

Each wait is drawn evenly from [half, whole] of a ceiling that doubles. So clients that failed
together do not retry together.
"""

import math
from collections.abc import Awaitable, Callable

from dfs.config import Rpc
from dfs.errors import Failure
from dfs.runtime.env import Env
from dfs.tasks import backoff


async def retry[T](
    attempt: Callable[[], Awaitable[T]], recover: Callable[[Failure], Awaitable[None]]
) -> T:
    """Return what `attempt` returns, and repeat it after a Failure.

    Between attempts, `recover` waits or repairs the cause. It raises a Failure to give up.
    """
    while True:
        try:
            return await attempt()
        except Failure as failure:
            await recover(failure)


class Backoff:
    """The waits of one series of attempts. The series `is_over` after `for_s`.

    `limits` gives the first ceiling and the highest (`retry_first_s`, `retry_max_s`).
    """

    def __init__(self, env: Env, limits: Rpc, for_s: float = math.inf) -> None:
        self._env, self._limits, self._for_s = env, limits, for_s
        self._failures = 0
        self._over_at = math.inf
        if for_s < math.inf:
            self.extend()

    @property
    def is_over(self) -> bool:
        """Whether no further attempt should follow."""
        return self._env.clock.monotonic() >= self._over_at

    def extend(self) -> None:
        """Start the time of the series again."""
        self._over_at = self._env.clock.monotonic() + self._for_s

    def next_s(self) -> float:
        """Return the next wait in seconds, and double the ceiling."""
        self._failures += 1
        ceiling = backoff.delay_s(
            self._failures, first_s=self._limits.retry_first_s, most_s=self._limits.retry_max_s
        )
        return self._env.random.uniform(ceiling / 2, ceiling)

    async def wait(self) -> None:
        """Sleep for the next wait."""
        await self._env.clock.sleep(self.next_s())

    def reset(self) -> None:
        """Return to the first ceiling, after a success."""
        self._failures = 0
