"""A cluster of real processes with several shards, driven as a user does."""

import json
import os
import signal
import subprocess
from pathlib import Path
from typing import Any

from tests.whole.earlier import Cluster


class Sharded(Cluster):
    def attempt(self, *words: object) -> subprocess.CompletedProcess[str]:
        return self.dfs("--config", self.root / "client.toml", *words)

    def run(self, *words: object) -> str:
        done = self.attempt(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def json(self, *words: object) -> Any:
        return json.loads(self.run(*words, "--json"))

    def refusal(self, *words: object) -> str:
        """Return the one line with which the command fails."""
        done = self.attempt(*words)
        assert (done.returncode > 0, len(done.stderr.splitlines())) == (True, 1), done
        return done.stderr

    def pids(self) -> dict[tuple[str, int], int]:
        """Return the live processes of shard 0."""
        return {(one["role"], one["id"]): one["pid"] for one in self.processes(0)}

    def processes(self, shard: int) -> list[Any]:
        alive = (one for one in self.status()["processes"] if one["alive"])
        return [one for one in alive if one.get("shard", 0) == shard]

    def kill_leader(self, shard: int) -> int:
        """Returns how many were killed: none during an election."""
        leaders = [one["pid"] for one in self.processes(shard) if one["leader"]]
        for pid in leaders:
            os.kill(pid, signal.SIGKILL)
        return len(leaders)

    def kill_shard(self, shard: int) -> None:
        for one in self.processes(shard):
            os.kill(one["pid"], signal.SIGKILL)
        self.until(lambda: not self.processes(shard))

    def shell(self, script: str, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
        how = {"capture_output": True, "text": True, "timeout": 600}
        return subprocess.run(["bash", "-ec", script], cwd=cwd or self.mount, check=False, **how)

    def sh(self, script: str, cwd: Path | None = None) -> str:
        done = self.shell(script, cwd)
        assert (done.returncode, done.stderr) == (0, ""), done
        return done.stdout
