"""The commands and the library on a cluster of real processes."""

import json

import pytest

import dfs
from dfs.rules.namespace.shard_inodes import shard_of
from tests.shards.real import Sharded
from tests.support.scenarios import content

pytestmark = [pytest.mark.mount, pytest.mark.timeout(900)]

LARGE = content(1, 300_000)


@pytest.fixture
def shards(cluster: Sharded) -> Sharded:
    """Shard 2 has no volume yet."""
    cluster.ok("up", "--shards", 3, "--masters", 1, "--chunkservers", 1)
    for shard in range(2):
        cluster.run("volume", "create", f"/v/{shard}", "--shard", shard, "--bytes", "10M")
    return cluster


def test_files_and_their_history(shards: Sharded, tmp_path):
    shards.run("volume", "create", "/v/2", "--shard", 2, "--bytes", "10M")
    with dfs.connect(shards.root / "client.toml") as fs:
        fs.mkdir("/v/1/tree")
        with fs.replace("/v/1/tree/file") as file:
            file.write(LARGE)
    shards.run("cp", "-r", "/v/1/tree", "/v/0/copy")
    assert "cross-device" in shards.refusal("mv", "/v/1/tree", "/v/2/tree")
    shards.run("cp", "-r", "/v/1/tree", "/v/2/tree")
    shards.run("rm", "-r", "/v/1/tree")
    assert shards.run("find", "/v", "--type", "f").split() == ["/v/0/copy/file", "/v/2/tree/file"]
    shards.run("snapshot", "create", "one")
    (tmp_path / "new").write_text("new")
    shards.run("put", tmp_path / "new", "/v/2/tree/file")
    shards.run("rm", "-r", "/v/0/copy")
    changed = [one["path"] for one in shards.json("snapshot", "diff", "one")]
    assert changed == ["/v/0/copy", "/v/0/copy/file", "/v/2/tree/file"]
    assert "one" in shards.run("versions", "/v/2/tree/file")
    shards.run("trash", "restore", "/v/0/copy")
    shards.run("versions", "/v/2/tree/file", "--restore", "@one")
    for path in ("/v/0/copy/file", "/v/2/tree/file", "/.snapshots/one/v/2/tree/file"):
        shards.run("get", path, tmp_path / "got")
        assert (tmp_path / "got").read_bytes() == LARGE
    assert shards.json("info", "/v/2/tree/file")[0]["chunks"][0]["problems"] == []
    assert "dfs volume remove" in shards.refusal("rm", "-r", "/v/1")

    told = shards.run("volume", "move", "/v/2", "--shard", 1)
    (old,) = (one["inode"] for one in shards.json("volume", "list") if one["old_copy"])
    assert f"dfs volume discard {old}" in told
    assert "add --yes" in shards.refusal("volume", "discard", old)
    shards.run("volume", "discard", old, "--yes")
    assert not any(one["old_copy"] for one in shards.json("volume", "list"))
    assert shard_of(shards.json("stat", "/v/2/tree/file")[0]["inode"]) == 1


