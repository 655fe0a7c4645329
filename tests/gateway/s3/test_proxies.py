"""Requests that come through proxies: whose address counts."""

import json
import socket
import subprocess
import sys
from collections.abc import Sequence
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
import trio

from dfs.net.http.proxies import SIGNATURE, Arrival, Proxies
from dfs.runtime import Buffer
from tests.conftest import ExpectedLogs
from tests.gateway.s3.conftest import Client, Site
from tests.gateway.s3.inside import BUCKET, Inside, play_inside

INNER, OUTER, CLIENT, STRANGER = "10.0.0.1", "10.0.0.2", "203.0.113.9", "198.51.100.7"
PROXIES = Proxies([ip_network("10.0.0.0/24"), ip_network("2001:db8:a::/64")])


def come_from(address: str, **headers: str) -> Arrival:
    """A request on a connection from that address."""
    told = {name.replace("_", "-"): value for name, value in headers.items()}
    return PROXIES.requested(Arrival(f"{address}:5000", address), told)


@pytest.mark.parametrize(
    ("peer", "forwarded_for", "client"),
    [
        (INNER, CLIENT, CLIENT),
        (INNER, f"{CLIENT}, {OUTER}", CLIENT),
        (INNER, f"{STRANGER}, {CLIENT}, {OUTER}", CLIENT),  # the first is the client's invention
        (INNER, f"{STRANGER},{CLIENT}", CLIENT),
        (INNER, f"{OUTER}, {STRANGER}, {OUTER}", STRANGER),
        (INNER, "", INNER),  # which asks by itself
        (INNER, f"{CLIENT}:4711", CLIENT),  # as some balancers write it
        (INNER, "[2001:db8::9]:4711", "2001:db8::9"),
        (INNER, "2001:db8::9, 2001:db8:a::1", "2001:db8::9"),
        (INNER, f"::ffff:{CLIENT}", CLIENT),
        (INNER, f"{CLIENT}, unknown", "unknown"),
        (INNER, f"{CLIENT}, \u0661\u0660.0.0.2", "unknown"),
        (STRANGER, CLIENT, STRANGER),
        (STRANGER, f"{CLIENT}, {INNER}", STRANGER),
    ],
)
def test_the_client_is_whom_the_last_trusted_proxy_names(
    peer: str, forwarded_for: str, client: str
) -> None:
    assert come_from(peer, x_forwarded_for=forwarded_for).address == client


@pytest.mark.parametrize(
    ("peer", "forwarded_for", "scheme", "is_secure"),
    [
        (INNER, CLIENT, "https", True),
        (INNER, CLIENT, "http", False),
        (INNER, CLIENT, "", False),
        (INNER, CLIENT, "https, http", False),  # the first is the client's invention
        (INNER, f"{CLIENT}, {OUTER}", "https, http", True),
        (INNER, "", "https", True),
        (STRANGER, CLIENT, "https", False),
    ],
)
def test_the_scheme_is_that_by_which_the_client_came(
    peer: str, forwarded_for: str, scheme: str, is_secure: bool
) -> None:
    found = come_from(peer, x_forwarded_for=forwarded_for, x_forwarded_proto=scheme)
    assert found.is_secure == is_secure


class Received:
    """A stream on which all has come that will, a few bytes at a time."""

    is_loopback = True

    def __init__(self, data: bytes, peer: str = f"{INNER}:5000") -> None:
        self.rest, self.peer = data, peer

    def recv_nowait(self, buffer: memoryview) -> int | None:
        got = min(len(buffer), len(self.rest), 7)
        buffer[:got], self.rest = self.rest[:got], self.rest[got:]
        return got

    def send_nowait(self, buffers: Sequence[Buffer]) -> int:
        return sum(map(len, buffers))

    async def wait_writable(self) -> None: ...

    async def wait_readable(self) -> None: ...

    def close(self) -> None: ...


def binary(
    command: int, family: int, source: str, records: bytes = b"", target: str = INNER
) -> bytes:
    """Version 2 of the PROXY protocol."""
    packed = ip_address(source).packed + ip_address(target).packed + bytes(4) if source else b""
    length = len(packed + records).to_bytes(2)
    return SIGNATURE + bytes([command, family]) + length + packed + records


def record(kind: int, value: bytes) -> bytes:
    return bytes([kind]) + len(value).to_bytes(2) + value


BY_TLS = record(0x04, b"123") + record(0x20, b"\x01\0\0\0\0" + record(0x21, b"TLSv1.3"))


