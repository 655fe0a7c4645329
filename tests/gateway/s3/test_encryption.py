"""Objects that are encrypted: with the client's key, or the cluster's."""

import hashlib

import pytest

from tests.gateway.s3.conftest import Client, Site, refused
from tests.support.s3_payloads import DATA, MIB, WAYS, customer, part, to_read

pytestmark = pytest.mark.mount


NAMELESS = {"ServerSideEncryption": "aws:kms"}


@pytest.mark.parametrize("way", ["ours", "named", "customer"])
def test_the_mount_has_no_plain_byte(site: Site, alice: Client, bucket: str, way: str) -> None:
    told = alice.put_object(Bucket=bucket, Key="k", Body=DATA, **WAYS[way])
    assert (told["ETag"] == f'"{hashlib.md5(DATA).hexdigest()}"') == (way == "ours")
    file = site.mount / "s3" / bucket / "k"
    written = file.read_bytes()
    assert len(written) == len(DATA)
    assert DATA[:16] not in written
    other = site.client("alice", gateway=1)
    read = other.get_object(Bucket=bucket, Key="k", Range="bytes=1001-70003", **to_read(way))
    assert read["Body"].read() == DATA[1001:70004]
    file.unlink()
    file.write_bytes(b"by hand")  # is what everybody sees from now on
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == b"by hand"


def test_another_key_opens_nothing(alice: Client, bucket: str) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=DATA, **customer("a"))
    for read in (alice.get_object, alice.head_object):
        assert refused(read, Bucket=bucket, Key="k")[0] == 400
        assert refused(read, Bucket=bucket, Key="k", **customer("b"))[0] == 400
    assert refused(alice.get_object, Bucket=bucket, Key="k", PartNumber=2) == (400, "InvalidPart")
    alice.put_object(Bucket=bucket, Key="plain", Body=DATA)
    assert refused(alice.get_object, Bucket=bucket, Key="plain", **customer("a"))[0] == 400


@pytest.mark.parametrize("old", WAYS)
@pytest.mark.parametrize("new", WAYS)
def test_copies_from_any_way_to_any_other(alice: Client, bucket: str, old: str, new: str) -> None:
    alice.put_object(Bucket=bucket, Key="old", Body=DATA, **WAYS[old])
    source = customer("a", "CopySource") if old == "customer" else {}
    about = {"Bucket": bucket, "CopySource": f"{bucket}/old"}
    alice.copy_object(Key="new", **about, **source, **WAYS[new])
    assert alice.get_object(Bucket=bucket, Key="new", **to_read(new))["Body"].read() == DATA


@pytest.mark.parametrize("way", ["ours", "customer"])
def test_parts_are_encrypted_each_for_itself(
    site: Site, alice: Client, bucket: str, way: str
) -> None:
    """Also where one is sent again, and the object has to be put together anew."""
    begun = alice.create_multipart_upload(Bucket=bucket, Key="k", **WAYS[way])
    about = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    if way == "customer":
        assert refused(alice.upload_part, PartNumber=1, Body=b"", **about)[0] == 400
    sent, whole = [], b""
    for number, size in ((1, 5 * MIB), (2, 5 * MIB), (4, 1000)):
        data = part(number, size)
        whole += data
        for _ in range(2 if number == 2 else 1):
            told = alice.upload_part(PartNumber=number, Body=data, **about, **to_read(way))
        sent.append({"PartNumber": number, "ETag": told["ETag"]})
    alice.complete_multipart_upload(MultipartUpload={"Parts": sent}, **about, **to_read(way))
    read = alice.get_object(Bucket=bucket, Key="k", **to_read(way))["Body"].read()
    assert read == whole
    written = (site.mount / "s3" / bucket / "k").read_bytes()
    assert written[: 5 * MIB] != written[5 * MIB : 10 * MIB]
    across = alice.get_object(
        Bucket=bucket, Key="k", Range=f"bytes={5 * MIB - 3}-{5 * MIB + 4}", **to_read(way)
    )
    assert across["Body"].read() == b"\x01" * 3 + b"\x02" * 5


def test_a_bucket_encrypts_by_itself(site: Site, alice: Client, bucket: str) -> None:
    missing = 404, "ServerSideEncryptionConfigurationNotFoundError"
    assert refused(alice.get_bucket_encryption, Bucket=bucket) == missing
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    told = {"Rules": [default]}
    alice.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=told)
    assert alice.put_object(Bucket=bucket, Key="k", Body=DATA)["ServerSideEncryption"] == "AES256"
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == DATA
    assert (site.mount / "s3" / bucket / "k").read_bytes() != DATA
    alice.delete_bucket_encryption(Bucket=bucket)
    assert "ServerSideEncryption" not in alice.put_object(Bucket=bucket, Key="k", Body=DATA)


def test_a_key_of_the_clusters_needs_no_name(alice: Client, bucket: str) -> None:
    about, shown = {"Bucket": bucket, "Key": "k"}, {**NAMELESS, "SSEKMSKeyId": "aws/s3"}
    assert shown.items() <= alice.put_object(**about, Body=DATA, **NAMELESS).items()
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}
    alice.put_bucket_encryption(
        Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]}
    )
    assert shown.items() <= alice.put_object(**about, Body=DATA).items()
    assert alice.get_object(**about)["Body"].read() == DATA


def test_old_versions_stay_readable(alice: Client, bucket: str) -> None:
    alice.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    old = alice.put_object(Bucket=bucket, Key="k", Body=DATA, **WAYS["ours"])["VersionId"]
    new = alice.put_object(Bucket=bucket, Key="k", Body=b"new")["VersionId"]
    assert alice.get_object(Bucket=bucket, Key="k", VersionId=old)["Body"].read() == DATA
    alice.delete_object(Bucket=bucket, Key="k", VersionId=new)
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == DATA


def test_a_plain_upload_ends_when_its_bucket_begins_to_encrypt(alice: Client, bucket: str) -> None:
    upload = {"Bucket": bucket, "Key": "k"}
    upload["UploadId"] = alice.create_multipart_upload(**upload)["UploadId"]
    etag = alice.upload_part(**upload, PartNumber=1, Body=b"plain")["ETag"]
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    alice.put_bucket_encryption(
        Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]}
    )
    parts, invalid = {"Parts": [{"PartNumber": 1, "ETag": etag}]}, (400, "InvalidRequest")
    assert refused(alice.upload_part, **upload, PartNumber=2, Body=b"more") == invalid
    assert refused(alice.complete_multipart_upload, **upload, MultipartUpload=parts) == invalid
    alice.abort_multipart_upload(**upload)
