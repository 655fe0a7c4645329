"""Rewriting a master's real store while it is written."""

import random

import trio

from dfs.config import Master
from dfs.runtime import WriteBatch
from dfs.runtime.real import RealEnv
from master import store_rewriting
from master.backup.opening import STATE
from master.store import META, Store
from master.store_rewriting import Rewriting
from master.tables import DENTRIES, SETTINGS
from tests.support.fake_repair import simulate


def test_the_new_file_has_all_rows_and_nothing_of_deleted_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(store_rewriting, "BATCH_BYTES", 20_000)
    env, chance, rows = RealEnv("master"), random.Random(1), {}
    config = Master(
        cluster="test", key_file="", id=1, listen="", data_dir=str(tmp_path), masters={}
    )
    path = str(tmp_path / STATE)

    def has_deleted_rows() -> bool:
        return any(b"deleted" in file.read_bytes() for file in tmp_path.iterdir())

    def change(store: Store, label: bytes) -> None:
        key = b"%05d" % chance.randrange(5000) + label
        if chance.random() < 0.3:
            store.delete(DENTRIES, key)
            rows.pop(key, None)
        else:
            store.put(DENTRIES, key, value := chance.randbytes(40))
            rows[key] = value

    async def main() -> None:
        store, flushing, changes = Store.open(env, path, config.raft), trio.Lock(), 0
        store.put(META, b"format", b"dfsR\0\x0d")  # so it has a write-ahead log
        await store.flush(env)
        for label in (b"", b"deleted") * 5000:
            change(store, label)
        await store.flush(env)
        await store.copy_to(env, str(tmp_path / "checkpoint"))
        (tmp_path / "checkpoint").unlink()
        for key in [key for key in rows if key.endswith(b"deleted")]:
            store.delete(DENTRIES, key)
            del rows[key]
        await store.flush(env)
        assert has_deleted_rows()

        async def write() -> None:
            nonlocal changes
            while True:
                changes += 1
                change(store, b"")
                with trio.CancelScope(shield=True):
                    async with flushing:
                        await store.flush(env)
                change(store, b"")
                await trio.lowlevel.checkpoint()

        async def between_flushes(call) -> None:
            async with flushing:
                call()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            rewriting = Rewriting(env, store, str(tmp_path / "new"), config, replacements=0)
            await rewriting.run(WriteBatch({META: {b"mark": b"1"}}), between_flushes)
            nursery.cancel_scope.cancel()
        await store.flush(env)
        assert changes > 10
        assert not has_deleted_rows()
        store.close()
        store = Store.open(env, path, config.raft)
        assert (dict(store.scan(DENTRIES)), store.get(META, b"mark")) == (rows, b"1")
        store.close()

    trio.run(main)


def test_the_flush_before_a_rewriting_leaves_nothing_in_memory(tmp_path):
    """What is deleted only after it was copied would stay in the new file's free pages."""

    async def scenario(cluster, writer):
        leader = cluster.leader()
        leader.tables.put(SETTINGS, b"late", b"\1")
        await leader.raft.flush_all()
        assert leader.tables.get_durable(SETTINGS, b"late") == b"\1"
        leader.tables.delete(SETTINGS, b"late")

    simulate(tmp_path, scenario, "aaa")
