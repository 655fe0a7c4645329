"""Does the same work for many items in concurrent tasks.

No task outlives the call. An expected error is raised by itself, never in a group.
"""

from collections.abc import Awaitable, Callable, Iterable, Sized
from typing import Literal

import trio

from dfs.errors import Failure


async def for_each[T](
    items: Iterable[T],
    work: Callable[[T], Awaitable[object]],
    *,
    at_once: int | None = None,
    on_failure: Literal["cancel", "finish"] = "cancel",
    expected: tuple[type[Exception], ...] = (Failure,),
) -> None:
    """Do the work for all items. Raises the first `expected` error when all tasks have ended.

    With `at_once`, that many tasks take the items in their order, and none after an error.
    Otherwise each item gets a task. `on_failure` says what becomes of the work in progress.
    """
    errors: list[BaseException] = []

    async def work_through(share: Iterable[T]) -> None:
        try:
            for item in share:
                if errors and at_once is not None:
                    break
                await work(item)
        except* expected as group:
            errors.append(_first(group))
            if on_failure == "cancel":
                nursery.cancel_scope.cancel()

    shares: list[Iterable[T]]
    if at_once is None:
        shares = [(item,) for item in items]
    else:
        shares = [iter(items)] * (min(at_once, len(items)) if isinstance(items, Sized) else at_once)
    async with trio.open_nursery() as nursery:
        for share in shares:
            nursery.start_soon(work_through, share)
    if errors:
        raise errors[0]


def _first(error: BaseException) -> BaseException:
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
