"""A cluster of f1cdf44 with three masters, of which the last one lacks all files, is converted."""

import json
from collections.abc import Iterator
from pathlib import Path

import msgpack
import pytest

from dfs.migrate.rows import OLD_TABLES
from dfs.runtime import WriteBatch
from dfs.runtime.real import RealEnv
from tests.local.driver import Local
from tests.stored.cluster import FACTS, facts, unpack
from tests.support.stored_files import files

pytestmark = pytest.mark.mount

MASTERS = 3
SERVERS = ("--masters", MASTERS, "--chunkservers", 1)
DELETED = "chunkserver-1/replicas/0/0000000000000005"  # its file was gone before the upgrade


@pytest.fixture
def local(tmp_path: Path) -> Iterator[Local]:
    made = Local(tmp_path)
    unpack("f1cdf44-masters", made.root)
    for id in range(1, MASTERS + 1):
        move_masters(made.root / f"master-{id}" / "state.mdb", made.base_port)
    yield made
    made("down", "--purge", "--yes")


def move_masters(path: Path, base_port: int) -> None:
    """The masters know each other by the addresses that they had when the data was made."""
    tables = (*OLD_TABLES, "journal", "raft", "members")
    store = RealEnv("test").disk.open_key_value(str(path), tables, 1 << 30)
    batch = WriteBatch()
    for at, (key, value) in enumerate(store.scan("members")):
        _, *rest = msgpack.unpackb(value)
        batch.put("members", key, msgpack.packb([f"127.0.0.1:{base_port + at}", *rest]))
    store.write(batch)
    store.close()


def states(local: Local) -> set[tuple[int, str]]:
    """The applied index and the digest of each master's state."""
    config = ("--config", local.root / "client.toml")
    found = json.loads(local.dfs(*config, "status", "--digest", "--json").stdout)
    answers = [master["status"] for master in found["masters"]]
    return {(answer["applied_index"], answer["state_digest"]) for answer in answers}


def test_a_cluster_is_converted_used_and_brought_back(local: Local) -> None:
    before = files(local.root)
    refused = local("up", *SERVERS)
    assert f"`dfs upgrade {local.root}`" in refused.stderr
    assert local.dfs("upgrade", local.root).returncode == 0
    local.ok("up", *SERVERS, "--mount", local.mount)
    expected = json.loads((local.root / FACTS).read_text())
    assert facts(local.mount) == expected
    local.until(lambda: len(states(local)) == 1)
    checked = local.dfs("--config", local.root / "client.toml", "fsck", "--deep")
    assert checked.returncode == 0, checked.stdout + checked.stderr

    local.ok("down")
    back = local.dfs("upgrade", "--undo", "--yes", local.root)
    assert back.returncode == 0, back.stderr
    after = files(local.root)
    assert {name: after.get(name) for name in before if name != DELETED} == {
        name: content for name, content in before.items() if name != DELETED
    }
