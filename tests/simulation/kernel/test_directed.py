"""What a file costs a program that has it to itself, and races that seeds rarely reach."""

from __future__ import annotations

import errno
import os
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio
from pyfuse3 import FUSEError

from fuse._coherence.files import STUCK_S, CachedFiles
from fuse._coherence.ranges import PAGE
from fuse.sizes import Sizes
from tests.leases.sharing import Programs
from tests.simulation.kernel.connection import LastRequest
from tests.simulation.kernel.inodes import Traits
from tests.simulation.kernel.kernel import mounted
from tests.simulation.run import innermost
from tests.simulation.taps import Taps
from tests.support.scenarios import content, simulate, write_file

NAME, DATA = b"file", content(1, 8 * PAGE - 100)
NO_EVICTIONS = float("inf")


def play(directory, story, *traits):
    """Run the story in a thread of the first kernel. It gets a kernel for each of the traits."""

    async def scenario(cluster):
        async with cluster.client() as client:
            await write_file(client, NAME, DATA, sync=True)
        async with AsyncExitStack() as mounts:
            kernels = [
                await mounts.enter_async_context(mounted(cluster, f"mount-{number}", one, last))
                for number, one in enumerate(traits)
            ]
            await in_thread(kernels[0], lambda: story(*kernels))

    with Taps() as taps:
        last = LastRequest(taps)
        simulate(directory, scenario)


async def in_thread(kernel, work):
    done = trio.Event()

    async def run():
        await work()
        done.set()

    kernel.scheduler.spawn(run)
    await done.wait()


def test_a_program_that_is_alone_reads_from_the_kernels_cache(tmp_path):
    async def story(kernel):
        file, counts = await kernel.open(NAME, os.O_RDWR), kernel.connection.counts
        assert await file.pread(0, len(DATA)) == DATA
        fills = counts["read"]
        for _ in range(4):
            await kernel.scheduler.clock.sleep(2.0)  # in all, longer than a lease
            for read in (file.pread, file.sendfile, file.load):
                assert await read(0, len(DATA)) == DATA
        await file.close()
        file = await kernel.open(NAME, os.O_RDWR)
        assert await file.pread(0, len(DATA)) == DATA
        assert counts["read"] == fills, "the file was read again"
        assert not kernel.notices

    play(tmp_path, story, Traits(housekeeping_s=NO_EVICTIONS))


def test_that_finds_the_mutant_which_drops_the_cache_at_each_open(tmp_path):
    with Taps() as taps:
        taps.edit(CachedFiles.open, "if not is_unchanged:", "if True:")
        with pytest.raises((AssertionError, BaseExceptionGroup)) as raised:
            test_a_program_that_is_alone_reads_from_the_kernels_cache(tmp_path)
    assert "was read again" in str(innermost(raised.value))


def test_a_program_that_is_alone_keeps_its_pages_when_it_writes(tmp_path):
    """It reads through its mapping: before read(2), Linux drops all pages at a new mtime."""

    async def story(kernel):
        file, counts = await kernel.open(NAME, os.O_RDWR), kernel.connection.counts
        expected = bytearray(await file.load(0, len(DATA)))
        fills = counts["read"]
        for turn in range(6):
            at, data = turn * PAGE + 7, content(turn, PAGE + 9)
            await (file.store if turn % 2 else file.pwrite)(at, data)
            await file.fsync()
            expected[at : at + len(data)] = data
            assert await file.load(0, len(DATA)) == expected
        assert counts["read"] == fills
        assert not kernel.notices

    play(tmp_path, story, Traits(housekeeping_s=NO_EVICTIONS))


