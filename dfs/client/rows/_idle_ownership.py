"""Gives ownership back that is no longer used, and keeps the lease for reading.

A silent session that owns anything is ended as soon as another client needs one of its inodes. One
that owns nothing only loses its leases. Invariants:

- The client stops owning an inode before it tells the leader. An open file is released first, as
  for a recall, which settles its data, a deferred size and a journal.
- Until the leader has answered, a grant of that inode does not count: it may be an older one.
- If the message is lost, or an older leader ignores it, the only cost is a needless recall.

A program that returns to many such inodes gets them back in growing batches.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container
from copy import copy
from itertools import islice

from dfs.client.masters.session import Opens
from dfs.client.rows.inode_state import OWNED, InodeStates
from dfs.messages.rows import ReturnLeases, Wanted

IDLE_S = 5.0  # without a change
LOOK_S = 1.5  # at least, between two searches for idle inodes
DISOWNED_AT_ONCE = 50_000
SERIES_S = 1.0  # the longest time between two returns to idle inodes that count as a series
REGAINED_FIRST = 8
REGAINED_MAX = 512  # inodes in one request
REMEMBERED_MAX = 200_000  # idle inodes that can be regained in batches


class IdleOwnership:
    """`release` begins to release inodes. Every `now` is boottime."""

    def __init__(self, states: InodeStates, release: Callable[[Collection[int]], None]) -> None:
        self._states = states
        self._release = release
        self._looked_at = 0.0
        self._unreported: dict[int, None] = {}  # given up, which the leader has not been told
        # The leader may count this client as an owner. That includes inodes which the client has
        # removed, or whose grant it has missed.
        self.may_own = False
        self._unanswered: ReturnLeases | None = None
        self._disowned: Container[int] = ()  # in that message
        self._given_back: dict[int, None] = {}
        self._regained_at = 0.0
        self._batch = 0
        self.is_regaining = False  # a request for a batch is in flight

    def give_up_idle(self, now: float, opens: Opens) -> None:
        """Stop owning the inodes that have not been changed for `IDLE_S`."""
        if now - self._looked_at < LOOK_S:
            return
        self._looked_at = now
        idle = [
            inode
            for inode, state in self._states.items()
            if now - state.last_used > IDLE_S
            and state.ownership is OWNED
            and not (state.uncommitted or state.requests or state.writes)
        ]
        if not idle:
            return
        for inode in idle:
            if inode not in opens:
                self._states.drop(inode)
        self._release([inode for inode in idle if inode in opens])
        self._unreported.update(dict.fromkeys(idle))
        if len(self._given_back) > REMEMBERED_MAX:
            self._given_back.clear()
        self._given_back.update(dict.fromkeys(idle))

    def next_message(self, session: int, *, expects_grants: bool) -> ReturnLeases | None:
        """What the leader has to be told now. A message is repeated until `answered` is called."""
        if self._unanswered is not None:
            self._unanswered = copy(self._unanswered)  # only the answer to the last one counts
        elif self.may_own and not expects_grants and next(self._states.ahead(), None) is None:
            self.may_own = False
            self._unreported.clear()
            self._unanswered = ReturnLeases(session, (), owns_nothing=True)
        elif disowned := self._take_unreported():
            self._disowned = frozenset(disowned)
            self._unanswered = ReturnLeases(session, (), disowned)
        return self._unanswered

    def _take_unreported(self) -> tuple[int, ...]:
        """Leave those whose release has not ended."""
        states = self._states
        free = (i for i in self._unreported if i not in states or not states[i].is_ahead)
        taken = tuple(islice(free, DISOWNED_AT_ONCE))
        for inode in taken:
            del self._unreported[inode]
        return taken

    def answered(self, message: ReturnLeases | None = None) -> None:
        """The leader has taken the message. None: it gets a new report of all leases instead."""
        if message is None or message is self._unanswered:
            self._unanswered, self._disowned = None, ()

    def accepts_grant(self, inode: int) -> bool:
        """Whether ownership counts that the leader has granted."""
        self.may_own = True
        if self._unanswered and (self._unanswered.owns_nothing or inode in self._disowned):
            return False
        self._unreported.pop(inode, None)
        self._given_back.pop(inode, None)
        return True

    def likely_next(self, inode: int, now: float, is_cached: Callable[[int], bool]) -> list[Wanted]:
        """The inode has to be owned again. Returns others to ask for, if that is one of a series.

        Files are mostly used in the order of their creation.
        """
        if inode not in self._given_back or self.is_regaining:
            return []
        del self._given_back[inode]
        goes_on = now - self._regained_at < SERIES_S
        self._regained_at = now
        self._batch = min(max(REGAINED_FIRST, 4 * self._batch), REGAINED_MAX) if goes_on else 0
        following = range(inode + 1, inode + 1 + self._batch)
        found = (other for other in following if other in self._given_back and is_cached(other))
        return [Wanted(other, own=True, along=True) for other in found]
