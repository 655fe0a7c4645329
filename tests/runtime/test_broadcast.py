"""Whoever waits is woken by the next news, and not by the last."""

import trio
import trio.testing

from dfs.runtime.broadcast import Broadcast


def test_who_waits_now_is_woken_and_who_comes_later_waits_again() -> None:
    news, woken = Broadcast(), list[str]()

    async def wait(name: str) -> None:
        await news.wait()
        woken.append(name)

    async def main() -> None:
        news.notify_all()  # to nobody
        async with trio.open_nursery() as nursery:
            for names in (("a", "b"), ("c",)):
                for name in names:
                    nursery.start_soon(wait, name)
                await trio.testing.wait_all_tasks_blocked()
                before = list(woken)
                news.notify_all()
                await trio.testing.wait_all_tasks_blocked()
                assert sorted(woken) == sorted([*before, *names])

    trio.run(main)
