"""Remembers a bounded number of things for a limited time."""

from collections.abc import Hashable

from dfs.runtime.clock import Clock


class Recent[K: Hashable]:
    """The `most` latest keys that were noted within `seconds`."""

    def __init__(self, clock: Clock, *, seconds: float, most: int) -> None:
        self._clock, self._seconds, self._most = clock, seconds, most
        self._noted_at: dict[K, float] = {}

    def note(self, key: K) -> None:
        self._noted_at.pop(key, None)
        self._noted_at[key] = self._clock.monotonic()
        if len(self._noted_at) > self._most:
            del self._noted_at[next(iter(self._noted_at))]

    def all(self) -> tuple[K, ...]:
        """Return them, the latest first. Any thread may call this."""
        noted = self._noted_at.copy()
        if not noted:
            return ()
        since = self._clock.monotonic() - self._seconds
        return tuple(key for key in reversed(noted) if noted[key] > since)
