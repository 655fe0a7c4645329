"""Tracks learners: masters that are about to be added, which get the log but do not vote yet.

The operator's command repeats its request until the master is added. If the requests stop, the
leader drops the learner.
"""

from dfs.runtime import Env

LEARNER_S = 60.0  # how long a learner stays without a new request


class Learners:
    """The learners of one leader."""

    def __init__(self, env: Env) -> None:
        self._clock = env.clock
        self._until: dict[int, float] = {}  # monotonic
        self.addresses: dict[int, str] = {}

    def add(self, id: int, address: str) -> None:
        """A request to add that master has arrived."""
        self.addresses[id] = address
        self._until[id] = self._clock.monotonic() + LEARNER_S

    def remove(self, id: int) -> None:
        """Drop a learner that has become a member, or will not become one."""
        self.addresses.pop(id, None)
        self._until.pop(id, None)

    def overdue(self) -> list[int]:
        """Return the learners without a recent request."""
        now = self._clock.monotonic()
        return [id for id, until in self._until.items() if until < now]
