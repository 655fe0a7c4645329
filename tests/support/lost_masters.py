"""Losing the masters of a local cluster, and ending its recovery."""

import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any

from tests.local.driver import Local

MASTERS = (1, 2, 3)


def ok(local: Local, *arguments: object) -> str:
    done = local.dfs(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def client(local: Local) -> tuple[str, Path]:
    return "--config", local.root / "client.toml"


def kill_masters(local: Local) -> None:
    for n in MASTERS:
        pid = local.pids().get(("master", n))
        if pid is not None:
            os.kill(pid, signal.SIGKILL)
    local.until(lambda: not any(role == "master" for role, _ in local.pids()))


def wipe(local: Local, *numbers: int) -> None:
    for n in numbers:
        shutil.rmtree(local.root / f"master-{n}")
        (local.root / f"master-{n}").mkdir(mode=0o700)


def go_on(local: Local, *new_masters: int) -> Any:
    """Start everything, end the recovery once all servers have reported, and grow the group."""
    local.ok("up")
    status: list[Any] = []

    def reported() -> bool:
        done = local.dfs("meta", "recovered", "--show", "--json", *client(local))
        status[:] = [json.loads(done.stdout)] if done.returncode == 0 else []
        return bool(status) and all(row[1] for row in status[0]["servers"])

    local.until(reported)
    ok(local, "meta", "recovered", "--yes", *client(local))
    addresses = {
        p["id"]: p["address"] for p in local.status()["processes"] if p["role"] == "master"
    }
    for n in new_masters:
        ok(local, "master", "add", n, addresses[n], *client(local))
    return status[0]
