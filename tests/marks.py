"""Which cases of a test run every time, and which only with the long ones.

Every behaviour should have a case in the usual run. A test with only long cases needs a reason:
- it plants a fault, and has `mutant` in its name;
- `long(needs="PROGRAM")`: it tests dfs with a program that the usual run does not install;
- `long(covered_by=...)`: it is a sweep, a large size or a variant with real processes of usual
  tests. Name one of its module as "test_a", a file of its folder as "test_b.py", any other as
  "folder/test_b.py" or "folder/test_b.py::test_a", and several in a tuple.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

import pytest
from _pytest.mark.structures import ParameterSet

from tests import seeds

COLLECTED = pytest.StashKey[list[pytest.Item]]()  # all cases, also those that are deselected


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
    """The tests among these cases of whole modules that are wholly long without a valid reason."""
    usual: dict[Path, set[str]] = {case.path: set() for case in cases}
    for case in cases:
        if not case.get_closest_marker("long"):
            usual[case.path].add(case.originalname)
    long = (case for case in cases if case.originalname not in usual[case.path])
    return sorted({case.nodeid.partition("[")[0] for case in long if not _has_reason(case, usual)})


def _has_reason(case: pytest.Item, usual: dict[Path, set[str]]) -> bool:
    stated = case.get_closest_marker("long").kwargs
    if covering := stated.get("covered_by"):
        references = [covering] if isinstance(covering, str) else covering
        return all(_is_usual(*_resolve(each, case.path), usual) for each in references)
    return "needs" in stated or "mutant" in case.originalname


def _resolve(reference: str, module: Path) -> tuple[Path, str]:
    """The file and the test that a value of `covered_by` names. The latter may be empty."""
    file, _, test = reference.partition("::")
    if not file.endswith(".py"):
        return module, reference
    folder = Path(__file__).parent if "/" in file else module.parent
    return folder / file, test


def _is_usual(file: Path, test: str, usual: dict[Path, set[str]]) -> bool:
    if file not in usual:  # this run has not collected it
        return file.is_file()
    return test in usual[file] if test else bool(usual[file])
