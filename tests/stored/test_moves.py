"""Renames between quotas and moves of volumes, with data and processes of 0.13.0."""

import errno
import json

import pytest

from dfs.namespace.shard_inodes import shard_of
from dfs.upgrade.levels import QUOTA_RENAMES
from tests.shards.real import Sharded
from tests.stored.cluster import FACTS, HOME, SERVERS, all_facts, facts, fill, unpack, web_api
from tests.whole.earlier import source_of

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(
        covered_by=(
            "leases/test_quota_renames.py",
            "shards/test_moves_and_gateways.py",
            "test_versions.py",
        )
    ),
    pytest.mark.timeout(900),
]
RELEASE = "d2be394d"


@pytest.fixture
def cluster(tmp_path):
    made = Sharded(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")


def level(cluster, shard=0):
    return cluster.overview("--shard", shard)["leader"]["level"]


def inodes(top):
    return {path.relative_to(top): path.lstat().st_ino for path in top.rglob("*")}


def must_rename(old, new):
    before = facts(old), inodes(old)
    old.rename(new)
    assert (facts(new), inodes(new)) == before


def must_refuse(old, new):
    with pytest.raises(OSError, match=rf"Errno {errno.EXDEV}\]"):
        old.rename(new)


def must_move(cluster, volume, shard):
    top = cluster.mount / volume
    before = facts(top)
    cluster.run("volume", "move", f"/{volume}", "--shard", shard, "-y")
    assert (facts(top), shard_of(top.stat().st_ino)) == (before, shard)


def test_stored_files_are_renamed_between_quotas_and_move_with_their_link_and_comment(cluster):
    unpack(RELEASE, cluster.root)
    mount, home = cluster.mount, cluster.mount / HOME
    call = web_api(cluster.root, cluster.ok("up", *SERVERS, "--web", "--mount", mount))
    cluster.until(lambda: level(cluster) >= QUOTA_RENAMES)
    cluster.run("quota", "set", f"/{HOME}", "--bytes", "1G")
    must_refuse(mount / "d", home / "d")  # a hard link would stay behind
    for name in ("second name", "small", "clone", "link"):
        (mount / name).rename(mount / "d" / name)
    must_rename(mount / "d", home / "d")
    cluster.run("fsck")

    cluster.ok("up", "--shards", 2)
    cluster.run("volume", "create", f"/{HOME}")
    must_move(cluster, HOME, 1)
    id = str((home / "offer").stat().st_ino)
    assert [one["file"]["file_id"] for one in call("GET", "/shares")["given"]] == [id]
    assert len(call("GET", f"/files/{id}/comments")["comments"]) == 1
    stored, now = json.loads((cluster.root / FACTS).read_text()), all_facts(mount)
    assert all(now[path] == stored[path] for path in stored if path.startswith(".snapshots/"))
    cluster.run("fsck", "--deep")


def test_both_work_while_a_cluster_of_two_shards_is_upgraded(cluster, tmp_path):
    cluster.source = source_of(RELEASE, tmp_path / "earlier")
    cluster.ok("up", *SERVERS, "--shards", 2, "--mount", cluster.mount)
    cluster.run("volume", "create", "/v", "--shard", 0)
    for name in ("old", "new"):
        (cluster.mount / "v" / name).mkdir()
        cluster.run("quota", "set", f"/v/{name}", "--bytes", "1G")
    old, new = cluster.mount / "v/old/tree", cluster.mount / "v/new/tree"
    fill(old)

    for role in ("chunkserver", "master"):
        cluster.replace(role, 1, None)
    cluster.until(lambda: level(cluster) >= QUOTA_RENAMES)
    must_refuse(old, new)  # the mount is still old
    cluster.stop("mount", 1)
    cluster.until(lambda: cluster("up").returncode == 0)
    must_rename(old, new)

    assert level(cluster, shard=1) < QUOTA_RENAMES
    must_move(cluster, "v", 1)
    must_refuse(new, old)  # its masters are old now
    must_move(cluster, "v", 0)
    must_rename(new, old)
    cluster.run("fsck", "--deep")
