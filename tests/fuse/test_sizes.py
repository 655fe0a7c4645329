"""Which sizes the kernel is given, and what is waited for, without a kernel."""

import os

import trio
from msgspec.structs import replace

from dfs.messages.common import ROOT
from dfs.messages.sizes import NewSize
from fuse.coherence.notices import Barrier, LowerSize, RaiseSize
from fuse.handlers.handles import Handle
from tests.support import kernel_cache as cache


def play(story):
    """The kernel knows a file as empty, which has five bytes by now, and is open."""

    async def scene(env):
        kernel = cache.Sender()
        told, attributes = await cache.told_of_a_file(env, sender=kernel)
        file = await told._backend.open_file(attributes.inode, ROOT, write=True)
        await file.write(0, b"bytes")
        file.attributes, file.unchanged = replace(attributes, size_bytes=5), False
        told.files.open(Handle(file, os.O_RDWR, is_direct=False))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(told.sizes.run)
            await story(env, told, file, kernel)
            nursery.cancel_scope.cancel()

    cache.play(scene)


def test_growth_between_look_up_and_open_is_pushed_once():
    async def story(_, told, file, kernel):
        told.attributes(file.attributes)  # the kernel may have ignored this
        for _ in range(2):
            await told.sizes.opened(file)
            assert kernel.sent == [RaiseSize(file.inode, 5)]

    play(story)


def test_sizes_that_may_have_been_missed_are_fetched():
    async def story(env, told, file, kernel):
        told.doubt_sizes()
        await env.clock.sleep(1)
        assert kernel.sent == [RaiseSize(file.inode, 5)]

    play(story)


def test_an_announcement_is_answered_only_once_the_kernel_has_the_size():
    async def story(env, told, file, kernel):
        kernel.holds = True
        with env.clock.move_on_after(60) as scope:
            await told.take_size(NewSize(file.inode, 7))
        assert scope.cancelled_caught
        kernel.are_blocked = True  # on the last page, after it has set the size
        assert await told.take_size(NewSize(file.inode, 7))

    play(story)


def test_a_mount_that_waits_to_append_declines_sizes():
    async def story(_, told, file, kernel):
        told.sizes.begin_write(file.inode)
        told.sizes.only_appends = lambda _: True
        assert not await told.take_size(NewSize(file.inode, 9))
        assert not kernel.sent

    play(story)


def test_the_kernel_asks_for_a_size_that_may_be_smaller_than_its_own():
    async def story(_, told, file, kernel):
        for size_bytes in (9, 3):
            await told.take_size(NewSize(file.inode, size_bytes, truncated=True))
        assert [notice for notice in kernel.sent if isinstance(notice, LowerSize)] == [
            LowerSize(file.inode, 3, ())
        ]

    play(story)


def test_growth_follows_the_answer_to_a_setattr_and_is_part_of_it():
    async def story(_, told, file, kernel):
        async def change():
            await told.take_size(NewSize(file.inode, 5))
            return replace(file.attributes, size_bytes=0)

        cached = told.files.get(file.inode)
        assert (await told.sizes.set_attributes(cached, change, 7, False)).size_bytes == 5
        await told.take_size(NewSize(file.inode, 9))
        assert kernel.sent[1:] == [Barrier(file.inode, ()), RaiseSize(file.inode, 9)]

    play(story)


def test_a_truncation_is_answered_after_growth_that_is_on_its_way():
    async def story(env, told, file, kernel):
        async def truncate():
            return replace(file.attributes, size_bytes=0)

        async def grow_late():
            await env.clock.sleep(1)
            kernel.finish()

        kernel.holds, began = True, env.clock.monotonic()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(told.take_size, NewSize(file.inode, 5))
            nursery.start_soon(grow_late)
            await env.clock.sleep(0.1)
            await told.sizes.set_attributes(told.files.get(file.inode), truncate, 7, True)
            assert env.clock.monotonic() - began > 0.9

    play(story)


def test_an_append_is_not_shown_here_before_others_have_its_size():
    async def story(_, told, file, kernel):
        with told.files.sizes.appending(file.inode, 2):
            entry = told.attributes(file.attributes)
        assert (entry.st_size, entry.attr_timeout) == (2, 0)

    play(story)
