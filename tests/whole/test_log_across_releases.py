"""0.3.0 and this release each go on from the write-ahead log that the other one was killed with."""

from __future__ import annotations

import os
import signal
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

    try:
        cluster.source = earlier
        cluster.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
        cluster.until(lambda: cluster.overview()["leader"]["level"] == 2)
        cluster.until(has_log_after_a_write)
        for number, source in enumerate((None, earlier, None)):
            assert cluster.dfs(*config, "mkdir", f"/{number}").returncode == 0
            os.kill(cluster.pids()["master", 1], signal.SIGKILL)
            cluster.until(lambda: ("master", 1) not in cluster.pids())
            log = log_path.read_bytes()
            assert (write_ahead_log.END_MAGIC if source else write_ahead_log.MAGIC) in log
            cluster.source = source
            cluster.ok("up")
        assert cluster.dfs(*config, "ls", "/").stdout.split() == ["0", "1", "2"]
    finally:
        cluster.source = None
        cluster("down", "--force", "--purge", "--yes")
