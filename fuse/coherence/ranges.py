"""Ranges of a file's bytes, and sets of them. Pure."""

import mmap
from bisect import bisect_left, bisect_right
from collections.abc import Iterable

Range = tuple[int, int]  # the first byte, and the one after the last

PAGE = mmap.PAGESIZE
END = 1 << 63  # past the end of every file
ALL: Range = (0, END)
RANGES_MAX = 1024  # in one set; more are joined


def in_pages(start: int, stop: int) -> Range:
    """Extend a range to whole pages."""
    return start - start % PAGE, stop + -stop % PAGE


def overlap(one: Range, other: Range) -> bool:
    return one[0] < other[1] and other[0] < one[1]


def around(span: Range, holes: Iterable[Range]) -> list[Range]:
    """The parts of the span that lie in none of the holes, in rising order."""
    start, stop = span
    parts = []
    for first, last in sorted(hole for hole in holes if overlap(hole, span)):
        if start < first:
            parts.append((start, first))
        start = max(start, last)
    return [*parts, (start, stop)] if start < stop else parts


class Ranges:
    """A set of byte offsets. Beyond `RANGES_MAX` ranges it over-approximates by joining them."""

    __slots__ = ("_edges",)

    def __init__(self) -> None:
        self._edges: list[int] = []  # rising; a range begins at each even index

    def __bool__(self) -> bool:
        return bool(self._edges)

    def add(self, span: Range) -> None:
        edges = self._edges
        at = bisect_right(edges, span[0])
        if not edges:
            edges += span
        elif not at % 2 or edges[at] < span[1]:  # mostly it is there already
            self._put(span, is_inside=True)

    def remove(self, span: Range) -> None:
        self._put(span, is_inside=False)

    def clear(self) -> None:
        self._edges.clear()

    def _put(self, span: Range, *, is_inside: bool) -> None:
        edges = self._edges
        if len(edges) > 2 * RANGES_MAX:
            del edges[1:-1]
        first, last = bisect_left(edges, span[0]), bisect_right(edges, span[1])
        new = [span[0]] if first % 2 != is_inside else []
        if last % 2 != is_inside:
            new.append(span[1])
        edges[first:last] = new

    def hull(self, span: Range) -> Range | None:
        """The smallest range with all that the set has within the span; None if it has nothing."""
        edges = self._edges
        first, last = bisect_right(edges, span[0]), bisect_left(edges, span[1])
        if first == last and not first % 2:
            return None
        return span[0] if first % 2 else edges[first], span[1] if last % 2 else edges[last - 1]
