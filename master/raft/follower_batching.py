"""Decides which followers are sent a new entry at once, and which get several entries together.

A commit needs a majority only. Most of what an entry costs a follower does not depend on its size:
it is woken, syncs its disk and answers. So while entries follow each other closely, the leader
sends each to just enough followers for a majority. The others are *spare*: they are sent what they
lack every `together_s`, and the last entries of a series with the next heartbeat. After a pause all
followers get the next entry at once.

The followers that have acknowledged the most are not spare. So when one of them stalls, a commit
waits for `together_s` at most, and the follower that has answered first takes its place.
"""

import math
from collections.abc import Mapping

from dfs.config import Raft


class FollowerBatching:
    """One leader's order of its followers. Times are `monotonic`."""

    def __init__(self, limits: Raft) -> None:
        self._limits = limits
        self._order: list[int] = []  # the follower that has acknowledged the most comes first
        self.needed: list[int] = []
        self.spare: list[int] = []
        self.spare_at = -math.inf  # when the spare followers are sent entries again
        self.is_owed = False  # a follower that waits has not been sent all entries

    def rank(self, matched: Mapping[int, int], needed: int) -> None:
        """Choose the spare followers.

        `matched` has the last acknowledged index of each member with a link. A majority needs
        `needed` of them. Followers that have come equally far keep their order.
        """
        known = [peer for peer in self._order if peer in matched]
        known += sorted(matched.keys() - known)
        self._order = sorted(known, key=matched.__getitem__, reverse=True)
        self.needed = self._order[:needed]
        self.spare = self._order[needed:]

    def waiting(self, now: float) -> list[int]:
        """The followers that are not sent entries at this time."""
        return self.spare if now < self.spare_at else []

    def sent(self, now: float) -> None:
        """Entries were sent to all followers that do not wait."""
        if now >= self.spare_at:
            self.spare_at = now + self._limits.together_s
