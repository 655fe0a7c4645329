"""The trash of a real cluster: running its commands, and comparing restored trees."""

import os
import stat
import time
from pathlib import Path

from master.state.trash import TIMES_AS_LONG
from tests.local.driver import Local

Sides = tuple[Path, Path]


def dfs(cluster: Local, *arguments: object) -> str:
    done = cluster.dfs(*arguments, "--config", cluster.root / "client.toml")
    assert done.returncode == 0, done.stderr
    return done.stdout


def until_kept(cluster: Local, mount: Path, least_ns: int) -> None:
    """Wait until all present names are old enough for the trash."""
    old_enough_ns = time.time_ns() + least_ns // TIMES_AS_LONG + 10**8
    cluster.until((mount / ".snapshots").exists)  # a new cluster takes a moment
    cluster.until(lambda: time.time_ns() > old_enough_ns)


def described(top: Path) -> dict[Path, object]:
    return {path.relative_to(top): about(path) for path in (top, *top.rglob("*"))}


def about(path: Path) -> object:
    found = path.lstat()
    fields = found.st_ino, found.st_mode, found.st_nlink, found.st_uid, found.st_gid
    if stat.S_ISLNK(found.st_mode):
        return fields, found.st_mtime_ns, path.readlink()
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    return fields, found.st_mtime_ns, attributes, path.is_file() and path.read_bytes()
