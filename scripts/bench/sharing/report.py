"""The figures of `nodes.py`: Markdown that is printed row by row, and the same for programs.

The system named first is ours. As in `table.py`, it is compared with the others run by run. Rates
are medians, and the longest call is that of all runs. One wrong run marks its system's cell.
"""

import statistics
from dataclasses import asdict
from typing import Any

from table import Ratio, markdown, shown

from sharing.turns import Row, Run

WRONG = " **wrong**"


def head(systems: list[str], nodes: int) -> str:
    cells = [f"nodes: {nodes}", *(cell for name in systems for cell in (name, "longest call, ms"))]
    cells += [f"times as fast as {other}" for other in systems[1:]]
    return markdown([cells, ["---", *("---:" for _ in cells[1:])]])


def line(title: str, row: Row) -> str:
    cells = [title]
    for runs in row.values():
        cells += [shown(rate(runs)) + ("" if is_right(runs) else WRONG), shown(longest_ms(runs))]
    ours, *others = row.values()
    return markdown([cells + [str(ratio(ours, other) or "–") for other in others]])


def slowdown_line(title: str, apart: Row, together: Row) -> str:
    """How many times as long each system takes with a mount for each node as with one for all."""
    ratios = (str(ratio(together[name], apart[name]) or "–") for name in apart)
    cells = [title, *(cell for one in ratios for cell in (one, ""))]
    return markdown([cells + [""] * (len(apart) - 1)])


def slowdown_summary(apart: Row, together: Row) -> dict[str, Any]:
    ratios = {name: ratio(together[name], apart[name]) for name in apart}
    slowdowns = {name: asdict(one) for name, one in ratios.items() if one}
    return {"on one mount": summary(together), "times as long as on one mount": slowdowns}


def summary(row: Row) -> dict[str, Any]:
    ours, *others = row
    ratios = {other: ratio(row[ours], row[other]) for other in others}
    compared = {other: asdict(one) for other, one in ratios.items() if one}
    return {**{name: figures(runs) for name, runs in row.items()}, "times as fast as": compared}


def figures(runs: list[Run]) -> dict[str, Any]:
    return {
        "rate": rate(runs),
        "longest_ms": longest_ms(runs),
        "right": is_right(runs),
        "runs": [run.outcome and run.outcome._asdict() for run in runs],
    }


def is_right(runs: list[Run]) -> bool:
    return all(run.is_right for run in runs)


def rate(runs: list[Run]) -> float | None:
    rates = [run.outcome.rate for run in runs if run.outcome]
    return statistics.median(rates) if rates else None


def longest_ms(runs: list[Run]) -> float | None:
    return max((run.outcome.longest_ms for run in runs if run.outcome), default=None)


def ratio(ours: list[Run], theirs: list[Run]) -> Ratio | None:
    """How many times as fast ours are."""
    pairs = ((one.outcome, other.outcome) for one, other in zip(ours, theirs, strict=True))
    ratios = [one.rate / other.rate for one, other in pairs if one and other]
    return Ratio(statistics.median(ratios), min(ratios), max(ratios)) if ratios else None
