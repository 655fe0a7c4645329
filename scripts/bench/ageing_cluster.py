"""The cluster of `ageing.py`: that of `dfs local up`, under a clock that goes in steps.

A step returns when the cluster has done what became due in it. Nothing waits for a fixed time.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

import tomli_w
from ageing_clock import SteppedClock

HOUR_S, DAY_S = 3600, 86_400
KIB, MIB = 1 << 10, 1 << 20
PATIENCE_S, LOOK_S = 180.0, 0.1

# The work is small, so these limits are too. Else caches and the Raft log would fill for years,
# and hide a leak. The first three are waits in real time, or distrust of the steps themselves.
BUFFERS = {"buffer_pool_bytes": 2 * MIB}
SETTINGS: dict[str, dict[str, Any]] = {
    "master": {
        "limits": {"clock_doubt_s": 0, "deletion_grace_s": 1, "reap_interval_s": "0.25s"},
        "raft": {"compact_entries": 600, "keep_entries": 300},
        "metrics": {"cache_s": "0.01s"},
        "rpc": BUFFERS,
    },
    "chunkserver": {"limits": {"pack_cache_bytes": 2 * MIB}, "rpc": BUFFERS},
    "client": {
        "limits": {
            "cache_bytes": 4 * MIB,
            "small_files_bytes": 256 * KIB,
            "leased_inodes": 500,
            "remembered_files": 200,
            "noted_accesses": 200,
        },
        "gateway": {"names_bytes": 256 * KIB},
        "rpc": BUFFERS,
    },
}


class Failed(Exception):
    """The cluster has not done what it should."""


def wait_until(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not is_done():
        if time.monotonic() > deadline:
            raise Failed(f"{what}: not within {PATIENCE_S:.0f} s")
        time.sleep(LOOK_S)


class Cluster:
    def __init__(self, work: Path) -> None:
        self.work, self.root, self.mount = work, work / "root", work / "mnt"
        self.clock = SteppedClock(work / "clock")
        self.processes: list[dict[str, Any]] = []  # as in `dfs local status --json`
        self._time_s = 0.0  # of the last step
        self._opener = build_opener(ProxyHandler({}))

    @contextmanager
    def running(self, base_port: int | None) -> Iterator[None]:
        ports = ("--base-port", str(base_port)) if base_port else ()
        try:
            self._local("up", *ports)  # writes the files to which the settings are added
            self._local("down")
            self._add_settings()
            self._local("up", "--s3", "--web", "--mount", str(self.mount))
            self.processes = json.loads(self._local("status", "--json"))["processes"]
            self._time_s = self.clock.now_s()
            yield
        finally:
            self._local("down", "--force")

    def _add_settings(self) -> None:
        for role, tables in SETTINGS.items():
            for path in self.root.glob(f"{role}*.toml"):
                path.write_text(path.read_text() + tomli_w.dumps(tables))

    def _local(self, verb: str, *words: str) -> str:
        return self.dfs("local", verb, "--root", str(self.root), *words)

    def dfs(self, *words: str) -> str:
        done = subprocess.run(
            [sys.executable, "-m", "dfs.cli.main", *words],
            env=self.clock.environment | {"DFS_CONFIG": str(self.root / "client.toml")},
            check=False,
            capture_output=True,
            text=True,
        )
        if done.returncode:
            raise Failed(f"dfs {' '.join(words)}: {done.stdout}{done.stderr}")
        return done.stdout

    def of_role(self, role: str) -> list[dict[str, Any]]:
        return [one for one in self.processes if one["role"] == role]

    def metrics(self, process: dict[str, Any]) -> dict[str, float]:
        with self._opener.open(f"http://{process['metrics']}/metrics", timeout=60) as answer:
            lines = answer.read().decode().splitlines()
        pairs = (line.rpartition(" ") for line in lines if not line.startswith("#"))
        return {name: float(value) for name, _, value in pairs}

    def leader_metrics(self) -> dict[str, float]:
        """Waits during an election."""
        found: dict[str, float] = {}

        def is_found() -> bool:
            for master in sorted(self.of_role("master"), key=lambda one: not one["leader"]):
                found.clear()
                found.update(self.metrics(master))
                master["leader"] = "dfs_master_snapshots" in found
                if master["leader"]:
                    return True
            return False

        wait_until("a leader", is_found)
        return found

    def snapshots(self) -> set[str]:
        return set(os.listdir(self.mount / ".snapshots"))

    def fresh_dump(self) -> Path:
        """Wait for the automatic dump that the last step has made due."""
        stamp = time.strftime("%Y%m%dT%H%M%S", time.gmtime(self._time_s))

        def newest() -> Path:
            return max(self.root.glob("master-1/snapshots/snapshot-*.dump"), default=Path())

        wait_until("an automatic dump", lambda: newest().name >= f"snapshot-{stamp}")
        return newest()

    # -- time

    def step(self, seconds: int) -> set[str]:
        """Let an hour or more pass. Returns the new snapshots. Something must have changed."""
        before = self.snapshots()
        self._time_s += seconds
        self.clock.set(self._time_s)

        def is_agreed() -> bool:
            age_s = self.leader_metrics().get("dfs_master_newest_snapshot_age_seconds", 0)
            return age_s > seconds / 2 or bool(self.snapshots() - before)

        def is_taken() -> bool:
            is_late = self.leader_metrics().get("dfs_master_snapshot_late_seconds")
            return not is_late and bool(self.snapshots() - before)

        wait_until("the masters' new time", is_agreed)
        self.clock.tell_jobs(seconds)
        wait_until("the scheduled snapshots", is_taken)
        return self.snapshots() - before

    def settle(self) -> None:
        """Let ten more minutes pass for the jobs, and wait for the packing that is due."""
        began_s = self.clock.now_s()
        self.clock.tell_jobs(600)

        def is_settled() -> bool:
            metrics = self.leader_metrics()
            walked_s = metrics['dfs_process_job_last_success_timestamp_seconds{name="due-chunks"}']
            queued = total(metrics, "dfs_master_queue_waiting", "dfs_master_queue_running")
            return walked_s > began_s and queued <= total(metrics, "dfs_master_queue_backoff")

        wait_until("the end of the background work", is_settled)


def total(metrics: dict[str, float], *names: str) -> float:
    """The sum over all labels."""
    return sum(value for name, value in metrics.items() if name.partition("{")[0] in names)
