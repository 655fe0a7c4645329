"""Erasure during and after a rolling upgrade from release 0.12.0."""

from __future__ import annotations

import json

import pytest

from tests.erasure.searching import holders
from tests.support.upgrades import has_risen, masters_agree
from tests.waiting import until
from tests.whole.earlier import Cluster, source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(900)]

RELEASE = "e21d43be"
SECRET = "zqxjksecret"


@pytest.mark.long(
    covered_by=("test_crossings.py::test_there_is_no_erasure_before_its_level", "test_rules.py")
)
def test_it_begins_at_its_level_and_waits_for_an_older_mount(tmp_path):
    cluster = Cluster(tmp_path)

    def dfs(*words: str):
        cluster.source = None
        return cluster.dfs("--config", cluster.root / "client.toml", *words)

    def pending() -> list[str]:
        places = json.loads(dfs("erasure", "old", "--json").stdout)["places"]
        return [one["place"] for one in places if one["state"] == "pending"]

    erase = "erase", f"/{SECRET}", "--id", "old", "--yes", "--now"
    try:
        cluster.source = source_of(RELEASE, tmp_path / "earlier")
        cluster.ok("up", "--chunkservers", 1, "--mount", cluster.mount)
        (cluster.mount / SECRET).write_text(SECRET * 10_000)
        (cluster.mount / "other").write_text("other")
        assert dfs("snapshot", "create", "one").returncode == 0
        assert len(list((cluster.mount / ".snapshots/one").iterdir())) == 2
        for role, id in (("master", 1), ("master", 2), ("master", 3), ("chunkserver", 1)):
            done = dfs(*erase)
            assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
            assert "until all nodes run dfs 0.13.0" in done.stderr
            cluster.replace(role, id, None)
        cluster.until(lambda: has_risen(cluster))
        assert dfs(*erase).returncode == 4
        for directory in ("", ".snapshots/one"):
            assert [path.name for path in (cluster.mount / directory).iterdir()] == ["other"]
        until(lambda: pending() == ["caches"], 300)
        cluster.replace("mount", 1, None)
        assert dfs("erasure", "old", "--wait").returncode == 0
        cluster.until(lambda: masters_agree(cluster))
        assert not [one for one in holders(SECRET.encode(), cluster.root) if ".log" not in one]
        assert dfs("fsck").returncode == 0
    finally:
        cluster.source = None
        cluster("down", "--force", "--purge", "--yes")