def test_reports_and_settings(shards: Sharded, tmp_path):
    (tmp_path / "file").write_bytes(LARGE)
    shards.run("class", "create", "archive", "--after", "1s")
    shards.run("class", "set", "-r", "archive", "/v")
    shards.run("put", tmp_path / "file", "/v/1/file")
    assert shards.json("stat", "/v/1/file")[0]["class"] == "archive"
    shards.run("class", "apply", "/v")
    assert shards.json("stat", "/v/1/file")[0]["packed_chunks"] == 1
    used = shards.json("usage")
    assert used["volumes"][0]["path"] == "/v/1"
    live = [one["disks"]["parts"]["live"] for one in (used, *used["shards"])]
    assert live[0] == sum(live[1:]) > 0
    assert used["disks"]["total_bytes"] == used["shards"][0]["disks"]["total_bytes"]  # one disk
    assert [one["path"] for one in shards.json("quota", "list")] == ["/v/0", "/v/1"]
    assert json.loads(shards.run("top", "--json", "--interval", 0.2))["problems"] == {}
    status = shards.json("status")
    assert [one["shard"] for one in status["shards"]] == [0, 1, 2]
    assert shards.json("status", "--shard", 2)["leader"]["shard"]["number"] == 2
    assert len(shards.json("node", "list", "--shard", 2)) == 1
    assert "there is no shard 9" in shards.refusal("node", "list", "--shard", 9)

    config = tmp_path / "tenant.toml"
    shards.run("credential", "create", "tenant", "--volume", "/v/1", "--client-config", config)
    shards.run(
        "credential", "create", "watch", "--role", "monitor", "--client-config", tmp_path / "w"
    )
    assert shards.dfs("--config", tmp_path / "w", "status").stdout.count(" safe ") == 3
    shards.run("meta", "dump", tmp_path / "dump", "--shard", 1)
    assert "shard 1" in shards.dfs("meta", "check", tmp_path / "dump").stdout
    shards.run("meta", "dump", tmp_path / "all")
    dumps = [tmp_path / name for name in ("all", "all.shard-1", "all.shard-2")]
    checked = (shards.dfs("meta", "check", "--json", one).stdout for one in dumps)
    assert [json.loads(one)["shard"] for one in checked] == [0, 1, 2]
    assert "run it for each, with --shard" in shards.refusal("meta", "dump", "-")
    assert {one["shard"] for one in shards.json("scrub", "start")} == {0, 1, 2}
    for only_shard_0 in ("node list --json", "meta recovered"):
        assert shards.attempt(*only_shard_0.split()).returncode == 4
    assert shards.json("fsck")["state"] == "sound"
    shards.run("volume", "create", "/v/loose", "--shard", 1)
    root = shards.json("stat", "/v/loose")[0]["inode"]
    shards.run("volume", "detach", "/v/loose")
    assert f"dfs volume attach {root}" in shards.attempt("fsck").stdout
    shards.run("volume", "attach", root, "/elsewhere")
    spare = shards.json("shard", "list")[2]
    shards.run("volume", "create", "/v/last", "--shard", 2)
    shards.run("volume", "detach", "/v/last")
    refused = shards.attempt("shard", "remove", 2)
    assert (refused.returncode, "add --yes" in refused.stderr) == (2, True)
    shards.run("shard", "remove", 2, "--yes")
    assert [one["shard"] for one in shards.json("shard", "list")] == [0, 1]
    assert spare["leader"] in shards.run("shard", "add", 2, *spare["masters"])
    assert spare["leader"] in shards.run("shard", "list")
    shards.run("shard", "sync")
    shards.run("status", "--check")
    shards.kill_shard(0)
    assert shards.dfs("--config", config, "ls", "/").stdout == "file\n"


@pytest.mark.long(covered_by="test_reports_and_settings")
def test_statuses_and_arrays_as_json_cover_all_shards(cluster: Sharded):
    cluster.ok("up", "--shards", 2, "--masters", 1, "--chunkservers", 1)
    (other,) = cluster.json("mirror", "status")["other_shards"]
    assert (other["shard"], other["findings"]) == (1, [])
    assert len(cluster.json("node", "list", "--shard", 0)) == 1
    with_ids = [f"{what} list --all-shards" for what in ("node", "disk", "session", "master")]
    with_ids += ["scrub status --all-shards", "scrub quarantine --all-shards"]
    for command in (*with_ids, "key list", "meta dumps"):
        assert {one["shard"] for one in cluster.json(*command.split())} == {0, 1}, command
    assert len(cluster.json("scrub", "status", "--shard", 0)) == 1
    assert len(cluster.json("scrub", "quarantine", "--clear", "--yes", "--shard", 0)) == 1
    cluster.kill_shard(1)
    done = cluster.attempt("mirror", "status", "--json", "--timeout", 10)
    assert done.returncode == 4
    assert json.loads(done.stdout)["other_shards"][0]["error"]
    done = cluster.attempt("node", "list", "--all-shards", "--json", "--timeout", 5)
    assert (done.returncode, [one["shard"] for one in json.loads(done.stdout)]) == (4, [0])
