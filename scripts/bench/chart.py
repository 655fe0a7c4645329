#!/usr/bin/env python3
"""Draws what `peers.py --json FILE` has measured as an SVG: how many times as fast as MooseFS.

    chart.py FILE > docs/reference/performance.svg

Each line has a bar from 1 to the median, on a logarithmic axis, so that half as fast is as long as
twice as fast. The chart has its own background, and looks the same on light and dark pages.
"""

import argparse
import json
import math
from collections.abc import Iterator
from dataclasses import dataclass
from html import escape
from pathlib import Path
from typing import Any

from table import GLUSTERFS, MOOSEFS, Ratio, times_as_fast

WIDTH, LEFT, RIGHT, TOP, ROW, BOTTOM = 920, 340, 850, 84, 20, 32  # pixels
PAPER, STRIPE, GRID, INK = "#ffffff", "#f3f5f7", "#d0d7de", "#1f2328"
FASTER, SLOWER, PEER = "#7db7e8", "#f2b56b", "#6f42c1"


@dataclass(frozen=True)
class Line:
    """One workload. All figures are times as fast as MooseFS."""

    what: str
    ours: Ratio
    glusterfs: float | None

    def figures(self) -> list[float]:
        return [one for one in (self.ours.min, self.ours.max, self.glusterfs) if one]


@dataclass(frozen=True)
class Axis:
    """From one power of two to another."""

    first: int
    last: int

    def x(self, ratio: float) -> float:
        part = (math.log2(ratio) - self.first) / (self.last - self.first)
        return round(LEFT + part * (RIGHT - LEFT), 1)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("file", type=Path, metavar="FILE")
    file = parser.parse_args().file
    try:
        lines = lines_of(json.loads(file.read_text()))
    except (OSError, ValueError) as error:
        parser.error(f"{file}: {error}")
    print(chart(lines))


def lines_of(summary: dict[str, Any]) -> list[Line]:
    """The lines of `table.summary` that compare ours with MooseFS."""
    compared = summary.get("times as fast as", {}).get(MOOSEFS)
    if not compared:
        raise ValueError("nothing is compared with MooseFS: run peers.py --with dfs,moosefs")
    return [line_of(what, found, summary) for what, found in compared.items()]


def line_of(what: str, found: dict[str, float], summary: dict[str, Any]) -> Line:
    ours = Ratio(found["median"], found["min"], found["max"])
    peer = times_as_fast(what, [summary.get(GLUSTERFS, {})], [summary[MOOSEFS]])  # of the medians
    return Line(what, ours, peer.median if peer else None)


def axis_for(lines: list[Line]) -> Axis:
    """It has room for all figures, and at least for 1/2 and 2."""
    powers = [math.log2(figure) for line in lines for figure in line.figures()]
    return Axis(math.floor(min(-1, *powers)), math.ceil(max(1, *powers)))


def chart(lines: list[Line]) -> str:
    axis, end = axis_for(lines), TOP + ROW * len(lines)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{end + BOTTOM}" '
        f'viewBox="0 0 {WIDTH} {end + BOTTOM}" font-family="sans-serif" font-size="12">',
        "<title>dfs: times as fast as MooseFS</title>",
        tag("rect", width=WIDTH, height=end + BOTTOM, rx=6, fill=PAPER),
        *legend(with_peer=any(line.glusterfs for line in lines)),
        *(box(0, WIDTH, y + ROW / 2, ROW, STRIPE) for y in range(TOP, end, 2 * ROW)),
        *grid(axis, end),
        *(group(row(line, axis, TOP + ROW * (at + 0.5))) for at, line in enumerate(lines)),
        "</svg>",
    ]
    return "\n".join(parts)


def legend(*, with_peer: bool) -> Iterator[str]:
    yield tag("text", "dfs: times as fast as MooseFS", x=16, y=26, font_size=16, fill=INK)
    y = 46
    yield (
        box(16, 28, y, 12, SLOWER) + box(28, 40, y, 12, FASTER) + text(48, y, "median of the runs")
    )
    yield spread(196, 220, y) + text(228, y, "least to greatest")
    if with_peer:
        yield peer_mark(566, y) + text(578, y, "GlusterFS, times as fast as MooseFS")


def grid(axis: Axis, end: float) -> Iterator[str]:
    for power in range(axis.first, axis.last + 1):
        x, label = axis.x(2**power), f"{2**power}" if power >= 0 else f"1/{2**-power}"
        yield tag("line", x1=x, y1=TOP, x2=x, y2=end, stroke=GRID if power else INK)
        yield text(x, TOP - 10, label, "middle") + text(x, end + 12, label, "middle")


def row(line: Line, axis: Axis, y: float) -> Iterator[str]:
    ours = line.ours
    yield text(LEFT - 12, y, line.what, "end")
    left, right = sorted((axis.x(1), axis.x(ours.median)))
    yield box(left, right, y, 12, FASTER if ours.median >= 1 else SLOWER)
    if ours.min < ours.max:
        yield spread(axis.x(ours.min), axis.x(ours.max), y)
    if line.glusterfs:
        yield peer_mark(axis.x(line.glusterfs), y)
    yield text(WIDTH - 16, y, f"{ours.median:.2f}", "end")


def box(left: float, right: float, y: float, height: float, fill: str) -> str:
    return tag("rect", x=left, y=y - height / 2, width=right - left, height=height, fill=fill)


def spread(left: float, right: float, y: float) -> str:
    path = f"M{left:g} {y - 3:g}v6M{left:g} {y:g}H{right:g}M{right:g} {y - 3:g}v6"
    return tag("path", d=path, stroke=INK, fill="none")


def peer_mark(x: float, y: float) -> str:
    return tag("circle", cx=x, cy=y, r=4.5, fill=PEER, stroke=PAPER)


def text(x: float, y: float, words: str, anchor: str = "start") -> str:
    """`y` is the middle of the letters."""
    return tag("text", words, x=x, y=y + 4, text_anchor=anchor, fill=INK)


def group(parts: Iterator[str]) -> str:
    return f"<g>{''.join(parts)}</g>"


def tag(name: str, content: str = "", **attributes: float | str) -> str:
    shown = {k: v if isinstance(v, str) else f"{v:g}" for k, v in attributes.items()}
    pairs = " ".join(f'{key.replace("_", "-")}="{value}"' for key, value in shown.items())
    return f"<{name} {pairs}>{escape(content)}</{name}>" if content else f"<{name} {pairs}/>"


if __name__ == "__main__":
    main()
