"""0.3.0 and this release each go on from the write-ahead log that the other one was killed with."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from dfs.runtime import write_ahead_log
from tests.whole.earlier import Cluster, source_of

EARLIER = "07e69c4f"

pytestmark = [
    pytest.mark.mount,
    pytest.mark.xdist_group("release 0.3.0"),  # which is then built once
    pytest.mark.timeout(400),
]


def is_stopped(thread: Path) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
        return "(stopped)" in (thread / "status").read_text()
    return True


@pytest.mark.long(covered_by=("runtime/test_write_ahead_log.py", "test_upgrade.py"))
def test_no_commit_is_lost_on_the_way_there_and_back(tmp_path: Path) -> None:
    cluster, earlier = Cluster(tmp_path), source_of(EARLIER, tmp_path / EARLIER)
    config = ("--config", cluster.root / "client.toml")
    log_path = cluster.root / "master-1" / f"state.mdb{write_ahead_log.SUFFIX}"

    def has_log_after_a_write() -> bool:
        """The log begins with the first write after the new level has been flushed."""
        assert cluster.dfs(*config, "mkdir", "/probe").returncode == 0
        assert cluster.dfs(*config, "rm", "-r", "/probe").returncode == 0
        return log_path.exists()

    def stops_at_an_end_mark(pid: int) -> bool:
        """Between a record and its mark the log has none. Then the master goes on."""
        os.kill(pid, signal.SIGSTOP)
        threads = list(Path(f"/proc/{pid}/task").iterdir())
        cluster.until(lambda: all(map(is_stopped, threads)))
        if write_ahead_log.END_MAGIC in log_path.read_bytes():
            return True
        os.kill(pid, signal.SIGCONT)
        return False

    try:
        cluster.source = earlier
        cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
        cluster.until(lambda: cluster.overview()["leader"]["level"] == 2)
        cluster.until(has_log_after_a_write)
        for number, source in enumerate((None, earlier, None)):
            assert cluster.dfs(*config, "mkdir", f"/{number}").returncode == 0
            pid = cluster.pids()["master", 1]
            if source:  # the earlier release is to meet an end mark
                cluster.until(partial(stops_at_an_end_mark, pid))
            os.kill(pid, signal.SIGKILL)
            cluster.until(lambda: ("master", 1) not in cluster.pids())
            log = log_path.read_bytes()
            assert write_ahead_log.MAGIC in log
            cluster.source = source
            cluster.ok("up")
        assert cluster.dfs(*config, "ls", "/").stdout.split() == ["0", "1", "2"]
    finally:
        cluster.source = None
        cluster("down", "--force", "--purge", "--yes")
