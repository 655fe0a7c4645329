"""`dfs drive` as real processes, with real folders, a real gateway and a real cluster."""

from __future__ import annotations

import json
import os
import re
import shutil
from random import Random

import pytest

from tests.drive.laptops import Laptop
from tests.local.driver import Local
from tests.waiting import until

pytestmark = pytest.mark.xdist_group("drive")


@pytest.fixture(scope="module")
def gateway(tmp_path_factory):
    local = Local(tmp_path_factory.mktemp("drive"))
    try:
        printed = local.ok("up", "--web", "--masters", 1)
        yield re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", printed, re.MULTILINE)
    finally:
        local("down", "--force", "--purge", "--yes")


def test_two_laptops_stay_the_same(gateway, tmp_path) -> None:
    one, two = (Laptop(tmp_path / name, gateway).begin(name) for name in ("one", "two"))
    large = Random(1).randbytes(10 << 20)
    (one.folder / "a").mkdir()
    (one.folder / "a" / "large").write_bytes(large)
    (one.folder / os.fsdecode(b"caf\xe9")).write_bytes(b"latin-1")
    one.ok("run", "--once")
    with one.running(), two.running():
        two.ok("status", "--wait")
        assert two.files() == {b"a/large": large, b"caf\xe9": b"latin-1"}
        (two.folder / "a").rename(two.folder / "b")
        (two.folder / "b" / "large").write_bytes(b"x" + large)
        until(lambda: (one.folder / "b").exists())
        (two.folder / "link").symlink_to("b")
        waited = two.attempt("status", "--wait", "--json")
        (status,) = json.loads(waited.stdout)
        assert (waited.returncode, [one["path"] for one in status["unsynced"]]) == (4, ["link"])
        one.ok("status", "--wait")
        assert one.files() == {b"b/large": b"x" + large, b"caf\xe9": b"latin-1"}
        shutil.rmtree(one.folder)
        assert "is gone" in one.attempt("status", "--wait").stdout
    (two.folder / "link").unlink()
    two.ok("run", "--once")
    assert len(two.files()) == 2


def test_mistakes_get_one_line(gateway, tmp_path) -> None:
    laptop = Laptop(tmp_path, gateway)

    def refused(code: int, text: str, *words) -> None:
        done = laptop.attempt(*words)
        assert (done.returncode, done.stderr.count("\n")) == (code, 1), done.stderr
        assert text in done.stderr

    refused(2, "not logged in", "add", laptop.folder)
    refused(3, "does not accept the token", "login", laptop.url, "--token", "dfs_wrong")
    laptop.begin("laptop")
    refused(2, "has no folder", "add", tmp_path / "other", "/missing")
    refused(2, "cannot be nested", "add", laptop.folder / "inner")
    refused(2, "no shared folder", "add", tmp_path / "other", "--share", "x")
    refused(2, "in no synced folder", "exclude", tmp_path / "other")
    refused(2, "waits for a confirmation", "confirm", laptop.folder)
    assert not (tmp_path / "other").exists()
