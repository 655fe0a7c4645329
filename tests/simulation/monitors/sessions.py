"""A session that was heard of within its time to live is not ended for silence, nor for an error.

Unless somebody waits for what its client may have changed by itself: then it is dropped, and that
is for `master.leases` to decide, which waits for the end of the leases. A client that claims what
others hold, or has changed it by itself, is in error; none of ours ever is.
"""

from collections.abc import Callable, Sequence
from typing import Any

from dfs.rules.levels import Release
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.state.volumes import credentials
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps


class SessionMonitor:
    """Keeps, for each leader, when it heard of which session, on its own clock."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        # By identity of the leader's view (held, so that it stays its own) and session.
        self._heard: dict[tuple[int, int], tuple[LiveSessions, float]] = {}

        self._dropped: dict[tuple[int, int], None] = {}

    def attach(self, taps: Taps) -> None:
        taps.around(LiveSessions, "begin", self._begin)
        taps.around(LiveSessions, "touch", self._begin)
        taps.around(LiveSessions, "__init__", self._init)
        taps.around(LiveSessions, "drop", self._drop)
        taps.around(LiveSessions, "expired", self._expired)
        taps.around(Leases, "distrust", self._distrust)

    async def finish(self) -> None:
        """All has been seen while it happened."""

    def _begin(
        self,
        original: Callable[..., Any],
        live: LiveSessions,
        session: int,
        now: float,
        *release: Release,
    ) -> Any:
        answer = original(live, session, now, *release)
        self._heard[id(live), session] = live, now
        return answer

    def _drop(
        self, original: Callable[..., None], live: LiveSessions, session: int, ttl_s: float, **how
    ) -> None:
        original(live, session, ttl_s, **how)
        self._dropped[id(live), session] = None

    def _distrust(
        self, original: Callable[..., None], leases: Leases, session: int, why: str
    ) -> None:
        credential = credentials.of_session(leases._tables, session)
        if credential is None or credential.name != "rogue":
            self._stage.broken("sessions.claims", f"session {session:x}: {why}")
        original(leases, session, why)

    def _init(
        self,
        original: Callable[..., None],
        live: LiveSessions,
        ttl_s: float,
        known: Sequence[int],
        now: float,
    ) -> None:
        original(live, ttl_s, known, now)
        self._heard.update({(id(live), session): (live, now) for session in known})

    def _expired(
        self, original: Callable[..., list[int]], live: LiveSessions, now: float
    ) -> list[int]:
        found = original(live, now)
        for session in found:
            if (id(live), session) in self._dropped:
                continue
            self._stage.reach["saw.expiry"] += 1
            silent_s = now - self._heard[id(live), session][1]
            if silent_s < self._stage.plan.knobs.session_ttl_s:
                text = f"session {session:x} ends after {silent_s:.3f} s of silence"
                self._stage.broken("sessions.early", text)
        return found
