"""The commands of docs/use/migrating.md work in both directions, and keep what the page says.

A local directory stands in for NFS, and MinIO for the other S3 service.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from dfs.rules.namespace import acls
from tests.gateway.s3.conftest import refused
from tests.house import ROOT
from tests.support.awkward_tree import acl_for
from tests.support.real_bucket import running

pytestmark = pytest.mark.mount

PAGE = (ROOT / "docs/use/migrating.md").read_text()
RSYNC, RCLONE_CONFIG, RCLONE, DETAILS = re.findall(r"(?ms)^```\w+\n(.*?)^```$", PAGE)
LONG_AGO_NS = 1_000_000_000_123_456_789
FAR_AHEAD_NS = 2 * LONG_AGO_NS  # as an access time, `relatime` leaves it alone
HOLE_BYTES = 4 << 20
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="the page runs rsync as root")
both_directions = pytest.mark.parametrize("direction", ["in", "out"])


class Migration:
    """Runs the steps of one of the page's scripts. A comment there names each step."""

    def __init__(self, script, *, source, target, home):
        assignments, *steps = script.split("\n# ")
        assert re.fullmatch(r"from=\S+ to=\S+", assignments)
        self.steps = dict(step.split("\n", 1) for step in steps)
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self._environment = {"PATH": path, "HOME": str(home), "from": source, "to": target}

    def run(self, step, *, exit_code=0):
        command = ["sh", "-ec", self.steps[step]]
        done = subprocess.run(command, env=self._environment, capture_output=True, text=True)
        assert done.returncode == exit_code, done.stderr
        return done.stdout + done.stderr


def with_rsync(site, source, target, *, home):
    script = RSYNC.replace("/mnt/dfs", str(site.mount))
    return Migration(script, source=f"{source}/", target=f"{target}/", home=home)


def make_old(path):
    os.utime(path, ns=(FAR_AHEAD_NS, LONG_AGO_NS), follow_symlinks=False)


def write_old_file(path, text):
    path.write_text(text)
    make_old(path)


def make_tree(top):
    (top / "team").mkdir(parents=True)
    for name in ("plan", "changed", "removed", "program"):
        (top / name).write_text(name)
    (top / "team/same").hardlink_to(top / "plan")
    (top / "dangling").symlink_to("nowhere")
    with (top / "sparse").open("wb") as file:
        file.seek(HOLE_BYTES)
        file.write(b"end")
    os.chown(top / "program", 2001, 2002)
    os.chmod(top / "program", 0o6750)
    os.setxattr(top / "plan", "user.note", b"\0\xff")
    os.setxattr(top / "plan", acls.ACCESS, acl_for(2002, 6))
    os.setxattr(top / "team", acls.DEFAULT, acl_for(2002, 7))
    for path in (top, *top.rglob("*")):
        make_old(path)


def kept_of(path):
    """What the page promises for one name."""
    if path.is_symlink():
        return path.readlink()
    stat = path.stat()
    attributes = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    contents = (stat.st_nlink, path.read_bytes()) if path.is_file() else None
    return stat.st_mode, stat.st_uid, stat.st_gid, stat.st_mtime_ns, attributes, contents


def tree_of(top):
    return {path.relative_to(top): kept_of(path) for path in top.rglob("*")}


@as_root
@both_directions
def test_rsync_copies_catches_up_and_compares(site, tmp_path, direction):
    outside, inside = tmp_path / "projects", site.mount / f"moving-{direction}"
    source, target = (outside, inside) if direction == "in" else (inside, outside)
    migration = with_rsync(site, source, target, home=tmp_path)
    make_tree(source)
    subprocess.run(["chattr", "+d", source / "plan"], check=True)

    migration.run("First copy")
    assert (target / "changed").stat().st_atime_ns != FAR_AHEAD_NS
    assert tree_of(target) == tree_of(source)
    assert (target / "sparse").stat().st_blocks * 512 < HOLE_BYTES / 2
    assert b"d" not in subprocess.check_output(["lsattr", target / "plan"]).split()[0]
    assert ".snapshots" not in os.listdir(target)

    write_old_file(source / "changed", "longer than before")
    (source / "removed").rename(source / "added")
    make_old(source)
    migration.run("Catch up")
    assert tree_of(target) == tree_of(source)
    assert migration.run("Compare") == ""

    write_old_file(target / "changed", "LONGER THAN BEFORE")
    assert migration.run("Compare").split()[1:] == ["changed"]
    migration.steps["Repair"] = migration.steps["Compare"].replace("--dry-run", "")
    migration.run("Repair")
    assert tree_of(target) == tree_of(source)


def test_rsync_fails_on_the_name_that_mounts_reserve(site, tmp_path):
    source, target = tmp_path / "projects", site.mount / "moving-reserved"
    (source / ".snapshots").mkdir(parents=True)
    for name in (".snapshots/old", "plan"):
        (source / name).write_text(name)
    migration = with_rsync(site, source, target, home=tmp_path)
    assert ".snapshots" in migration.run("First copy", exit_code=23)
    assert os.listdir(target) == ["plan"]


