"""Cheaper versions of the parts of trio that a simulation uses most.

A world has no real I/O, and most of its steps are tiny, so trio's generality would take a third of
its time. Each shortcut handles the common case, and leaves all others to trio.

Invariant: tasks run in the same order and at the same times as without the shortcuts.
`test_determinism` compares the traces. They rely on the pinned release of trio.
"""

import contextlib
import operator
from collections.abc import Callable, Iterator
from math import inf
from types import NoneType, SimpleNamespace
from unittest.mock import patch

import outcome
import trio
from trio._core import _run
from trio._core._run import GLOBAL_RUN_CONTEXT, CancelScope, CancelStatus, Runner, Task
from trio._core._traps import CancelShieldedCheckpoint
from trio.lowlevel import Abort, enable_ki_protection

from tests.simulation.world.ordering import OrderedSet
from tests.simulation.world.timeline import NodeClock, Timeline, suspend

_NONE = SimpleNamespace(unwrap=NoneType)  # like `outcome.Value(None)`, but reusable
_AGE = operator.attrgetter("_counter")
_plain_enter, _plain_close, _plain_wait = CancelScope.__enter__, CancelScope._close, NodeClock.wait


@contextlib.contextmanager
def shortcuts(timeline: Timeline) -> Iterator[None]:
    """Use them for a run on this timeline."""
    with (
        patch.object(timeline.clock, "_autojump", lambda: _run_without_polling(timeline)),
        patch.object(Runner, "reschedule", _reschedule),
        patch.object(CancelScope, "__enter__", _enter),
        patch.object(CancelScope, "_close", _close),
        patch.object(NodeClock, "wait", _wait),
    ):
        yield


# -- the event loop


def _run_without_polling(timeline: Timeline) -> None:
    """Called by trio when all tasks wait. Runs the world until something needs trio's own loop."""
    runner = GLOBAL_RUN_CONTEXT.runner
    ready, deadlines, entries = runner.runq, runner.deadlines, runner.entry_queue
    instruments = runner.instruments.data["_all"]
    timeline.jump()
    while not instruments:
        if len(ready) == 1:
            _step(runner, ready.pop())
        elif ready:
            batch = sorted(ready, key=_AGE)
            ready.clear()
            _run._r.shuffle(batch)
            for task in reversed(batch):
                _step(runner, task)
        heap = deadlines._heap
        has_expired = heap and heap[0][0] <= timeline.now_s and deadlines.expire(timeline.now_s)
        is_called_from_outside = entries.queue or entries.idempotent_queue
        if is_called_from_outside or runner.waiting_for_idle or runner.main_task_outcome:
            return
        if not ready and not has_expired:
            timeline.jump()


def _step(runner: Runner, task: Task) -> None:
    """Run a task up to its next wait."""
    GLOBAL_RUN_CONTEXT.task = task
    if "before_task_step" in runner.instruments.data:  # added earlier in this batch
        runner.instruments.call("before_task_step", task)
    resume, value = task._next_send_fn, task._next_send
    task._next_send_fn = task._next_send = ending = None
    try:
        request = task.context.run(resume, value)
    except StopIteration as stop:
        ending = outcome.Value(stop.value)
    except BaseException as error:  # noqa: BLE001  its nursery gets it
        ending = outcome.Error(error.with_traceback(error.__traceback__.tb_next))
    task._schedule_points += 1
    if ending is not None:
        runner.task_exited(task, ending)
    elif request is CancelShieldedCheckpoint:
        runner.reschedule(task)
    else:
        task._cancel_points += 1
        task._abort_func = request.abort_func
        if runner.ki_pending and task is runner.main_task:
            task._attempt_delivery_of_pending_ki()
        if task._cancel_status.effectively_cancelled:
            task._attempt_delivery_of_any_pending_cancel()
    del GLOBAL_RUN_CONTEXT.task, ending, value


