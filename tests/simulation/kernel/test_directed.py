"""What a file costs a program that has it to itself, and races that seeds rarely reach."""

import os

import pytest
import trio

from fuse.coherence.ranges import PAGE
from fuse.coherence.sizes import Sizes
from tests.simulation.kernel.inodes import Traits
from tests.simulation.kernel.stories import (
    CALM,
    DATA,
    NAME,
    NO_EVICTIONS,
    in_thread,
    play,
    size_after_a_stalled_call,
)
from tests.simulation.taps import Taps
from tests.support.scenarios import content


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

    play(tmp_path, story, CALM, CALM)


def test_growth_does_not_wait_for_a_program_that_runs_on_after_its_truncation(tmp_path):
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
        assert clock.monotonic() - began < 0.2
        assert file._inode.size_bytes == PAGE + len(b"more")

    play(tmp_path, story, CALM, CALM)


@pytest.mark.parametrize("is_within_reach", [True, False])
@pytest.mark.parametrize("call", ["truncate", "link", "write, link", "close, link", "create"])
def test_growth_waits_for_a_program_that_lacks_a_processor_to_apply_an_answer(
    tmp_path, call, is_within_reach
):
    """However long that takes. Its kernel would otherwise go back to the earlier size."""
    traits = {"stall_after_answer_s": 10, "is_within_reach": is_within_reach}
    assert size_after_a_stalled_call(tmp_path, call, **traits) == 9 * PAGE + 4


def test_growth_does_not_wait_for_a_barrier_whose_answer_needs_the_file(tmp_path):
    """After an append behind the true end, the mount has the kernel ask for the size first."""

    async def story(kernel, other):
        clock = kernel.scheduler.clock
        file = await kernel.open(NAME, os.O_WRONLY | os.O_APPEND)
        others = await other.open(NAME, os.O_WRONLY)
        with Taps() as taps:
            taps.edit(Sizes.take, "if size.truncated and", "if False and")
            await in_thread(other, lambda: others.truncate(PAGE))
        await file.pwrite(0, b"mine")
        assert kernel.cache.files.get(file._inode.number).is_ahead
        began = clock.monotonic()
        await in_thread(other, lambda: others.pwrite(PAGE + 4, b"more"))
        assert clock.monotonic() - began < 0.5
        assert await file.size() == PAGE + 8

    play(tmp_path, story, CALM, CALM)
