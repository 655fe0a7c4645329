"""Counts the messages about leases that the leader of a simulated cluster gets and sends."""

from collections import Counter
from contextlib import contextmanager

from master.leases.gate import Gate
from master.leases.leases import Leases
from tests.simulation.taps import Taps

COUNTED = {
    "requests": (Leases, "_get_rows"),
    "recalls": (Leases, "_ask"),
    "returns": (Leases, "_return_leases"),
    "commits": (Gate, "submit_owned"),
    "gated": (Gate, "apply"),
}


@contextmanager
def traffic():
    """Yields the counts by kind. Use it around the whole run: handlers are bound at the start."""
    counts = Counter()

    def counting(kind):
        def count(original, *arguments, **named):
            counts[kind] += 1
            return original(*arguments, **named)

        return count

    with Taps() as taps:
        for kind, (owner, name) in COUNTED.items():
            taps.around(owner, name, counting(kind))
        yield counts