@pytest.mark.parametrize("asks_by", ["getattr", "lookup"])
def test_a_size_from_amid_an_append_zeroes_none_of_its_later_parts(tmp_path, asks_by):
    """Linux zeroes the page behind a size that it takes from attributes, however late that is."""

    async def story(kernel):
        clock, appended = kernel.scheduler.clock, b"x" * (40 * PAGE)
        reader = await kernel.open(NAME, os.O_RDONLY)
        writer = await kernel.open(NAME, os.O_WRONLY | os.O_APPEND)

        async def ask_amid_the_append():
            while kernel.connection.counts["write"] < 3:
                await clock.sleep(1e-5)
            await (reader.size(anew=True) if asks_by == "getattr" else kernel.look_up(NAME))

        kernel.scheduler.spawn(ask_amid_the_append)
        await writer.pwrite(0, appended)
        for _ in range(6):
            assert await reader.sendfile(len(DATA), len(appended)) == appended
            await clock.sleep(0.5)

    traits = Traits(stall_at_new_size_s=1.0, preempted_share=0, housekeeping_s=NO_EVICTIONS)
    play(tmp_path, story, traits)


def test_an_open_amid_an_append_gives_the_kernel_no_size_that_stat_takes_back(tmp_path):
    """Linux would truncate its pages, as above."""

    async def story(kernel, other):
        clock, sizes = kernel.scheduler.clock, []
        writer = await kernel.open(NAME, os.O_WRONLY | os.O_APPEND)
        await other.open(NAME, os.O_RDONLY)  # so the append waits for an announcement

        async def open_amid_the_append():
            while not kernel.cache.files.sizes.before_append:
                await clock.sleep(1e-5)
            kernel.cache.sizes._behind.add(writer._inode.number)  # as after others' appends
            reader = await kernel.open(NAME, os.O_RDONLY)
            sizes.extend([reader._inode.size_bytes, await reader.size()])

        kernel.scheduler.spawn(open_amid_the_append)
        await writer.pwrite(0, b"new")
        assert sizes == [len(DATA), len(DATA)]

    quick, slow = Traits(preempted_share=0), Traits(preempted_share=1)
    play(tmp_path, story, quick, slow)


def test_a_reader_that_stalls_with_a_dropped_page_sees_zeros_behind_the_old_end(tmp_path):
    """Linux finds the page first, and then reads the size. The next read is right."""

    async def story(reader, writer):
        file, at = await reader.open(NAME, os.O_RDONLY), len(DATA) - 2
        assert await file.pread(at, 10) == DATA[at:]

        async def append():
            await writer.scheduler.clock.sleep(0.1)
            await (await writer.open(NAME, os.O_WRONLY | os.O_APPEND)).pwrite(0, b"new")

        writer.scheduler.spawn(append)
        assert await file.pread(at, 10) == DATA[at:] + bytes(3)
        assert await file.pread(at, 10) == DATA[at:] + b"new"

    play(tmp_path, story, Traits(stall_before_size_s=1.0, housekeeping_s=NO_EVICTIONS), Traits())


@pytest.mark.parametrize("end", ["written", "killed"])
def test_a_mount_declines_sizes_only_while_its_write_waits(tmp_path, end):
    async def story(kernel, other):
        clock, client = kernel.scheduler.clock, other.cache._backend
        waiting = await kernel.open(NAME, os.O_WRONLY)
        extending = await other.open(NAME, os.O_WRONLY)
        inode, done, killing = waiting._inode, trio.Event(), trio.CancelScope()
        await extending.pwrite(len(DATA), b"first")
        assert inode.size_bytes == len(DATA) + 5
        client.shared.leases.set_user(inode.number, programs := Programs())

        async def write():
            with killing:
                await waiting.pwrite(0, b"x")
            done.set()

        with programs.call():
            kernel.scheduler.spawn(write)
            await clock.sleep(0.1)
            assert not done.is_set()
            file = other.connection._operations.handles.get(extending.handle).file
            for _ in range(3):
                await file.append(b"more")
            assert inode.size_bytes == len(DATA) + 5
            assert not client.shared.sizes.is_needed(inode.number)
            if end == "killed":
                killing.cancel()
                await done.wait()
        await done.wait()
        if end == "killed":
            await clock.sleep(0.1)
        assert inode.size_bytes == len(DATA) + 17

    play(tmp_path, story, *[Traits(preempted_share=0, housekeeping_s=NO_EVICTIONS)] * 2)


