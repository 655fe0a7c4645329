"""Divides a sweep over all moments of a fault among seeds, if the whole sweep takes minutes.

A seed tries every eighth moment, unless its test says otherwise. So `--seed 0-7` is the whole
sweep, and fresh seeds cover it in the course of time.
"""

import itertools

STRIDE = 8


def moments(seed, *, stride=STRIDE, first=1):
    """The seed's part of the numbers from `first` on."""
    return itertools.count(first + seed % stride, stride)
