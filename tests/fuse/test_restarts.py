"""Which operations the kernel is asked to begin again, and when."""

import errno
import os
import stat
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path

import pytest
import trio

from dfs.messages.common import ROOT
from dfs.messages.operations import (
    Create,
    MakeNode,
    Operation,
    RemoveDirectory,
    SetAttributes,
    Unlink,
)
from dfs.runtime import Clock
from fuse.coherence.syscall_restarts import REMEMBERED_S, Attempt, Restarts
from tests.simulation.world import World

DIRECTORY, INNER, THREAD, UNKNOWN = 7, 8, 1 << 30, 0
UNLINK = Unlink(DIRECTORY, b"name", ROOT)


class Asked:
    """What the kernel is to forget, and who asks."""

    def __init__(self, clock: Clock) -> None:
        self.attributes: list[int] = []
        self.names: list[int] = []
        places = {(DIRECTORY, b"inner"): INNER}
        self.place_of = {INNER: (DIRECTORY, b"inner")}
        self.restarts = Restarts(
            clock, places, self.attributes.append, self.forget_names, self.place_of
        )

    async def forget_names(self, directories: Collection[int]) -> None:
        self.names += sorted(directories)

    def attempt(self, operation: Operation, thread: int = THREAD) -> Attempt | None:
        """In a request of its own."""
        request = [thread]
        self.restarts.request = lambda: request
        return self.restarts.attempt(operation)


def play(scene: Callable[[Asked, Clock], Awaitable[None]]) -> None:
    world = World(1)
    clock = world.env("mount").clock
    world.run(lambda: scene(Asked(clock), clock))


@pytest.mark.parametrize("thread", [THREAD, UNKNOWN])
def test_an_operation_is_begun_again_once(thread: int) -> None:
    async def scene(asked: Asked, clock: Clock) -> None:
        first = asked.attempt(UNLINK, thread)
        assert first is not None
        with first.watched(), asked.restarts.wanting([DIRECTORY]):
            await trio.sleep_forever()
        assert first.begin_again().errno == errno.ESTALE
        assert asked.attributes == [DIRECTORY]
        assert asked.attempt(UNLINK, thread) is None
        # The next system call of the same words: of a caller that is not known nobody can tell.
        assert (asked.attempt(UNLINK, thread) is None) == (thread == UNKNOWN)
        await clock.sleep(REMEMBERED_S + 1)
        assert asked.attempt(UNLINK, thread) is not None

    play(scene)


def test_a_call_is_not_begun_a_third_time_in_a_directory_that_was_replaced() -> None:
    async def scene(asked: Asked, clock: Clock) -> None:
        first = asked.attempt(Unlink(INNER, UNLINK.name, ROOT))
        assert first is not None
        first.begin_again()
        assert asked.attempt(UNLINK) is not None  # the same name under another path
        asked.place_of[INNER + 1] = asked.place_of[INNER]
        assert asked.attempt(Unlink(INNER + 1, UNLINK.name, ROOT)) is None
        assert not asked.restarts.returning

    play(scene)


def test_a_refused_look_up_uses_up_the_restart_of_its_call() -> None:
    async def scene(asked: Asked, clock: Clock) -> None:
        assert asked.restarts.refuse_look_up(THREAD, DIRECTORY, UNLINK.name).errno == errno.ESTALE
        assert asked.attempt(UNLINK) is None
        assert asked.attempt(UNLINK) is not None

    play(scene)


def test_a_mount_that_changes_nothing_forgets_its_refused_look_ups() -> None:
    async def scene(asked: Asked, clock: Clock) -> None:
        asked.restarts.refuse_look_up(THREAD, DIRECTORY, b"old")
        await clock.sleep(REMEMBERED_S + 1)
        asked.restarts.refuse_look_up(THREAD, DIRECTORY, b"new")
        assert len(asked.restarts._again) == 1

    play(scene)


def test_the_kernel_is_kept_waiting_until_names_are_forgotten() -> None:
    async def scene(asked: Asked, clock: Clock) -> None:
        first = asked.attempt(RemoveDirectory(DIRECTORY, b"inner", ROOT))
        assert first is not None
        first.begin_again()
        began = clock.monotonic()
        async with trio.open_nursery() as nursery:

            async def forget() -> None:
                with asked.restarts.wanting([INNER]):
                    await clock.sleep(1)

            nursery.start_soon(forget)
            await clock.sleep(0.1)
            await asked.restarts.until_invalidated(DIRECTORY, THREAD + 1)  # somebody else
            assert clock.monotonic() - began < 0.2
            await asked.restarts.until_invalidated(DIRECTORY, THREAD)
            assert clock.monotonic() - began > 0.9
        assert asked.names == [DIRECTORY, INNER]
        assert not asked.restarts.returning

    play(scene)


@pytest.mark.parametrize(
    "operation",
    [
        MakeNode(DIRECTORY, b"socket", stat.S_IFSOCK | 0o600, 0, ROOT),  # bind(2)
        Create(DIRECTORY, b"", 0o600, True, ROOT, nameless=True),  # takes no lock
        SetAttributes(DIRECTORY, ROOT, mode=0o700),  # fchmod(2)
    ],
    ids=lambda operation: type(operation).__name__,
)
def test_what_the_kernel_does_not_repeat_has_to_wait(operation: Operation) -> None:
    async def scene(asked: Asked, clock: Clock) -> None:
        assert asked.attempt(operation) is None

    play(scene)


def test_threads_of_the_kernel_do_not_begin_anything_again() -> None:
    """An NFS server's, say. The first of them has the number 2, where they can be seen."""
    name = Path("/proc/2/comm")
    if not name.exists() or name.read_text() != "kthreadd\n":
        pytest.skip("threads of the kernel cannot be seen from here")

    async def scene(asked: Asked, clock: Clock) -> None:
        assert asked.attempt(UNLINK, 2) is None
        assert asked.attempt(UNLINK, os.getpid()) is not None

    play(scene)
