"""Directories of replicas go when they are empty, and come back when they are needed."""

from pathlib import Path

import pytest
import trio

from chunkserver.disk import subdirectories
from chunkserver.disk.monitor import DiskMonitor
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.runtime.real import RealEnv
from tests.chunkserver.disk.stores import get, put, store_on

FIRST, SECOND, THIRD = 0x1000, 0x2000, 0x3000  # each handle has another directory


async def directories_after_probe(env: RealEnv, store: Store) -> list[str]:
    monitor = DiskMonitor(env, ChunkserverLimits(), store, lambda: None)
    (directory,) = store.directories
    await monitor._remove_empty_directories(directory)
    return env.disk.list_directory(f"{directory.path}/replicas")


def test_an_empty_directory_goes_once_it_is_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        env = RealEnv("one")
        store = store_on(env, tmp_path)
        await store.start()
        for handle in (FIRST, SECOND):
            await put(store, handle, 0, b"data")
        await store.delete(FIRST)
        assert await directories_after_probe(env, store) == ["1", "2"]
        monkeypatch.setattr(subdirectories, "IDLE_S", 0)
        assert await directories_after_probe(env, store) == ["2"]
        await put(store, FIRST + 1, 0, b"more")
        assert [await get(store, one, 0, 4) for one in (FIRST + 1, SECOND)] == [b"more", b"data"]
        await store.stop()
        env.disk.unlock_all()

        (tmp_path / "replicas/3").mkdir()  # as an earlier release has left it
        store = store_on(env, tmp_path)
        await store.start()
        assert await directories_after_probe(env, store) == ["1", "2"]

    trio.run(main)


def test_a_directory_that_another_thread_has_just_removed_is_made_again(tmp_path: Path) -> None:
    async def main() -> None:
        store = store_on(RealEnv("one"), tmp_path)
        await store.start()
        await put(store, THIRD, 0, b"data")
        await store.delete(THIRD)
        (tmp_path / "replicas/3").rmdir()
        await put(store, THIRD + 1, 0, b"more")
        assert await get(store, THIRD + 1, 0, 4) == b"more"

    trio.run(main)
