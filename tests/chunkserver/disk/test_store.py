"""Data directories, health and space, opening many files, what a start finds."""

import errno
import json
import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from chunkserver.disk.chunk_queues import Turn
from chunkserver.disk.format import DATA_OFFSET, SLOT_BYTES, SLOTS
from chunkserver.disk.store import Store
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime.real import RealEnv
from tests.chunkserver.disk.stores import get, put, store_on
from tests.conftest import ExpectedLogs
from tests.simulation.mutants.directed_runs import check_found


async def _refused(store: Store) -> str:
    with pytest.raises(Failure) as caught:
        await store.start()
    assert caught.value.code is Code.CONFIG
    return caught.value.message


def test_directory_of_another_server_is_refused(tmp_path: Path) -> None:
    async def main() -> None:
        await store_on(RealEnv("one"), tmp_path).start()
        (tmp_path / "lock").unlink()
        text = await _refused(store_on(RealEnv("two"), tmp_path, number=2))
        assert "belongs to chunkserver 1 of cluster 'testing'" in text

    trio.run(main)


def test_directory_in_use_is_refused(tmp_path: Path) -> None:
    async def main() -> None:
        first = RealEnv("one")
        await store_on(first, tmp_path).start()
        assert "in use" in await _refused(store_on(RealEnv("two"), tmp_path))
        first.disk.unlock_all()
        await store_on(RealEnv("three"), tmp_path).start()

    trio.run(main)


@pytest.mark.parametrize(
    ("name", "content", "words"),
    [
        ("notes.txt", "mine", "holds 'notes.txt' but no identity.json"),
        ("identity.json", "{", "cannot be read"),
        ("identity.json", "[1]", "cannot be read"),
        ("identity.json", '{"magic":"x","format":1,"cluster":"c","server":1}', "not a chunkserver"),
    ],
)
def test_foreign_directory_is_refused(tmp_path: Path, name: str, content: str, words: str) -> None:
    (tmp_path / name).write_text(content)
    assert words in trio.run(_refused, store_on(RealEnv("one"), tmp_path))


def test_newer_directory_format_is_refused(tmp_path: Path) -> None:
    env = RealEnv("one")
    trio.run(store_on(env, tmp_path).start)
    env.disk.unlock_all()
    identity = json.loads((tmp_path / "identity.json").read_text())
    (tmp_path / "identity.json").write_text(json.dumps(identity | {"format": 2}))
    assert "format 2" in trio.run(_refused, store_on(env, tmp_path))


def test_unfinished_new_file_is_no_replica_and_is_made_anew(tmp_path: Path) -> None:
    async def main() -> None:
        env = RealEnv("one")
        await store_on(env, tmp_path).start()
        directory = tmp_path / "replicas" / "0"
        directory.mkdir()
        (directory / f"{5:016x}").touch()
        env.disk.unlock_all()
        store = store_on(env, tmp_path)
        await store.start()
        assert not store.has(5)
        await put(store, 5, 0, b"data")
        assert await get(store, 5, 0, 9) == b"data"

    trio.run(main)


