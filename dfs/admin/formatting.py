"""Formats sizes, time spans, counts and tables for people. Pure.

It also has the one sentence that both `dfs status` and a refused write say.
"""

import unicodedata
from collections.abc import Sequence

_UNITS = ("B", "K", "M", "G", "T", "P", "E")
_TIMES = ((86_400, "d", 3600, "h"), (3600, "h", 60, "min"), (60, "min", 1, "s"))


def human_bytes(count: int) -> str:
    """Format a size with at most five characters: 0B, 999B, 1.5K, 12M, 3.0T (powers of 1024)."""
    value, unit = float(count), 0
    while value >= 999.5 and unit < len(_UNITS) - 1:
        value, unit = value / 1024, unit + 1
    if unit == 0:
        return f"{count}B"
    return f"{value:.1f}{_UNITS[unit]}" if value < 9.95 else f"{value:.0f}{_UNITS[unit]}"


def table(rows: Sequence[Sequence[str]], right: frozenset[int] = frozenset()) -> list[str]:
    """Format rows as aligned columns with two blanks between them.

    `right`: right-aligned columns.
    """
    widths = [max(map(_width, column)) for column in zip(*rows, strict=True)] if rows else []
    return ["  ".join(_aligned(row, widths, right)).rstrip() for row in rows]


def _aligned(row: Sequence[str], widths: list[int], right: frozenset[int]) -> list[str]:
    cells = []
    for i, (cell, width) in enumerate(zip(row, widths, strict=True)):
        blanks = " " * (width - _width(cell))
        cells.append(blanks + cell if i in right else cell + blanks)
    return cells


def _width(text: str) -> int:
    """Return the columns on a terminal: two for a Chinese character, none for an accent."""
    if text.isascii():
        return len(text)
    letters = (one for one in text if unicodedata.category(one) not in ("Mn", "Me", "Cf"))
    return sum(2 if unicodedata.east_asian_width(one) in ("W", "F") else 1 for one in letters)


def duration(seconds: float) -> str:
    """Format a time span: 42 s, 4 min 18 s, 16 min, 2 h 5 min, 3 d 4 h.

    A second unit appears only if the first one counts less than ten.
    """
    whole = max(0, round(seconds))
    for size, unit, next_size, next_unit in _TIMES:
        if whole >= size:
            count, rest = divmod(whole, size)
            second = rest // next_size
            return f"{count} {unit}" + (f" {second} {next_unit}" if second and count < 10 else "")
    return f"{whole} s"


def counted(count: int, noun: str) -> str:
    """Format a number with a noun that takes an s: `1 chunk`, `12 chunks`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def too_few_machines(names: Sequence[str], needed: int) -> str:
    """Return cause and remedy if there are enough servers for a write, but too few machines.

    `names` has the `machine` of each registered chunkserver. Otherwise this returns "".
    """
    machines = len({name or at for at, name in enumerate(names)})
    if not machines < needed <= len(names):
        return ""
    found = f'all {len(names)} chunkservers have `machine = "{names[0]}"`'
    if machines > 1:
        found = f"the {len(names)} chunkservers name {machines}"
    text = f"data cannot be written: it needs {needed} machines (`limits.min_replicas`)"
    remedy = "give each machine its own name and restart its chunkservers, or add a machine"
    return f"{text}, and {found}: {remedy}"
