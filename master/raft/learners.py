"""Guests: masters that are about to be added. They get the log but do not count yet.

The operator's command repeats its request until the master is added. If the requests stop, the
leader drops the guest.
"""

from __future__ import annotations

from dfs.runtime import Env

LEARNER_S = 60.0  # how long a guest stays without a new request


class Learners:
    """The guests of one leader."""

    def __init__(self, env: Env) -> None:
        self._clock = env.clock
        self._until: dict[int, float] = {}  # monotonic
        self.addresses: dict[int, str] = {}

    def invite(self, id: int, address: str) -> None:
        """A request to add that master has arrived."""
        self.addresses[id] = address
        self._until[id] = self._clock.monotonic() + LEARNER_S

    def see_off(self, id: int) -> None:
        """Drop a guest that has become a member, or will not become one."""
        self.addresses.pop(id, None)
        self._until.pop(id, None)

    def overdue(self) -> list[int]:
        """Return the guests without a recent request."""
        now = self._clock.monotonic()
        return [id for id, until in self._until.items() if until < now]
