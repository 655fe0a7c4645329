"""Ends limited sessions that hold others up although they send heartbeats.

A session may owe the answer to a recall, a pause for a snapshot, or its report to a new leader,
without which no file is freed. After `STALL_S` it is ended. Time in which chunkservers cannot take
its writes does not count for the first two, since an unmodified client cannot answer then either.
"""

import logging
from collections.abc import Hashable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial

from dfs.errors import Code, ignoring
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace import extents
from master.chunks.servers import Chunkservers
from master.leases.leases import Leases
from master.leases.sessions import STALL_S, LiveSessions
from master.shared import Shared
from master.state import queries
from master.state.records import Chunk
from master.state.volumes import credentials

log = logging.getLogger(__name__)

LOOK_S = 1.0
EXCUSE_S = 10.0  # so often the files of a session that owes an answer are looked at
CHUNKS_LOOKED_AT = 4096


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
        is_excused = cache(self._has_unwritable_chunk)
        for (session, subject), debt in list(self._debts.items()):
            debt.owed_s += LOOK_S * counts
            if counts and debt.owed_s % EXCUSE_S < LOOK_S and is_excused(session):
                debt.owed_s -= EXCUSE_S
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
        """Whether new chunks can be placed."""
        return self._chunkservers.can_place_without(())

    def _has_unwritable_chunk(self, session: int) -> bool:
        """Whether a file that the session writes lacks servers, or is too large to tell."""
        sets = queries.replica_sets(self._tables)
        if not any(self._lacks_servers(redundancy, members) for redundancy, members, _ in sets):
            return False
        with ignoring(Code.DISK):
            for count, chunk in enumerate(self._chunks_in_use(session)):
                if count >= CHUNKS_LOOKED_AT:
                    return True
                # A write to a packed chunk may have to read its pack, which is not looked up here.
                if chunk.packing or self._lacks_servers(chunk.redundancy, chunk.servers):
                    return True
        return False

    def _chunks_in_use(self, session: int) -> Iterator[Chunk]:
        """Yield the chunks and bases of the open files that the session owns."""
        live = self._sessions.find(session)
        for inode in filter(partial(self._leases.owns, session), live.opens if live else ()):
            for _, extent in extents.some(self._tables, inode, 0, CHUNKS_LOOKED_AT + 1):
                if chunk := queries.chunk_by_handle(self._tables, extent.handle):
                    yield chunk
                    bases = (
                        queries.chunk_by_handle(self._tables, one.handle) for one in chunk.bases
                    )
                    yield from filter(None, bases)

    def _lacks_servers(self, redundancy: Redundancy, members: Iterable[int]) -> bool:
        connected = sum(self._chunkservers.connected(server) is not None for server in members)
        return not redundancy.is_piece and connected < redundancy.least(self._limits.min_replicas)
