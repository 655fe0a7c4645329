"""Buckets that keep versions."""

import os
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest

from tests.gateway.s3.conftest import USERS, Client, Site, refused

pytestmark = pytest.mark.mount


@pytest.fixture
def kept(alice: Client, bucket: str) -> str:
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return bucket


def put(client: Client, bucket: str, data: bytes, key: str = "a/k") -> str:
    version: str = client.put_object(Bucket=bucket, Key=key, Body=data)["VersionId"]
    return version


def read(client: Client, bucket: str, version: str = "", key: str = "a/k") -> bytes:
    which = {"VersionId": version} if version else {}
    data: bytes = client.get_object(Bucket=bucket, Key=key, **which)["Body"].read()
    return data


def versions(client: Client, bucket: str, **page: object) -> list[tuple[str, str, bool]]:
    answer = client.list_object_versions(Bucket=bucket, **page)
    found = answer.get("Versions", []) + answer.get("DeleteMarkers", [])
    return [(one["Key"], one["VersionId"], one["IsLatest"]) for one in found]


def test_what_was_replaced_can_be_read_and_comes_back(site: Site, alice: Client, kept: str) -> None:
    ids = [put(alice, kept, data) for data in (b"one", b"two", b"three")]
    assert [read(alice, kept, id_) for id_ in ids] == [b"one", b"two", b"three"]
    assert versions(alice, kept) == [("a/k", id_, id_ == ids[2]) for id_ in reversed(ids)]
    assert (site.mount / "s3" / kept / "a" / "k").read_bytes() == b"three"
    alice.delete_object(Bucket=kept, Key="a/k", VersionId=ids[2])
    assert read(alice, kept) == b"two"


def test_a_delete_marker_hides_and_goes(site: Site, alice: Client, kept: str) -> None:
    put(alice, kept, b"one")
    marker = alice.delete_object(Bucket=kept, Key="a/k")
    assert marker["DeleteMarker"]
    assert refused(alice.get_object, Bucket=kept, Key="a/k")[0] == 404
    assert not (site.mount / "s3" / kept / "a").exists()
    assert len(versions(alice, kept)) == 2
    alice.delete_object(Bucket=kept, Key="a/k", VersionId=marker["VersionId"])
    assert read(alice, kept) == b"one"


def test_what_is_deleted_already_cannot_be_expected_there(alice: Client, kept: str) -> None:
    put(alice, kept, b"one")
    marker = alice.delete_object(Bucket=kept, Key="a/k", IfMatch="*")["VersionId"]
    for expected in ({"IfMatch": "*"}, {"IfMatchSize": 3}):
        assert refused(alice.delete_object, Bucket=kept, Key="a/k", **expected)[0] == 412
    assert len(versions(alice, kept)) == 2
    alice.delete_object(Bucket=kept, Key="a/k", VersionId=marker)
    assert read(alice, kept) == b"one"


def test_keys_may_look_like_what_versions_are_kept_under(alice: Client, kept: str) -> None:
    keys = ["a", "a/\x01b", "\x01c"]
    ids = {key: [put(alice, kept, b"2", key)] for key in keys[1:]}
    for key in keys[1:]:
        ids[key].insert(0, put(alice, kept, b"1", key))
        alice.delete_object(Bucket=kept, Key=key)
    put(alice, kept, b"3", "a")
    put(alice, kept, b"4", "a")
    for key, known in ids.items():
        found = versions(alice, kept, Prefix=key)
        assert [id_ for _, id_, is_latest in found if not is_latest] == known
    assert [key for key, _, _ in versions(alice, kept, Prefix="a")].count("a") == 2


def test_versions_in_pages(alice: Client, kept: str) -> None:
    expected = []
    for key in ("a", "a-b", "a0"):
        ids = [put(alice, kept, b"%d" % n, key) for n in range(3)]
        expected += [(key, id_, id_ == ids[-1]) for id_ in reversed(ids)]
    for size in (1, 2, 4):
        found: list[tuple[str, str, bool]] = []
        markers: dict[str, str] = {}
        while True:
            answer = alice.list_object_versions(Bucket=kept, MaxKeys=size, **markers)
            found += [(v["Key"], v["VersionId"], v["IsLatest"]) for v in answer["Versions"]]
            if not answer["IsTruncated"]:
                break
            markers = {
                "KeyMarker": answer["NextKeyMarker"],
                "VersionIdMarker": answer["NextVersionIdMarker"],
            }
        assert found == expected


