"""`for_each` keeps its limit and the items' order, and raises a failure by itself."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from dfs.errors import Code, Failure
from dfs.tasks.parallel import for_each


@pytest.mark.parametrize("kind", [list, iter])
def test_items_begin_in_their_order_and_within_the_limit(kind):
    begun, running, most = [], set(), []

    async def work(item):
        begun.append(item)
        running.add(item)
        most.append(len(running))
        await wait_all_tasks_blocked()
        running.remove(item)

    trio.run(lambda: for_each(kind(range(10)), work, at_once=3))
    assert (begun, max(most)) == (list(range(10)), 3)


@pytest.mark.parametrize(
    ("on_failure", "at_once", "finished"),
    [("cancel", 3, []), ("cancel", None, []), ("finish", 3, [0, 1]), ("finish", None, [0, 1, 3])],
)
def test_a_failure_cancels_the_others_or_lets_them_finish(on_failure, at_once, finished):
    done = []

    async def work(item):
        if item == 2:
            raise Failure(Code.DISK, "item 2")
        await wait_all_tasks_blocked()
        done.append(item)

    with pytest.raises(Failure, match="item 2"):
        trio.run(lambda: for_each(range(4), work, at_once=at_once, on_failure=on_failure))
    assert sorted(done) == finished


def test_a_failure_in_nested_groups_is_raised_by_itself():
    async def work(_):
        async with trio.open_nursery(), trio.open_nursery():
            raise Failure(Code.DISK, "deep")

    with pytest.raises(Failure, match="deep"):
        trio.run(for_each, range(2), work)


def test_a_failure_does_not_hide_a_bug():
    async def work(error):
        raise error

    with pytest.raises(ExceptionGroup) as caught:
        trio.run(for_each, [Failure(Code.DISK, "expected"), KeyError()], work)
    assert caught.group_contains(KeyError)
    with pytest.raises(KeyError):
        trio.run(lambda: for_each([KeyError()], work, expected=(KeyError,)))
