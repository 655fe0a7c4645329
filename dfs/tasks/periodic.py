"""Runs a piece of background work again and again, and records how that goes.

Invariants:
- Passes of one job never overlap. A `wake` during a pass causes another one.
- No exception of a pass ends the job. It is counted, and the pass is repeated with a backoff.
- A problem is logged when it is new, and as a warning once it has lasted. An exception that the
  job does not expect is a bug, and is logged with its traceback.

`dfs.daemon.metrics.jobs` publishes the counts. `master.periodic` has the stricter rule of masters.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import NoReturn

import trio

from dfs.errors import Failure
from dfs.runtime import Env
from dfs.tasks import backoff

log = logging.getLogger(__name__)

RETRY_S = 1.0
RETRY_MAX_S = 5.0  # or the job's interval, if that is longer
LASTING_S = 60.0  # longer than a change of the leader takes
_FAILED = "%s: the job %s has failed, and is tried again: %s"


class Periodic:
    """One job. `interval_s` returns the pause after a pass, which may vary.

    The first pass also follows a pause, unless the job `starts_at_once`.
    """

    _STOPS_ON_BUGS = False
    _LASTING_LEVEL = logging.WARNING

    def __init__(
        self,
        env: Env,
        name: str,
        once: Callable[[], Awaitable[object]],
        interval_s: Callable[[], float],
        *,
        starts_at_once: bool = False,
        retry_s: float = RETRY_S,
        expected: tuple[type[Exception], ...] = (Failure,),
    ) -> None:
        self.env = env
        self._once = once
        self._interval_s = interval_s
        self._starts_at_once = starts_at_once
        self._retry_s = retry_s
        self._expected = expected
        self._wake = trio.Event()
        self._failures_in_a_row = 0
        self._failing_since_s = 0.0
        self._logged: tuple[int, str] | None = None  # level and problem
        self.name = name
        self.failures = 0
        self.last_success_ns = 0  # by the wall clock; 0: never
        self.problem = ""  # why the last pass has failed

    def wake(self) -> None:
        """Have the next pass begin without a pause."""
        self._wake.set()

    async def run(self) -> NoReturn:
        """Work until cancelled. It may be started again after that."""
        if self._starts_at_once:
            self.wake()
        while True:
            await self.env.clock.wait(self._wake, self._pause_s())
            self._wake = trio.Event()
            await self._pass()

    def _pause_s(self) -> float:
        if not self._failures_in_a_row:
            return self._interval_s()
        most_s = max(self._interval_s(), self._retry_s, RETRY_MAX_S)
        return backoff.delay_s(self._failures_in_a_row, first_s=self._retry_s, most_s=most_s)

    async def _pass(self) -> None:
        try:
            await self._once()
        except self._expected as error:
            self._count(error)
            is_lasting = self.env.clock.monotonic() >= self._failing_since_s + LASTING_S
            level = self._LASTING_LEVEL if is_lasting else logging.INFO
            if self._is_news(level):
                log.log(level, _FAILED, self.env.name, self.name, self.problem)
        except Exception as bug:
            if self._STOPS_ON_BUGS:
                raise
            self._count(bug)
            if self._is_news(logging.ERROR):
                log.exception(_FAILED, self.env.name, self.name, self.problem)
        else:
            self._failures_in_a_row = 0
            self._logged = None
            self.problem = ""
            self.last_success_ns = self.env.clock.wall_ns()

    def _count(self, error: Exception) -> None:
        if not self._failures_in_a_row:
            self._failing_since_s = self.env.clock.monotonic()
        self._failures_in_a_row += 1
        self.failures += 1
        self.problem = error.message if isinstance(error, Failure) else repr(error)

    def _is_news(self, level: int) -> bool:
        before = self._logged
        self._logged = level, self.problem
        return self._logged != before
