"""Remembers the servers that a master has refused recently, so that `dfs status` can name them.

A refused server tries again, or is started again by its service manager. So one that is not refused
for some time has been stopped or corrected, and is dropped.
"""

from dfs.messages.cluster import Refusal
from dfs.runtime import Clock

REFUSALS_MAX = 64


class Refusals:
    """The newest refusal of each server, for `kept_s` seconds."""

    def __init__(self, clock: Clock, kept_s: float) -> None:
        self._clock, self._kept_s = clock, kept_s
        self._refused: dict[tuple[int, str], tuple[float, Refusal]] = {}  # the oldest first

    def note(self, refusal: Refusal) -> None:
        self.forget(refusal.id, refusal.address)
        self._refused[refusal.id, refusal.address] = self._clock.monotonic(), refusal
        if len(self._refused) > REFUSALS_MAX:
            del self._refused[next(iter(self._refused))]

    def forget(self, id: int, address: str) -> None:
        self._refused.pop((id, address), None)

    def recent(self) -> tuple[Refusal, ...]:
        since = self._clock.monotonic() - self._kept_s
        return tuple(refusal for at, refusal in self._refused.values() if at > since)
