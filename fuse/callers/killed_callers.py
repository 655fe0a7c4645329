"""Cancels the requests of programs that are being killed, so that these can end.

The kernel does not let a process end before its request is answered, not even after SIGKILL. It
does report a signal to the mount, but only the first one, and not which one it was. And programs do
not expect that a signal which they survive interrupts a call on a file. So the mount regularly
looks at the processes whose requests have been waiting for a while.
"""

import errno
import signal
from collections.abc import Callable, Coroutine
from functools import wraps
from pathlib import Path
from typing import Any, Concatenate, Protocol

import trio

from dfs.runtime import Clock
from fuse.callers.processes import shows_own_pids
from fuse.calls import pid_of_caller
from fuse.errors import refusal

LOOK_S = 1.0
KILLED = 1 << (signal.SIGKILL - 1)  # the kernel turns any signal that ends a process into this one
EXITING = 0x4  # PF_EXITING
OF_KERNEL = 0x200000  # PF_KTHREAD
# Names of pyfuse3's tasks begin like this; each of them handles many requests.
OF_PYFUSE3 = "pyfuse-"


class Waiting:
    """The requests of one mount for whose answers programs wait."""

    def __init__(self) -> None:
        # How to cancel a request -> the pid that waits. Each request has its own list, which
        # identifies it.
        self._asking: dict[trio.CancelScope, list[int]] = {}
        self._given_up: set[trio.CancelScope] = set()
        self._kept: dict[trio.lowlevel.Task, trio.CancelScope] = {}

    @property
    def is_empty(self) -> bool:
        return not self._asking

    def begin(self, request: trio.CancelScope, pid: int) -> None:
        """Begin a request.

        It is cancelled when that process is killed. A pid of 0 is never killed.
        """
        self._asking[request] = [pid]

    def give_up(self, request: trio.CancelScope) -> None:
        """Cancel a request whose process has been killed."""
        self._given_up.add(request)
        request.cancel()

    def end(self, request: trio.CancelScope) -> bool:
        """End a request that is answered. Returns whether it had been given up."""
        del self._asking[request]
        if request not in self._given_up:
            return False
        self._given_up.discard(request)
        return True

    def scope_of(self, task: trio.lowlevel.Task) -> trio.CancelScope | None:
        """A cancel scope that stays open across all requests of one of pyfuse3's tasks.

        Opening a scope costs as much as some answers do. None for other tasks: no program waits for
        them, and they may have scopes of their own.
        """
        scope = self._kept.get(task)
        if scope is None and task.name.startswith(OF_PYFUSE3):
            scope = self._kept[task] = trio.CancelScope()
            scope.__enter__()
        return scope

    def current(self) -> list[int] | None:
        """The list that identifies the request this task handles; None if no program waits."""
        scope = self._kept.get(trio.lowlevel.current_task())
        return None if scope is None else self._asking.get(scope)

    def was_killed(self, task: trio.lowlevel.Task, cancelled: BaseException) -> bool:
        """Close the task's scope. Returns whether it was cancelled for a killed program.

        Otherwise the mount is ending. Raises any other error that has occurred meanwhile.
        """
        scope = self._kept.pop(task)
        return bool(scope.__exit__(type(cancelled), cancelled, cancelled.__traceback__))

    def begin_anew(self, task: trio.lowlevel.Task) -> None:
        """Close the task's scope, so that a late cancellation does not reach its next request."""
        scope = self._kept.pop(task, None)
        if scope is not None:
            scope.__exit__(None, None, None)

    async def run(self, clock: Clock) -> None:
        """Look for killed processes regularly, until cancelled.

        Only requests are considered that were already there at the last look.
        """
        seen: dict[trio.CancelScope, list[int]] = {}
        while True:
            await clock.sleep(clock.about(LOOK_S))
            for scope, request in seen.items():
                if self._asking.get(scope) is request and is_dying(request[0]):
                    self.give_up(scope)
            seen = dict(self._asking)


class _Asked(Protocol):
    @property
    def waiting(self) -> Waiting: ...


def killable[A: _Asked, **P, T](
    function: Callable[Concatenate[A, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[A, P], Coroutine[Any, Any, T]]:
    """Have a method raise EINTR once the program that waits for it is killed.

    For methods that are called in the first step of a handler, and may wait. Use it once for each
    request, never nested.
    """

    @wraps(function)
    async def until_killed(self: A, /, *args: P.args, **kwargs: P.kwargs) -> T:
        task, waiting = trio.lowlevel.current_task(), self.waiting
        request = waiting.scope_of(task)
        if request is None:
            return await function(self, *args, **kwargs)
        waiting.begin(request, pid_of_caller())
        try:
            return await function(self, *args, **kwargs)
        # It is a group if several tasks were waiting.
        except (trio.Cancelled, BaseExceptionGroup) as cancelled:
            if not waiting.was_killed(task, cancelled):
                raise
        finally:
            if waiting.end(request):
                waiting.begin_anew(task)
        raise refusal(errno.EINTR)

    return until_killed


def is_dying(pid: int) -> bool:
    """Whether the process, or this thread of it, was killed or is ending."""
    if not shows_own_pids():
        return False  # in this pid namespace the number belongs to another process
    try:
        about = Path(f"/proc/{pid}/status").read_text(errors="replace")
        flags = _flags(pid)
    except OSError:  # the process is gone, or cannot be seen from here
        return False
    _, _, pending = about.partition("\nSigPnd:")
    return bool(int(pending.split(None, 1)[0], 16) & KILLED or flags & EXITING)


def is_of_kernel(pid: int) -> bool:
    """Whether the process is a kernel thread, such as those of an NFS server.

    False if it cannot be seen from here.
    """
    try:
        return bool(_flags(pid) & OF_KERNEL)
    except OSError:
        return False


def _flags(pid: int) -> int:
    about = Path(f"/proc/{pid}/stat").read_text(errors="replace")
    return int(about.rpartition(")")[2].split()[6])