@pytest.fixture(scope="module")
def old_service(tmp_path_factory):
    if not shutil.which("rclone"):
        pytest.skip("rclone is not installed")
    with running(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture
def home(site, old_service, tmp_path):
    """A home directory with the page's configuration of rclone."""
    old, (key, secret) = old_service.settings, site.keys["alice"]
    values = {
        "https://old.example.org": old.endpoint,
        "OLD_REGION": old.region,
        "OLD_KEY": old.access_key,
        "OLD_SECRET": old.secret_key,
        "https://s3.example.org": site.endpoints[0],
        "DFS_KEY": key,
        "DFS_SECRET": secret,
    }
    text = RCLONE_CONFIG
    for placeholder, value in values.items():
        assert placeholder in text
        text = text.replace(placeholder, value)
    (tmp_path / ".config/rclone").mkdir(parents=True)
    (tmp_path / ".config/rclone/rclone.conf").write_text(text)
    return tmp_path


def make_bucket(client, bucket):
    client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)  # with versions
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    public["Resource"] = f"arn:aws:s3:::{bucket}/*"
    policy = {"Version": "2012-10-17", "Statement": [public]}
    client.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    for key in ("2026/Büro 1", "changed", "removed"):
        client.put_object(Bucket=bucket, Key=key, Body=b"first")
    client.put_object(Bucket=bucket, Key="empty/")
    photo = {"Bucket": bucket, "Key": "2026/Büro 1"}
    client.put_object(
        **photo, Body=b"second", ContentType="image/png", Metadata={"by": "ann"}, Tagging="a=b"
    )
    client.put_object_legal_hold(**photo, LegalHold={"Status": "ON"})
    return photo


def objects_of(client, bucket):
    keys = [entry["Key"] for entry in client.list_objects_v2(Bucket=bucket)["Contents"]]
    return {key: client.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


@both_directions
def test_rclone_copies_catches_up_and_compares(old_service, alice, home, direction):
    bucket = f"moving-{direction}"
    sides = [(f"old:{bucket}", old_service.client()), (f"dfs:{bucket}", alice)]
    (source_name, source), (target_name, target) = sides if direction == "in" else sides[::-1]
    migration = Migration(RCLONE, source=source_name, target=target_name, home=home)
    photo = make_bucket(source, bucket)
    unchanged = {photo["Key"]: b"second"}

    migration.run("First copy")
    assert objects_of(target, bucket) == unchanged | {"changed": b"first", "removed": b"first"}
    head = target.head_object(**photo)
    metadata = {name.lower(): value for name, value in head["Metadata"].items()}
    assert (head["ContentType"], metadata["by"]) == ("image/png", "ann")
    assert "ObjectLockLegalHoldStatus" not in head
    assert target.get_object_tagging(**photo)["TagSet"] == []
    assert len(target.list_object_versions(Bucket=bucket, Prefix="2026/")["Versions"]) == 1
    assert "Status" not in target.get_bucket_versioning(Bucket=bucket)
    assert refused(target.get_bucket_policy, Bucket=bucket) == (404, "NoSuchBucketPolicy")

    for key in ("changed", "added"):
        source.put_object(Bucket=bucket, Key=key, Body=b"new")
    source.delete_object(Bucket=bucket, Key="removed")
    migration.run("Catch up")
    assert objects_of(target, bucket) == unchanged | {"changed": b"new", "added": b"new"}
    migration.run("Compare")

    target.put_object(Bucket=bucket, Key="changed", Body=b"NEW")
    assert "changed" in migration.run("Compare", exit_code=1)


@as_root
def test_only_rclone_decrypts_and_only_rsync_takes_links(old_service, site, alice, bucket, home):
    secret = b"for nobody else"
    alice.put_object(Bucket=bucket, Key="secret", Body=secret, ServerSideEncryption="AES256")
    directory = site.mount / "s3" / bucket
    (directory / "link").symlink_to("secret")

    Migration(RCLONE, source=f"dfs:{bucket}", target=f"old:{bucket}", home=home).run("First copy")
    assert objects_of(old_service.client(), bucket) == {"secret": secret}

    with_rsync(site, directory, home / "copy", home=home).run("First copy")
    assert (home / "copy/secret").read_bytes() != secret
    assert (home / "copy/link").is_symlink()


def test_the_last_step_brings_tags_metadata_and_settings(old_service, site, alice, home):
    bucket, old, (key, secret) = "moving-details", old_service.client(), site.keys["alice"]
    photo, settings = make_bucket(old, bucket), old_service.settings
    Migration(RCLONE, source=f"old:{bucket}", target=f"dfs:{bucket}", home=home).run("First copy")
    later = {"ContentType": "text/html", "Metadata": {"state": "approved"}, "Expires": "2040-01-01"}
    changed = {"Bucket": bucket, "Key": "changed"}
    old.copy_object(**changed, CopySource=changed, MetadataDirective="REPLACE", **later)
    profile = "[profile {}]\nendpoint_url={}\nregion={}\naws_access_key_id={}\n"
    profile += "aws_secret_access_key={}\n"
    of_old = settings.endpoint, settings.region, settings.access_key, settings.secret_key
    (home / ".aws").mkdir()
    (home / ".aws/config").write_text(
        profile.format("old", *of_old)
        + profile.format("dfs", site.endpoints[0], "us-east-1", key, secret)
    )
    command = [sys.executable, "-c", DETAILS, bucket]
    assert subprocess.check_output(command, env={"HOME": str(home)}) == b""
    head = alice.head_object(**changed)
    assert (head["ContentType"], head["Metadata"]) == ("text/html", later["Metadata"])
    assert head["Expires"].year == 2040
    assert alice.get_object_tagging(**photo)["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert alice.get_bucket_versioning(Bucket=bucket)["Status"] == "Enabled"
    assert site.client("").get_object(**photo)["Body"].read() == b"second"
