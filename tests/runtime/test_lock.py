"""The lock hands on in order, also past those who have given up."""

import trio
import trio.testing

from dfs.runtime.lock import Lock


def test_one_holds_it_and_the_others_follow_in_order() -> None:
    lock, order = Lock(), list[str]()

    async def take(name: str, scope: trio.CancelScope | None = None) -> None:
        with scope or trio.CancelScope():
            async with lock:
                order.append(name)
                await trio.lowlevel.checkpoint()
                order.append(name)

    async def main() -> None:
        impatient = trio.CancelScope()
        async with trio.open_nursery() as nursery, lock:
            for name, scope in (("a", None), ("gone", impatient), ("b", None)):
                nursery.start_soon(take, name, scope)
                await trio.testing.wait_all_tasks_blocked()
            impatient.cancel()
            assert not order
        assert order == ["a", "a", "b", "b"]
        assert not lock.locked()

    trio.run(main)


def test_a_free_lock_is_had_without_a_round_of_the_scheduler() -> None:
    async def main() -> None:
        lock, ran = Lock(), list[bool]()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_note, ran)
            async with lock:
                assert lock.locked()
            assert not ran

    trio.run(main)


async def _note(ran: list[bool]) -> None:
    ran.append(True)
