"""Tracks the recent failures of chunkservers, to decide which to ask first and which to avoid.

These are hints. Nothing here decides whether data is good.
"""

from __future__ import annotations

from collections.abc import Callable

from dfs.messages.metadata import Replica
from dfs.runtime import Env


class Servers:
    """The times of the servers' recent failures and successes, by server id."""

    def __init__(self, env: Env, avoid_s: float) -> None:
        self._env, self._avoid_s = env, avoid_s
        self._failed_at: dict[int, float] = {}
        self._failed_write_at: dict[int, float] = {}
        self._silent_at: dict[int, float] = {}
        self._spread = env.random.randrange(1 << 30)  # clients begin with different replicas
        self.unreached: Callable[[], tuple[int, ...]] = tuple  # by this client's probes
        self.read_last: Callable[[], tuple[int, ...]] = tuple  # as the leader says
        self.awaited_reads = 0  # in flight for open files; prefetching gives way to them

    def failed(self, server: int) -> None:
        """The server gave no answer, or a bad one."""
        self._failed_at[server] = self._env.clock.monotonic()

    def failed_write(self, server: int, *, silent: bool) -> None:
        """The server did not take a write; `silent` when it gave no answer."""
        now = self._failed_at[server] = self._failed_write_at[server] = self._env.clock.monotonic()
        if silent:
            self._silent_at[server] = now

    def answered(self, server: int) -> None:
        """The server is reachable, whatever else is wrong with it."""
        self._silent_at.pop(server, None)

    def gave_data(self, server: int) -> None:
        """A read from the server succeeded."""
        self._failed_at.pop(server, None)
        self.answered(server)

    def took_write(self, server: int) -> None:
        """The server has carried out a write, a sync or a truncation."""
        for failures in (self._failed_at, self._failed_write_at, self._silent_at):
            failures.pop(server, None)

    def is_suspect(self, server: int) -> bool:
        """Whether the server has lately left a write unanswered, and has not answered since."""
        return server in self._silent_at and server in self._recent(self._silent_at)

    def has_failed(self, server: int) -> bool:
        """Whether the server has lately failed any request, and succeeded in none since."""
        return server in self._recent(self._failed_at)

    def to_avoid(self) -> tuple[int, ...]:
        """Return the servers, rising, that should get no new chunks: they have failed a write.

        Failed reads do not count: the fewer servers, the fewer replicas a chunk gets.
        """
        return tuple(sorted({*self._recent(self._failed_write_at), *self.unreached()}))

    def order(
        self, replicas: tuple[Replica, ...], salt: int, *, is_packed: bool = False
    ) -> list[Replica]:
        """Return the reachable replicas in the order to ask. `salt` spreads chunks over servers.

        All clients ask the same server for a packed chunk: it has the recipe in its cache, and
        notices if the chunk is busy.
        """
        reachable = [r for r in replicas if r.address]
        at = (salt + self._spread * (not is_packed)) % max(1, len(reachable))
        rotated = reachable[at:] + reachable[:at]
        if slow := self.read_last():
            rotated.sort(key=lambda r: r.server in slow)
        if failed := self._recent(self._failed_at) + self.unreached():
            rotated.sort(key=lambda r: r.server in failed)
        return rotated

    def _recent(self, failures: dict[int, float]) -> tuple[int, ...]:
        if not failures:
            return ()
        since = self._env.clock.monotonic() - self._avoid_s
        return tuple(sorted(s for s, at in failures.items() if at > since))