def test_unreadable_file_is_set_aside_and_kept(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("has no valid header|set aside")

    async def main() -> None:
        env = RealEnv("one")
        await store_on(env, tmp_path).start()
        directory = tmp_path / "replicas" / "0"
        directory.mkdir()
        rubbish = os.urandom(DATA_OFFSET + 100)
        (directory / f"{5:016x}").write_bytes(rubbish)
        env.disk.unlock_all()
        store = store_on(env, tmp_path)
        await store.start()
        assert not store.has(5)
        await put(store, 5, 0, b"data")
        kept = tmp_path / "quarantine" / f"{5:016x}.0"
        assert kept.exists()
        assert kept.read_bytes() == rubbish

    trio.run(main)


@pytest.mark.parametrize(("damaged", "sound"), [(4, 0), (4, 36), (30, 10)])
def test_a_disk_with_many_unreadable_headers_is_left_as_it_is(
    tmp_path: Path, damaged: int, sound: int
) -> None:
    """Whatever has happened to it, emptying it makes it worse."""

    async def fill(env: RealEnv) -> None:
        store = store_on(env, tmp_path)
        await store.start()
        for handle in range(damaged + sound):
            await put(store, handle, 0, b"data")
        await store.stop()

    env = RealEnv("one")
    trio.run(fill, env)
    env.disk.unlock_all()
    paths = sorted((tmp_path / "replicas" / "0").iterdir())
    for path in paths[:damaged]:
        with path.open("r+b") as file:
            file.write(os.urandom(SLOTS * SLOT_BYTES))
    told = f"{damaged} of {damaged + sound} replicas have no valid header"
    with pytest.raises(Failure, match=told) as caught:
        trio.run(store_on(env, tmp_path).start)
    assert caught.value.code is Code.DISK
    assert sorted((tmp_path / "replicas" / "0").iterdir()) == paths


# -- turns


def test_turns_come_in_order_and_survive_those_who_give_up() -> None:
    store = store_on(RealEnv("one"), "/nowhere")
    order: list[str] = []

    async def take(name: str, turn: Turn) -> None:
        await turn.wait()
        order.append(name)
        turn.leave()

    async def main() -> None:
        turns = {name: store.turns.enter(1) for name in "abcd"}
        turns["b"].leave()
        async with trio.open_nursery() as nursery:
            for name in "dca":
                nursery.start_soon(take, name, turns[name])
        assert order == ["a", "c", "d"]
        assert not store.turns.busy(1)

    trio.run(main)


# -- a real small file system


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """An ext4 of 16 MiB, mounted by loop device; skipped where that cannot be done."""
    image, mountpoint = tmp_path / "image", tmp_path / "mounted"
    mountpoint.mkdir()
    with image.open("wb") as file:
        file.truncate(16 << 20)
    run = partial(subprocess.run, capture_output=True, check=False)
    made = run(["mkfs.ext4", "-q", "-m", "0", str(image)]).returncode == 0
    if not made or run(["mount", "-o", "loop", str(image), str(mountpoint)]).returncode != 0:
        pytest.skip("needs root and loop devices")
    yield mountpoint
    run(["umount", "--lazy", str(mountpoint)])  # lazy: also when the test failed half-way


def test_work_on_several_replicas_skips_busy_and_failing_ones(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("vanished")

    async def main() -> None:
        store = store_on(RealEnv("one"), tmp_path, max_open_replicas=4)
        await store.start()
        for handle in range(1, 9):
            await put(store, handle, 0, b"%d" % handle)
        os.unlink(store.find(1).directory.replica_path(1))
        async with store.turns.enter(2):
            await store.open_together([1, 2, 3, 4, 99])
        assert [h for h in range(1, 5) if store.find(h).replica] == [3, 4]
        with store.turns.enter_idle([1, 2, 3, 3]) as idle:
            await store.delete_together(idle)
        assert [r.handle for r in store.reports()] == [1, 4, 5, 6, 7, 8]
        assert bytes(await get(store, 4, 0, 1)) == b"4"
        with pytest.raises(Failure, match="vanished"):
            await get(store, 1, 0, 1)

    trio.run(main)
    assert len(list(tmp_path.glob("replicas/*/*"))) == 5


async def _fill_up(store: Store) -> None:
    for i in range(1 << 20):
        await put(store, i // 64, i % 64 * BLOCK_BYTES, b"d" * BLOCK_BYTES)


def test_full_file_system_is_enospc_and_recovers(small_disk: Path) -> None:
    async def main() -> None:
        env = RealEnv("one")
        store = store_on(env, small_disk, reserve_bytes=0)
        await store.start()
        with pytest.raises(Failure) as caught:
            await _fill_up(store)
        whole = sum(r.length_bytes for r in store.reports()) // BLOCK_BYTES
        assert (caught.value.code, caught.value.errno) == (Code.DISK, errno.ENOSPC)
        assert whole > 100
        for i in range(whole):
            await get(store, i // 64, i % 64 * BLOCK_BYTES, BLOCK_BYTES)
        assert store.disk_reports()[0].healthy
        turn = store.turns.enter(0)
        await store.delete(0)
        turn.leave()
        for i in range(32):
            await put(store, 99, i * BLOCK_BYTES, b"e" * BLOCK_BYTES)
        await store.stop()
        env.disk.unlock_all()

    trio.run(main)


def test_a_damaged_block_is_quarantined_before_it_is_repaired(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")
    data = b"x" * BLOCK_BYTES

    async def main() -> None:
        store = store_on(RealEnv("one"), tmp_path)
        await store.start()
        await put(store, 5, 0, data)
        await store.syncs.sync(5, clean=True)
        path = tmp_path / "replicas" / "0" / f"{5:016x}"
        with path.open("r+b") as file:
            os.pwrite(file.fileno(), b"rot", DATA_OFFSET)
        await store.verify_blocks(store.find(5), blocks=0b1)
        await store.overwrite(store.find(5), 0, memoryview(data), piece_checksums(data, 0))
        assert await get(store, 5, 0, BLOCK_BYTES) == data

    trio.run(main)
    assert b"rot" + data[3:] in [path.read_bytes() for path in tmp_path.glob("quarantine/*")]


def test_a_replica_that_is_deleted_from_a_failed_disk_is_closed(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """An open file would keep the operator from unmounting that disk."""
    expected_logs("Input/output error")

    async def main() -> None:
        store = store_on(RealEnv("one"), tmp_path)
        await store.start()
        await put(store, 5, 0, b"data")
        store.directories[0].failure(OSError(errno.EIO, os.strerror(errno.EIO)))
        assert store.open_count == 1
        await store.delete(5)
        assert store.open_count == 0

    trio.run(main)


@pytest.mark.long
def test_a_mutant_is_found(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    check_found("throw_damage_away", globals(), tmp_path, expected_logs)
