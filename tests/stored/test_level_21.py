"""A cluster that the code of level 20 has made opens whole, and then writes files of changes."""

import json
import os
import shutil

import pytest

from tests.stored.cluster import facts, fill
from tests.support.lost_masters import go_on, kill_masters, wipe
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by="master/backup/test_changes.py"),
    pytest.mark.timeout(600),
]
AT_LEVEL_20 = "45c6e238"
LIMITS = "\n[limits]\nsnapshot_interval_s = 5\ndump_delay_max_s = 3000\n"


def test_it_opens_whole_and_comes_back_from_a_file_of_changes(cluster, tmp_path):
    mount, cluster.source = cluster.mount, source_of(AT_LEVEL_20, tmp_path / "earlier")
    cluster.ok("up", "--mount", mount)
    assert cluster.json("status")["leader"]["level"] == 20
    fill(mount / "old")
    for number in range(3200):  # their dump is continued for twelve intervals
        (mount / f"small-{number}").write_bytes(os.urandom(15_000))
    cluster.run("sync", mount)
    before = facts(mount / "old")
    cluster.run("meta", "dump", tmp_path / "old.dump")
    cluster.ok("down")

    cluster.source = None
    assert cluster.json("meta", "check", tmp_path / "old.dump")["file_bytes"] > 4 << 20
    config = cluster.root / "master-1.toml"
    config.write_text(config.read_text() + LIMITS)
    cluster.ok("up", "--mount", mount)
    assert facts(mount / "old") == before

    def newest():
        [master] = (one for one in cluster.json("meta", "dumps") if one["master"] == 1)
        regular = [one for one in master["dumps"] if one["name"].startswith("snapshot-")]
        return regular[-1] if regular else {}

    cluster.until(lambda: newest().get("last_changes"))  # the first dump at this level
    first = newest()["name"]
    (mount / "new").write_bytes(data := os.urandom(1 << 20))
    (mount / "small-0").unlink()
    cluster.run("sync", mount)
    for _ in range(2):  # the first may have been begun before these changes
        seen = newest()["last_changes"]
        cluster.until(lambda seen=seen: newest()["last_changes"] != seen)
    last = newest()
    assert last["name"] == first
    assert last["changes_bytes"] < last["total_bytes"] / 50
    assert first.removesuffix("dump") + "0000" in cluster.run("meta", "dumps")

    kill_masters(cluster)
    copies = shutil.copytree(cluster.root / "master-1/snapshots", tmp_path / "copies")
    wipe(cluster, 1, 2, 3)
    checked = cluster.dfs("meta", "check", copies / last["last_changes"], "--json")
    assert json.loads(checked.stdout)["changes"]["files"] >= 3
    loaded = cluster.dfs("meta", "load", copies / first, "--config", config, "-y")
    assert loaded.returncode == 0, loaded.stderr
    assert go_on(cluster, 2, 3)["missing_chunks"] == 0
    assert (mount / "new").read_bytes() == data
    assert not (mount / "small-0").exists()
    assert facts(mount / "old") == before
    cluster.run("fsck", "--deep")
