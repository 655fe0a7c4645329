"""`dfs local down` gives a mount enough time to write its data."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

import pytest
import trio

from dfs.errors import Failure
from dfs.local import down, processes, state
from dfs.local.layout import CHUNKSERVER, MOUNT, Member, Root
from dfs.local.state import State
from dfs.runtime.real import RealEnv

# A mount's process: told to end, it is at work until its standard input is closed.
FLUSHES = """
import signal, sys
signal.signal(signal.SIGTERM, lambda *_: (sys.stdin.read(), sys.exit(0)))
print("ready", flush=True)
while True:
    signal.pause()
"""
CLIENT = """cluster = "c"
key_file = "key"
masters = ["m:1"]
limits = {{ close_timeout_s = {0} }}
mount = {{ sync_timeout_s = {0}, stop_timeout_s = {0} }}
"""

Start = Callable[[float], subprocess.Popen[str]]


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Root:
    for name, value in (("_END_S", 0.1), ("_SLOW_S", 0.2), ("_MARGIN_S", 0.1)):
        monkeypatch.setattr(down, name, value)
    os.mkdir(tmp_path / "run")
    found = Root(str(tmp_path))
    state.save(found, State("local", 20_000, 1, 1, {1: str(tmp_path / "mnt")}))
    return found


@pytest.fixture
def start(root: Root) -> Iterator[Start]:
    """Starts a mount that flushes, and allows itself so much time for each thing."""
    started: list[subprocess.Popen[str]] = []

    def start(timeouts_s: float) -> subprocess.Popen[str]:
        Path(root.client_config).write_text(CLIENT.format(timeouts_s))
        command, pipe = [sys.executable, "-c", FLUSHES], subprocess.PIPE
        started.append(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))
        assert started[0].stdout is not None
        assert started[0].stdout.readline() == "ready\n"
        process = processes.find(started[0].pid)
        assert process is not None
        Path(root.pid_file(Member(MOUNT, 1))).write_text(json.dumps(asdict(process)))
        return started[0]

    yield start
    for process in started:
        with process:
            process.kill()


def test_a_mount_that_still_flushes_is_waited_for_and_that_is_told(
    root: Root, start: Start
) -> None:
    mount, told = start(30.0), list[str]()
    assert mount.stdin is not None
    end = mount.stdin.close

    def tell(line: str) -> None:
        told.append(line)
        end()

    trio.run(down.down, RealEnv("test"), root, tell)
    assert mount.wait() == 0
    assert told == ["waiting for mount-1 to write out what it still has, up to 120 s"]


def test_a_mount_that_had_to_be_killed_is_a_failure(root: Root, start: Start) -> None:
    mount = start(0.1)
    with pytest.raises(Failure, match=r"mount-1 did not end and was killed: .* is lost"):
        trio.run(down.down, RealEnv("test"), root, lambda _: None)
    assert mount.wait() == -9


@pytest.mark.mount
@pytest.mark.skipif(os.geteuid() != 0, reason="only root mounts a disk")
def test_a_purge_that_a_mounted_disk_stopped_can_be_repeated(root: Root) -> None:
    disk = Path(root.data(Member(CHUNKSERVER, 1)))
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "none", disk], check=True)
    try:
        with pytest.raises(OSError, match="busy"):
            down.purge(root)
    finally:
        subprocess.run(["umount", disk], check=True)
    down.purge(root)
    assert not os.path.exists(root.path)