def test_after_a_lapse_the_kernel_has_the_size_before_a_getattr_is_answered(tmp_path):
    """The kernel may ignore the answer, and would then read only up to the old end."""

    async def story(kernel, other):
        reading = await kernel.open(NAME, os.O_RDONLY)
        extending = await other.open(NAME, os.O_WRONLY)
        inode, sizes = reading._inode, kernel.connection._operations._sizes
        with Taps() as taps:
            taps.edit(Sizes.take, "if not self._backend.is_open(inode):", "if True:")
            await extending.pwrite(len(DATA), b"missed")
        found = await kernel.cache._backend.attributes(inode.number)
        await sizes.catch_up(found)
        assert inode.size_bytes == len(DATA)
        sizes._files.get(inode.number).lapses += 1
        await sizes.catch_up(found)
        assert inode.size_bytes == len(DATA) + len(b"missed")

    play(tmp_path, story, *[Traits(preempted_share=0, housekeeping_s=NO_EVICTIONS)] * 2)


def test_growth_does_not_wait_for_ever_for_a_program_that_runs_on_after_its_truncation(tmp_path):
    """The barrier that would show the truncation's end is blocked by another call."""

    async def story(kernel, other):
        clock, locked = kernel.scheduler.clock, trio.Event()
        file, extending = await kernel.open(NAME, os.O_RDWR), await other.open(NAME, os.O_WRONLY)
        await file.truncate(PAGE)

        async def hold_the_lock():
            async with file._inode.lock:
                locked.set()
                await trio.sleep_forever()

        kernel.scheduler.spawn(hold_the_lock)
        await locked.wait()
        began = clock.monotonic()
        await in_thread(other, lambda: extending.pwrite(PAGE, b"more"))
        assert 2.9 < clock.monotonic() - began < 3.5
        assert file._inode.size_bytes == PAGE + len(b"more")

    play(tmp_path, story, *[Traits(preempted_share=0, housekeeping_s=NO_EVICTIONS)] * 2)


def test_truncations_that_wait_for_each_others_changed_pages_end_and_lose_no_store(tmp_path):
    """Both mounts have lost the file since the kernel's question, so that is left out here."""

    async def story(*kernels):
        clock, errors = kernels[0].scheduler.clock, []
        files = [await kernel.open(NAME, os.O_RDWR) for kernel in kernels]
        for number, file in enumerate(files):
            await file.store(number * PAGE, b"stored")

        async def truncate(file):
            try:
                async with file._inode.lock:
                    await file._inode.truncate(file.handle, 4 * PAGE)
            except FUSEError as error:
                errors.append(error.errno)
                await file.truncate(4 * PAGE)

        began = clock.monotonic()
        async with trio.open_nursery() as nursery:
            for kernel, file in zip(kernels, files, strict=True):
                nursery.start_soon(in_thread, kernel, partial(truncate, file))
        assert errors == [errno.EINTR]
        assert clock.monotonic() - began < STUCK_S + 1
        for file in files:
            await file.fsync()
        for file in files:
            assert await file.size() == 4 * PAGE
            assert [await file.pread(at, 6) for at in (0, PAGE)] == [b"stored"] * 2

    play(tmp_path, story, *[Traits(preempted_share=0, housekeeping_s=NO_EVICTIONS)] * 2)


@pytest.mark.parametrize("others_call", ["read", "write"])
def test_a_write_that_stalls_between_its_parts_loses_its_turn(tmp_path, expected_logs, others_call):
    """That takes longer than the leader waits for one answer to a recall."""
    expected_logs("a write has stalled")

    async def story(kernel, other):
        clock, stalled = kernel.scheduler.clock, trio.Event()
        file, others = await kernel.open(NAME, os.O_RDWR), await other.open(NAME, os.O_RDWR)

        async def stall():
            async with file._inode.lock:
                await kernel.connection.ask_for_capability(file._inode.number)
                await file._write_some_pages(0, b"x" * PAGE)
                stalled.set()
                await trio.sleep_forever()

        kernel.scheduler.spawn(stall)
        await stalled.wait()
        began = clock.monotonic()
        call = (
            partial(others.pread, 0, 1)
            if others_call == "read"
            else partial(others.pwrite, 0, b"y")
        )
        await in_thread(other, call)
        assert 2.9 < clock.monotonic() - began < 4

    play(tmp_path, story, *[Traits(preempted_share=0, housekeeping_s=NO_EVICTIONS)] * 2)
