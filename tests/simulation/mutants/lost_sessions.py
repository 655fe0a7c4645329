"""Sessions that end in the middle of something, and take too little of it along."""

from collections.abc import Callable
from typing import Any

from dfs.client.file.state import FileState
from dfs.client.file.write_errors import WriteErrors
from dfs.client.masters.session import ClientSession
from dfs.client.masters.sessions import Sessions
from dfs.client.rows.leases import Leases
from dfs.errors import Code, Failure
from master.leases.sessions import LiveSessions
from tests.simulation.mutants.kinds import directed, mutant
from tests.simulation.taps import Taps

AWAY = ("isolate_client", "pause_client", "drop_session")
BEHIND = {"sync": False}


@directed("uncommitted_changes_end_with_their_session")
def carry_changes_into_the_next_session(taps: Taps) -> None:
    """A client whose session has ended sends its uncommitted changes under the next one."""

    def lose(original: Callable[..., None], self: Sessions, session: ClientSession) -> None:
        waiting = list(session.commits._waiting)
        session.commits._waiting.clear()
        original(self, session)
        behind = self.current.commits
        behind._waiting.extend(waiting)
        behind.added += len(waiting)
        behind._work.set()

    taps.around(Sessions, "lose", lose)


@mutant("namespace", "leases.exclusive", "names are", seeds=6, faults=AWAY, knobs=BEHIND)
def keep_rows_of_a_lost_session(taps: Taps) -> None:
    """A client whose session has ended answers from the rows that it held in it."""

    def forget_all(self: Leases, *, is_lost: bool = False) -> None:
        self._states.lose()

    taps.replace(Leases, "_invalidate_all", forget_all)


@mutant(
    "trees", "sessions.claims", "leases.exclusive", "trees are", seeds=6, faults=AWAY, knobs=BEHIND
)
def own_on_in_the_next_session(taps: Taps) -> None:
    """A client whose session has ended takes what it owned for its own in the next one."""
    taps.replace(Leases, "_invalidate_all", lambda self, is_lost=False: None)


@mutant("logs", "logs hold", "no error", seeds=6, faults=AWAY, knobs=BEHIND)
def tell_no_program_what_was_lost(taps: Taps) -> None:
    """fsync succeeds on a file whose unsynced data was lost with the session."""

    def lose(original: Callable[..., None], self: FileState, failure: Failure) -> None:
        original(self, failure)
        self.lost = None

    def add(original: Callable[..., None], self: WriteErrors, failure: Failure) -> None:
        # The loss is counted for dirty data, for uncommitted changes and for each failed packet.
        if failure.code is not Code.NO_SESSION:
            original(self, failure)

    taps.around(WriteErrors, "add", add)
    taps.around(FileState, "lose", lose)


@mutant(
    "namespace", "leases.exclusive", "names are", seeds=6, faults=("drop_session",), knobs=BEHIND
)
def drop_sessions_before_their_leases(taps: Taps) -> None:
    """A session that an operator drops ends at once, while its client still answers."""

    def drop(
        original: Callable[..., Any], self: LiveSessions, session: int, _: float, **how
    ) -> None:
        original(self, session, 0.0, **how)

    taps.around(LiveSessions, "drop", drop)
