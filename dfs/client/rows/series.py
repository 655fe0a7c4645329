"""Decides how many further files to ask for when a program works through files one by one.

Files are mostly used in the order of their creation, which is that of their inode numbers. As in
read-ahead, the window grows while the requests follow that order, and shrinks otherwise. It is only
a hint: nothing is wrong if it is too small or too large.
"""

import math

SERIES_S = 1.0  # the longest time between two requests of one series
GROWTH = 4
NEAR = 16  # inode numbers that a series may skip


class Series:
    """One client's requests of one kind. `window` is at most `most`. Times are boottime."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._window = self._last = 0
        self._ends = -math.inf

    def window(self, now: float) -> int:
        return self._window if now < self._ends else 0

    def note(
        self, inode: int, now: float, *, has_previous: bool, in_any_order: bool = False
    ) -> int:
        """Record a request for this inode. Returns the new window.

        `has_previous`: the client has the inode before it, as after an earlier window.
        """
        is_next = self._last < inode and (has_previous or inode - self._last <= NEAR)
        window = self.window(now)
        if now < self._ends and (is_next or in_any_order):
            self._window = min(GROWTH * (window + 1), self._most)
        else:
            self._window = window // GROWTH
        self._last, self._ends = inode, now + SERIES_S
        return self._window
