"""Sends each notice of `fuse.coherence.notices` to the real kernel, in a thread of its own.

A thread that waits for the lock of a page or an inode sleeps uninterruptibly, and /proc shows that.
One that waits for an answer of the mount sleeps interruptibly.
"""

import errno
import logging
import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from fuse.callers.processes import shows_own_pids
from fuse.coherence import inodes
from fuse.coherence.invalidation import Kernel
from fuse.coherence.notices import (
    APPLIED_AFTER_S,
    BARRIER_NAME,
    DropPages,
    End,
    LowerSize,
    Notice,
    RaiseSize,
    RenewRights,
    Rights,
    WriteBack,
)
from fuse.coherence.ranges import END

log = logging.getLogger(__name__)

# Statx calls per notice; the kernel ignores replies while the file is being extended here.
ASKS_MAX = 8
SLEEPS_ON_LOCK, RUNNABLE = "D", "R"
PWRITEV2 = {"x86_64": "328", "aarch64": "287", "riscv64": "287"}.get(os.uname().machine)
USER_TICKS, SYSTEM_TICKS = 11, 12  # among the fields of `stat`, counted from the state
TICK_S = 1 / os.sysconf("SC_CLK_TCK")
ROUNDING_S = 2 * TICK_S  # of these two fields


@dataclass(slots=True)
class _Thread:
    """A sending thread. `directory` is its /proc entry, set only while its call may block."""

    directory: str = ""

    @contextmanager
    def in_call(self) -> Iterator[None]:
        with suppress(OSError):  # without /proc a notice is waited for until it returns
            self.directory = f"/proc/{os.readlink('/proc/thread-self')}"
        try:
            yield
        finally:
            self.directory = ""

    def is_blocked(self) -> bool:
        if not (directory := self.directory):
            return False
        is_in_page_fault = _read(f"{directory}/syscall").startswith("-1")
        return not is_in_page_fault and _stat(directory)[:1] == [SLEEPS_ON_LOCK]


class NoticeThreads:
    """The `Sender` of a real mount. Without a mount point it cannot reach inodes."""

    def __init__(self, kernel: Kernel, mountpoint: str = "") -> None:
        self._kernel, self._mountpoint = kernel, mountpoint
        self.device = ""  # `major:minor`, once mounted
        self._pids: set[int] = set()
        self.before_start: Callable[[], None] = lambda: None

    def start(self, notice: Notice, on_end: Callable[[End], None]) -> Callable[[], bool]:
        self.before_start()
        thread, token = _Thread(), trio.lowlevel.current_trio_token()

        def send() -> None:
            end, pid = End.OUT_OF_REACH, threading.get_native_id()
            self._pids.add(pid)
            try:
                end = self._send(notice, thread)
            except OSError as error:
                if error.errno not in (errno.ENOENT, errno.ENOTCONN, errno.ECONNABORTED):
                    log.error("the kernel did not take %s: %s", notice, error)
            finally:
                self._pids.remove(pid)
                with suppress(trio.RunFinishedError):
                    token.run_sync_soon(on_end, end)

        trio.lowlevel.start_thread_soon(send, lambda result: result.unwrap(), name="kernel notice")
        return thread.is_blocked

    def is_own(self, pid: int) -> bool:
        return pid in self._pids

    def write_flags(self, pid: int) -> int | None:
        match _read(f"/proc/{pid}/syscall").split():
            case ["running"]:
                return None if shows_own_pids() else 0
            case [number, _, _, _, _, _, flags, *_] if number == PWRITEV2 and shows_own_pids():
                return int(flags, 16)
        return 0

    def watch(self, pid: int) -> Callable[[], bool]:
        if (first_s := _runnable_time_s(pid)) is None:
            return lambda: True

        def has_run() -> bool:
            used_s = _runnable_time_s(pid)
            return used_s is None or used_s - first_s >= APPLIED_AFTER_S + ROUNDING_S

        return has_run

    def _send(self, notice: Notice, thread: _Thread) -> End:
        if isinstance(notice, DropPages | RaiseSize):
            with thread.in_call():
                self._notify(notice)
            return End.TAKEN
        descriptor = inodes.reach(self._mountpoint, self.device, notice.inode, notice.users)
        if descriptor is None:
            return End.OUT_OF_REACH
        try:
            with thread.in_call():
                if isinstance(notice, LowerSize):
                    return _lower_size(descriptor, notice.size_bytes)
                if isinstance(notice, RenewRights):
                    return _renew_rights(descriptor, notice.rights)
                if isinstance(notice, WriteBack):
                    return _write_back(descriptor)
                return End.TAKEN if _pass_barrier(descriptor) else End.OUT_OF_REACH
        finally:
            os.close(descriptor)

    def _notify(self, notice: DropPages | RaiseSize) -> None:
        if isinstance(notice, RaiseSize):
            self._kernel.grow(notice.inode, notice.size_bytes)
            # `grow` leaves an unread page. Readahead would skip it, and read what follows first.
            self._kernel.invalidate_pages(notice.inode, notice.size_bytes - 1, 1)
            return
        for start, stop in notice.ranges:
            self._kernel.invalidate_pages(notice.inode, start, stop - start if stop < END else 0)


def _lower_size(descriptor: int, size_bytes: int) -> End:
    for _ in range(ASKS_MAX):
        if inodes.cached(descriptor).size_bytes <= size_bytes:
            return End.TAKEN
        size_bytes = inodes.refreshed(descriptor).size_bytes
    return End.IGNORED


def _renew_rights(descriptor: int, rights: Rights) -> End:
    for _ in range(ASKS_MAX):
        if inodes.cached(descriptor).rights == rights:
            return End.TAKEN
        rights = inodes.refreshed(descriptor).rights
    return End.IGNORED


def _write_back(descriptor: int) -> End:
    try:
        opened = os.open(f"/proc/self/fd/{descriptor}", os.O_RDONLY | os.O_NONBLOCK)
    except OSError:  # this user may not read it, or a program holds an fcntl(2) lease
        return End.OUT_OF_REACH
    try:
        os.close(opened)
    except OSError:
        return End.FAILED
    return End.TAKEN


def _pass_barrier(descriptor: int) -> bool:
    """Send the barrier. The mount answers it with ENODATA, so inotify reports no change."""
    try:
        os.removexattr(f"/proc/self/fd/{descriptor}", BARRIER_NAME)
    except OSError as error:
        return error.errno == errno.ENODATA
    return False


def _runnable_time_s(pid: int) -> float | None:
    """The thread's processor time. None if it sleeps, or if /proc does not show it."""
    fields = _stat(f"/proc/{pid}/task/{pid}")
    if fields[:1] != [RUNNABLE]:
        return None
    return (int(fields[USER_TICKS]) + int(fields[SYSTEM_TICKS])) * TICK_S


def _stat(directory: str) -> list[str]:
    return _read(f"{directory}/stat").rpartition(") ")[2].split()


def _read(path: str) -> str:
    try:
        return Path(path).read_text(errors="replace")
    except OSError:  # the thread has ended, or the kernel lacks this file
        return ""
