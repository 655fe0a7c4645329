"""Which cases of a test run every time, and which only with the long ones.

Every behaviour should have a case in the usual run. A test with only long cases needs a reason:
- it plants a fault, and has `mutant` in its name;
- it has real processes, a shared cluster or a `skipif`, or says `long(needs="PROGRAM")`;
- `long(covered_by="NAME")`: it is a sweep, a variant or a large size of that usual test in its
  module, or of tests in that file of its folder.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import pytest
from _pytest.mark.structures import ParameterSet

from tests import scheduling, seeds

UNEXPLAINED = pytest.StashKey[list[str]]()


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


def unexplained(cases: Sequence[pytest.Item]) -> list[str]:
    """The tests among these cases of one module that are wholly long without a valid reason."""
    usual = {case.originalname for case in cases if not case.get_closest_marker("long")}
    long = {case.originalname: case for case in cases if case.originalname not in usual}
    return [case.nodeid for case in long.values() if not _has_reason(case, usual)]


def _has_reason(case: pytest.Item, usual: set[str]) -> bool:
    stated = case.get_closest_marker("long").kwargs
    if other := stated.get("covered_by"):
        return other in usual or case.path.with_name(other).is_file()
    is_real = scheduling.group_of(case) or case.get_closest_marker("skipif") or stated.get("needs")
    return bool(is_real or "mutant" in case.originalname)
