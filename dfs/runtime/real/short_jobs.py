"""Runs work in a thread whose caller waits on a lock, without a round through the event loop.

Invariant: a job never waits for another one. If no thread is idle, a new one is started.
"""

import contextvars
import threading
from collections.abc import Callable
from functools import partial

import outcome
import trio

_FOR_EVER = -1.0


class Job[T]:
    """Work that has been passed to a thread."""

    _outcome: outcome.Outcome[T]

    def __init__(self) -> None:
        self._running = threading.Lock()
        self._running.acquire()

    def end(self, result: outcome.Outcome[T]) -> None:
        self._outcome = result
        self._running.release()

    def wait(self, timeout_s: float = _FOR_EVER) -> bool:
        """Block until the work has ended. Returns whether it has; do not call it again then."""
        return self._running.acquire(timeout=timeout_s)

    def result(self) -> T:
        """Return or raise what the work did."""
        return self._outcome.unwrap()


def start_job[T](work: Callable[[], T]) -> Job[T]:
    job: Job[T] = Job()
    trio.lowlevel.start_thread_soon(partial(contextvars.copy_context().run, work), job.end)
    return job
