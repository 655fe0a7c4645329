"""Tracks in which directories other clients change names, so that the kernel caches none there.

Cached names make such a change slow: each has to be invalidated, under the directory's lock.
Uncached ones cost a request for every path that leads through the directory. So a directory stays
contested for as long as the others have been changing it, within bounds. Times are monotonic.
"""

CONTESTED_MIN_S = 0.05
CONTESTED_S = 5.0  # at most; also the longest gap between two changes that count as one series


class Contested:
    """The directories of one mount that others have changed within `CONTESTED_S`."""

    def __init__(self) -> None:
        # directory -> the first and the last change of the series; the latest directory is last
        self.changes: dict[int, tuple[float, float]] = {}

    def note_change(self, directory: int, now: float) -> None:
        first = self.changes[directory][0] if self.was_changed(directory, now) else now
        self.changes.pop(directory, None)
        self.changes[directory] = first, now
        while not self.was_changed(oldest := next(iter(self.changes)), now):
            del self.changes[oldest]

    def was_changed(self, directory: int, now: float) -> bool:
        times = self.changes.get(directory)
        return times is not None and now - times[1] < CONTESTED_S

    def goes_on(self, directory: int, now: float) -> bool:
        """Whether further changes are likely."""
        if not self.was_changed(directory, now):
            return False
        first, last = self.changes[directory]
        return now - last < max(CONTESTED_MIN_S, last - first)
