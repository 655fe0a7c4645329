"""The last release without an index of headers works on a disk that has one, and the reverse."""

from __future__ import annotations

import subprocess
import sys

import pytest
import trio

from dfs.runtime.real.env import RealEnv
from tests.chunkserver.cluster import chunkserver_config
from tests.chunkserver.disk.stores import get, store_on
from tests.house import ROOT

WITHOUT_INDEX = "d2be394d"
APPEND = """
import sys, trio
from chunkserver.disk.store import Store
from dfs.chunk.checksums import piece_checksums
from dfs.config import Chunkserver
from dfs.runtime.real.env import RealEnv

async def main(cluster, path):
    config = Chunkserver(cluster=cluster, id=1, listen="here:1", data_dirs=(path,), key_file="",
                         masters=("master:1",), accept_empty_disks=True)
    store = Store(RealEnv("old"), config, "here:1")
    await store.start()
    entry = store.find(1) if store.has(1) else await store.create(1, 1, 0)
    end = entry.length_bytes
    await store.write(entry, end, memoryview(b"old"), piece_checksums(b"old", end))
    await store.stop()

trio.run(main, *sys.argv[1:])
"""


def test_an_older_release_deletes_the_index_before_it_changes_a_replica(tmp_path):
    command = ["git", "archive", WITHOUT_INDEX, "dfs", "chunkserver"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip("needs the history of this repository")
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archive.stdout, check=True)
    data = tmp_path / "data"
    index = data / "arriving/0"
    cluster = chunkserver_config(1, "here:1", (str(data),), "master:1").cluster

    async def read_and_index() -> bytes:
        env = RealEnv("new")
        store = store_on(env, data, index_after_replicas=1, stop_sync_s=300)
        await store.start()
        found = await get(store, 1, 0, 100)
        await store.stop()
        env.disk.unlock_all()
        return found

    for appends in (1, 2):
        subprocess.run([sys.executable, "-c", APPEND, cluster, data], cwd=tmp_path, check=True)
        assert not index.exists()
        assert trio.run(read_and_index) == appends * b"old"
        assert index.exists()
