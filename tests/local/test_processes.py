"""Processes are identified by more than their pid, and only the right ones are ended."""

import dataclasses
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import pytest
import trio

from dfs.local import processes
from dfs.local.launcher import Launcher
from dfs.local.layout import MASTER, Member, Root
from dfs.local.processes import Process
from dfs.runtime.real import RealEnv

MEMBER = Member(MASTER, 1)
IGNORES_TERM = (
    "import signal, sys; signal.signal(signal.SIGTERM, signal.SIG_IGN);"
    "print('ready', flush=True); signal.pause()"
)
HEEDS_TERM = "import signal; print('ready', flush=True); signal.pause()"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    os.mkdir(tmp_path / "run")
    os.mkdir(tmp_path / "logs")
    return Root(str(tmp_path))


class Child:
    """A Python process that has come as far as printing a line."""

    def __init__(self, code: str) -> None:
        self.popen = subprocess.Popen(
            [sys.executable, "-c", code], stdout=subprocess.PIPE, text=True
        )
        assert self.popen.stdout is not None
        assert self.popen.stdout.readline() == "ready\n"
        found = processes.find(self.popen.pid)
        assert found is not None
        self.process = found


@pytest.fixture
def child(request: pytest.FixtureRequest) -> Iterator[Child]:
    started = Child(request.param)
    yield started
    started.popen.kill()
    started.popen.communicate()


def end(process: Process, patience_s: float) -> bool:
    return trio.run(processes.end, RealEnv("test"), process, patience_s)


def test_this_process_is_found_alive() -> None:
    found = processes.find(os.getpid())
    assert found is not None
    assert found.alive


def test_a_pid_given_to_another_process_is_not_taken_for_the_first(root: Root) -> None:
    found = processes.find(os.getpid())
    assert found is not None
    recycled = dataclasses.replace(found, started_ticks=found.started_ticks - 1)
    rebooted = dataclasses.replace(found, boot="another boot")
    for other in (recycled, rebooted):
        assert not other.alive
        Path(root.pid_file(MEMBER)).write_text(json.dumps(asdict(other)))
        assert processes.running(root, MEMBER) is None
        # It would end the test run if it signalled the pid alone.
        assert end(other, 1.0)


@pytest.mark.parametrize("child", [HEEDS_TERM], indirect=True)
def test_a_process_is_asked_to_end(child: Child) -> None:
    assert end(child.process, 30.0)
    assert child.popen.wait() < 0
    assert not child.process.alive
    assert end(child.process, 1.0)


@pytest.mark.parametrize("child", [IGNORES_TERM], indirect=True)
def test_a_process_that_does_not_listen_is_killed(child: Child) -> None:
    assert not end(child.process, 0.2)
    assert child.popen.wait() == -9


@pytest.mark.parametrize("child", [HEEDS_TERM], indirect=True)
def test_a_zombie_does_not_run(child: Child) -> None:
    child.popen.kill()
    os.waitid(os.P_PID, child.popen.pid, os.WEXITED | os.WNOWAIT)
    assert not child.process.alive


def test_a_started_process_is_remembered_and_logs(root: Root) -> None:
    with Launcher() as launcher:
        child = launcher.start(root, MEMBER, ["--version"])
        assert processes.remembered(root, MEMBER) is not None
        assert child.wait() == 0
    assert processes.running(root, MEMBER) is None
    assert processes.last_lines(root.log(MEMBER), 3)[-1].startswith("dfs ")


def test_processes_begin_with_sighup_held_back(root: Root) -> None:
    with Launcher() as launcher:
        child = launcher.start(root, MEMBER, ["--version"])
        launcher_pid = int(
            Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[1]
        )
        status = Path(f"/proc/{launcher_pid}/status").read_text()
        assert child.wait() == 0
    blocked = next(line for line in status.splitlines() if line.startswith("SigBlk:"))
    assert int(blocked.split()[1], 16) & 1 << (signal.SIGHUP - 1), "what it forks inherits that"


def test_nothing_is_imported_from_where_the_user_is(
    root: Root, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "dfs").mkdir()
    (tmp_path / "dfs" / "__init__.py").touch()
    monkeypatch.chdir(tmp_path)
    with Launcher() as launcher:
        assert launcher.start(root, MEMBER, ["--version"]).wait() == 0


def test_a_damaged_pid_file_is_no_process(root: Root) -> None:
    for text in ("", "{}", "[1]", '{"pid": 1}'):
        Path(root.pid_file(MEMBER)).write_text(text)
        assert processes.running(root, MEMBER) is None


def test_only_the_end_of_a_log_is_read(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.write_text("".join(f"line {i}\n" for i in range(10_000)))
    assert processes.last_lines(str(log), 2) == ["line 9998", "line 9999"]
    assert processes.last_lines(str(tmp_path / "none"), 2) == []
