"""Draws the tray's icons, so that they need no icon theme. Each has its own shape. Pure."""

from functools import cache
from itertools import pairwise
from typing import Literal

Look = Literal["attention", "offline", "syncing", "paused", "synced"]  # the most important first

RADIUS, STROKE_RADIUS = 0.47, 0.06
# The colour of the disc, and the white lines on it. A point is x + yj in a square of side 1.
_DRAWINGS: dict[Look, tuple[str, list[list[complex]]]] = {
    "attention": ("d1242f", [[0.5 + 0.26j, 0.5 + 0.54j], [0.5 + 0.72j, 0.5 + 0.74j]]),
    "offline": ("6e7781", [[0.34 + 0.34j, 0.66 + 0.66j], [0.66 + 0.34j, 0.34 + 0.66j]]),
    "syncing": (
        "0969da",
        [[0.72 + 0.41j, 0.28 + 0.41j, 0.42 + 0.27j], [0.28 + 0.59j, 0.72 + 0.59j, 0.58 + 0.73j]],
    ),
    "paused": ("6e7781", [[0.39 + 0.32j, 0.39 + 0.68j], [0.61 + 0.32j, 0.61 + 0.68j]]),
    "synced": ("1a7f37", [[0.29 + 0.52j, 0.44 + 0.67j, 0.71 + 0.36j]]),
}


@cache
def pixels(look: Look, size: int) -> bytes:
    """Return the rows of a square picture, with the bytes alpha, red, green and blue."""
    colour, lines = _DRAWINGS[look]
    found = bytearray()
    for point in (complex(x + 0.5, y + 0.5) / size for y in range(size) for x in range(size)):
        distance = min(_distance(point, *ends) for line in lines for ends in pairwise(line))
        white = _clamped(0.5 + (STROKE_RADIUS - distance) * size)
        found.append(round(255 * _clamped(0.5 + (RADIUS - abs(point - 0.5 - 0.5j)) * size)))
        found.extend(round(one + (255 - one) * white) for one in bytes.fromhex(colour))
    return bytes(found)


def _distance(point: complex, start: complex, end: complex) -> float:
    along = _clamped(((point - start) / (end - start)).real)
    return abs(point - start - along * (end - start))


def _clamped(value: float) -> float:
    return max(0.0, min(value, 1.0))
