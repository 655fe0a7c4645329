"""Which cases of a test run every time, and which only with the long ones."""

from __future__ import annotations

import datetime
from collections import defaultdict
from collections.abc import Iterable

import pytest
from _pytest.mark.structures import ParameterSet

NOW = datetime.datetime.now(datetime.UTC)
ROTATION_DAYS = 7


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


def not_due(items: Iterable[pytest.Item], day: int) -> list[pytest.Item]:
    """The cases of `rotating` tests that run on other days. Each test keeps at least one."""
    by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("rotating") and not item.get_closest_marker("long"):
            by_test[item.nodeid.partition("[")[0]].append(item)
    return [
        case
        for cases in by_test.values()
        for number, case in enumerate(cases)
        if (number - day) % min(ROTATION_DAYS, len(cases))
    ]
