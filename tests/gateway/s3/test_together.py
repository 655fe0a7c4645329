"""Two gateways and a mount on one bucket; and strangers who send nonsense."""

import random
import socket
import threading
from collections.abc import Callable
from functools import partial

import pytest

from tests.gateway.s3.conftest import Client, Site

pytestmark = pytest.mark.mount

ROUNDS = 24


def in_threads(*work: Callable[[], None]) -> None:
    failures: list[BaseException] = []

    def guarded(one: Callable[[], None]) -> None:
        try:
            one()
        except BaseException as error:  # noqa: BLE001 -- told below
            failures.append(error)

    threads = [threading.Thread(target=guarded, args=(one,)) for one in work]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not failures, failures


def test_there_is_always_the_old_object_or_the_new_one(site: Site, bucket: str) -> None:
    one, two = site.client("alice", gateway=0), site.client("alice", gateway=1)
    path = site.mount / "s3" / bucket / "d" / "k"
    sizes = (3, 20_000, 300_000)
    whole = {bytes([n]) * size for n in (1, 2) for size in sizes}
    one.put_object(Bucket=bucket, Key="d/k", Body=b"\x01" * 3)
    done = threading.Event()

    def write(client: Client, number: int) -> None:
        for round_ in range(ROUNDS):
            data = bytes([number]) * sizes[round_ % len(sizes)]
            client.put_object(Bucket=bucket, Key="d/k", Body=data)

    def write_both() -> None:
        try:
            in_threads(lambda: write(one, 1), lambda: write(two, 2))
        finally:
            done.set()

    def read(client: Client) -> None:
        while not done.is_set():
            assert client.get_object(Bucket=bucket, Key="d/k")["Body"].read() in whole
            assert len(client.list_objects_v2(Bucket=bucket)["Contents"]) == 1

    def read_on_mount() -> None:
        while not done.is_set():
            assert path.read_bytes() in whole

    in_threads(write_both, lambda: read(site.client("alice", gateway=1)), read_on_mount)


def test_uploads_and_removals_in_one_directory_lose_nothing(site: Site, bucket: str) -> None:
    """The directory goes with its last object, while others put more into it."""

    def work(client: Client, name: str) -> None:
        for round_ in range(ROUNDS // 2):
            key = f"shared/{name}"
            client.put_object(Bucket=bucket, Key=key, Body=b"%d" % round_)
            assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == b"%d" % round_
            client.delete_object(Bucket=bucket, Key=key)

    clients = [site.client("alice", gateway=n % 2) for n in range(3)]
    in_threads(*(partial(work, client, f"k{n}") for n, client in enumerate(clients)))
    assert not list((site.mount / "s3" / bucket).iterdir())


def exchange(site: Site, data: bytes) -> bytes:
    """Send bytes as they are; what comes back until the connection ends, or nothing comes."""
    host, port = site.endpoints[0].removeprefix("http://").split(":")
    with socket.create_connection((host, int(port)), timeout=60) as stream:
        stream.sendall(data)
        stream.shutdown(socket.SHUT_WR)
        received = b""
        while piece := stream.recv(65536):
            received += piece
    return received


def test_nonsense_is_answered_and_others_notice_nothing(
    site: Site, alice: Client, bucket: str
) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    choose = random.Random(11)
    good = b"PUT /%s/k HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc" % bucket.encode()
    for _ in range(200):
        data = bytearray(good)
        for _ in range(choose.randrange(1, 6)):
            data[choose.randrange(len(data))] = choose.randrange(256)
        answer = exchange(site, bytes(data))
        assert not answer or answer.startswith(b"HTTP/1.1 "), answer[:100]
        assert b" 500 " not in answer[:40]
    for head in (
        b"GET / HTTP/1.1\r\nX: " + b"y" * 40_000,
        b"GET /%ff%fe HTTP/1.1\r\nHost: x\r\n\r\n",
    ):
        assert exchange(site, head).startswith(b"HTTP/1.1 4")
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"


def test_bodies_that_are_not_as_promised_change_nothing(
    site: Site, alice: Client, bucket: str
) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    alice.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    head = b"PUT /%s/k HTTP/1.1\r\nHost: x\r\n" % bucket.encode()
    framed = head + b"x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER\r\n"
    framed += b"x-amz-decoded-content-length: 3\r\n"
    wrong = (
        head + b"Content-Length: 9\r\n\r\nabc",
        head + b"Content-Length: 3\r\nContent-MD5: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\nabc",
        head + b"Content-Length: 3\r\nx-amz-checksum-crc32: AAAAAA==\r\n\r\nabc",
        framed + b"Content-Length: 5\r\n\r\nzz\r\n\r\n",
        framed + b"Content-Length: 8\r\n\r\n4\r\nabc\r\n",
        framed + b"Content-Length: 13\r\n\r\n2\r\nab\r\n0\r\n\r\n",
        framed
        + b"x-amz-trailer: x-amz-checksum-crc32\r\nContent-Length: 46\r\n\r\n"
        + b"3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n\r\n",
    )
    for data in wrong:
        answer = exchange(site, data)
        assert answer.startswith(b"HTTP/1.1 4"), (data, answer[:300])
    assert alice.get_object(Bucket=bucket, Key="k")["Body"].read() == b"x"
