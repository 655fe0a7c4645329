"""Rewinding to a snapshot that 0.13.0 has stored, while its processes are replaced."""

import shutil

import pytest

from dfs.upgrade.levels import REWIND
from tests.shards.real import Sharded
from tests.stored.cluster import SERVERS, SNAPSHOTS, facts, unpack
from tests.whole.earlier import source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(600)]
RELEASE = "d2be394d"


@pytest.fixture
def cluster(tmp_path):
    made = Sharded(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


def rewound_facts(top):
    """Without the gateways' records, and the times and links of folders."""
    found = {path: one for path, one in facts(top).items() if not path.startswith(".dfs-s3")}
    folders = (one for one in found.values() if one["mode"].startswith("d"))
    for one in folders:
        del one["mtime_ns"], one["links"]
    return found


@pytest.mark.long(covered_by=("test_versions.py", "rewind/test_bad_day.py"))
def test_a_stored_snapshot_is_reached_once_the_servers_are_upgraded(cluster, tmp_path):
    unpack(RELEASE, cluster.root)
    cluster.source, mount = source_of(RELEASE, tmp_path / "earlier"), cluster.mount
    cluster.ok("up", *SERVERS, "--mount", mount)
    cluster.source, command = None, ("rewind", "/", "--to", SNAPSHOTS[0], "--yes")
    shutil.rmtree(mount / "d")
    (mount / "small").write_text("noise")
    assert "needs dfs 0.19.0" in cluster.attempt(*command).stderr

    for role in ("chunkserver", "master"):
        cluster.replace(role, 1, None)
    cluster.until(lambda: cluster.overview()["leader"]["level"] >= REWIND)
    with (mount / "small").open():  # the old mount cannot say that it only reads
        cluster.until(lambda: "small is open" in cluster.attempt(*command, "--dry-run").stderr)
    cluster.until(lambda: cluster.attempt(*command).returncode == 0)
    assert rewound_facts(mount) == rewound_facts(mount / ".snapshots" / SNAPSHOTS[0])
    schedules = cluster.json("snapshot", "schedule")
    assert [one["every_s"] for one in schedules] == [86_400]
    cluster.run("fsck", "--deep")
