"""Objects: put, read, described, copied, removed; good calls and bad ones."""

import base64
import hashlib
import urllib.error
import urllib.request
from datetime import UTC, datetime, timedelta

import pytest

from tests.gateway.s3.conftest import Client, Site, refused

pytestmark = pytest.mark.mount

MIB = 1 << 20


def body(client: Client, bucket: str, key: str, **more: object) -> bytes:
    data: bytes = client.get_object(Bucket=bucket, Key=key, **more)["Body"].read()
    return data


@pytest.mark.parametrize("size", [0, 1, 16 << 10, (16 << 10) + 1, 3 * MIB + 5])
def test_what_is_put_is_read_on_the_mount_too(
    site: Site, alice: Client, bucket: str, size: int
) -> None:
    data = bytes(range(256)) * (size // 256 + 1)
    data = data[:size]
    put = alice.put_object(Bucket=bucket, Key="deep/down/file", Body=data)
    assert put["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
    assert body(alice, bucket, "deep/down/file") == data
    assert (site.mount / "s3" / bucket / "deep" / "down" / "file").read_bytes() == data


def test_what_people_write_is_served(site: Site, alice: Client, bucket: str) -> None:
    directory = site.mount / "s3" / bucket
    (directory / "by hand.txt").write_bytes(b"hello")
    (directory / "by hand.txt").chmod(0o644)
    assert body(alice, bucket, "by hand.txt") == b"hello"
    first = alice.head_object(Bucket=bucket, Key="by hand.txt")["ETag"]
    with (directory / "by hand.txt").open("ab") as file:
        file.write(b" again")
    assert body(alice, bucket, "by hand.txt") == b"hello again"
    assert alice.head_object(Bucket=bucket, Key="by hand.txt")["ETag"] != first


def test_particulars_come_back(alice: Client, bucket: str) -> None:
    told = {
        "ContentType": "text/html",
        "CacheControl": "no-cache",
        "ContentDisposition": 'attachment; filename="x"',
        "ContentLanguage": "de",
        "Metadata": {"one": "1", "two": "zwei"},
    }
    alice.put_object(Bucket=bucket, Key="k", Body=b"x", Tagging="a=1&b=%C3%A4", **told)
    head = alice.head_object(Bucket=bucket, Key="k")
    assert {name: head[name] for name in told} == told
    tags = alice.get_object_tagging(Bucket=bucket, Key="k")["TagSet"]
    assert tags == [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "ä"}]


def test_ranges_and_conditions(alice: Client, bucket: str) -> None:
    etag = alice.put_object(Bucket=bucket, Key="k", Body=b"0123456789")["ETag"]
    assert body(alice, bucket, "k", Range="bytes=2-4") == b"234"
    assert body(alice, bucket, "k", Range="bytes=-3") == b"789"
    assert body(alice, bucket, "k", Range="bytes=7-") == b"789"
    get = alice.get_object
    assert refused(get, Bucket=bucket, Key="k", Range="bytes=10-")[0] == 416
    assert refused(get, Bucket=bucket, Key="k", IfNoneMatch=etag)[0] == 304
    assert refused(get, Bucket=bucket, Key="k", IfMatch='"other"')[0] == 412
    later = datetime.now(UTC) + timedelta(hours=1)
    assert refused(get, Bucket=bucket, Key="k", IfModifiedSince=later)[0] == 304
    assert body(alice, bucket, "k", IfUnmodifiedSince=later) == b"0123456789"


def test_the_rest_is_sent_only_of_what_the_client_has(site: Site, alice: Client) -> None:
    bucket = "test-rest"
    alice.create_bucket(Bucket=bucket, ACL="public-read")
    url, told = f"{site.endpoints[0]}/{bucket}/k", {"Range": "bytes=2-"}
    for body, status in ((b"first", 206), (b"other", 200)):
        etag = alice.put_object(Bucket=bucket, Key="k", Body=body, ACL="public-read")["ETag"]
        told.setdefault("If-Range", etag)
        with urllib.request.urlopen(urllib.request.Request(url, headers=told)) as answer:
            assert answer.status == status
            assert answer.read() == (body if status == 200 else body[2:])


def test_writers_say_what_they_expect(alice: Client, bucket: str) -> None:
    put = alice.put_object
    first = put(Bucket=bucket, Key="k", Body=b"1", IfNoneMatch="*")["ETag"]
    assert refused(put, Bucket=bucket, Key="k", Body=b"2", IfNoneMatch="*")[0] == 412
    put(Bucket=bucket, Key="k", Body=b"3", IfMatch=first)
    assert refused(put, Bucket=bucket, Key="k", Body=b"4", IfMatch=first)[0] == 412
    assert refused(put, Bucket=bucket, Key="none", Body=b"5", IfMatch=first)[0] == 404
    assert body(alice, bucket, "k") == b"3"


@pytest.mark.parametrize("kind", ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"])
def test_checksums_are_verified_kept_and_given_back(alice: Client, bucket: str, kind: str) -> None:
    put = alice.put_object(Bucket=bucket, Key="k", Body=b"x" * 99, ChecksumAlgorithm=kind)
    name = f"Checksum{kind}"
    assert alice.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")[name] == put[name]
    wrong = {name: put[name][::-1].lstrip("=") + "=" * put[name].count("=")}
    assert refused(alice.put_object, Bucket=bucket, Key="k", Body=b"y" * 99, **wrong)[0] == 400
    assert body(alice, bucket, "k") == b"x" * 99


def test_copies_share_and_keep_or_replace_what_is_told(alice: Client, bucket: str) -> None:
    data = bytes(5 * MIB)
    alice.put_object(Bucket=bucket, Key="a", Body=data, Metadata={"m": "1"})
    alice.copy_object(Bucket=bucket, Key="b/c", CopySource=f"{bucket}/a")
    assert body(alice, bucket, "b/c") == data
    assert alice.head_object(Bucket=bucket, Key="b/c")["Metadata"] == {"m": "1"}
    change = {"MetadataDirective": "REPLACE", "Metadata": {"m": "2"}}
    alice.copy_object(Bucket=bucket, Key="a", CopySource=f"{bucket}/a", **change)
    assert alice.head_object(Bucket=bucket, Key="a")["Metadata"] == {"m": "2"}
    copy = alice.copy_object
    assert refused(copy, Bucket=bucket, Key="a", CopySource=f"{bucket}/a")[0] == 400
    assert refused(copy, Bucket=bucket, Key="a", CopySource=f"{bucket}/none")[0] == 404


def test_a_copy_has_the_checksum_that_is_asked_for(alice: Client, bucket: str) -> None:
    data = b"x" * 99
    alice.put_object(Bucket=bucket, Key="a", Body=data, ChecksumAlgorithm="CRC32")
    source = {"Bucket": bucket, "CopySource": f"{bucket}/a"}
    for key in ("b", "a"):
        done = alice.copy_object(Key=key, ChecksumAlgorithm="SHA256", **source)["CopyObjectResult"]
        head = alice.head_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
        wanted = base64.b64encode(hashlib.sha256(data).digest()).decode()
        assert done["ChecksumSHA256"] == head["ChecksumSHA256"] == wanted
        assert "ChecksumCRC32" not in head
        assert body(alice, bucket, key) == data
    assert refused(alice.copy_object, Key="c", ChecksumAlgorithm="MD4", **source)[0] == 400


@pytest.mark.parametrize(
    "change", [{"StorageClass": "STANDARD"}, {"ServerSideEncryption": "AES256"}]
)
def test_a_copy_onto_itself_may_say_again_what_is_so(
    alice: Client, bucket: str, change: dict[str, str]
) -> None:
    alice.put_object(Bucket=bucket, Key="a", Body=b"x", **change)
    alice.copy_object(Bucket=bucket, Key="a", CopySource=f"{bucket}/a", **change)
    assert body(alice, bucket, "a") == b"x"


def test_a_form_is_told_where_its_object_is(site: Site, alice: Client, bucket: str) -> None:
    told = {"success_action_status": "201"}
    form = alice.generate_presigned_post(bucket, "in/${filename}", told, [told])
    lines = [f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
             for name, value in form["fields"].items()]  # fmt: skip
    head = 'Content-Disposition: form-data; name="file"; filename="a b"'
    sent = "".join([*lines, f"--b\r\n{head}\r\n\r\ndata\r\n--b--\r\n"]).encode()
    kind = {"Content-Type": "multipart/form-data; boundary=b"}
    request = urllib.request.Request(form["url"], sent, kind, method="POST")
    with urllib.request.urlopen(request) as answer:
        place = f"{site.endpoints[0]}/{bucket}/in/a%20b"
        assert answer.headers["Location"] == place
        assert f"<Location>{place}</Location>" in answer.read().decode()
    assert body(alice, bucket, "in/a b") == b"data"


def test_who_is_refused_hears_it_also_while_he_sends(site: Site, bucket: str) -> None:
    url = f"{site.endpoints[0]}/{bucket}/k"
    request = urllib.request.Request(url, bytes(32 * MIB), method="PUT")
    with pytest.raises(urllib.error.HTTPError) as caught:
        urllib.request.urlopen(request)
    with caught.value as answer:
        assert b"AccessDenied" in answer.read()


def test_directories_go_with_the_last_object_unless_people_made_them(
    site: Site, alice: Client, bucket: str
) -> None:
    top = site.mount / "s3" / bucket
    (top / "mine").mkdir()
    (top / "mine").chmod(0o777)
    for key in ("made/for/it", "mine/of/it"):
        alice.put_object(Bucket=bucket, Key=key, Body=b"")
        alice.delete_object(Bucket=bucket, Key=key)
    assert [path.name for path in top.iterdir()] == ["mine"]


def test_many_are_deleted_at_once(alice: Client, bucket: str) -> None:
    keys = [f"d{n % 3}/k{n}" for n in range(50)]
    for key in keys:
        alice.put_object(Bucket=bucket, Key=key, Body=b"")
    wanted = [{"Key": key} for key in [*keys, "never there"]]
    answer = alice.delete_objects(Bucket=bucket, Delete={"Objects": wanted})
    assert len(answer["Deleted"]) == 51
    assert "Contents" not in alice.list_objects_v2(Bucket=bucket)
    alice.delete_bucket(Bucket=bucket)


@pytest.mark.parametrize("key", ["a//b", "../x", "a/./b", "x" * 256, ".dfs-s3", "é" * 600])
def test_keys_that_are_no_paths_are_refused(alice: Client, bucket: str, key: str) -> None:
    assert refused(alice.put_object, Bucket=bucket, Key=key, Body=b"")[0] == 400
    about = {"Bucket": bucket, "Key": key}
    alice.delete_object(**about)  # as any that is not there
    for status in ("Suspended", "Enabled"):
        assert refused(alice.get_object, **about) == (404, "NoSuchKey")
        assert refused(alice.head_object, **about)[0] == 404
        alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})
    assert refused(alice.get_object, **about) == (404, "NoSuchKey")


