"""Measures contention: how often each inode is recalled, and how often it changes its owner.

Every method takes `now`, in seconds of boottime. The memory is bounded: inodes that have not been
wanted for the longest time are dropped first.
"""

import math
from collections.abc import Iterable

REMEMBERED = 10_000  # inodes
SPAN_S = 60.0  # recalls count for about so long
FEW = 2  # more recalls than this within `SPAN_S` are worth reporting
_NEVER = -1e9


class Contention:
    """Counts for one leadership.

    An inode is fought over when owners lose it twice within `fought_over_s`.
    """

    def __init__(self, fought_over_s: float) -> None:
        self._fought_over_s = fought_over_s
        # inode -> the last two times when an owner lost it
        self._lost: dict[int, tuple[float, float]] = {}
        # inode -> recent recalls, and as of when
        self._recalled: dict[int, tuple[float, float]] = {}
        # inode -> duration of its last recall, and when it was
        self._took: dict[int, tuple[float, float]] = {}

    def note_loss(self, inode: int, now: float) -> None:
        """The owner has lost the inode to another client."""
        self._lost[inode] = (self._lost.pop(inode, (_NEVER, _NEVER))[1], now)
        _bound(self._lost)

    def note_recall(self, inode: int, now: float) -> None:
        """A client was asked to invalidate the inode, or a part of it."""
        recalls = self.recalls(inode, now) + 1
        self._recalled.pop(inode, None)
        self._recalled[inode] = (recalls, now)
        _bound(self._recalled)

    def note_answer(self, inode: int, took_s: float, now: float) -> None:
        """A client took `took_s` to answer a recall of the inode.

        Another client may be slower, so the longest time decays only slowly.
        """
        before_s, _ = self._took.pop(inode, (0.0, now))
        self._took[inode] = (max(took_s, before_s / 2), now)
        _bound(self._took)

    def next_answer_s(self, inodes: Iterable[int]) -> float:
        """An estimate of how long recalls of these inodes will take that begin now.

        The estimate is halved each time that no answer follows.
        """
        longest_s = 0.0
        for inode in inodes:
            if inode in self._took:
                took_s, at = self._took[inode]
                self._took[inode] = (took_s / 2, at)
                longest_s = max(longest_s, took_s)
        return longest_s

    def is_fought_over(self, inode: int, now: float) -> bool:
        """Whether owners have lost the inode to other clients twice in a short time."""
        before, last = self._lost.get(inode, (_NEVER, _NEVER))
        return last - before < self._fought_over_s and now - last < self._fought_over_s

    def fought_over(self, now: float) -> int:
        """The number of inodes that are fought over."""
        count = 0
        for inode, (_, last) in reversed(self._lost.items()):
            if now - last >= self._fought_over_s:
                break
            count += self.is_fought_over(inode, now)
        return count

    def recalls(self, inode: int, now: float) -> float:
        """The number of recalls in about the last minute. Older ones fade away."""
        recalls, at = self._recalled.get(inode, (0.0, now))
        return recalls * math.exp((at - now) / SPAN_S)

    def most_wanted(self, limit: int, now: float) -> list[int]:
        """The inodes that were recalled most often lately, and more than a few times."""
        found = [(self.recalls(inode, now), -inode) for inode in self._recalled]
        found = [(recalls, inode) for recalls, inode in found if recalls > FEW]
        return [-inode for _, inode in sorted(found, reverse=True)[:limit]]


def _bound(noted: dict[int, tuple[float, float]]) -> None:
    if len(noted) > REMEMBERED:
        del noted[next(iter(noted))]
