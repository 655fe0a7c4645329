"""The watch over log lines itself, and the totals by folder."""

from __future__ import annotations

import logging
from types import SimpleNamespace

import pytest

from tests.conftest import ExpectedLogs, folder_totals, unexpected
from tests.marks import ROTATION_DAYS, not_due


def record(name: str, level: int, text: str) -> logging.LogRecord:
    return logging.LogRecord(name, level, __file__, 1, text, None, None)


def test_a_warning_of_our_own_is_unexpected() -> None:
    assert unexpected([record("master.raft", logging.WARNING, "no quorum")], []) == [
        "WARNING master.raft: no quorum"
    ]


def test_a_declared_warning_is_expected() -> None:
    assert unexpected([record("dfs.rpc", logging.ERROR, "wrong key")], ["wrong k.y"]) == []


def test_notices_and_strangers_are_left_alone() -> None:
    records = [record("dfs.rpc", logging.INFO, "connected"), record("trio", logging.ERROR, "x")]
    assert unexpected(records, []) == []


def test_the_fixture_accepts_what_it_was_told_of(expected_logs: ExpectedLogs) -> None:
    expected_logs("spilled milk")
    logging.getLogger("chunkserver.test").error("spilled %s", "milk")


def test_durations_are_summed_by_folder() -> None:
    seconds = {
        "tests/test_units.py::test_a": 2.5,
        "tests/rpc/test_calls.py::test_b[/a/b]": 1.0,
        "tests/rpc/test_pool.py::test_c@group": 2.0,  # as xdist names a test of a group
    }
    reports = [
        pytest.TestReport(name, ("", 0, ""), {}, "passed", None, "call", duration=duration)
        for name, duration in seconds.items()
    ]
    assert folder_totals([*reports, "a warning"]) == [("tests/rpc", 3.0), ("tests", 2.5)]


@pytest.mark.parametrize("count", [1, 3, 9])
def test_rotation_runs_a_case_on_every_day_and_every_case_on_some_day(count: int) -> None:
    def item(name, *marks):
        return SimpleNamespace(nodeid=name, get_closest_marker=marks.__contains__)

    cases = [item(f"a[{number}]", "rotating") for number in range(count)]
    others = [item("a[long]", "rotating", "long"), item("b[0]"), item("b[1]")]
    days = [not_due(others + cases, day) for day in range(ROTATION_DAYS)]
    assert all(count // 2 <= len(left_out) < count for left_out in days)
    assert all(any(case not in left_out for left_out in days) for case in cases)
    assert not any(other in left_out for other in others for left_out in days)
