"""`dfs mount --keep`: a supervisor that restarts the mount's process when it dies.

Programs that used the old mount have lost their open files. Programs that start later find the new
mount in its place. Unmounting ends both processes, and so does ending the supervisor. SIGHUP has
both reopen their log file, and the mount's process reload its configuration.
"""

import logging
import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NoReturn

from dfs.daemon import hangups, logs
from dfs.errors import Failure
from dfs.tasks import backoff
from fuse.lifecycle import mountpoints

log = logging.getLogger(__name__)

FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.5, 30.0
LASTED_S = 60.0  # a process that lasted so long did not fail for the same reason as the one before
LOOK_S = 0.1  # interval at which a pause checks for signals
ENDING = (signal.SIGTERM, signal.SIGINT)
PASSED_ON = (*ENDING, signal.SIGHUP)

Serve = Callable[[Callable[[], None]], int]


def keep(mountpoint: str, serve: Serve, ready: Callable[[], None]) -> int:
    """Restart the mount's process until one ends without an error. Returns its exit code.

    `serve` is called in each process. It returns the exit code, and calls its argument once the
    mount answers. `ready` is called in this process when the first mount answers. If the first one
    never answers, no other is started.
    """
    supervisor = _Supervisor()
    failures = 0
    was_ready = False
    while True:
        began = time.monotonic()
        is_ready, code = supervisor.run(serve, _nothing if was_ready else ready)
        was_ready = was_ready or is_ready
        if code == 0 or not was_ready:
            return code
        if supervisor.is_over:
            _clear(mountpoint)
            return 0
        is_left = mountpoints.mounted_at(mountpoint) is not None  # by a killed process
        failures = 1 if time.monotonic() - began > LASTED_S else failures + 1
        pause_s = backoff.delay_s(failures, first_s=FIRST_PAUSE_S, most_s=LONGEST_PAUSE_S)
        text = "%s: its process has ended (%s): another one starts in %.1f s"
        log.error(text, mountpoint, f"signal {-code}" if code < 0 else f"exit code {code}", pause_s)
        supervisor.rest(pause_s)
        if supervisor.is_over:
            _clear(mountpoint)
            return 0
        if is_left and mountpoints.mounted_at(mountpoint) is None:
            log.warning("%s: it has been unmounted meanwhile", mountpoint)
            return 0


def _clear(mountpoint: str) -> None:
    """Remove the mount if no process serves it any more."""
    with suppress(Failure, OSError):
        if mountpoints.mounted_at(mountpoint) and mountpoints.describe(mountpoint) is None:
            mountpoints.unmount(mountpoint, lazy=True)


class _Supervisor:
    """Runs one child at a time, and passes on the signals that are to end this process."""

    def __init__(self) -> None:
        self.is_over = False
        self._child = 0
        for number in ENDING:
            signal.signal(number, self._end)
        signal.signal(signal.SIGHUP, self._hang_up)
        hangups.answer()

    def run(self, serve: Serve, ready: Callable[[], None]) -> tuple[bool, int]:
        """Run a child.

        Returns whether its mount answered, and its exit code (`waitstatus_to_exitcode`).
        """
        receive, send = os.pipe()
        with _held_back():
            self._child = os.fork()
            if not self._child:
                os.close(receive)
                _be_the_child(serve, send)
        os.close(send)
        with os.fdopen(receive, "rb") as pipe:
            is_ready = pipe.read(1) != b""
        if is_ready:
            ready()
        _, status = os.waitpid(self._child, 0)
        self._child = 0
        return is_ready, os.waitstatus_to_exitcode(status)

    def rest(self, seconds: float) -> None:
        """Sleep, but not beyond a signal that ends this process."""
        until = time.monotonic() + seconds
        while not self.is_over and time.monotonic() < until:
            time.sleep(LOOK_S)

    def _end(self, number: int, _: object) -> None:
        self.is_over = True
        self._pass_on(number)

    def _hang_up(self, number: int, _: object) -> None:
        logs.reopen()
        self._pass_on(number)

    def _pass_on(self, number: int) -> None:
        if self._child:
            with suppress(ProcessLookupError):
                os.kill(self._child, number)


@contextmanager
def _held_back() -> Iterator[None]:
    """Delay signals until the child's pid is known, so that they can be passed on."""
    signal.pthread_sigmask(signal.SIG_BLOCK, PASSED_ON)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, PASSED_ON)


def _nothing() -> None: ...


def _be_the_child(serve: Serve, send: int) -> NoReturn:
    def ready() -> None:
        os.write(send, b"!")
        os.close(send)

    code = 1
    try:
        for number in ENDING:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDING)
        code = serve(ready)
    finally:
        logging.shutdown()
        os._exit(code)
