"""Logs a warning while written data cannot be sent because servers are unavailable.

The first message comes when it takes longer than any failover. More follow now and then, and one
when the data goes out again. Only hard clients keep data for so long (`Shared.hard`).
"""

import logging
from collections.abc import Callable, Hashable, Iterable

from dfs.errors import Failure
from dfs.runtime import Env

log = logging.getLogger(__name__)

LOG_AFTER_S = 10.0  # then after twice as long, and so on, but:
LOG_EVERY_S = 600.0  # at least so often


class Stalls:
    """The stalled writes of one client. `waiting_bytes` returns the size of its dirty data."""

    def __init__(self, env: Env, waiting_bytes: Callable[[], int]) -> None:
        self._env, self._waiting_bytes = env, waiting_bytes
        self._waiting: dict[Hashable, float] = {}  # requests and since when they fail, oldest first
        # Of the outage, which lasts until nothing waits any more:
        self._since, self._log_next_s = 0.0, LOG_AFTER_S
        self._servers: dict[str, None] = {}  # that have failed since the last message

    @property
    def seconds(self) -> float:
        """For how long something has been waiting; 0 when nothing is."""
        since = next(iter(self._waiting.values()), None)
        return 0.0 if since is None else self._env.clock.monotonic() - since

    @property
    def is_long(self) -> bool:
        """Whether it has taken longer than a failover."""
        return self.seconds >= LOG_AFTER_S

    def failed(
        self, request: Hashable, failure: Failure, servers: Iterable[str], waited_s: float = 0.0
    ) -> None:
        """An attempt at the request has failed, at these servers or at the masters.

        `waited_s` is for how long the attempt has asked the masters in vain.
        """
        since = self._env.clock.monotonic() - waited_s
        if not self._waiting:
            self._since = since
        self._waiting.setdefault(request, since)
        self._servers.update(dict.fromkeys(servers))
        if self.seconds >= self._log_next_s:
            self._log(failure)

    def over(self, request: Hashable) -> None:
        """The request has ended, whether it succeeded or not."""
        if self._waiting.pop(request, None) is None or self._waiting:
            return
        if self._log_next_s > LOG_AFTER_S:
            text = "%s: what was written goes out again, after %.0f s"
            log.warning(text, self._env.name, self._env.clock.monotonic() - self._since)
        self._log_next_s, self._servers = LOG_AFTER_S, {}

    def _log(self, failure: Failure) -> None:
        log.warning(
            "%s: %.1f MiB written here cannot go out for %.0f s now, waiting for %s. They are kept,"
            " and programs wait; see `dfs status`: %s",
            self._env.name,
            self._waiting_bytes() / (1 << 20),
            self.seconds,
            ", ".join(sorted(self._servers)) or "masters",
            failure.message,
        )
        self._log_next_s = self.seconds + min(self.seconds, LOG_EVERY_S)
        self._servers.clear()
