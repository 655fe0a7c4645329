"""The exceptions of the guarantees that need a thread to stall, or a mount to be without root.

Each test shows the wrong result. `tests/fuse/test_kernel_limits.py` has those of the real kernel.
"""

import errno
import math
import os
from dataclasses import replace
from functools import partial

import pytest
import trio
from pyfuse3 import FUSEError

from fuse.coherence import write_calls
from fuse.coherence.files import STUCK_S
from fuse.coherence.ranges import PAGE
from tests.leases.sharing import Programs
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
from tests.support.scenarios import write_file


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


def test_a_stat_that_stalls_with_a_new_size_zeroes_what_was_appended_since(tmp_path):
    """Linux zeroes the page behind that size. The mount cannot know when it will."""

    async def story(kernel, other):
        clock, at = kernel.scheduler.clock, len(DATA)
        appending = await other.open(NAME, os.O_WRONLY | os.O_APPEND)
        await kernel.look_up(NAME)
        await in_thread(other, lambda: appending.pwrite(0, b"one"))
        kernel.scheduler.spawn(kernel.look_up, NAME)
        await clock.sleep(0.1)
        file = await kernel.open(NAME, os.O_RDONLY)
        await in_thread(other, lambda: appending.pwrite(0, b"two"))
        seen = []
        for _ in range(3):
            seen.append(await file.sendfile(at, 9))
            await clock.sleep(10)
        assert seen == [b"onetwo", b"one" + bytes(3), b"onetwo"]

    play(tmp_path, story, replace(CALM, stall_at_new_size_s=10), CALM)


@pytest.mark.parametrize("call", ["truncate", "link", "create"])
def test_a_program_without_a_pid_that_stalls_with_an_answer_undoes_growth(tmp_path, call):
    assert (
        size_after_a_stalled_call(tmp_path, call, stall_after_answer_s=1, shows_pids=False)
        < 9 * PAGE
    )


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
                assert inode.size_bytes == len(DATA) + 5  # where RWF_APPEND would write now
        await done.wait()
        if end == "killed":
            await clock.sleep(0.1)
        assert inode.size_bytes == len(DATA) + 17

    play(tmp_path, story, CALM, CALM)


def test_truncations_that_wait_for_each_others_changed_pages_end_and_lose_no_store(tmp_path):
    """Both mounts have lost the file since the kernel's question, so that is left out here."""

    async def story(*kernels):
        clock, errors = kernels[0].scheduler.clock, []
        files = [await kernel.open(NAME, os.O_RDWR) for kernel in kernels]
        for number, file in enumerate(files):
            await file.store(number * PAGE, b"stored")

        async def truncate(file):
            connection, number = file._connection, file._inode.number
            connection._operations.pages.files.get(number).truncations.note_unseen_questions()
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

    play(tmp_path, story, CALM, CALM)


@pytest.mark.parametrize("others_call", ["read", "write"])
def test_a_write_that_stalls_between_its_parts_loses_its_turn(tmp_path, expected_logs, others_call):
    """That takes longer than the leader waits for one answer to a recall.

    It goes on after a read, and ends early after a write.
    """
    expected_logs("a write has stalled")

    async def story(kernel, other):
        clock, errors = kernel.scheduler.clock, []
        stalled, goes_on, ended = trio.Event(), trio.Event(), trio.Event()
        file, others = await kernel.open(NAME, os.O_RDWR), await other.open(NAME, os.O_RDWR)

        async def stall():
            async with file._inode.lock:
                await kernel.connection.ask_for_capability(file._inode.number)
                await file._write_some_pages(0, b"x" * PAGE)
                stalled.set()
                await goes_on.wait()
                try:
                    await file._write_some_pages(PAGE, b"x" * PAGE)
                except FUSEError as error:
                    errors.append(error.errno)
            ended.set()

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
        goes_on.set()
        await ended.wait()
        assert errors == ([] if others_call == "read" else [errno.EINTR])
        assert await file.pread(PAGE, 1) == (b"x" if others_call == "read" else DATA[PAGE:][:1])
        await file.pwrite(PAGE, b"the next call")

    play(tmp_path, story, CALM, CALM)


@pytest.mark.parametrize("is_limited", [True, False])
def test_without_that_limit_two_writes_from_mappings_wait_for_each_other(
    tmp_path, monkeypatch, expected_logs, is_limited
):
    """The second part of each write comes from a mapping of the other's file."""
    expected_logs("a write has stalled|flushed in time")
    if not is_limited:
        monkeypatch.setattr(write_calls, "STALLED_PAUSES", math.inf)

    async def story(*kernels):
        clock, begun, ended = kernels[0].scheduler.clock, [], []
        await write_file(kernels[0].cache._backend, b"second", DATA, sync=True)

        async def write(kernel, target, source):
            file, mapped = await kernel.open(target, os.O_RDWR), await kernel.open(source, 0)
            await clock.sleep(1)
            async with file._inode.lock:
                await kernel.connection.ask_for_capability(file._inode.number)
                await file._write_some_pages(0, b"x" * PAGE)
                begun.append(target)
                await clock.sleep(1)
                await file._write_some_pages(PAGE, await mapped.load(0, PAGE))
            ended.append(target)

        kernels[0].scheduler.spawn(write, kernels[0], NAME, b"second")
        kernels[1].scheduler.spawn(write, kernels[1], b"second", NAME)
        await clock.sleep(20)
        assert (len(begun), len(ended)) == (2, 2 if is_limited else 0)
        monkeypatch.undo()

    play(tmp_path, story, CALM, CALM)


@pytest.mark.parametrize("is_within_reach", [True, False])
def test_a_file_out_of_reach_changes_hands_amid_a_write(tmp_path, is_within_reach):
    async def story(kernel, other):
        clock, parts = kernel.scheduler.clock, 40
        file, others = await kernel.open(NAME, os.O_RDWR), await other.open(NAME, os.O_WRONLY)

        async def write_slowly():
            async with file._inode.lock:
                await kernel.connection.ask_for_capability(file._inode.number)
                for part in range(parts):
                    await file._write_some_pages(part * 100, b"a" * 100)
                    await clock.sleep(0.02)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(in_thread, kernel, write_slowly)
            await clock.sleep(0.1)
            await in_thread(other, lambda: others.pwrite(0, b"b" * 100 * parts))
        assert set(await file.pread(0, 100 * parts)) == set(b"b" if is_within_reach else b"ab")

    play(tmp_path, story, replace(CALM, is_within_reach=is_within_reach), CALM)


@pytest.mark.parametrize("is_within_reach", [True, False])
def test_a_file_out_of_reach_shows_zeros_behind_its_new_end(tmp_path, is_within_reach):
    """The kernel takes a short read for the end, unless a notice has crossed that read."""

    async def story(kernel, other):
        file, others = await kernel.open(NAME, os.O_RDONLY), await other.open(NAME, os.O_WRONLY)
        await in_thread(other, lambda: others.truncate(10))

        async def cross_the_read():
            while not kernel.connection.counts["read"]:
                await kernel.scheduler.clock.sleep(1e-5)
            file._inode.invalidate_attributes()

        kernel.scheduler.spawn(cross_the_read)
        assert await file.sendfile(0, 20) == DATA[:10] + bytes(0 if is_within_reach else 10)

    play(tmp_path, story, replace(CALM, is_within_reach=is_within_reach), CALM)
