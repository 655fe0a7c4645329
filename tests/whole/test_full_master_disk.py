"""A master whose disk fills up takes no more names; or it ends, and has what it acknowledged."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs.runtime.write_ahead_log import LOG_BYTES, SUFFIX
from tests.local.driver import Local

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting small file systems needs root"),
]

DISK_BYTES = 64 << 20  # room for what a mount has answered and not yet handed over
LEFT_BYTES = 150 << 10

# Makes directories one after the other, and says so of each that was acknowledged.
WRITER = """
import os, sys
for n in range(1_000_000):
    os.mkdir(f"{sys.argv[1]}/{n}-{'x' * 200}")
    print(n, flush=True)
"""


@pytest.fixture
def small(local: Local) -> Iterator[Local]:
    """A local cluster of one master, which has a disk of its own, a small one."""
    directory = local.root / "master-1"
    directory.mkdir(parents=True)
    options = f"size={DISK_BYTES},mode=700"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", directory], check=True)
    yield local
    local("down", "--force")
    subprocess.run(["umount", directory], check=True)


def has_log_after_a_change(local: Local) -> bool:
    """A new master allocates its log with the first change after its level has risen.

    An idle cluster makes such a change only once a minute.
    """
    os.utime(local.mount)
    logs = (local.root / "master-1").glob(f"*{SUFFIX}")
    return any(log.stat().st_size >= LOG_BYTES for log in logs)


def fill(local: Local) -> Path:
    """Make a file that takes nearly all room on the master's disk.

    The room is measured after the master has allocated its log.
    """
    ballast = local.root / "master-1" / "ballast"
    local.until(lambda: has_log_after_a_change(local))
    status = os.statvfs(ballast.parent)
    with ballast.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, status.f_bavail * status.f_frsize - LEFT_BYTES)
    return ballast


def test_a_disk_that_is_filling_up_takes_no_more_names(small: Local) -> None:
    small.ok("up", "--masters", 1, "--mount", small.mount)
    with pytest.raises(OSError, match="No space left"):
        (small.mount / "directory").mkdir()
    assert ("master", 1) in small.pids()


@pytest.mark.long(
    covered_by="disks/test_masters.py::test_a_leader_whose_disk_fails_ends_and_the_others_go_on"
)
def test_a_full_disk_ends_the_master_and_loses_nothing(small: Local, tmp_path: Path) -> None:
    local = small
    local.ok("up", "--masters", 1)
    local.ok("down")
    with (local.root / "master-1.toml").open("a") as config:
        config.write("\n[limits]\nnames_reserve_bytes = 1\n")  # else names are refused in time
    local.ok("up", "--mount", local.mount)
    ballast = fill(local)
    acknowledged = tmp_path / "acknowledged"
    with acknowledged.open("wb") as told:
        words = [sys.executable, "-c", WRITER, str(local.mount)]
        writer = subprocess.Popen(words, stdout=told)
    try:
        local.until(lambda: ("master", 1) not in local.pids())
        log = (local.root / "logs" / "master-1.log").read_text().splitlines()
        last = [line for line in log if "ends at once" in line][-1]
        assert "the disk refused the Raft log: [Errno 28] No space left on device" in last, last
        assert "what was acknowledged is safe" in last
        ballast.unlink()
        local.ok("up")
        before = len(acknowledged.read_text().split())
        assert before > 50
        local.until(lambda: len(acknowledged.read_text().split()) > before)  # it goes on by itself
    finally:
        writer.send_signal(signal.SIGKILL)
        writer.wait()
    there = {name.split("-")[0] for name in os.listdir(local.mount)}
    assert set(acknowledged.read_text().split()) <= there
