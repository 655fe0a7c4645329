"""Stores into mappings reach other mounts, and the next holder of a lock sees all changes."""

import os
from dataclasses import replace
from functools import partial

import pytest
import trio

from dfs.client.rows.idle_ownership import IDLE_S
from fuse.coherence.mappings import CLEAN_TURNS
from fuse.coherence.ranges import PAGE
from fuse.coherence.write_backs import merged
from tests.simulation.kernel.inodes import Traits
from tests.simulation.kernel.stories import CALM, DATA, NAME, in_thread, play

OUT_OF_REACH = replace(CALM, is_within_reach=False)


async def opened(*kernels):
    return [await kernel.open(NAME, os.O_RDWR) for kernel in kernels]


def client_of(kernel):
    return kernel.cache._backend


async def at_once(*work):
    """Each is a kernel, and what a thread of it does."""
    async with trio.open_nursery() as nursery:
        for kernel, one in work:
            nursery.start_soon(in_thread, kernel, one)


def test_a_merge_keeps_their_changes_and_our_others():
    assert merged(b"abcd", b"AbCD", b"abcd") == b"AbCD"
    assert merged(b"abcd", b"AbCD", b"a23") == b"A23"


@pytest.mark.parametrize("traits", [CALM, OUT_OF_REACH], ids=["reached", "unreached"])
def test_an_owners_store_is_seen_by_the_next_reader(tmp_path, traits):
    async def story(kernel, other):
        file, others = await opened(kernel, other)
        await file.pwrite(0, b"own")
        await file.store(0, b"new")
        assert await others.pread(0, 3) == b"new"

    play(tmp_path, story, traits, CALM)


def test_a_store_under_a_lease_undoes_no_later_write_to_its_page(tmp_path):
    async def story(kernel, other):
        file, others = await opened(kernel, other)
        await file.store(0, b"stored")
        await in_thread(other, lambda: others.pwrite(4, b"written"))
        await file.fsync()
        for one in file, others:
            assert await one.pread(0, 20) == b"storwritten" + DATA[11:20]

    play(tmp_path, story, CALM, CALM)


@pytest.mark.parametrize("size_bytes", [100, len(DATA)], ids=["at the masters", "in chunks"])
def test_first_stores_of_three_mounts_into_one_page_all_stay(tmp_path, size_bytes):
    async def story(*kernels):
        creator = await kernels[0].create(b"new", os.O_WRONLY)
        await creator.pwrite(0, DATA[:size_bytes])
        await creator.close()
        files = [await kernel.open(b"new", os.O_RDWR) for kernel in kernels[::-1]][::-1]
        for number, file in enumerate(files):
            await file.store(number, b"%d" % number)
        await at_once(*((kernel, file.fsync) for kernel, file in zip(kernels, files, strict=True)))
        for file in files:
            assert await file.load(0, 9) == b"012" + DATA[3:9]

    play(tmp_path, story, CALM, CALM, CALM)


def test_a_page_that_comes_back_twice_before_its_turn_keeps_its_last_bytes(tmp_path):
    async def story(kernel, other):
        file, others = await opened(kernel, other)
        for data in b"first", b"later":
            await file.store(0, data)
            with kernel.cache.files.get(file._inode.number).write_backs.hurried():
                await file._pages.write_dirty()
                await file._pages.write_backs.until_written(0)
        await file.fsync()
        assert await others.pread(0, 5) == b"later"

    play(tmp_path, story, CALM, CALM)


def test_after_its_first_write_back_a_mounts_stores_are_seen_at_once(tmp_path):
    async def story(*kernels):
        files = await opened(*kernels)
        for file in files:
            await file.store(PAGE, b"x")
            await file.fsync()
        for number in range(2 * CLEAN_TURNS + 4):
            await files[number % 2].store(0, bytes([number]))
            assert await files[1 - number % 2].load(0, 1) == bytes([number])

    play(tmp_path, story, Traits(), Traits())


