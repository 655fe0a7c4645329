"""Counters and histograms as plain numbers, for code that runs thousands of times a second.

The code that does the work owns the instrument, and counts in its own event loop or thread. A
collector reads the instrument when metrics are requested. This module does not depend on
Prometheus.
"""

from bisect import bisect_left

# From an RPC within one machine to the longest wait (C6: 3 s). All histograms have the same bounds,
# so that those of different processes can be added.
BOUNDS_S = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    1.0,
    2.5,
    5.0,
)


class Timings:
    """A histogram of durations."""

    __slots__ = ("buckets", "sum_s")

    def __init__(self) -> None:
        self.buckets = [0] * (len(BOUNDS_S) + 1)  # the last one: longer than all bounds
        self.sum_s = 0.0

    def observe(self, seconds: float) -> None:
        """Count one duration."""
        self.buckets[bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds

    def observe_many(self, count: int, sum_s: float) -> None:
        """Count several durations as their mean."""
        self.buckets[bisect_left(BOUNDS_S, sum_s / count)] += count
        self.sum_s += sum_s

    @property
    def count(self) -> int:
        return sum(self.buckets)

    def quantile(self, share: float) -> float:
        """Estimate the time within which that share of all durations lies.

        Within each bucket, durations count as evenly spread. Returns 0 if there are none, and the
        last bound if the result is longer than all bounds.
        """
        left = share * self.count
        for lower, upper, count in zip((0.0, *BOUNDS_S), BOUNDS_S, self.buckets, strict=False):
            if count and left <= count:
                return lower + (upper - lower) * left / count
            left -= count
        return BOUNDS_S[-1] if self.count else 0.0


class TimingsByName(dict[str, Timings]):
    """Histograms that are created when first used. There must be few names."""

    def __missing__(self, name: str) -> Timings:
        made = self[name] = Timings()
        return made


class CountsByName(dict[str, int]):
    """Counters that begin at 0 when first used (`counts[name] += 1`). There must be few names."""

    def __missing__(self, name: str) -> int:
        return 0
