"""What the kernel was told is forgotten before anybody hears that it is."""

import pytest
import trio
from msgspec.structs import replace

from dfs.config import Mount
from dfs.messages.rows import Changing
from dfs.runtime import Env
from fuse.coherence.kernel_cache import EXPIRED_MAX
from tests.support.kernel_cache import DIRECTORY, NAME, Kernel, play, told_of_a_file


def test_inodes_whose_attributes_have_expired_are_not_remembered() -> None:
    """The kernel knows millions of inodes, and may keep them for days."""

    async def scene(env: Env) -> None:
        told, attributes = await told_of_a_file(env)
        for step in range(10):
            for number in range(EXPIRED_MAX):
                inode = 1000 + step * EXPIRED_MAX + number
                told.attributes(replace(attributes, inode=inode))
            await env.clock.sleep(5.0)
        assert len(told._attributes) <= 3 * EXPIRED_MAX

    play(scene)


def test_an_inode_whose_acl_the_kernel_has_is_held_until_it_is_invalidated() -> None:
    async def scene(env: Env) -> None:
        invalidated, kernel = [], Kernel()
        kernel.invalidate_inode = lambda inode, attr_only: invalidated.append(inode)
        told, _ = await told_of_a_file(env, kernel)
        recalled, lapsed, unused, unleased = inodes = range(1000, 1004)
        told._backend.trust_s = lambda inode: 4.0 * (inode != unleased)
        for inode in inodes:
            told.note_acl(inode)
        await told.invalidate([Changing(recalled)])
        told.invalidate_all(lambda inode: inode == lapsed)
        assert invalidated == [unleased, recalled, lapsed]
        assert [inode for inode in inodes if told.holds(inode)] == [unused]
        assert unused in told.inodes()
        await env.clock.sleep(10)
        assert (invalidated[3:], told.holds(unused)) == ([unused], False)

    play(scene)


@pytest.mark.parametrize("trusts", [True, False])
def test_only_a_kernel_that_checks_the_answer_to_a_setattr_may_cache_it(trusts: bool) -> None:
    async def scene(env: Env) -> None:
        told, attributes = await told_of_a_file(env)
        told._checks_setattr = trusts
        assert bool(told.attributes(attributes, of_setattr=True).attr_timeout) == trusts

    play(scene)


@pytest.mark.parametrize("called_off", [False, True])
def test_who_asks_for_a_name_again_waits_for_the_kernel_too(called_off: bool) -> None:
    changing = [Changing(DIRECTORY, (NAME,))]

    async def scene(env: Env) -> None:
        told, _ = await told_of_a_file(env)
        began, scope = env.clock.monotonic(), trio.CancelScope()

        async def first() -> None:
            with scope:
                await told.invalidate(changing)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(first)
            await env.clock.sleep(0.5)
            if called_off:
                scope.cancel()
            assert told.holds(DIRECTORY)
            await told.invalidate(changing)
            assert env.clock.monotonic() - began >= Mount().kernel_trust_names_s
            assert not told.holds(DIRECTORY)

    play(scene)


def test_what_it_was_told_long_ago_counts_for_nothing() -> None:
    """A new leader hears of what is listed here as of leases."""

    async def scene(env: Env) -> None:
        told, attributes = await told_of_a_file(env)
        assert set(told.inodes()) == {DIRECTORY, attributes.inode}
        await env.clock.sleep(10)
        assert not told.inodes()

    play(scene)


def test_after_the_end_of_the_mount_nobody_waits_for_its_kernel() -> None:
    """What was written is still being made durable then, and others want the directory."""

    async def scene(env: Env) -> None:
        told, attributes = await told_of_a_file(env)
        assert told.holds(DIRECTORY)
        told.mount_is_over()
        assert not told.holds(DIRECTORY)
        assert not told.holds(attributes.inode)
        assert not told.inodes()

    play(scene)


class Asked(Kernel):
    """Notes the names that it is to ask for again."""

    def __init__(self) -> None:
        self.names: list[tuple[int, bytes]] = []

    def expire_entry(self, inode_p: int, name: bytes) -> None:
        self.names.append((inode_p, name))


def test_a_name_that_was_renamed_where_others_change_names_is_asked_for_again() -> None:
    """The new name may be gone by the time at which the kernel hears that it is there."""
    elsewhere, kernel = 7, Asked()

    async def scene(env: Env) -> None:
        told, _ = await told_of_a_file(env, kernel)
        await told.invalidate([Changing(elsewhere, (NAME,))])
        told.renamed((DIRECTORY, NAME), (elsewhere, NAME))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(told.names.run)
            await env.clock.sleep(1)
            nursery.cancel_scope.cancel()
        assert kernel.names == [(elsewhere, NAME)]

    play(scene)
