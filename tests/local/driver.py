"""Drives `dfs local` on one root through its command line, as a user does."""

import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.local.ports import base_port
from tests.waiting import until

PATIENCE_S = 100.0
ENDING_S = 20.0
COMMAND_S = (
    240.0  # no command takes so long; after a test has failed nothing else ends one that hangs
)


class Local:
    """One local cluster; nothing runs before `ok("up")`."""

    def __init__(self, base: Path) -> None:
        self.root, self.mount = base / "root", base / "mnt"
        self.source: Path | None = None  # the code of another release, if that should run
        self.base_port = base_port()
        self.uid: int | None = None  # that commands have, in a user namespace of their own

    def dfs(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        """Run `dfs` with these arguments, once the processes that were killed have ended."""
        for pattern in ("run/*.json", "shard-*/run/*.json"):
            for pid_file in self.root.glob(pattern):
                _wait_if_ending(pid_file)
        words = [sys.executable, "-m", "dfs.cli.main", *(str(word) for word in arguments)]
        if self.uid is not None:
            words = ["unshare", f"--map-user={self.uid}", f"--map-group={self.uid}", *words]
        environment = {**os.environ, "PYTHONPATH": str(self.source)} if self.source else None
        return subprocess.run(
            words,
            capture_output=True,
            text=True,
            check=False,
            timeout=COMMAND_S,
            cwd=self.source,
            env=environment,
        )

    def __call__(self, verb: str, *arguments: object) -> subprocess.CompletedProcess[str]:
        ports = ("--base-port", self.base_port) if verb == "up" else ()
        return self.dfs("local", verb, "--root", self.root, *ports, *arguments)

    def ok(self, verb: str, *arguments: object) -> str:
        """Run the command, which must succeed. Returns its output."""
        done = self(verb, *arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def status(self) -> Any:
        return json.loads(self.ok("status", "--json"))

    def pids(self) -> dict[tuple[str, int], int]:
        """Return the live processes by role and id."""
        return {(p["role"], p["id"]): p["pid"] for p in self.status()["processes"] if p["alive"]}

    def until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition is true for the real processes. Fails after a long time."""
        until(condition, PATIENCE_S)


def _wait_if_ending(pid_file: Path) -> None:
    """A process keeps its ports and locks for a moment after SIGKILL, and may still look alive."""
    with suppress(OSError, ValueError, KeyError):  # it has ended, or a test has damaged the file
        pid = json.loads(pid_file.read_text())["pid"]
        status = Path(f"/proc/{pid}/status").read_text()
        pending = int(status.partition("ShdPnd:")[2].split()[0], 16)
        if pending & 1 << (signal.SIGKILL - 1) or "(zombie)" in status:
            descriptor, poller = os.pidfd_open(pid), select.poll()
            poller.register(descriptor, select.POLLIN)
            poller.poll(ENDING_S * 1000)
            os.close(descriptor)
