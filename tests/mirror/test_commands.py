"""`dfs mirror` between two small clusters of real processes on this machine."""

import re
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.local.ports import base_port
from tests.shards.real import Sharded

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]


@pytest.fixture
def sites(tmp_path):
    """Two clusters with a link between them. Neither follows yet."""
    with ExitStack() as stack:
        made = []
        for name in "ab":
            (tmp_path / name).mkdir()
            made.append(site := Sharded(tmp_path / name))
            stack.callback(site, "down", "--force", "--purge", "--yes")
            site.ok("up", "--masters", 1, "--chunkservers", 1)
        (key := tmp_path / "link.key").touch(0o600)
        key.write_text(made[0].run("mirror", "key"))
        first = base_port()
        ends = [f"127.0.0.1:{port}" for port in (first, first + 1)]
        for site, own, other in zip(made, ends, reversed(ends), strict=True):
            command = [sys.executable, "-m", "dfs.cli.main", "--config", site.root / "client.toml"]
            command += ["mirror", "run", "--listen", own, "--peer", other, "--link-key", key]
            stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        yield made


def test_a_mirror_follows_and_takes_over_as_planned_or_by_force(sites):
    a, b = sites
    a.run("mkdir", "/early")
    b.run("mirror", "follow")
    b.until(lambda: "early" in b.attempt("ls", "/").stdout)
    assert "read-only" in b.refusal("mkdir", "/refused").lower()

    a.run("mkdir", "/last")
    a.until(lambda: a.attempt("mirror", "demote").returncode == 0)  # once it knows of the copy
    b.run("mirror", "promote")
    assert "read-only" in a.refusal("mkdir", "/refused").lower()
    b.run("mkdir", "/new")
    assert b.run("ls", "/").split() == ["early", "last", "new"]
    a.until(lambda: "new" in a.attempt("ls", "/").stdout)

    a.run("mirror", "pause")
    b.run("mkdir", "/unmirrored")
    a.run("mirror", "promote", "--force")
    assert a.run("ls", "/").split() == ["early", "last", "new"]
    assert "--set-aside" in b.refusal("mirror", "follow")
    printed = b.run("mirror", "follow", "--set-aside")
    (snapshot,) = re.findall(r"snapshot (\S+) keeps what was here", printed)
    assert "unmirrored" in b.run("ls", f"/.snapshots/{snapshot}")