def test_all_versions_removed_at_once_are_gone(
    alice: Client, new_bucket: Callable[..., str]
) -> None:
    """Removing the current one brings back an old one, which is being removed as well."""
    bucket = new_bucket()
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in ("a", "b/c", "b/d"):
        for number in range(8):
            put(alice, bucket, b"%d" % number, key)
        alice.delete_object(Bucket=bucket, Key=key)
    found = [{"Key": key, "VersionId": id_} for key, id_, _ in versions(alice, bucket)]
    assert len(found) == 27
    told = alice.delete_objects(Bucket=bucket, Delete={"Objects": found})
    assert "Errors" not in told
    assert not versions(alice, bucket)
    alice.delete_bucket(Bucket=bucket)


def test_while_suspended_there_is_one_null_version(alice: Client, kept: str) -> None:
    first = put(alice, kept, b"one")
    alice.put_bucket_versioning(Bucket=kept, VersioningConfiguration={"Status": "Suspended"})
    for data in (b"two", b"three"):
        alice.put_object(Bucket=kept, Key="a/k", Body=data)
    assert versions(alice, kept) == [("a/k", "null", True), ("a/k", first, False)]
    assert read(alice, kept, "null") == b"three"


def test_a_locked_version_stays(site: Site, new_bucket: Callable[..., str], alice: Client) -> None:
    """Through S3, and on the mount."""
    bucket = new_bucket(ObjectLockEnabledForBucket=True)
    until = datetime.now(UTC) + timedelta(days=1)
    locked = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until}
    id_ = alice.put_object(Bucket=bucket, Key="k", Body=b"x", **locked)["VersionId"]
    about = {"Bucket": bucket, "Key": "k", "VersionId": id_}
    assert refused(alice.delete_object, **about) == (403, "AccessDenied")
    alice.put_object_legal_hold(**about, LegalHold={"Status": "ON"})
    assert refused(alice.delete_object, **about, BypassGovernanceRetention=True)[0] == 403
    file = site.mount / "s3" / bucket / "k"
    for change in (file.unlink, lambda: file.write_bytes(b"y")):
        with pytest.raises(PermissionError):
            change()
    newer = alice.put_object(Bucket=bucket, Key="k", Body=b"newer")["VersionId"]
    assert read(alice, bucket, id_, "k") == b"x"
    alice.delete_object(Bucket=bucket, Key="k", VersionId=newer)
    with pytest.raises(PermissionError):
        file.unlink()  # as the locked one is back
    alice.put_object_legal_hold(**about, LegalHold={"Status": "OFF"})
    alice.delete_object(**about, BypassGovernanceRetention=True)
    assert not versions(alice, bucket)


def test_who_may_not_write_removes_no_version(site: Site, alice: Client) -> None:
    """In a directory that was there before, the file system says who may."""
    directory = site.mount / "adopted"
    directory.mkdir(mode=0o755)
    os.chown(directory, USERS["alice"], USERS["alice"])
    site.dfs("s3", "bucket", "add", "/adopted")
    alice.put_bucket_versioning(Bucket="adopted", VersioningConfiguration={"Status": "Enabled"})
    old, new = put(alice, "adopted", b"old", "k"), put(alice, "adopted", b"new", "k")
    before = versions(alice, "adopted")
    about = {"Bucket": "adopted", "Key": "k"}
    bob = site.client("bob")
    for version in ({}, {"VersionId": old}, {"VersionId": new}):
        assert refused(bob.delete_object, **about, **version) == (403, "AccessDenied")
    assert versions(alice, "adopted") == before
    assert read(alice, "adopted", key="k") == b"new"
    site.dfs("s3", "bucket", "remove", "adopted")


