"""Which sizes the kernel is given, and what is waited for, without a kernel."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio
from msgspec.structs import replace

from dfs.messages.common import ROOT
from dfs.messages.sizes import NewSize
from dfs.runtime import Env
from fuse.backend import BackendFile
from fuse.kernel_cache import KernelCache
from fuse.sizes import BUSY_S
from tests.support import kernel_cache as cache


class Kernel(cache.Kernel):
    def __init__(self) -> None:
        self.sizes: list[int] = []
        self.asked_at: list[int] = []  # how many sizes it had been given by then

    def grow(self, inode: int, size_bytes: int) -> None:
        self.sizes.append(size_bytes)

    def ask_size(self, inode: int) -> None:
        self.asked_at.append(len(self.sizes))


def play(story: Callable[[Env, KernelCache, BackendFile, Kernel], Awaitable[None]]) -> None:
    """The kernel knows a file as empty, which has five bytes by now, and is open."""

    async def scene(env: Env) -> None:
        kernel = Kernel()
        told, attributes = await cache.told_of_a_file(env, kernel)
        file = await told._backend.open_file(attributes.inode, ROOT, write=True)
        await file.write(0, b"bytes")
        file.attributes, file.unchanged = replace(attributes, size_bytes=5), False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(told.pages.run)
            nursery.start_soon(told.sizes.run)
            await story(env, told, file, kernel)
            nursery.cancel_scope.cancel()

    cache.play(scene)


def test_growth_between_look_up_and_open_is_pushed_once() -> None:
    async def story(_: Env, told: KernelCache, file: BackendFile, kernel: Kernel) -> None:
        for _ in range(2):
            await told.sizes.opened(file)
            assert kernel.sizes == [5]

    play(story)


def test_sizes_that_may_have_been_missed_are_fetched() -> None:
    async def story(env: Env, told: KernelCache, _: BackendFile, kernel: Kernel) -> None:
        told.doubt_sizes()
        await env.clock.sleep(1)
        assert kernel.sizes == [5]

    play(story)


def test_a_mount_that_is_writing_the_file_does_not_keep_the_announcer_waiting() -> None:
    async def story(env: Env, told: KernelCache, file: BackendFile, kernel: Kernel) -> None:
        told.sizes.begin_write(file.inode)
        began = env.clock.monotonic()
        assert await told.take_size(NewSize(file.inode, 7))
        assert env.clock.monotonic() - began < BUSY_S / 2
        told.sizes.only_appends = lambda _: True
        assert not await told.take_size(NewSize(file.inode, 9))
        await env.clock.sleep(BUSY_S)
        assert kernel.sizes == [7]

    play(story)


def test_the_kernel_asks_for_a_shorter_size_after_the_notices_that_would_void_the_answer() -> None:
    async def story(env: Env, told: KernelCache, file: BackendFile, kernel: Kernel) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(told.asks.run)
            for size in range(1, 20):
                await told.take_size(NewSize(file.inode, size, truncated=True))
            told.asks.stop()
        assert kernel.asked_at == list(range(1, 20))

    play(story)