def test_an_object_cannot_be_a_directory_as_well(alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="a", Body=b"")
    assert refused(alice.put_object, Bucket=bucket, Key="a/b", Body=b"")[0] == 400
    assert body(alice, bucket, "a") == b""
    alice.put_object(Bucket=bucket, Key="d/x", Body=b"")
    put, about = alice.put_object, {"Bucket": bucket, "Key": "d", "Body": b""}
    assert refused(put, **about, IfNoneMatch="*") == (400, "InvalidRequest")
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    assert refused(put, **about) == (400, "InvalidRequest")


def test_what_was_not_put_leaves_no_directory(site: Site, alice: Client, bucket: str) -> None:
    wrong = {"ContentMD5": "1B2M2Y8AsgTpgAmY7PhCfg=="}
    assert refused(alice.put_object, Bucket=bucket, Key="a/b/c", Body=b"x", **wrong)[0] == 400
    assert not list((site.mount / "s3" / bucket).iterdir())
    alice.put_object(Bucket=bucket, Key="a", Body=b"")


def test_buckets(site: Site, alice: Client, bucket: str) -> None:
    assert bucket in {one["Name"] for one in alice.list_buckets()["Buckets"]}
    bob = site.client("bob")
    assert bucket not in {one["Name"] for one in bob.list_buckets()["Buckets"]}
    assert refused(bob.create_bucket, Bucket=bucket) == (409, "BucketAlreadyExists")
    assert refused(alice.create_bucket, Bucket="No_Name") == (400, "InvalidBucketName")
    alice.put_object(Bucket=bucket, Key="x", Body=b"")
    assert refused(alice.delete_bucket, Bucket=bucket) == (409, "BucketNotEmpty")
    assert refused(alice.list_objects_v2, Bucket="not-there") == (404, "NoSuchBucket")