def test_what_a_mount_writes_leaves_one_null_version(site: Site, alice: Client, kept: str) -> None:
    directory = site.mount / "s3" / kept
    for number in range(3):
        (directory / "new").write_bytes(b"by hand")
        (directory / "new").rename(directory / "k")
        put(alice, kept, b"%d" % number, "k")
        alice.delete_object(Bucket=kept, Key="k")
    assert [id_ for _, id_, _ in versions(alice, kept)].count("null") == 1
    alice.delete_object(Bucket=kept, Key="k", VersionId="null")
    assert "null" not in [id_ for _, id_, _ in versions(alice, kept)]


def test_old_versions_in_a_bucket_with_a_quota_stay_their_owners(
    site: Site, alice: Client, kept: str
) -> None:
    site.dfs("quota", "set", f"/s3/{kept}", "--bytes", "1M")
    old = put(alice, kept, b"old", "k")
    (site.mount / "s3" / kept / "k").chmod(0o600)
    new = put(alice, kept, b"new", "k")
    assert read(alice, kept, old, "k") == b"old"
    alice.delete_object(Bucket=kept, Key="k", VersionId=new)
    found = (site.mount / "s3" / kept / "k").stat()
    assert (found.st_uid, found.st_mode & 0o777) == (USERS["alice"], 0o600)
    assert refused(alice.put_object, Bucket=kept, Key="large", Body=bytes(2 << 20)) == (
        403,
        "QuotaExceeded",
    )


def test_a_directory_has_no_delete_marker(alice: Client, kept: str) -> None:
    old, new = put(alice, kept, b"old", "f"), put(alice, kept, b"new", "f")
    before = versions(alice, kept)
    assert "DeleteMarker" not in alice.delete_object(Bucket=kept, Key="f/")
    assert versions(alice, kept) == before
    alice.delete_object(Bucket=kept, Key="f", VersionId=new)
    assert read(alice, kept, key="f") == read(alice, kept, old, "f") == b"old"


@pytest.mark.parametrize("key", ["x" * 256, "a//b", "a/../b", "x" * 1025])
def test_what_cannot_be_there_is_deleted_without_a_marker(
    alice: Client, kept: str, key: str
) -> None:
    assert "DeleteMarker" not in alice.delete_object(Bucket=kept, Key=key)
    told = alice.delete_objects(Bucket=kept, Delete={"Objects": [{"Key": key}]})
    assert [one["Key"] for one in told["Deleted"]] == [key]
    assert not versions(alice, kept)


@pytest.mark.parametrize("keeps_versions", [False, True])
def test_only_one_deletes_what_he_knows(
    site: Site, alice: Client, new_bucket: Callable[..., str], keeps_versions: bool
) -> None:
    bucket, others = new_bucket(), site.client("alice", gateway=1)
    if keeps_versions:
        told = {"Status": "Enabled"}
        alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=told)
    etag = alice.put_object(Bucket=bucket, Key="k", Body=b"1")["ETag"]
    about = {"Bucket": bucket, "Key": "k"}
    assert refused(alice.delete_object, IfMatch='"other"', **about)[0] == 412
    alice.delete_object(IfMatch=etag, **about)
    assert refused(others.delete_object, IfMatch=etag, **about)[0] == (
        412 if keeps_versions else 404
    )
    alice.delete_object(**about)


@pytest.mark.mount
def test_a_file_that_leaves_its_key_on_a_mount_closes_the_old_versions(
    site: Site, alice: Client
) -> None:
    (directory := site.mount / "leaving").mkdir()
    directory.chmod(0o755)
    os.chown(directory, USERS["alice"], USERS["alice"])
    site.dfs("s3", "bucket", "add", "/leaving", "--name", "leaving")
    bob, old = site.client("bob"), {"Bucket": "leaving", "Key": "k"}
    for status in "Enabled", "Suspended":
        alice.put_bucket_versioning(Bucket="leaving", VersioningConfiguration={"Status": status})
        made = alice.put_object(Bucket="leaving", Key="k", Body=status.encode())
        old.setdefault("VersionId", made.get("VersionId"))
    assert bob.get_object(**old)["Body"].read() == b"Enabled"
    (directory / "k").rename(directory / "moved").chmod(0o600)
    assert refused(bob.get_object, **old)[0] == 404
    assert alice.get_object(**old)["Body"].read() == b"Enabled"
