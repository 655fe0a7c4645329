"""A mount that is told to end while chunkservers are away: it says what it waits for, and obeys."""

import os
import select
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from fuse.lifecycle import mountpoints
from tests.local.driver import Local

pytestmark = pytest.mark.mount

LOST = "lost: 1.0 MiB in 1 files"


@pytest.fixture
def stalled(tmp_path: Path) -> Iterator[Local]:
    """A cluster whose only chunkserver is silent, with 1 MiB written to its mount."""
    cluster = Local(tmp_path)
    try:
        cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
        os.kill(silent := cluster.pids()["chunkserver", 1], signal.SIGSTOP)
        (cluster.mount / "f").write_bytes(bytes(1 << 20))
        yield cluster
        os.kill(silent, signal.SIGCONT)  # or `down` would wait for it
    finally:
        cluster("down", "--force", "--purge", "--yes")


def mount_of(cluster: Local) -> tuple[int, int]:
    """Its process's pid, and something that tells when that has ended."""
    about = mountpoints.describe(str(cluster.mount))
    assert about is not None
    assert str(about["unwritten"]) in LOST
    return int(about["pid"]), os.pidfd_open(int(about["pid"]))


def has_ended(process: int) -> bool:
    return bool(select.select([process], [], [], 0)[0])


def test_a_mount_says_what_it_waits_for_and_a_second_signal_gives_it_up(stalled: Local) -> None:
    pid, process = mount_of(stalled)
    log = stalled.root / "logs" / "mount-1.log"
    os.kill(pid, signal.SIGTERM)
    stalled.until(lambda: "waiting for the cluster to take what was written" in log.read_text())
    assert not has_ended(process)
    os.kill(pid, signal.SIGTERM)
    stalled.until(lambda: has_ended(process))
    assert LOST in log.read_text()


def test_an_unmount_by_force_says_what_is_lost(stalled: Local) -> None:
    _, process = mount_of(stalled)
    done = stalled.dfs("umount", "--force", stalled.mount)
    assert done.returncode == 0, done.stderr
    assert LOST in done.stderr
    assert has_ended(process), done.stderr
    assert mountpoints.mounted_at(str(stalled.mount)) is None
