"""What programs remove or overwrite on one mount comes back by `dfs trash` and `dfs versions`."""

import json
import os
import shlex
import subprocess
from pathlib import Path

import boto3
import pytest

from master.state.trash import LEAST_NS, LEAST_REMOVED_NS
from tests.local.driver import Local
from tests.support.mounted_trash import Sides, described, dfs, until_kept
from tests.support.syscalls import READ_BY_BOB

pytestmark = pytest.mark.mount

OLD = b"the thesis\n" * 10_000
OVERWRITING = {
    "cp": "cp new cp",
    "shell": "cat new >shell",
    "editor": "cp new .editor.tmp && mv .editor.tmp editor",
    "rsync": "rsync new rsync",
}


def restore_last_version(cluster: Local, path: str) -> None:
    versions = json.loads(dfs(cluster, "versions", path, "--json"))
    (version,) = (one for one in versions if one["how"] != "snapshot")
    dfs(cluster, "versions", path, "--restore", version["id"])


def test_overwritten_files_come_back(cluster: Local, sides: Sides) -> None:
    here, there = sides
    (here / "new").write_bytes(b"a mistake")
    for name in OVERWRITING:
        (here / name).write_bytes(OLD)
    until_kept(cluster, here, LEAST_NS)
    subprocess.run(" && ".join(OVERWRITING.values()), shell=True, cwd=here, check=True)
    for name in OVERWRITING:
        assert (there / name).read_bytes() == b"a mistake"
        restore_last_version(cluster, f"/{here.name}/{name}")
        assert (here / name).read_bytes() == (there / name).read_bytes() == OLD


def make_tree(top: Path) -> None:
    """1,200 files: empty, small and large ones, with links, attributes and ACLs."""
    for number in range(1200):
        path = top / str(number // 1000) / str(number // 100) / f"file {number}"
        path.parent.mkdir(0o750, parents=True, exist_ok=True)
        path.write_bytes(b"%d " % number * (10_000 if number % 500 == 1 else number % 5))
        path.chmod(0o600 | number % 64)
        os.chown(path, 1000 + number % 3, 2000)
        os.utime(path, ns=(number, number * 10**9 + 1))
        if number % 100 == 7:
            os.setxattr(path, "user.number", b"%d" % number)
            os.setxattr(path, "system.posix_acl_access", READ_BY_BOB)
            os.link(path, top / f"link {number}")
            (path.parent / "symlink").symlink_to(path.name)


@pytest.mark.long(
    covered_by="leases/mounts/test_restore.py::test_a_random_tree_comes_back_as_it_was"
)
@pytest.mark.timeout(900)
def test_a_tree_of_many_files_comes_back_as_it_was(cluster: Local, sides: Sides) -> None:
    here, there = sides
    make_tree(here / "tree")
    before = described(here / "tree")
    until_kept(cluster, here, LEAST_REMOVED_NS)
    subprocess.run(["rm", "-rf", here / "tree"], check=True)
    assert os.listdir(there) == []
    (lost,) = json.loads(dfs(cluster, "trash", "list", f"/{here.name}", "--json"))
    dfs(cluster, "trash", "restore", lost["path"])
    assert described(there / "tree") == before


def test_an_object_that_s3_has_replaced_comes_back(cluster: Local, sides: Sides) -> None:
    exports = [line for line in cluster.ok("up", "--s3").splitlines() if line.startswith("export")]
    told = dict(word.split("=", 1) for line in exports for word in shlex.split(line)[1:])
    s3 = boto3.client(
        "s3",
        endpoint_url=told["AWS_ENDPOINT_URL"],
        aws_access_key_id=told["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=told["AWS_SECRET_ACCESS_KEY"],
        region_name="us-east-1",
    )
    s3.create_bucket(Bucket="papers")
    s3.put_object(Bucket="papers", Key="thesis", Body=OLD)
    until_kept(cluster, sides[0], LEAST_NS)
    s3.put_object(Bucket="papers", Key="thesis", Body=b"a mistake")
    restore_last_version(cluster, "/s3/papers/thesis")
    assert s3.get_object(Bucket="papers", Key="thesis")["Body"].read() == OLD

    def seen() -> object:
        got = s3.get_object(**only)
        return got["Body"].read(), got["ETag"], got["ContentType"], got["Metadata"]

    only, path = {"Bucket": "papers", "Key": "2026/01/x"}, "/s3/papers/2026/01/x"
    about = {"ContentType": "text/csv", "Metadata": {"a": "1"}, "ServerSideEncryption": "AES256"}
    s3.put_object(**only, Body=OLD, **about)
    before = seen()
    s3.delete_object(**only)
    dfs(cluster, "trash", "restore", path)
    assert seen() == before
    dfs(cluster, "snapshot", "create", "objects")
    s3.put_object(**only, Body=b"a mistake", ContentType="text/plain", Metadata={"b": "2"})
    for _ in range(2):
        dfs(cluster, "versions", path, "--restore", "@objects")
        assert seen() == before
        s3.delete_object(**only)
    assert [one["Key"] for one in s3.list_objects_v2(Bucket="papers")["Contents"]] == ["thesis"]
    dfs(cluster, "snapshot", "remove", "objects")