def test_mounts_that_have_stopped_storing_share_their_pages_again(tmp_path):
    async def story(*kernels):
        files = await opened(*kernels)
        for file in files:
            await file.store(0, b"x")
            await file.fsync()
        for file in files * (CLEAN_TURNS + 2):
            await file.load(0, 1)
        fills = [len(kernel.connection.fills) for kernel in kernels]
        for file in files * 3:
            await file.load(0, 1)
        assert fills == [len(kernel.connection.fills) for kernel in kernels]

    play(tmp_path, story, CALM, CALM)


@pytest.mark.parametrize("change", ["store", "pwrite"])
def test_an_idle_program_keeps_its_pages(tmp_path, change):
    async def story(kernel):
        (file,) = await opened(kernel)
        await getattr(file, change)(0, b"x")
        await file.fsync()
        await file.load(0, 1)
        fills = len(kernel.connection.fills)
        await kernel.scheduler.clock.sleep(3 * IDLE_S)
        await file.load(0, 1)
        assert len(kernel.connection.fills) == fills

    play(tmp_path, story, CALM)


@pytest.mark.parametrize("traits", [Traits(), OUT_OF_REACH], ids=["reached", "unreached"])
def test_no_store_under_a_lock_is_lost(tmp_path, traits):
    async def count(file):
        for _ in range(10):
            await file.lock(0)
            (found,) = await file.load(PAGE, 1)
            await file.store(PAGE, bytes([found + 1 & 255]))
            await file.unlock(0)

    async def story(*kernels):
        files = await opened(*kernels)
        await at_once(*((k, partial(count, f)) for k, f in zip(kernels, files, strict=True)))
        assert await files[0].pread(PAGE, 1) == bytes([DATA[PAGE] + 30 & 255])

    play(tmp_path, story, traits, traits, traits)


def test_the_next_holder_sees_a_first_store_into_another_file(tmp_path):
    """The first mount decides on the lock alone, so nothing is due before the second asks."""

    async def story(kernel, other):
        lock = await kernel.create(b"lock", os.O_WRONLY)
        file, others = await opened(kernel, other)
        await others.load(0, 3)
        await lock.lock(0)
        await file.store(0, b"new")
        await lock.unlock(0)
        await (await other.open(b"lock", os.O_WRONLY)).lock(0)
        assert await others.load(0, 3) == b"new"

    play(tmp_path, story, CALM, CALM)


def test_only_a_holders_last_unlock_waits_for_a_commit(tmp_path):
    async def story(kernel):
        (file,) = await opened(kernel)
        await file.lock(1)
        await file.lock(0)
        await file.pwrite(0, b"new")
        await file.unlock(0)
        assert client_of(kernel).unwritten()
        await file.unlock(1)
        assert not client_of(kernel).unwritten()

    play(tmp_path, story, CALM)


@pytest.mark.parametrize("is_kept", [True, False], ids=["kept", "shared"])
def test_all_is_committed_before_another_mount_gets_the_lock(tmp_path, is_kept):
    async def story(kernel, other):
        file, others = await opened(kernel, other)
        log = await kernel.create(b"log", os.O_WRONLY)
        if not is_kept:
            await others.lock(2)
        await file.lock(1)
        await file.lock(0)
        await log.pwrite(0, DATA)
        await file.unlock(0)
        assert bool(client_of(kernel).unwritten()) == is_kept
        await others.lock(0)
        assert not client_of(kernel).unwritten()

    play(tmp_path, story, CALM, CALM)


def test_a_new_leader_hears_of_a_released_lock_until_its_changes_are_committed(tmp_path):
    async def story(kernel, other):
        file, others = await opened(kernel, other)
        locking, published = client_of(kernel).locking, trio.Event()
        await others.lock(2)
        await file.lock(0)
        locking.publish = published.wait
        kernel.scheduler.spawn(locking.drop(file._inode.number, *_holder(locking, file)))
        await kernel.scheduler.clock.sleep(0.1)
        connection, (reported,) = locking._connection, locking.introducing()
        locking.introduced(connection)
        published.set()
        assert [(one.start, one.exclusive) for one in reported.held] == [(0, True)]
        await others.lock(0)

    play(tmp_path, story, CALM, CALM)


def _holder(locking, file):
    (lock,) = locking.held(file._inode.number)
    return lock.kind, lock.owner
