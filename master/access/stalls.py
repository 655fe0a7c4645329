"""Ends limited sessions that hold others up although they send heartbeats.

A session may owe the answer to a recall, a pause for a snapshot, or its report to a new leader,
without which no file is freed. After `STALL_S` it is ended. Time in which chunkservers cannot take
writes does not count for the first two, since an unmodified client cannot answer then either.
"""

from __future__ import annotations

import logging
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from master.chunks.servers import Chunkservers
from master.clients.sessions import LiveSessions
from master.leases.leases import Leases
from master.shared import Shared
from master.state import credentials, queries

log = logging.getLogger(__name__)

STALL_S = 60.0
LOOK_S = 1.0


@dataclass(slots=True)
class _Debt:
    """An answer that a session owes. Those who wait for it give up and ask again."""

    waiting: int = 0
    idle_s: float = 0.0
    owed_s: float = 0.0


class Stalls:
    """`look` has to be called every `LOOK_S`."""

    def __init__(
        self, shared: Shared, sessions: LiveSessions, leases: Leases, chunkservers: Chunkservers
    ) -> None:
        self._tables = shared.tables
        self._limits = shared.limits
        self._sessions = sessions
        self._leases = leases
        self._chunkservers = chunkservers
        self._debts: dict[tuple[int, Hashable], _Debt] = {}
        self._leading_s = 0.0

    @contextmanager
    def awaiting(self, session: int, subject: Hashable) -> Iterator[None]:
        """The session owes an answer until such a block ends without an exception."""
        if credentials.of_session(self._tables, session) is None:
            yield
            return
        debt = self._debts.setdefault((session, subject), _Debt())
        debt.waiting += 1
        debt.idle_s = 0.0
        try:
            yield
            debt.owed_s = 0.0
        finally:
            debt.waiting -= 1
        if not debt.waiting:
            self._debts.pop((session, subject), None)

    def look(self) -> None:
        self._leading_s += LOOK_S
        if STALL_S <= self._leading_s < STALL_S + LOOK_S:
            self._end_unconfirmed()
        counts = bool(self._debts) and self.can_write()
        for (session, subject), debt in list(self._debts.items()):
            debt.owed_s += LOOK_S * counts
            debt.idle_s += LOOK_S * (not debt.waiting)
            if debt.idle_s > 2 * self._limits.lease_ttl_s:
                del self._debts[session, subject]
            elif debt.owed_s >= STALL_S and debt.waiting:
                self._end(session, "others have waited for it")

    def _end_unconfirmed(self) -> None:
        for session, _ in list(credentials.sessions(self._tables)):
            live = self._sessions.find(session)
            if live is not None and not live.confirmed:
                self._end(session, "it has not reported its open files")

    def _end(self, session: int, why: str) -> None:
        if self._leases.end_session(session):
            text = "session %#x is ended: %s for %.0f s"
            log.warning(text, session, why, STALL_S, extra={"session": f"{session:x}"})

    def can_write(self) -> bool:
        """Whether new chunks can be placed, and all others have enough servers for a write."""
        servers = self._chunkservers
        for redundancy, members, _ in queries.replica_sets(self._tables):
            connected = sum(servers.connected(server) is not None for server in members)
            if not redundancy.is_piece and connected < redundancy.least(self._limits.min_replicas):
                return False
        return servers.can_place_without(())
