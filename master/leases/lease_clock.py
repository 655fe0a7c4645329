"""A clock that counts only the time in which the leader could hear its clients.

This is boottime, which goes on while machines sleep, without the spans in which this process did
not run. A client that was silent in such a span may still be alive. For example, all machines of a
cluster may sleep at once (on a laptop, or as guests of one host). When they wake, the leader still
leads, and would take every client for dead that it has not heard from yet. No client may use its
leases for longer because of this clock. Other clients only wait a little longer for silent ones.
"""

from dfs.runtime import Env

LOOK_S = 0.5  # seconds between two readings of the clock
AWAY_S = 2.0  # after so many seconds without a reading, this process has not run


class LeaseClock:
    """The clock of one leadership."""

    def __init__(self, env: Env) -> None:
        self._clock = env.clock
        self._looked_at, self._away_s = env.clock.boottime(), 0.0

    def now(self) -> float:
        """Seconds; never more than boottime."""
        at = self._clock.boottime()
        if at - self._looked_at > AWAY_S:
            self._away_s += at - self._looked_at
        self._looked_at = at
        return at - self._away_s

    async def run(self) -> None:
        """Read the clock regularly, until cancelled."""
        while True:
            self.now()
            await self._clock.sleep(self._clock.about(LOOK_S))
