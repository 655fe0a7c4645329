"""Defaults that grow with the number of disks. A value from a file is always taken as it is."""

import enum


class AtLeast(enum.IntEnum):
    """The defaults of such limits: their values in a small cluster. Encoders write numbers."""

    COPIES_AT_ONCE = 16
    CHANGES_AT_ONCE = 32
    COPIES_PER_SERVER = 2
    BYTES_PER_S = 200 << 20
    FLOOR_BYTES_PER_S = 16 << 20

    def __repr__(self) -> str:
        return repr(self.value)


def grown(limit: int, to: float) -> int:
    """Return the limit, raised to `to` unless somebody has set it."""
    return max(int(limit), round(to)) if isinstance(limit, AtLeast) else limit
