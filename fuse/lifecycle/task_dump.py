"""Dumps the stack of every task in the event loop, to find out why a mount hangs."""

import traceback
from collections.abc import Iterator

import trio


def describe_tasks() -> str:
    """All trio tasks with the stack of each, innermost call last."""
    root = trio.lowlevel.current_root_task()
    return "\n".join(_described(task) for task in _tasks_below(root)) if root else "no tasks"


def _tasks_below(task: trio.lowlevel.Task) -> Iterator[trio.lowlevel.Task]:
    yield task
    for nursery in task.child_nurseries:
        # A set's order changes from run to run. Sorted names also read better.
        for child in sorted(nursery.child_tasks, key=lambda t: t.name):
            yield from _tasks_below(child)


def _described(task: trio.lowlevel.Task) -> str:
    summary = traceback.StackSummary.extract(task.iter_await_frames())
    return f"task {task.name}\n" + "".join(summary.format()).rstrip()
