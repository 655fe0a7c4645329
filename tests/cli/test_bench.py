"""`dfs bench`, on local directories. How fast they are is of no interest."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from dfs.cli import main, measurements, workloads

SHORT = ("--seconds", "0.1")
NAMES = [one.name for one in measurements.MEASUREMENTS]


def test_each_measurement_is_a_line_and_nothing_is_left(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["bench", str(tmp_path), *SHORT]) == 0
    out, err = capfd.readouterr()
    assert [line[:32].rstrip() for line in out.splitlines()] == NAMES
    assert err == ""
    assert list(tmp_path.iterdir()) == []


def test_two_directories_are_compared(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.mkdir()
    second.mkdir()
    assert main.run(["bench", str(first), "--against", str(second), "--json", *SHORT]) == 0
    found = json.loads(capfd.readouterr().out)
    assert found["directories"] == [str(first), str(second)]
    assert [one["name"] for one in found["measurements"]] == NAMES
    assert all(rate > 0 for one in found["measurements"] for rate in one["rates"])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_nothing_is_left_after_an_interruption(tmp_path: Path, number: int) -> None:
    command = [sys.executable, "-m", "dfs.cli.main", "bench", str(tmp_path), "--seconds", "600"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(NAMES[0])
        process.send_signal(number)
        assert process.communicate()[1] == "dfs: interrupted\n"
    assert process.returncode == 130
    assert list(tmp_path.iterdir()) == []


def test_what_cannot_be_measured_is_refused(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    assert main.run(["bench", str(tmp_path / "file")]) == 2
    assert "is a file" in capfd.readouterr().err
    monkeypatch.setattr(measurements, "SPACE_BYTES", 1 << 60)
    assert main.run(["bench", str(tmp_path)]) == 1
    assert "free, and 1.0E are needed" in capfd.readouterr().err
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_the_only_file_counts(tmp_path: Path) -> None:
    workloads.create_files(tmp_path, measurements.Limited(60, 1))
    for work in (workloads.list_files, workloads.read_files, workloads.remove_files):
        turns = measurements.Limited(60, 100)
        work(tmp_path, turns)
        assert turns.taken == 1
