"""Ordinary programs on a real mount of three shards, while servers are killed."""

import itertools
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from hashlib import md5
from pathlib import Path

import boto3
import pytest
import urllib3

from dfs import config
from dfs.rules.namespace.shard_inodes import shard_of
from tests.across.office import Person
from tests.shards.real import Sharded
from tests.support.scenarios import content
from tests.waiting import pause
from tests.whole.earlier import source_of

pytestmark = [pytest.mark.mount, pytest.mark.timeout(2400)]

LISTING = "find . -type f -exec md5sum {} + | sort -k2; find . -printf '%y %m %p %l\\n' | sort"
CALM_S = 3.0  # between kills
LEASE_S = config.MasterLimits().lease_ttl_s


def make_tree(top: Path) -> Path:
    for number in range(120):
        path = top / f"d{number % 7}" / f"e{number % 3}" / f"f{number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content(number, (10, 5000, 70_000, 400_000)[number % 4]))
    (top / "link").symlink_to("d0")
    return top


def start(cluster: Sharded, masters: int, chunkservers: int) -> None:
    sizes = "--masters", masters, "--chunkservers", chunkservers
    cluster.ok("up", "--shards", 3, *sizes, "--mount", cluster.mount)
    for shard in range(3):
        cluster.run("volume", "create", f"/v/{shard}", "--shard", shard)


@pytest.mark.long(
    covered_by="shards/test_namespace.py::test_a_call_waits_for_the_failover_of_its_shard"
)
def test_rsync_mv_and_find_go_on_while_leaders_are_killed(cluster: Sharded, tmp_path: Path):
    source, killed = make_tree(tmp_path / "source"), []
    expected = cluster.sh(LISTING, source)
    start(cluster, masters=3, chunkservers=2)
    cluster.sh(f"rsync -a {source}/ v/0/tree")

    def work() -> None:
        for turn in itertools.count():
            here, there, third = (f"v/{(turn + step) % 3}" for step in range(3))
            cluster.sh(f"mv {here}/tree {there}/ && rsync -a --delete {there}/tree/ {third}/copy")
            assert cluster.sh("find v -path '*/tree/*' -type f | wc -l") == "120\n"
            for copy in (f"{there}/tree", f"{third}/copy"):
                assert cluster.sh(LISTING, cluster.mount / copy) == expected
            cluster.sh(f"rm -r {third}/copy/d{turn % 7}")
            if set(killed) == {0, 1, 2} and turn >= 2:
                return

    with ThreadPoolExecutor() as threads:
        working, shards = threads.submit(work), itertools.cycle(range(3))
        while not working.done():
            killed += [shard := next(shards)] * cluster.kill_leader(shard)
            cluster.ok("up")
            pause(CALM_S)
        working.result()
    assert set(killed) == {0, 1, 2}
    cluster.until(lambda: cluster.attempt("fsck").returncode == 0)


@pytest.mark.long(
    covered_by="shards/test_namespace.py::test_a_silent_shard_fails_and_holds_up_no_other"
)
def test_with_a_shard_stopped_rsync_deletes_nothing_and_other_work_goes_on(
    cluster: Sharded, tmp_path: Path
):
    source, backup = make_tree(tmp_path / "source"), tmp_path / "backup"
    start(cluster, masters=1, chunkservers=1)
    cluster.sh(f"for n in 0 1 2; do rsync -a {source}/ v/$n; done; rsync -a v/ {backup}")
    # Newer rsync opens each file again, so unsynced ones in shard 1 could be its copies (S7).
    cluster.run("sync", cluster.mount)
    expected = cluster.sh(LISTING, backup / "1")
    cluster.kill_shard(1)
    pause(LEASE_S)  # until then the mount may still show what it has cached
    with ThreadPoolExecutor() as threads:
        syncing = threads.submit(cluster.shell, f"rsync -a --delete v/ {backup}")
        cluster.sh("cp -a v/0/d1 v/2/new && mv v/2/d2 v/0/moved && rm -r v/0/d3 && sync v/0 v/2")
        assert cluster.sh("ls v") == "0\n1\n2\n"
        assert not syncing.done()
        assert "Input/output error" in syncing.result().stderr
    assert cluster.sh(LISTING, backup / "1") == expected
    assert "no leader of shard 1" in cluster.refusal("ls", "/v/1", "--timeout", 2)
    status = cluster.attempt("status")
    assert (status.returncode, "shard 1: " in status.stdout) == (3, True)
    assert cluster.attempt("fsck").returncode == 4
    cluster.ok("up")
    assert cluster.sh(LISTING, cluster.mount / "v/1") == expected


