"""Errnos for sweeps, by what the manual says about them. Independent of the code's own table."""

from __future__ import annotations

import errno
import re
from pathlib import Path

UNKNOWN_ERRNO = 524  # the kernel's internal ENOTSUPP, which drivers leak
ALL_ERRNOS = (*sorted(errno.errorcode), UNKNOWN_ERRNO)
_MANUAL = Path(__file__).parents[2] / "docs/operate/hardware.md"


def documented(kind: str) -> frozenset[int]:
    """The errnos in that row of the manual's table."""
    (row,) = re.findall(rf"^\| {kind} \|([^|]*)\|", _MANUAL.read_text(), re.MULTILINE)
    return frozenset(getattr(errno, name) for name in re.findall(r"\bE[A-Z]{2,}\b", row))