def _reschedule(runner: Runner, task: Task, next_send: object = _NONE) -> None:
    assert task._next_send_fn is None, "woken twice"
    task._next_send_fn = task.coro.send
    task._next_send = _NONE if next_send is _run._NO_SEND else next_send
    task._abort_func = task.custom_sleep_data = None
    runner.runq.append(task)


# -- scopes that nobody cancels


@enable_ki_protection
def _enter(scope: CancelScope) -> CancelScope:
    task = GLOBAL_RUN_CONTEXT.task
    outer, deadline_s = task._cancel_status, scope._deadline
    if (
        scope._has_been_entered
        or scope._cancel_called
        or scope._relative_deadline != inf
        or outer is None
        or outer.effectively_cancelled
        or (deadline_s != inf and deadline_s <= task._runner.clock.current_time())
    ):
        return _plain_enter(scope)
    status = object.__new__(CancelStatus)
    status._scope, status._parent = scope, outer
    status.effectively_cancelled = status.abandoned_by_misnesting = False
    status._children, status._tasks = OrderedSet(), OrderedSet()
    outer._children.add(status)
    outer._tasks.remove(task)
    status._tasks.add(task)
    scope._cancel_status = task._cancel_status = status
    scope._has_been_entered = True
    if deadline_s != inf:
        scope._registered_deadline = deadline_s
        task._runner.deadlines.add(deadline_s, scope)
    return scope


def _close(scope: CancelScope, error: BaseException | None) -> BaseException | None:
    task, status = getattr(GLOBAL_RUN_CONTEXT, "task", None), scope._cancel_status
    if (
        task is None
        or status is not task._cancel_status
        or status.effectively_cancelled
        or status._parent is None
        or status._children
        or len(status._tasks) != 1
    ):
        return _plain_close(scope, error)
    outer = task._cancel_status = status._parent
    outer._children.remove(status)
    outer._tasks.add(task)
    scope._cancel_status = None
    if scope._registered_deadline != inf:
        task._runner.deadlines.remove(scope._registered_deadline, scope)
        scope._registered_deadline = inf
    return error


# -- waiting for an event with a timeout, without a scope and an exception


class _TimedWait:
    """Stands for a cancel scope among trio's deadlines."""

    __slots__ = ("_event", "_registered_deadline", "_task", "has_timed_out")

    def __init__(self, task: Task, event: trio.Event, deadline_s: float) -> None:
        self._task, self._event = task, event
        self._registered_deadline = deadline_s
        self.has_timed_out = False
        event._tasks.add(task)
        if deadline_s != inf:
            task._runner.deadlines.add(deadline_s, self)

    def abort(self, _: Callable[[], None]) -> Abort:
        self._event._tasks.remove(self._task)
        return Abort.SUCCEEDED

    def unregister(self) -> None:
        if self._registered_deadline != inf:
            self._task._runner.deadlines.remove(self._registered_deadline, self)
            self._registered_deadline = inf

    def _cancel(self, _: object) -> None:
        """Called by trio at the deadline."""
        self.unregister()
        if self._task in self._event._tasks:
            self.has_timed_out = True
            self._event._tasks.remove(self._task)
            self._task._runner.reschedule(self._task)


async def _wait(clock: NodeClock, event: trio.Event, seconds: float) -> bool:
    deadline_s = clock.deadline_in(seconds)
    task = GLOBAL_RUN_CONTEXT.task
    if event.is_set() or deadline_s <= task._runner.clock.current_time():
        return await _plain_wait(clock, event, seconds)
    wait = _TimedWait(task, event, deadline_s)
    try:
        await suspend(wait.abort)
    finally:
        wait.unregister()
        # A task that leaves a scope becomes the last one that the outer scope cancels.
        task._activate_cancel_status(task._cancel_status)
    if wait.has_timed_out and task._cancel_status.effectively_cancelled:
        raise trio.Cancelled._create(source="deadline")
    return event.is_set()
