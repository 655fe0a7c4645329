"""Tracks which sessions may hold leases, when they were last heard, and what they have reported.

A leadership begins with all sessions that the replicated state does not mark as silent. Each of
them may hold leases that an earlier leader granted, until it has reported them, or has been silent
for the time to live. That wait suffices: a leader confirms heartbeats only while no other master
can lead. Every method takes `now`, in seconds of boottime. Pure: `leases` decides what follows from
a session's silence.
"""

from collections.abc import Iterable

from dfs.errors import Code, Failure
from dfs.net.rpc import Connection


class LeaseHolders:
    """The sessions that may hold leases."""

    def __init__(self, ttl_s: float, known: Iterable[int], now: float) -> None:
        self.ttl_s = ttl_s
        self._heard = dict.fromkeys(known, now)  # session -> last heartbeat
        # The connection on which a session has reported its leases. None: it gets no recalls.
        self._reported_on: dict[int, Connection | None] = {}
        self._numbers: dict[int, int] = {}  # session -> number of its newest report

    def introduce(self, session: int, connection: Connection, number: int, now: float) -> bool:
        """The session reports its leases. Returns False if it has lost them.

        Raises as `check_newest`.
        """
        self.check_newest(session, number)
        self._numbers[session] = number
        holds = session in self._heard
        self._heard[session], self._reported_on[session] = now, connection
        return holds

    def check_newest(self, session: int, number: int) -> None:
        """Raise Failure(BAD_MESSAGE) if a newer report has already arrived."""
        if number <= self._numbers.get(session, 0):
            raise Failure(
                Code.BAD_MESSAGE, f"session {session:#x} has sent a newer report of its leases"
            )

    def hear(self, session: int, connection: Connection, now: float) -> bool:
        """Take a heartbeat.

        Returns whether the session has reported its leases on this connection.
        """
        if self._reported_on.get(session) is not connection:
            return False
        self._heard[session] = now
        return True

    def connection(self, session: int) -> Connection | None:
        """The connection on which the session has reported its leases, and gets recalls."""
        return self._reported_on.get(session)

    def disregard(self, session: int) -> None:
        """Take no more heartbeats and answers from the session.

        Its leases end when its time is over.
        """
        if session in self._reported_on:
            self._reported_on[session] = None

    def end(self, session: int) -> None:
        """Remove a session that is over."""
        self._numbers.pop(session, None)
        self.lapse(session)

    def lapse(self, session: int) -> None:
        """The session has lost its leases. Its earlier reports stay refused."""
        self._heard.pop(session, None)
        self._reported_on.pop(session, None)

    def may_hold(self, session: int) -> bool:
        """Whether the session may have a lease, as far as is known."""
        return session in self._heard

    def sessions(self) -> list[int]:
        """All sessions that may have a lease."""
        return list(self._heard)

    def all_reported(self) -> bool:
        """Whether all sessions have reported their leases."""
        return len(self._reported_on) == len(self._heard)

    def silent(self, now: float) -> list[int]:
        """The sessions that have been silent for longer than the time to live."""
        return [session for session, at in self._heard.items() if now - at > self.ttl_s]

    def is_silent(self, session: int, now: float) -> bool:
        """Whether the session has been silent for longer than the time to live."""
        return session in self._heard and now - self._heard[session] > self.ttl_s

    def silent_in(self, now: float, session: int | None = None) -> float:
        """Seconds until the session will count as silent.

        Without a session: until the first one does that has not reported its leases.
        """
        waited = self._heard.items() if session is None else ((session, self._heard[session]),)
        times = [at for s, at in waited if session is not None or s not in self._reported_on]
        return max(0.0, min(times, default=now) + self.ttl_s - now)
