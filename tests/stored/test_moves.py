"""Renames between quotas and moves of volumes, with data that 0.13.0 has stored."""

import errno
import json

import pytest

from dfs.rules.namespace.shard_inodes import shard_of
from tests.stored.cluster import FACTS, HOME, SERVERS, all_facts, facts, open_archive, web_api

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
    mount, home = cluster.mount, cluster.mount / HOME
    call = web_api(
        cluster.root, open_archive(cluster, RELEASE, *SERVERS, "--web", "--mount", mount)
    )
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
