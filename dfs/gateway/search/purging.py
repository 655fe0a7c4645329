"""Decides when the engine takes removed text out of its files.

A purge may rewrite the whole index. So the pause after one is ten times as long as its work was,
within `PAUSE_LEAST_S` and `PAUSE_MAX_S`. Its steps alternate with the indexer's rounds.
A purge waits up to `DEFER_MAX_S` for changes that the indexer already knows of, since their old
text would otherwise stay for a whole pause.
"""

import logging
import math
from collections.abc import Iterator

from dfs.errors import Code, Failure
from dfs.gateway.search.engine import Engine
from dfs.runtime import Env

log = logging.getLogger(__name__)

PAUSE_LEAST_S = 5.0
PAUSE_MAX_S = 6 * 3600.0
PAUSE_FACTOR = 10
DEFER_MAX_S = 4.0


class Purger:
    """`problem` says why the last purge has failed. If it `is_busy`, a step is due at once."""

    def __init__(self, env: Env, engine: Engine) -> None:
        self._env = env
        self._engine = engine
        self._steps: Iterator[bool] | None = None
        self._began_s = 0.0
        self._due_s = 0.0
        self._deferred_until_s = math.inf
        self.is_busy = False
        self.problem = ""
        self.purged_s = -math.inf  # when the last purge began that has succeeded

    def hurry(self) -> None:
        """End the pause, unless the last purge has failed."""
        if not self.problem:
            self._due_s = 0.0

    async def step(self, *, changes_wait: bool = False) -> None:
        """Do the next step, if one is due. Raises Failure(DISK): the index must be opened again."""
        if self._steps is None:
            if not self._is_due(changes_wait):
                return
            self._deferred_until_s = math.inf
            self._began_s = self._env.clock.monotonic()
            self._steps = self._engine.purge()
        steps = self._steps
        try:
            goes_on = await self._env.run_blocking(lambda: next(steps, None), "index")
        except Failure as failure:
            self._end(f"removed text stays in the index: {failure.message}")
            if failure.code is Code.DISK:
                raise
            return
        self.is_busy = bool(goes_on)
        if goes_on is None:
            self.purged_s = self._began_s
            self._end("")

    def _is_due(self, changes_wait: bool) -> bool:
        now_s = self._env.clock.monotonic()
        if now_s < self._due_s:
            return False
        self._deferred_until_s = min(self._deferred_until_s, now_s + DEFER_MAX_S)
        return not changes_wait or now_s >= self._deferred_until_s

    def _end(self, problem: str) -> None:
        if problem and problem != self.problem:
            log.warning("%s: %s", self._env.name, problem)
        self.problem = problem
        self.is_busy = False
        self._steps = None
        now_s = self._env.clock.monotonic()
        pause_s = PAUSE_FACTOR * (now_s - self._began_s)
        self._due_s = now_s + min(max(pause_s, PAUSE_LEAST_S), PAUSE_MAX_S)