class Users:
    """Ann shares a folder with Bob, and a file by a link. The folder is a bucket with versions."""

    def __init__(self, cluster: Sharded, printed: str) -> None:
        exported = dict(re.findall(r"(\w+)='?([^'\s]+)", printed))
        self.url, self._http = exported["DFS_WEB_URL"], urllib3.PoolManager(timeout=60)
        self._cluster = cluster
        self.ann, self.bob = Person(self, "ann"), Person(self, "bob")
        self.ann.dav("MKCOL", "work")
        self.ann.dav("PUT", "work/plan", b"plan")
        folder, file = (
            self.ann.rest("GET", f"/files?path=/home/ann/{path}")["file_id"]
            for path in ("work", "work/plan")
        )
        self.ann.rest("POST", f"/files/{folder}/share", users=["bob"], permission="edit")
        self.link = self.ann.rest("POST", f"/files/{file}/share", link=True)["shares"][0]["url"]
        cluster.run("s3", "bucket", "add", "/home/ann/work")
        self.s3 = boto3.client(
            "s3",
            endpoint_url=exported["AWS_ENDPOINT_URL"],
            aws_access_key_id=exported["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=exported["AWS_SECRET_ACCESS_KEY"],
            region_name="us-east-1",
        )
        self.s3.put_bucket_versioning(Bucket="work", VersioningConfiguration={"Status": "Enabled"})
        self.versions: dict[str, bytes] = {}
        for number in range(3):
            self.put(content(number, 300_000))

    def dfs(self, *words: object, text: str) -> None:
        command = [
            sys.executable,
            "-m",
            "dfs.cli.main",
            "--config",
            self._cluster.root / "client.toml",
        ]
        subprocess.run(
            [*command, *words], input=text.encode(), cwd=self._cluster.source, check=True
        )

    def ask(self, method: str, target: str, **how):
        url = self.url + target.removeprefix(self.url)
        return self._http.request(method, url, redirect=False, **how)

    def put(self, data: bytes) -> None:
        self.versions[self.s3.put_object(Bucket="work", Key="a/key", Body=data)["VersionId"]] = data

    def check(self, text: bytes) -> None:
        self.bob.dav("PUT", "Shared with me/work/plan", text)
        assert self.ask("GET", f"{self.link}?download").data == text
        self.put(text)
        listed = self.s3.list_object_versions(Bucket="work", Prefix="a/")["Versions"]
        assert [one["VersionId"] for one in reversed(listed)] == list(self.versions)
        for id, data in self.versions.items():
            found = self.s3.get_object(Bucket="work", Key="a/key", VersionId=id)
            assert (found["Body"].read(), found["ETag"]) == (data, f'"{md5(data).hexdigest()}"')


@pytest.mark.long(
    covered_by=("test_commands.py", "test_moves_and_gateways.py", "whole/test_upgrade.py")
)
def test_a_running_cluster_of_the_previous_release_upgrades_and_moves_a_volume_to_a_second_shard(
    cluster: Sharded, tmp_path: Path
):
    earlier, source = source_of("d6973cec", tmp_path / "earlier"), make_tree(tmp_path / "source")
    expected, cluster.source = cluster.sh(LISTING, source), earlier
    users = Users(cluster, cluster.ok("up", "--mount", cluster.mount, "--web", "--s3"))
    cluster.sh(f"rsync -a {source}/ old && rsync -a old/ home/ann/tree")
    cluster.until(lambda: cluster.attempt("snapshot", "create", "of-earlier").returncode == 0)
    for role, id in itertools.product(("chunkserver", "master"), (1, 2, 3)):
        cluster.replace(role, id, None)
        cluster.sh(f"echo {role} {id} >>log && sync log")
    for gateway in ("s3", "web", "search"):
        cluster.replace(gateway, 1, None)
    cluster.stop("mount", 1)
    cluster.until(lambda: cluster("up", "--shards", 2).returncode == 0)
    cluster.run("volume", "create", "/new", "--shard", 1)
    cluster.sh("mv old new/")
    users.check(b"before the move")
    cluster.run("volume", "create", "/home/ann")
    cluster.run(
        "credential", "create", "ann", "--volume", "/home/ann", "--output", tmp_path / "ann.key"
    )
    assert "add --keys" in cluster.refusal("volume", "move", "/home/ann", "--shard", 1)
    told = cluster.run("volume", "move", "/home/ann", "--shard", 1, "--keys", tmp_path, "-y")
    users.check(b"after the move")
    (old,) = (one["inode"] for one in cluster.json("volume", "list") if one["old_copy"])
    assert f"dfs volume discard {old}" in told
    assert shard_of((cluster.mount / "home/ann/work/plan").stat().st_ino) == 1
    cluster.run("fsck")
    cluster.run("volume", "discard", old, "-y")
    users.check(b"without the old copy")
    settings = (cluster.root / "client.toml").read_text()
    (tmp_path / "ann.toml").write_text(
        re.sub("key_file.*", f'key_file = "{tmp_path}/ann.key"', settings)
    )
    assert (
        cluster.dfs("--config", tmp_path / "ann.toml", "cat", "/work/plan").stdout
        == "without the old copy"
    )
    cluster.run("snapshot", "create", "of-both")
    for tree in (
        "new/old",
        "home/ann/tree",
        ".snapshots/of-earlier/home/ann/tree",
        ".snapshots/of-both/new/old",
    ):
        assert cluster.sh(LISTING, cluster.mount / tree) == expected
    assert cluster.sh("wc -l <log") == "6\n"
    assert [one["shard"] for one in cluster.json("shard", "list")] == [0, 1]
    cluster.until(lambda: cluster.attempt("status", "--check").returncode == 0)
    cluster.run("fsck")
