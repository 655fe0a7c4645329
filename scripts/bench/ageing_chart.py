"""Draws a series of `ageing.py` as an SVG, with one panel for each group of quantities.

A panel has a line for each quantity. Of a group with many, it has those with the highest peaks.
"""

import math
from collections.abc import Iterator

from ageing_quantities import DAY, GROUPS, Sample, last_working_day
from chart import GRID, INK, PAPER, STRIPE, group, tag, text

COLUMNS, PANEL_WIDTH, PANEL_HEIGHT, TOP = 3, 310, 240, 60  # pixels
LEFT, RIGHT, ABOVE, PLOT_HEIGHT, LEGEND_ROW = 48, 14, 24, 130, 15  # within a panel
PLOT_WIDTH = PANEL_WIDTH - LEFT - RIGHT
COLOURS = "#0072b2", "#e69f00", "#009e73", "#cc79a7", "#d55e00", "#56b4e9"


def chart(series: list[Sample]) -> str:
    width = COLUMNS * PANEL_WIDTH
    height = TOP + math.ceil(len(GROUPS) / COLUMNS) * PANEL_HEIGHT
    title = f"dfs through {last_working_day(series):g} days of steady work"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
        f'viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="11">',
        tag("title", title),
        tag("rect", width=width, height=height, rx=6, fill=PAPER),
        tag("text", title, x=16, y=26, font_size=16, fill=INK),
        text(16, 42, "By day. In the shaded time all files have been removed, and expire."),
        *(group(panel(series, name, place)) for place, name in enumerate(GROUPS)),
        "</svg>",
    ]
    return "\n".join(parts)


def panel(series: list[Sample], title: str, place: int) -> Iterator[str]:
    row, column = divmod(place, COLUMNS)
    left, top = column * PANEL_WIDTH + LEFT, TOP + row * PANEL_HEIGHT + ABOVE
    peaks = highest_peaks(series, title)
    most, last_day = round_up(max(peaks.values(), default=0)), max(1, series[-1][DAY])
    removal_day = last_working_day(series)

    def x(day: float) -> float:
        return round(left + PLOT_WIDTH * day / last_day, 1)

    def y(value: float) -> float:
        return round(top + PLOT_HEIGHT * (1 - value / most), 1)

    yield tag("text", title, x=left, y=top - 10, font_size=13, fill=INK)
    expiry = x(last_day) - x(removal_day)
    yield tag("rect", x=x(removal_day), y=top, width=expiry, height=PLOT_HEIGHT, fill=STRIPE)
    for value in (0, most / 2, most):
        yield tag("line", x1=left, y1=y(value), x2=x(last_day), y2=y(value), stroke=GRID)
        yield text(left - 6, y(value), f"{value:,g}", "end")
    for day in (0, removal_day / 2, removal_day, last_day):
        yield text(x(day), y(0) + 12, f"{day:g}", "middle")
    for number, (name, colour) in enumerate(zip(peaks, COLOURS, strict=False)):
        points = " ".join(f"{x(one[DAY]):g},{y(one.get(name, 0)):g}" for one in series)
        yield tag("polyline", points=points, fill="none", stroke=colour, stroke_width=1.3)
        at_x, at_y = left + number % 2 * PLOT_WIDTH / 2, y(0) + 30 + number // 2 * LEGEND_ROW
        yield tag("rect", x=at_x, y=at_y - 2, width=10, height=4, fill=colour)
        yield text(at_x + 14, at_y, name.partition(": ")[2])


def highest_peaks(series: list[Sample], title: str) -> dict[str, float]:
    names = dict.fromkeys(name for one in series for name in one if name.startswith(f"{title}: "))
    peaks = {name: max(one.get(name, 0) for one in series) for name in names}
    shown = sorted(peaks, key=lambda name: -peaks[name])[: len(COLOURS)]
    return {name: peak for name, peak in peaks.items() if name in shown}


def round_up(value: float) -> float:
    """To the next number whose first digit is even or 1, with zeros after it."""
    power = 10.0 ** math.floor(math.log10(max(1, value)))
    return next(digit * power for digit in (1, 2, 4, 6, 8, 10) if digit * power >= value)
