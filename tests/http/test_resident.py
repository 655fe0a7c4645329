"""The budget's estimates are large enough: real gateways under floods, measured by the kernel."""

import json
import re
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from dfs.net.rpc.tls_contexts import _make_certificate
from tests.local.driver import Local
from tests.log_lines import following, line_with
from tests.support.http_heads import MIB, head
from tests.support.web_script import Script
from tests.waiting import pause

pytestmark = [
    pytest.mark.mount,
    pytest.mark.long(covered_by="test_memory.py"),
    pytest.mark.usefixtures("new_interpreters"),
]

BUDGET = 64 * MIB
CACHES = 48 * MIB  # as configured below, and what the allocator keeps
SETTINGS = f"""
[gateway]
memory_bytes = {BUDGET}
[limits]
cache_bytes = {8 * MIB}
dirty_bytes = {8 * MIB}
"""
CONNECTIONS = 300


@contextmanager
def gateway(local: Local, kind: str) -> Iterator[tuple[int, int]]:
    """One that serves HTTPS. Yields its pid and its port."""
    both, config, log = (local.root / name for name in ("both.pem", "small.toml", "flood.log"))
    both.write_bytes(_make_certificate()[1])
    plain = (local.root / "client.toml").read_text()
    config.write_text(re.split(r"^\[", plain, flags=re.MULTILINE)[0] + SETTINGS)
    command = [sys.executable, "-m", "dfs.cli.main", kind, "run", "--listen", "127.0.0.1:0"]
    command += [f"--config={config}", f"--tls-cert={both}", f"--tls-key={both}"]
    with log.open("w") as output, subprocess.Popen(command, stderr=output) as process:
        try:
            with following(log) as lines:
                yield process.pid, int(line_with("serving https", lines).rpartition(":")[2])
            assert "Traceback" not in log.read_text()
        finally:
            process.kill()


def memory_of(pid: int, field: str) -> int:
    return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) << 10


def growth(local: Local, kind: str, data: bytes) -> int:
    """By how much a new gateway grows at most while many connections send that and read nothing."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with gateway(local, kind) as (pid, port), ExitStack() as stack:
        before = memory_of(pid, "VmRSS")
        for _ in range(CONNECTIONS):
            with suppress(OSError):
                plain = stack.enter_context(socket.socket())
                plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                plain.settimeout(10)
                plain.connect(("127.0.0.1", port))
                stack.enter_context(context.wrap_socket(plain)).sendall(data)
        pause(3)
        return memory_of(pid, "VmHWM") - before


@pytest.mark.timeout(900)
def test_no_flood_takes_more_than_the_budget(tmp_path: Path) -> None:
    local = Local(tmp_path)
    try:
        told = local.ok("up", "--web", "--masters", 1, "--mount", local.mount)
        url, token = re.findall(r"^export DFS_WEB_(?:URL|TOKEN)=(\S+)$", told, re.MULTILINE)
        own = {"Authorization": f"Bearer {token}"}
        script = Script(url.removeprefix("http://"), own)
        folder = script.ask("GET", "me")[1]["home_folder_id"]
        path = script.ask("GET", f"files/{folder}")[1]["path"]
        assert script.ask("PUT", f"content{path}/large", bytes(20 * MIB))[0] == 201
        for number in range(3000):
            (local.mount / path[1:] / f"{number:0200}").touch()
        (local.mount / "box").mkdir()
        added = local.dfs("s3", "bucket", "add", "/box", f"--config={local.root}/client.toml")
        assert added.returncode == 0, added.stderr
        order = json.dumps({"do": "size", "files": ["1" * 390] * 10_000}).encode()
        document = b"<Delete>" + b"".join(b"<a%x/>" % number for number in range(150_000))
        many = {f"x{number:x}": "" for number in range(3500)}
        floods = {
            "bodies": ("web", head("POST", "/api/v1/tokens", own, len(order) + 1) + order),
            "uploads": ("web", head("PUT", f"/api/v1/content{path}/a", own, 9 * MIB) + order),
            "downloads": ("web", head("GET", f"/api/v1/content{path}/large", own)),
            "zips": ("web", head("GET", f"/api/v1/content{path}", own)),
            "listings": (
                "web",
                head("GET", f"/api/v1/files/{folder}/children?limit=5000", own) * 9,
            ),
            "heads": ("s3", head("POST", "/box?delete", many, 10)),
            "documents": ("s3", head("POST", "/box?delete", {}, len(document) + 1) + document),
        }
        grown = {name: growth(local, *flood) // MIB for name, flood in floods.items()}
        print(grown)
        assert max(grown.values()) < (BUDGET + CACHES) // MIB, grown
    finally:
        local("down", "--force", "--purge", "--yes")
