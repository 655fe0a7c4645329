"""Gives ownership back that is no longer used, and keeps the lease for reading.

A silent session that owns anything is ended as soon as another client needs one of its inodes. One
that owns nothing only loses its leases. Invariants:

- The client stops owning an inode before it tells the leader. An open file is released first, as
  for a recall, which settles its data, a deferred size and a journal.
- Until the leader has answered, a grant of that inode does not count: it may be an older one.
- If the message is lost, the only cost is a needless recall.

Closed files that are no longer changed (*finished*) go back much earlier when another client walks
through them, which saves it one recall for each.
"""

import math
from collections.abc import Callable, Collection, Container
from copy import copy
from itertools import islice

from dfs.client.masters.session import Opens
from dfs.client.rows.inode_state import OWNED, InodeState, InodeStates
from dfs.messages.rows import ReturnLeases
from dfs.net.rpc import Connection

IDLE_S = 5.0  # an inode is idle after this long without a change
LOOK_S = 1.5  # the shortest time between two searches for idle inodes
FINISHED_S = 0.05  # replaces both times above while another client walks through the files
WALK_S = 1.0  # two recalls within this time indicate such a walk
DISOWNED_AT_ONCE = 50_000


class IdleOwnership:
    """`release` begins to release inodes. Every `now` is boottime."""

    def __init__(self, states: InodeStates, release: Callable[[Collection[int]], None]) -> None:
        self._states = states
        self._release = release
        self._looked_at = 0.0
        self._finished_recalled_at = -math.inf
        self._unreported: dict[int, None] = {}  # given up, which the leader has not been told
        # The leader may count this client as an owner. That includes inodes which the client has
        # removed, or whose grant it has missed.
        self.may_own = False
        self._unanswered: ReturnLeases | None = None
        self._disowned: Container[int] = ()  # in that message

    def give_up_idle(self, now: float, opens: Opens) -> None:
        """Stop owning the inodes that have not been changed for `IDLE_S`."""
        if now - self._looked_at >= LOOK_S:
            self._give_up(self._unused(now, IDLE_S), opens)

    def give_up_finished(self, recalled: Collection[int], now: float, opens: Opens) -> bool:
        """Stop owning all closed inodes, if this is not the first recall of finished ones.

        Returns whether there is something to `report`.
        """
        states = (self._states[inode] for inode in recalled if inode not in opens)
        if not any(_is_unused(state, now - FINISHED_S) for state in states):
            return False
        is_walk = now - self._finished_recalled_at < WALK_S
        self._finished_recalled_at = now
        if not is_walk or now - self._looked_at < FINISHED_S:
            return False
        self._give_up([i for i in self._unused(now, FINISHED_S) if i not in opens], opens)
        return True

    def _unused(self, now: float, seconds: float) -> list[int]:
        self._looked_at, since = now, now - seconds
        return [inode for inode, state in self._states.items() if _is_unused(state, since)]

    def _give_up(self, idle: list[int], opens: Opens) -> None:
        if not idle:
            return
        for inode in idle:
            if inode not in opens:
                self._states.drop(inode)
        self._release([inode for inode in idle if inode in opens])
        self._unreported.update(dict.fromkeys(idle))

    async def report(
        self, connection: Connection, session: int, timeout_s: float, *, expects_grants: bool
    ) -> None:
        """Tell the leader what the client has given up. Raises Failure."""
        message = self.next_message(session, expects_grants=expects_grants)
        if message is not None:
            await connection.call(
                message, timeout_s=timeout_s, arrived=lambda _: self.answered(message)
            )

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
        """Take the inodes to report next, except those whose release has not ended."""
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
        """Whether a grant of ownership is valid: not if an unanswered message gives it back."""
        self.may_own = True
        if self._unanswered and (self._unanswered.owns_nothing or inode in self._disowned):
            return False
        self._unreported.pop(inode, None)
        return True


def _is_unused(state: InodeState, since: float) -> bool:
    if state.last_used >= since or state.ownership is not OWNED:
        return False
    return not (state.uncommitted or state.requests or state.writes)
