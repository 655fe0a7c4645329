"""Which cases of a test run every time, and which only with the long ones."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence

import pytest
from _pytest.mark.structures import ParameterSet

# The first of the seeds that no earlier run has tried. `scripts/test --all` sets it.
FRESH_SEED = int(os.environ.get("DFS_FRESH_SEED", "1000"))


def always(values: Iterable[str], *chosen: str) -> list[ParameterSet]:
    """All of them; those that are not chosen are `long`."""
    cases = list(values)
    assert set(chosen) <= set(cases), chosen
    return [
        pytest.param(case, marks=() if case in chosen else pytest.mark.long, id=case)
        for case in cases
    ]


def seeds(values: Iterable[int], every_time: int = 1) -> list[ParameterSet]:
    """Runs that differ by chance alone: the first so many every time, the others are `long`."""
    return [
        pytest.param(seed, marks=() if number < every_time else pytest.mark.long, id=str(seed))
        for number, seed in enumerate(values)
    ]


def fresh_seeds(count: int) -> list[ParameterSet]:
    return seeds(range(FRESH_SEED, FRESH_SEED + count), every_time=0)


def mark_long_cases(cases: Sequence[pytest.Item]) -> None:
    """Apply the mark `long_except` to all cases of one test."""
    mark = cases[0].get_closest_marker("long_except")
    if mark is None:
        return
    by_id = {case.callspec.id: case for case in cases}
    if unknown := [id for id in mark.args if id not in by_id]:
        pytest.fail(f"{cases[0].originalname} has no cases {unknown}", pytrace=False)
    for id, case in by_id.items():
        if id not in mark.args:
            case.add_marker(pytest.mark.long)
