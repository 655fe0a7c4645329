"""Decides when this master may become leader, vote, and answer reads as leader.

Three rules depend on each other. *Stickiness* (H10): a master that has heard a leader within the
minimum election timeout T does not vote. It does not vote for one T after a restart either, since
it may have heard a leader before. *Pre-vote*: a master raises its term only after a majority has
said that it would vote for it. So a master that was away does not disturb the others. *Lease*: the
leader adds its own boottime to its messages, and followers return the newest one. Let E be the
latest time that a majority has returned. That majority has heard the leader at E or later, so no
other master can be elected before E + T. Until E + 0.9 T (clocks drift) the leader may answer reads
by itself, once an entry of its own term is applied. A transfer of leadership ignores stickiness, so
the leader first gives up its lease for the rest of the term.

Lease and stickiness use `boottime`, which goes on while a machine sleeps. Retries use `monotonic`.
`transport` sends and receives the messages.
"""

from collections.abc import Iterable

from dfs.config import Raft
from dfs.runtime import Env


class Stickiness:
    """The rule that a master does not vote shortly after it has heard a leader."""

    def __init__(self, env: Env, limits: Raft) -> None:
        self._clock, self._limits = env.clock, limits
        self._heard_at = env.clock.boottime()  # it may have heard one just before the restart
        self._led_until = self._heard_at

    def heard_leader(self) -> None:
        self._heard_at = self._clock.boottime()

    def holds(self) -> bool:
        return self.silence_s() < self._limits.election_timeout_min_s

    def led(self) -> None:
        """This master has led until now. Others may still be elected at once."""
        self._led_until = self._clock.boottime()

    def leaderless_s(self) -> float:
        """For how long there has been no leader, as far as this master knows."""
        return self._clock.boottime() - max(self._heard_at, self._led_until)

    def silence_s(self) -> float:
        """For how long no leader has been heard."""
        return self._clock.boottime() - self._heard_at


class Lease:
    """The leader's right to answer reads from its own state."""

    def __init__(self, env: Env, limits: Raft) -> None:
        self._clock = env.clock
        self._length_s = limits.election_timeout_min_s * limits.lease_fraction
        self._echoes: dict[int, float] = {}
        self._given_up = True

    def begin(self) -> None:
        """Start a new leadership, with no echoes yet."""
        self._echoes.clear()
        self._given_up = False

    def give_up(self) -> None:
        """Give up the lease for the rest of this leadership."""
        self._given_up = True

    def echoed(self, peer: int, stamp: float) -> None:
        """The peer has received a message that this leader sent at `stamp`."""
        self._echoes[peer] = max(self._echoes.get(peer, 0.0), stamp)

    def valid(self, others: Iterable[int]) -> bool:
        """Whether the lease is valid now, if `others` are the other members."""
        if self._given_up:
            return False
        stamps = sorted((self._echoes.get(peer, 0.0) for peer in others), reverse=True)
        needed = (len(stamps) + 1) // 2  # together with the leader a majority
        if needed == 0:
            return True
        stamp = stamps[needed - 1]
        return stamp > 0 and self._clock.boottime() < stamp + self._length_s


class PreVote:
    """Asks the others whether they would vote for this master, before it starts an election."""

    def __init__(self, env: Env, limits: Raft) -> None:
        self._env, self._limits = env, limits
        self._term = 0
        self._supporters: dict[int, None] = {}
        self._forced_until = 0.0
        self.retry_at = 0.0

    def due(self) -> bool:
        """Whether it is time to ask (again)."""
        return self._env.clock.monotonic() >= self.retry_at

    def postpone(self) -> None:
        """Ask again after about one heartbeat.

        The time is random, so that masters do not ask in step.
        """
        wait_s = self._limits.heartbeat_s * self._env.random.uniform(0.5, 1.5)
        self.retry_at = self._env.clock.monotonic() + wait_s

    def begin(self, term: int) -> None:
        """Start to ask for that term."""
        self._term, self._supporters = term, {}
        self.postpone()

    def supported(self, peer: int, term: int) -> None:
        if term == self._term:
            self._supporters[peer] = None

    def cancel(self) -> None:
        """There is a leader after all."""
        self._term, self._supporters = 0, {}

    def won(self, term: int, others: int) -> bool:
        """Whether a majority, including this master, would vote for it in that term."""
        if others == 0:
            return True
        return term == self._term and 2 * (len(self._supporters) + 1) > others + 1

    def force(self) -> None:
        """The leader asked this master to take over: skip the pre-vote for the next heartbeat."""
        self._forced_until = self._env.clock.monotonic() + self._limits.heartbeat_s

    def forced(self) -> bool:
        return self._env.clock.monotonic() < self._forced_until
