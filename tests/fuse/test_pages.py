"""How reads and writes are kept in order with the kernel's pages, without a kernel."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from typing import cast

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.runtime.real import RealClock, RealEnv
from fuse.handles import Handle, Handles
from fuse.invalidation import InvalidateInode, Invalidation
from fuse.invalidation import Kernel as AnyKernel
from fuse.pages import WAITING_MAX, Pages, without
from tests.credentials.tenant import fails_with
from tests.fuse.memory import MemoryClient
from tests.support.kernel_cache import Kernel

PAGE, NOTICES_MAX = 4096, 1000
OLD = b"o" * PAGE


class Dropping(Kernel):
    """Notes which bytes it is to drop."""

    def __init__(self) -> None:
        self.dropped: list[tuple[int, int]] = []

    def invalidate_pages(self, inode: int, offset: int, length_bytes: int) -> None:
        self.dropped.append((offset, length_bytes))


class Scene:
    """A file with a page of old bytes. The kernel is handed notices while `notices.run` runs."""

    def __init__(self, *, kernel_drops: bool) -> None:
        self.client, self.kernel = MemoryClient(RealClock()), Dropping()
        self.handles = Handles(lambda inode: None)
        self.notices = Invalidation(RealEnv("test"), NOTICES_MAX, cast(AnyKernel, self.kernel))
        self.pages = Pages(self.handles, self.notices, kernel_drops=kernel_drops)
        self.inode = 0

    async def open(self, flags: int) -> Handle:
        if self.inode:
            file = await self.client.open_file(self.inode, ROOT, write=True)
        else:
            file = await self.client.create_file(Create(1, b"f", 0o644, True, ROOT))
            await file.write(0, OLD)
            self.inode = file.inode
        return self.handles.get(self.handles.add(file, flags))

    async def write(
        self, handle: Handle, offset: int, data: bytes, *, appends: bool = False
    ) -> None:
        await self.pages.write(handle, offset, data, None, appends=appends)

    async def contents(self) -> bytes:
        file = await self.client.open_file(self.inode, ROOT, write=False)
        return bytes(await file.read(0, 3 * PAGE))


def play(scene: Callable[[Scene], Awaitable[None]], *, kernel_drops: bool = True) -> None:
    trio.run(scene, Scene(kernel_drops=kernel_drops))


def test_what_is_left_of_ranges() -> None:
    assert without([(0, 10)], 3, 5) == [(0, 3), (5, 10)]
    assert without([(0, 10), (20, 30)], 5, 25) == [(0, 5), (25, 30)]
    assert without([(3, 5)], 0, 10) == []
    assert without([(3, 5)], 5, 10) == without([(3, 5)], 0, 3) == [(3, 5)]


def test_an_old_page_is_written_back_around_newer_bytes() -> None:
    async def scene(at: Scene) -> None:
        mapped, writer = await at.open(os.O_RDWR), await at.open(os.O_WRONLY)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(at.write, writer, 10, b"new")
            await wait_all_tasks_blocked()
            await at.pages.write_back(mapped, 0, b"m" * PAGE, None)
            nursery.cancel_scope.cancel()
        assert await at.contents() == b"m" * 10 + b"new" + b"m" * (PAGE - 13)

    play(scene)


def test_a_page_that_was_read_again_is_written_back_whole() -> None:
    async def scene(at: Scene) -> None:
        mapped, writer = await at.open(os.O_RDWR), await at.open(os.O_WRONLY)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(at.write, writer, PAGE - 3, b"written")
            await wait_all_tasks_blocked()
            page = await at.pages.read(mapped, 0, PAGE, fills_pages=True)
            assert bytes(page).endswith(b"wri")
            await at.pages.write_back(mapped, 0, b"m" * PAGE, None)
            await at.pages.write_back(mapped, PAGE, b"old!", None)
            nursery.cancel_scope.cancel()
        assert await at.contents() == b"m" * PAGE + b"tten"

    play(scene)


def test_a_cached_append_that_the_kernel_has_misplaced_is_not_written_back_there() -> None:
    async def scene(at: Scene) -> None:
        mapped = await at.open(os.O_RDWR)
        await at.write(mapped, 100, b"end", appends=True)  # the kernel: "the file has 100 bytes"
        await at.pages.write_back(mapped, 0, b"m" * 100 + b"end", None)
        assert await at.contents() == b"m" * 100 + OLD[100:] + b"end"

    play(scene)


@pytest.mark.parametrize(
    ("kernel_drops", "beside", "dropped"),
    [
        (True, os.O_RDONLY, []),
        (True, os.O_RDWR, [(5, 3)]),
        (True, os.O_RDWR | os.O_APPEND, []),  # cannot be mapped to change the file
        (False, os.O_RDONLY, [(5, 3)]),
    ],
)
def test_pages_are_dropped_where_the_kernel_does_not_see_to_it(
    kernel_drops: bool, beside: int, dropped: list[tuple[int, int]]
) -> None:
    async def scene(at: Scene) -> None:
        await at.open(beside)
        writer = await at.open(os.O_WRONLY)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(at.notices.run)
            await at.write(writer, 5, b"new")
            assert at.kernel.dropped == dropped
            at.notices.stop()

    play(scene, kernel_drops=kernel_drops)


def test_some_requests_are_left_for_write_backs() -> None:
    """However many direct writes wait for them."""

    async def scene(at: Scene) -> None:
        await at.open(os.O_RDWR)
        writer, done = await at.open(os.O_WRONLY), list[int]()

        async def write(number: int) -> None:
            await at.write(writer, number, b"n")
            done.append(number)

        async with trio.open_nursery() as nursery:
            for number in range(WAITING_MAX + 5):
                nursery.start_soon(write, number)
            await wait_all_tasks_blocked()
            assert len(done) == 5
            nursery.cancel_scope.cancel()

    play(scene)


def test_newer_bytes_count_though_very_many_notices_are_waiting() -> None:
    """As after a session was lost: the kernel is to forget all that it was told."""

    async def scene(at: Scene) -> None:
        mapped, writer = await at.open(os.O_RDWR), await at.open(os.O_WRONLY)
        at.notices.submit_all(InvalidateInode(number) for number in range(NOTICES_MAX + 1))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(at.write, writer, 10, b"new")
            await wait_all_tasks_blocked()
            await at.pages.write_back(mapped, 0, b"m" * PAGE, None)
            nursery.cancel_scope.cancel()
        assert (await at.contents())[10:13] == b"new"

    play(scene)


def test_a_read_behind_the_end_is_answered_after_the_one_that_finds_the_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scene(at: Scene) -> None:
        handle, may_answer, answered = await at.open(os.O_RDONLY), trio.Event(), []
        original = type(handle.file).read

        async def slow(file: object, offset: int, length_bytes: int) -> bytes:
            if not offset:
                await may_answer.wait()
            return await original(file, offset, length_bytes)

        async def read(offset: int) -> None:
            answered.append(len(await at.pages.read(handle, offset, 2 * PAGE, fills_pages=True)))

        monkeypatch.setattr(type(handle.file), "read", slow)
        async with trio.open_nursery() as nursery:
            for offset in (0, 2 * PAGE):
                nursery.start_soon(read, offset)
                await wait_all_tasks_blocked()
            may_answer.set()
        assert answered == [PAGE, 0]

    play(scene)


@fails_with((Pages._is_newer, "self.revoke_grants(inode)", "pass"))
def test_outdated_pages_are_not_read_on_lanes() -> None:
    async def scene(at: Scene) -> None:
        handle, revoked = await at.open(os.O_RDWR), []
        at.pages.revoke_grants = revoked.append
        await at.pages.refused(at.inode, 0, 10)
        assert revoked == [at.inode]
        assert not at.pages.may_be_ignored(handle)

    play(scene)
