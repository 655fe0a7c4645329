"""A cluster of real processes that encrypts everything, and gets another key while it works."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.local.driver import Local

pytestmark = [pytest.mark.mount, pytest.mark.timeout(300)]

NEW = "ab" * 32
RPC = "\n[rpc]\nencrypt_loopback = true\nidle_probe_s = 0.5\n"


def keys(local: Local) -> list[Any]:
    done = local.dfs("key", "list", "--json", "--config", local.root / "client.toml")
    assert done.returncode == 0, done.stderr
    told: list[Any] = json.loads(done.stdout)
    return told


def connections(local: Local) -> list[Any]:
    return [one for server in keys(local) for one in server["connections"]]


def proven(local: Local) -> set[str]:
    """By all servers, and by whoever is connected to them."""
    return {one["key"] for one in connections(local)} | {one["proves"] for one in keys(local)}


def test_everything_is_encrypted_and_the_key_is_replaced_meanwhile(local: Local) -> None:
    local.ok("up", "--masters", 1, "--chunkservers", 2)
    local.ok("down")
    for path in [*local.root.rglob("*.toml")]:
        path.write_text(path.read_text() + RPC)
    local.ok("up", "--mount", local.mount)
    content = bytes(range(256)) * (3 << 12)
    (local.mount / "before").write_bytes(content)
    assert all(one["encrypted"] for one in connections(local))
    assert {"client", "chunkserver"} <= {one["role"] for one in connections(local)}

    key: Path = next(p for p in local.root.iterdir() if p.suffix == ".key")
    old = key.read_text().strip()
    (first,) = proven(local)
    key.write_text(f"{old}\n{NEW}\n")
    assert all(len(server["accepts"]) == 2 for server in keys(local))
    key.write_text(f"{NEW}\n{old}\n")
    local.until(lambda: len(proven(local)) == 1 and first not in proven(local))
    assert (local.mount / "before").read_bytes() == content
    key.write_text(f"{NEW}\n")
    (local.mount / "after").write_bytes(content)
    assert all(len(server["accepts"]) == 1 for server in keys(local))
    assert (local.mount / "after").read_bytes() == content
