"""Which cases of a test run every time, and which only with the long ones."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import pytest
from _pytest.mark.structures import ParameterSet

from tests import seeds


def always(values: Iterable[str], *chosen: str) -> list[ParameterSet]:
    """All of them; those that are not chosen are `long`."""
    cases = list(values)
    assert set(chosen) <= set(cases), chosen
    return [
        pytest.param(case, marks=() if case in chosen else pytest.mark.long, id=case)
        for case in cases
    ]


def mark_long_cases(cases: Sequence[pytest.Item]) -> None:
    """Apply the mark `long_except` to all cases of one test."""
    mark = cases[0].get_closest_marker("long_except")
    if mark is None or not seeds.are_fixed(cases[0].config):  # ids include seeds
        return
    by_id = {case.callspec.id: case for case in cases}
    if unknown := [id for id in mark.args if id not in by_id]:
        pytest.fail(f"{cases[0].originalname} has no cases {unknown}", pytrace=False)
    for id, case in by_id.items():
        if id not in mark.args:
            case.add_marker(pytest.mark.long)
