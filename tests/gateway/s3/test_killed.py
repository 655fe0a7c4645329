"""A gateway that is killed while it takes uploads leaves whole objects, old or new."""

import contextlib
import threading
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from tests.gateway.s3.conftest import Client, Site, start_gateway
from tests.support.s3_payloads import MIB, part

pytestmark = pytest.mark.mount

ROUNDS = 4
SIZE = 3 * MIB


def put_until_it_dies(client: Client, bucket: str, letter: int, done: list[int]) -> None:
    """Objects that are each of one letter; `done` are those that were answered."""
    with contextlib.suppress(BotoCoreError, ClientError):
        for number in range(letter, 250, 2):
            client.put_object(Bucket=bucket, Key=f"k{letter}", Body=bytes([number]) * SIZE)
            done.append(number)


@pytest.mark.long(covered_by=("test_together.py", "test_uploads.py"))
def test_objects_are_whole_and_uploads_go_on(site: Site, alice: Client, bucket: str) -> None:
    begun = alice.create_multipart_upload(Bucket=bucket, Key="parts")
    about = {"Bucket": bucket, "Key": "parts", "UploadId": begun["UploadId"]}
    etags = {}
    for round_ in range(ROUNDS):
        gateway, endpoint = start_gateway(site.local)
        site.endpoints.append(endpoint)
        client = site.client("alice", gateway=len(site.endpoints) - 1, connect_timeout=5)
        site.endpoints.pop()
        done: list[list[int]] = [[], []]
        threads = [
            threading.Thread(target=put_until_it_dies, args=(client, bucket, n, done[n]))
            for n in range(2)
        ]
        for thread in threads:
            thread.start()
        with contextlib.suppress(BotoCoreError, ClientError):
            told = client.upload_part(PartNumber=round_ + 1, Body=part(round_, 5 * MIB), **about)
            etags[round_ + 1] = told["ETag"]
        gateway.kill()
        gateway.wait()
        for thread in threads:
            thread.join()
        for letter, answered in enumerate(done):
            _check_whole(site, alice, bucket, f"k{letter}", answered)
    for number in range(1, ROUNDS + 1):
        if number not in etags:
            body = part(number - 1, 5 * MIB)
            etags[number] = alice.upload_part(PartNumber=number, Body=body, **about)["ETag"]
    parts = [{"PartNumber": n, "ETag": etags[n]} for n in sorted(etags)]
    alice.complete_multipart_upload(**about, MultipartUpload={"Parts": parts})
    read = alice.get_object(Bucket=bucket, Key="parts")["Body"].read()
    assert read == b"".join(part(n, 5 * MIB) for n in range(ROUNDS))


def _check_whole(site: Site, alice: Client, bucket: str, key: str, answered: list[int]) -> None:
    path: Path = site.mount / "s3" / bucket / key
    if not answered and not path.exists():
        return
    data = alice.get_object(Bucket=bucket, Key=key)["Body"].read()
    assert len(data) == SIZE
    assert data == data[:1] * SIZE
    assert data[0] >= (answered or [0])[-1]  # the next one may be there, unanswered
    assert path.read_bytes() == data
