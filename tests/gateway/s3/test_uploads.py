"""Uploads in parts: any order, any size, through any gateway."""

import base64
import hashlib
import random
import zlib
from typing import Any

import pytest

from tests.gateway.s3.conftest import Client, Site, refused
from tests.support.s3_payloads import MIB, part

pytestmark = pytest.mark.mount


def send(client: Client, about: dict[str, Any], number: int, size: int) -> dict[str, Any]:
    told = client.upload_part(PartNumber=number, Body=part(number, size), **about)
    return {"PartNumber": number, "ETag": told["ETag"]}


@pytest.mark.parametrize(
    "sizes",
    [[5 * MIB, 5 * MIB, 100], [5 * MIB, 7 * MIB, 6 * MIB], [5], [6 * MIB, 5 * MIB]],
    ids=["equal", "unequal", "one", "falling"],
)
def test_parts_come_in_any_order_through_two_gateways(
    site: Site, alice: Client, bucket: str, sizes: list[int]
) -> None:
    clients = [alice, site.client("alice", gateway=1)]
    begun = alice.create_multipart_upload(Bucket=bucket, Key="a/big", Metadata={"m": "1"})
    about = {"Bucket": bucket, "Key": "a/big", "UploadId": begun["UploadId"]}
    numbers = list(range(1, len(sizes) + 1))
    random.Random(len(sizes)).shuffle(numbers)
    sent = [send(clients[n % 2], about, n, sizes[n - 1]) for n in numbers]
    listed = clients[1].list_parts(**about)["Parts"]
    assert [one["Size"] for one in listed] == sizes
    assert refused(alice.get_object, Bucket=bucket, Key="a/big")[0] == 404
    ordered = sorted(sent, key=lambda one: one["PartNumber"])
    done = clients[1].complete_multipart_upload(**about, MultipartUpload={"Parts": ordered})
    assert done["Location"] == f"{site.endpoints[1]}/{bucket}/a/big"
    whole = b"".join(part(n, size) for n, size in enumerate(sizes, 1))
    assert alice.get_object(Bucket=bucket, Key="a/big")["Body"].read() == whole
    digests = b"".join(hashlib.md5(part(n, s)).digest() for n, s in enumerate(sizes, 1))
    assert done["ETag"] == f'"{hashlib.md5(digests).hexdigest()}-{len(sizes)}"'
    head = alice.head_object(Bucket=bucket, Key="a/big", PartNumber=len(sizes))
    assert (head["ContentLength"], head["PartsCount"]) == (sizes[-1], len(sizes))
    left = [path.name for path in (site.mount / "s3" / bucket).iterdir()]
    assert left == ["a"]


def test_wrong_completions_are_refused_and_the_upload_goes_on(alice: Client, bucket: str) -> None:
    begun = alice.create_multipart_upload(Bucket=bucket, Key="k")
    about = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    one, two = send(alice, about, 1, 5 * MIB), send(alice, about, 2, 10)
    complete = alice.complete_multipart_upload
    for parts, code in (
        ([two, one], "InvalidPartOrder"),
        ([one, {**two, "ETag": '"0"'}], "InvalidPart"),
        ([one, {**two, "PartNumber": 3}], "InvalidPart"),
        ([], "MalformedXML"),
    ):
        assert refused(complete, **about, MultipartUpload={"Parts": parts}) == (400, code)
    small = send(alice, about, 1, 10)
    wanted = {"Parts": [small, two]}
    assert refused(complete, **about, MultipartUpload=wanted) == (400, "EntityTooSmall")
    complete(**about, MultipartUpload={"Parts": [two]})
    assert alice.head_object(Bucket=bucket, Key="k")["ContentLength"] == 10


def test_what_the_client_knows_of_parts_is_compared(alice: Client, bucket: str) -> None:
    begun = alice.create_multipart_upload(Bucket=bucket, Key="k", ChecksumAlgorithm="CRC32")
    about = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    one = alice.upload_part(**about, PartNumber=1, Body=b"x" * 99, ChecksumAlgorithm="CRC32")
    good = {"PartNumber": 1, "ETag": one["ETag"], "ChecksumCRC32": one["ChecksumCRC32"]}
    complete, bad = alice.complete_multipart_upload, {**good, "ChecksumCRC32": "AAAAAA=="}
    assert refused(complete, **about, MultipartUpload={"Parts": [bad]}) == (400, "InvalidPart")
    whole = {"MultipartUpload": {"Parts": [good]}}
    assert refused(complete, **about, MpuObjectSize=98, **whole) == (400, "InvalidRequest")
    complete(**about, MpuObjectSize=99, **whole)


def test_an_aborted_upload_leaves_nothing(site: Site, alice: Client, bucket: str) -> None:
    begun = alice.create_multipart_upload(Bucket=bucket, Key="k")
    about = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    send(alice, about, 1, 100)
    assert len(alice.list_multipart_uploads(Bucket=bucket)["Uploads"]) == 1
    alice.abort_multipart_upload(**about)
    assert "Uploads" not in alice.list_multipart_uploads(Bucket=bucket)
    assert refused(alice.list_parts, **about) == (404, "NoSuchUpload")
    assert not list((site.mount / "s3" / bucket).iterdir())


def test_parts_are_copied_from_objects(alice: Client, bucket: str) -> None:
    data = part(7, 5 * MIB) + b"tail"
    alice.put_object(Bucket=bucket, Key="from", Body=data)
    kind = {"ChecksumAlgorithm": "CRC32", "ChecksumType": "FULL_OBJECT"}
    begun = alice.create_multipart_upload(Bucket=bucket, Key="k", **kind)
    about = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    sent = []
    for number, chosen in ((1, f"bytes=0-{5 * MIB - 1}"), (2, f"bytes={5 * MIB}-{5 * MIB + 3}")):
        told = alice.upload_part_copy(
            **about, PartNumber=number, CopySource=f"{bucket}/from", CopySourceRange=chosen
        )
        assert told["CopyPartResult"]["ChecksumCRC32"]
        sent.append({"PartNumber": number, "ETag": told["CopyPartResult"]["ETag"]})
    done = alice.complete_multipart_upload(**about, MultipartUpload={"Parts": sent})
    assert base64.b64decode(done["ChecksumCRC32"]) == zlib.crc32(data).to_bytes(4)
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == data


def test_a_composite_checksum_may_lack_the_number_of_parts(alice: Client, bucket: str) -> None:
    at = {"Bucket": bucket, "Key": "k"}
    at["UploadId"] = alice.create_multipart_upload(**at, ChecksumAlgorithm="CRC32")["UploadId"]
    one = alice.upload_part(**at, PartNumber=1, Body=b"x", ChecksumAlgorithm="CRC32")
    part = {"PartNumber": 1, "ETag": one["ETag"], "ChecksumCRC32": one["ChecksumCRC32"]}
    whole = base64.b64encode(zlib.crc32(zlib.crc32(b"x").to_bytes(4)).to_bytes(4)).decode()
    done = alice.complete_multipart_upload(
        **at, MultipartUpload={"Parts": [part]}, ChecksumCRC32=whole
    )
    assert done["ChecksumCRC32"] == f"{whole}-1"
