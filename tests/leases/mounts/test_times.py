"""Access times: noted where a file is read, told the masters later."""

import json
import os
from pathlib import Path
from typing import Any

import pytest

from tests.local.driver import Local

pytestmark = pytest.mark.mount

Sides = tuple[Path, Path]


def as_the_masters_know(cluster: Local, path: Path) -> dict[str, Any]:
    """What a client is told that has never seen the file."""
    name = "/" + "/".join(path.parts[-2:])
    done = cluster.dfs("stat", "--json", "--config", cluster.root / "client.toml", name)
    assert done.returncode == 0, done.stderr
    [found] = json.loads(done.stdout)
    return dict(found)


def test_the_masters_learn_of_it_and_nothing_else_changes(sides: Sides, cluster: Local) -> None:
    path = sides[0] / "f"
    path.write_bytes(b"x")
    os.utime(path, ns=(1, 1))
    before = path.stat()
    known = as_the_masters_know(cluster, path)  # before they can have learned of it
    assert path.read_bytes() == b"x"
    read = path.stat()
    assert read.st_atime_ns > before.st_ctime_ns
    assert (read.st_mtime_ns, read.st_ctime_ns) == (before.st_mtime_ns, before.st_ctime_ns)
    times = {name: known[name] for name in known if "time" in name and "atime" not in name}

    def is_known() -> bool:
        now = as_the_masters_know(cluster, path)
        assert {name: now[name] for name in times} == times
        return now != known

    cluster.until(is_known)


def test_what_is_written_after_a_touch_is_newer(sides: Sides) -> None:
    """Whatever the difference between this machine's clock and the leader's."""
    stamp, path = sides[0] / "stamp", sides[0] / "f"
    stamp.touch()
    for _ in range(300):
        os.utime(stamp)
        path.write_bytes(b"x")
        assert path.stat().st_mtime_ns > stamp.stat().st_mtime_ns
        os.utime(stamp)
        assert stamp.stat().st_mtime_ns > path.stat().st_mtime_ns
