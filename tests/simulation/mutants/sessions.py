"""Broken sessions: answers kept, what is open, when they end."""

from collections.abc import Callable
from typing import Any

from dfs.client.masters.session import ClientSession
from dfs.client.masters.sessions import Sessions
from dfs.messages.operations import RemoveDirectory
from dfs.rules.namespace.directories import enter, require_entry
from dfs.rules.namespace.rows import Rows
from master.clients.reaper import Reaper
from master.leases.sessions import LiveSessions
from master.state import queries, records, sessions
from master.state.transaction import Transaction
from tests.simulation.mutants.kinds import mutant
from tests.simulation.mutants.metadata import _operation
from tests.simulation.taps import Taps

RESENT = ("lose_answers", "repeat_requests")


@mutant(
    "namespace",
    "no error",
    "names are linearizable",
    "masters are sound",
    "sessions.claims",
    seeds=3,
    faults=RESENT,
)
def forget_answers_at_once(taps: Taps) -> None:
    """Answers are deleted although the client has not said that it has them."""

    def purge(
        transaction: Transaction, session: records.SessionRecord, below: int, limit: int
    ) -> None:
        original(transaction, session, session.top, limit)

    original = sessions._purge
    taps.replace(sessions, "_purge", purge)


@mutant("sessions", "what is due is done", "sessions", seeds=1, faults=("kill_client",))
def keep_sessions_for_ever(taps: Taps) -> None:
    """Sessions do not end however long nothing is heard of them."""
    taps.replace(LiveSessions, "expired", lambda self, now: [])


@mutant("sessions", "an open file", "sessions", "open files", seeds=5)
def lose_the_session_quietly(taps: Taps) -> None:
    """A client whose session has ended goes on with its open files under a new one."""

    def lose(original: Callable[..., None], self: Sessions, session: ClientSession) -> None:
        on_lost, self._on_lost = self._on_lost, lambda _: None
        original(self, session)
        self.current.opens = session.opens
        self._on_lost = on_lost

    taps.around(Sessions, "lose", lose)


@mutant("namespace", "names are linearizable", "fsck", seeds=4)
def remove_full_directories(taps: Taps) -> None:
    """rmdir removes a directory with what is in it."""

    def removed(original: Callable[..., Any], rows: Rows, operation: RemoveDirectory) -> Any:
        parent = enter(rows, operation.parent, operation.caller)
        entry = require_entry(rows, parent, operation.name)
        victim = rows.inode(entry.inode)
        entries, victim.entries = victim.entries, 0
        try:
            return original(rows, operation)
        finally:
            victim.entries = entries

    _operation(taps, RemoveDirectory, removed)


@mutant("sessions", "sessions.early", seeds=1, seconds=10.0)
def end_sessions_too_early(taps: Taps) -> None:
    """Sessions end after a fifth of their time to live."""

    def init(original: Callable[..., None], self: LiveSessions, ttl_s: float, *known: Any) -> None:
        original(self, ttl_s / 5, *known)

    taps.around(LiveSessions, "__init__", init)


@mutant("orphans", "open files", "no error", seeds=2, faults=("kill_leader",))
def reap_before_all_have_registered(taps: Taps) -> None:
    """A new leader reaps before every session has said what it has open."""
    taps.replace(LiveSessions, "all_registered", lambda self: True)

    def init(original: Callable[..., None], self: Reaper, *arguments: Any) -> None:
        original(self, *arguments)
        self._closed_since = dict.fromkeys(queries.orphans(self._tables, 100), -1000000000.0)

    taps.around(Reaper, "__init__", init)
