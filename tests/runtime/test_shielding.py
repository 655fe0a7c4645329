"""Work that goes on although its caller is cancelled."""

from collections.abc import Awaitable, Callable

import pytest
import trio
import trio.testing

from dfs.errors import Code, Failure
from dfs.runtime.shielding import run_shielded


def play(scene: Callable[[trio.Nursery], Awaitable[None]]) -> None:
    async def main() -> None:
        async with trio.open_nursery() as nursery:
            await scene(nursery)
            nursery.cancel_scope.cancel()

    trio.run(main)


def test_the_caller_gets_the_answer_or_the_failure() -> None:
    async def answer() -> int:
        await trio.lowlevel.checkpoint()
        return 7

    async def fail() -> int:
        raise Failure(Code.TIMEOUT, "too late")

    async def scene(nursery: trio.Nursery) -> None:
        assert await run_shielded(nursery, answer) == 7
        with pytest.raises(Failure, match="too late"):
            await run_shielded(nursery, fail)

    play(scene)


@pytest.mark.parametrize("waits", [False, True])
def test_work_goes_on_though_its_caller_is_cancelled(waits: bool) -> None:
    async def scene(nursery: trio.Nursery) -> None:
        begun, may_end, ended = trio.Event(), trio.Event(), trio.Event()
        returned = trio.Event()

        async def work() -> None:
            begun.set()
            await may_end.wait()
            ended.set()

        async def ask(scope: trio.CancelScope) -> None:
            with scope:
                await run_shielded(nursery, work, waits=waits)
            returned.set()

        scope = trio.CancelScope()
        nursery.start_soon(ask, scope)
        await begun.wait()
        scope.cancel()
        await trio.testing.wait_all_tasks_blocked()
        assert returned.is_set() is not waits
        assert not ended.is_set()
        may_end.set()
        await ended.wait()
        await returned.wait()

    play(scene)


def test_who_waits_hears_that_the_nursery_has_ended() -> None:
    async def main() -> None:
        async with trio.open_nursery() as callers, trio.open_nursery() as nursery:

            async def ask() -> None:
                with pytest.raises(Failure, match="ended before"):
                    await run_shielded(nursery, trio.sleep_forever)

            callers.start_soon(ask)
            await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()

    trio.run(main)
