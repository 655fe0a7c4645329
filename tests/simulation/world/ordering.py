"""Makes the order in which trio cancels tasks independent of memory addresses.

trio keeps the tasks and scopes below a cancel scope in sets, and orders equal deadlines by `id`.
Sorting each batch of tasks does not hide this, because a cancellation has effects before the task
runs: a cancelled call tells its peer at once, and may find the connection broken and end it.
"""

import contextlib
import heapq
import itertools
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

import trio
from trio._core._run import CancelStatus, Deadlines


class OrderedSet(dict[object, None]):
    """The part of `set` that `CancelStatus` uses, in the order of insertion."""

    __slots__ = ()
    add = dict.setdefault
    remove = dict.__delitem__


@contextlib.contextmanager
def ordered_cancellation() -> Iterator[None]:
    """Within this, the order of cancellations follows from the order of earlier events."""
    attach, numbers = CancelStatus.__attrs_post_init__, itertools.count()

    def begin(status: Any) -> None:
        status._children, status._tasks = OrderedSet(), OrderedSet()
        attach(status)

    def add(deadlines: Deadlines, deadline: float, scope: trio.CancelScope) -> None:
        heapq.heappush(deadlines._heap, (deadline, next(numbers), scope))
        deadlines._active += 1

    with (
        patch.object(CancelStatus, "__attrs_post_init__", begin),
        patch.object(Deadlines, "add", add),
    ):
        yield
