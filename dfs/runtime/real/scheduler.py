"""Lets a task wait for a socket in place, while its event loop has nothing else to do.

To park a task and wake it again costs trio as much as a small request does. A task that waits in
place calls poll(2) itself, for its socket and for the loop's epoll descriptor, until the loop's
next timer. If anything but its socket ends the wait, the task parks as usual.

Invariants:
- No task waits in place while another one could run, or after it was cancelled. So no task, timer,
  signal or thread's result comes later than it would have.
- The exception is a socket for which another task is parked. Its data also makes the epoll
  descriptor readable, and may hide another event. `SHARED_WAITS` limits that delay.

Only this module uses private parts of trio. It does so only in a loop where it is `installed`,
and only with the release of trio for which it was tested. Elsewhere, and in the simulator, tasks
always park, with the same results.
"""

import math
import select
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import trio

TESTED_TRIO = "0.35.0"
SHARED_WAITS = 32  # in one step of a task
_LONGEST_S = 60.0


class _RunQueue(deque[trio.lowlevel.Task]):
    """trio runs tasks in batches, and empties this queue when it begins one."""

    lone_task: Any = None  # the running task, if its batch has no other
    shared_waits = 0
    last_socket: object = None

    def clear(self) -> None:
        self.lone_task, self.shared_waits = self[0] if len(self) == 1 else None, 0
        deque.clear(self)


class _Thread(threading.local):
    runner: Any = None


_thread = _Thread()


@contextmanager
def installed() -> Iterator[None]:
    """Let the tasks of the running loop wait in place, for sockets that are made meanwhile."""
    if trio.__version__ == TESTED_TRIO:
        _thread.runner = runner = trio.lowlevel.current_task()._runner
        runner.runq = _RunQueue(runner.runq)
    try:
        yield
    finally:
        _thread.runner = None


class InPlace:
    """Waits for one socket of the present loop."""

    def __init__(self, descriptor: int) -> None:
        self._runner, self._readable = _thread.runner, (descriptor, select.POLLIN)
        self._poll = select.poll()
        if self._runner is not None:
            self._poll.register(descriptor, select.POLLIN)
            self._poll.register(self._runner.io_manager._epoll, select.POLLIN)

    def wait(self, *, is_shared: bool, within_s: float = math.inf) -> bool:
        """Returns True if the socket has data, and False if the task has to park.

        `is_shared`: another task is parked until the socket is readable.
        """
        if (runner := self._runner) is None:
            return False
        queue = runner.runq
        if is_shared:
            queue.shared_waits += 1
            is_worthwhile = queue.shared_waits <= SHARED_WAITS
        else:  # a loop that serves several sockets in turn would always wait for the wrong one
            is_worthwhile, queue.last_socket = queue.last_socket is self, self
        task = queue.lone_task
        if queue or task is None or runner.waiting_for_idle or not is_worthwhile:
            return False
        if task._cancel_status.effectively_cancelled:
            return False
        left_s = runner.deadlines.next_deadline() - runner.clock.current_time()
        events = self._poll.poll(1000 * min(left_s, within_s, _LONGEST_S)) if left_s > 0 else []
        return self._readable in events and (is_shared or len(events) == 1)

    def idle(self) -> tuple[int, float]:
        """For compiled code that waits in place: the loop's descriptor, and for how long it may."""
        if (runner := self._runner) is None:
            return -1, 0.0
        task = runner.runq.lone_task
        is_alone = task is not None and not (runner.runq or runner.waiting_for_idle)
        if not is_alone or task._cancel_status.effectively_cancelled:
            return -1, 0.0
        left_s = runner.deadlines.next_deadline() - runner.clock.current_time()
        return runner.io_manager._epoll.fileno(), max(0.0, left_s)

    def close(self) -> None:
        """The descriptor's number may be used again."""
        self._runner = None
