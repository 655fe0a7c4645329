"""The rules of a test run: log lines, skips, the choice of cases, and continuing a run."""

import logging
import subprocess
import sys

import pytest

from tests.conftest import ExpectedLogs, folder_totals, unexpected
from tests.house import ROOT


def record(name: str, level: int, text: str) -> logging.LogRecord:
    return logging.LogRecord(name, level, __file__, 1, text, None, None)


def test_a_warning_of_our_own_is_unexpected() -> None:
    assert unexpected([record("master.raft", logging.WARNING, "no quorum")], []) == [
        "WARNING master.raft: no quorum"
    ]


def test_a_declared_warning_is_expected() -> None:
    assert unexpected([record("dfs.net.rpc", logging.ERROR, "wrong key")], ["wrong k.y"]) == []


def test_notices_and_strangers_are_left_alone() -> None:
    records = [record("dfs.net.rpc", logging.INFO, "connected"), record("trio", logging.ERROR, "x")]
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


SAMPLE = """
import logging, pytest

@pytest.mark.long_except("1", "3")
@pytest.mark.parametrize("case", range(4))
def test_chosen(case): ...

@pytest.mark.skip(reason="needs fsx")
def test_listed_skip(): ...

def test_other_skip():
    pytest.skip("TypeScript is not installed")

def test_missing_warning(expected_logs):
    expected_logs("spilled milk", required=True)

def test_traceback(expected_logs):
    expected_logs("")
    logging.getLogger("dfs").error("a bug", exc_info=OverflowError())
"""


def test_a_run_fails_on_what_is_hidden_and_continues_with_what_has_not_passed(tmp_path) -> None:
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-m", "not long"]
    command += ["--listed-skips=usual", "--progress=passed"]
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    for passed, deselected in ((4, 2), (2, 4)):  # two of them fail only at their teardown
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True
        )
        assert f"1 failed, {passed} passed, 1 skipped, {deselected} deselected" in done.stdout
        assert "2 errors" in done.stdout
    noted = (tmp_path / "passed").read_text().split()
    assert noted == [f"test_sample.py::test_chosen[{case}]" for case in (1, 3)]
    assert (tmp_path / "failures").read_text().count("FAILED test_sample.py::") == 2 * 3


SHARING = """
import pytest

def note(text):
    with open("noted", "a") as file:
        print(text, file=file)

@pytest.fixture(scope="module")
def shared():
    note("built")

@pytest.mark.parametrize("case", range(8))
def test_together(case, shared):
    note(case)

@pytest.mark.parametrize("case", range(8, 16))
def test_apart(case):
    note(case)
"""


@pytest.mark.parametrize(
    "runs",
    [["--part=1/2", "--part=2/2"], ["-p xdist.plugin -n 2 --dist loadgroup"]],
    ids=["parts", "workers"],
)
def test_a_divided_run_has_each_test_once_and_builds_a_fixture_once(runs, tmp_path) -> None:
    (tmp_path / "test_sample.py").write_text(SHARING)
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    for options in runs:
        command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", *options.split()]
        printed = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
        assert " passed" in printed
    noted = (tmp_path / "noted").read_text().split()
    assert sorted(noted) == sorted(["built", *map(str, range(16))])
