"""Tracks the recalls that clients have not answered yet, and since when.

A client that waits for an inode gives up after `recall_wait_s` and asks again. So the age of one
recall does not show for how long the holder has delayed others. An overdue recall belongs to a
session and an inode. It begins with the first recall. It ends with the holder's answer, or when no
client has asked for a while. Every method takes `now`, seconds of boottime.
"""

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class OverdueRecall:
    """Another client waits for this session to release the inode."""

    session: int
    inode: int
    for_s: float


class OverdueRecalls:
    """One leadership's overdue recalls. One that nobody repeats for `forgotten_s` is dropped."""

    def __init__(self, forgotten_s: float) -> None:
        self._forgotten_s = forgotten_s
        # (session, inode) -> since when, and when it was last asked for; those asked last come last
        self._owed: dict[tuple[int, int], tuple[float, float]] = {}

    def ask(self, session: int, inodes: Iterable[int], now: float) -> None:
        """The leader recalls the inodes from the session, perhaps not for the first time."""
        self._forget_old(now)
        for inode in inodes:
            since, _ = self._owed.pop((session, inode), (now, now))
            self._owed[session, inode] = (since, now)

    def resolve(self, session: int, inodes: Iterable[int]) -> None:
        """The session has answered, or holds nothing any more."""
        for inode in inodes:
            self._owed.pop((session, inode), None)

    def age_s(self, session: int, inode: int, now: float) -> float:
        """For how long the session has not answered; 0 if it need not."""
        return now - self._owed.get((session, inode), (now, now))[0]

    def oldest(self, now: float) -> list[OverdueRecall]:
        """All of them, the oldest first."""
        self._forget_old(now)
        found = [OverdueRecall(*who, now - since) for who, (since, _) in self._owed.items()]
        return sorted(found, key=lambda it: (-it.for_s, it.session, it.inode))

    def _forget_old(self, now: float) -> None:
        while self._owed:
            first = next(iter(self._owed))
            if now - self._owed[first][1] <= self._forgotten_s:
                return
            del self._owed[first]