@pytest.mark.parametrize(
    ("greeting", "client"),
    [
        (f"PROXY TCP4 {CLIENT} {INNER} 4711 9000\r\n".encode(), CLIENT),
        (b"PROXY TCP6 2001:db8::9 ::1 4711 9000\r\n", "2001:db8::9"),
        (b"PROXY UNKNOWN\r\n", "unknown"),
        (binary(0x21, 0x11, CLIENT), CLIENT),
        (binary(0x21, 0x21, "2001:db8::9", target="::1"), "2001:db8::9"),
        (binary(0x21, 0x11, CLIENT, BY_TLS), CLIENT),
        (binary(0x21, 0x00, ""), "unknown"),
        (binary(0x20, 0x00, ""), INNER),  # which sees whether we live
    ],
)
def test_a_trusted_proxy_may_say_first_for_whom_it_asks(greeting: bytes, client: str) -> None:
    speaking = Proxies([ip_network(INNER)], speaks_first=True)
    stream = Received(greeting + b"GET")
    arrival = trio.run(speaking.greet, stream)
    assert (arrival.address, stream.rest) == (client, b"GET")
    by_tls = (True, "1.3") if BY_TLS in greeting else (False, "")
    assert (arrival.is_secure, arrival.tls_version) == by_tls
    stranger = Received(greeting, f"{STRANGER}:5000")
    assert trio.run(speaking.greet, stranger).address == STRANGER
    assert stranger.rest == greeting  # no request, as will be found


@pytest.mark.parametrize(
    "greeting",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"PROXY TCP4 1.2.3 10.0.0.1 4711 9000\r\n",
        b"PROXY TCP4 1.2.3.4\r\n",
        b"PROXY " + b"x" * 200,
        binary(0x31, 0x11, CLIENT),
        SIGNATURE + b"\x21\x11\0\x04abcd",
    ],
)
def test_what_is_no_such_greeting_is_refused(greeting: bytes) -> None:
    speaking = Proxies([ip_network(INNER)], speaks_first=True)
    with pytest.raises(ValueError, match="PROXY protocol"):
        trio.run(speaking.greet, Received(greeting))


def test_a_policy_that_judges_an_unknown_proxy_is_remarked_on_once(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("no trusted proxy is there")

    async def scene(s: Inside) -> None:
        await s.do("PUT", f"{BUCKET}/k", b"x")
        told = {"x-forwarded-for": CLIENT}
        await s.do("GET", f"{BUCKET}/k", b"", told)
        await s.set_policy({"Action": "s3:PutObject"})
        await s.do("GET", f"{BUCKET}/k", b"", told)
        elsewhere = {"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}}
        await s.set_policy({"Action": "s3:GetObject", "Condition": elsewhere})
        await s.do("GET", f"{BUCKET}/k")
        assert "trusted proxy" not in caplog.text
        for _ in range(2):
            await s.do("GET", f"{BUCKET}/k", b"", told)
        assert caplog.text.count("no trusted proxy is there") == 1
        assert "--trusted-proxy 10.1.2.3" in caplog.text

    play_inside(tmp_path, scene)


@pytest.mark.mount
@pytest.mark.parametrize("speaks_first", [False, True])
def test_a_bucket_that_is_open_to_one_address_is_closed_to_others_behind_a_proxy(
    site: Site, alice: Client, bucket: str, tmp_path: Path, speaks_first: bool
) -> None:
    alice.put_object(Bucket=bucket, Key="k", Body=b"x")
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/*",
        "Condition": {"IpAddress": {"aws:SourceIp": CLIENT}},
    }
    alice.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": statement}))
    more = ["--trusted-proxy", "127.0.0.1", *(["--proxy-protocol"] if speaks_first else [])]
    command = [sys.executable, "-m", "dfs.cli.main", "s3", "run", "--listen", "127.0.0.1:0"]
    command += ["--config", str(site.local.root / "client.toml"), *more]
    log = tmp_path / "log"
    with log.open("w") as file:
        gateway = subprocess.Popen(command, stderr=file)
    try:
        site.local.until(lambda: "serving http" in log.read_text())
        line = next(line for line in log.read_text().splitlines() if "serving http" in line)
        host, _, port = line.rpartition("//")[2].rpartition(":")

        def status(client: str) -> int:
            """As a balancer asks for its client."""
            greeting = f"PROXY TCP4 {client} 127.0.0.1 4711 {port}\r\n" if speaks_first else ""
            header = "" if speaks_first else f"X-Forwarded-For: {CLIENT}, {client}\r\n"
            head = f"GET /{bucket}/k HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{header}\r\n"
            with socket.create_connection((host, int(port))) as connection:
                connection.sendall(f"{greeting}{head}".encode())
                return int(connection.makefile("rb").readline().split()[1])

        assert status(CLIENT) == 200
        assert status(STRANGER) == 403
        site.local.until(lambda: f": {STRANGER} - GetObject" in log.read_text())
        assert f": {CLIENT} - GetObject" in log.read_text()
    finally:
        gateway.terminate()
        gateway.wait()
