"""Defaults that grow with the number of disks. A value from a file is always taken as it is."""

from __future__ import annotations


class AtLeast(int):
    """The default of such a limit: its value in a small cluster."""


def grown(limit: int, to: float) -> int:
    """Return the limit, raised to `to` unless somebody has set it."""
    return max(int(limit), round(to)) if isinstance(limit, AtLeast) else limit
