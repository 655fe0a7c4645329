"""Handles those requests of the kernel that pyfuse3 does not pass on.

`fuse/_calls.c` passes them here. Handlers are called in the order in which requests arrive. A
handler returns the answer, or a coroutine that finds it. The coroutine runs in a task of its own,
not in one of pyfuse3's tasks. So a program that waits for a lock does not delay other requests.

Any signal interrupts a program that waits for a lock. Other requests are cancelled only when their
program is killed (`fuse.callers.killed_callers`).

Without the compiled part the kernel handles file locks by itself, and other mounts do not see them.
So the mount then begins only with `--local-locks`.

Several functions here describe the request that was read last. They are valid only in the *first
step* of its handler, that is, before the handler first yields to the event loop.
"""

from __future__ import annotations

import errno
import fcntl
import logging
import os
import sys
from collections.abc import Callable, Coroutine, Mapping
from functools import cache, partial
from itertools import count
from types import CoroutineType, ModuleType
from typing import TYPE_CHECKING, Any

import trio
from pyfuse3 import FUSEError

from dfs.errors import Code, Failure
from dfs.messages.common import ROOT, Credentials
from fuse.errors import errno_of

if TYPE_CHECKING:
    from fuse.callers.killed_callers import Waiting

log = logging.getLogger(__name__)

Handler = Callable[..., Any]
DONT_MASK = 1 << 6  # FUSE_CAP_*: the masters apply the umask, since a default ACL may replace it
PARALLEL_DIROPS = 1 << 18  # several look-ups in a directory at once
# Turned off: a pipe for each request costs small ones more than it saves large writes.
SPLICE_READ = 1 << 9
# Turned off: the kernel would set the size to 0 after the open, even if others have appended since.
_ATOMIC_O_TRUNC = 1 << 3
# Turned off: the kernel would send all parts of a direct write at once, without the inode's lock.
# Later parts would be written although an earlier one has failed, and appends in any order.
_ASYNC_DIO = 1 << 15
ATIME_NOW, MTIME_NOW = 1 << 7, 1 << 8  # FATTR_*
READ, WRITE = 15, 16  # FUSE_READ, FUSE_WRITE
READ_PAST_CACHE = 1 << 1  # FUSE_READ_LOCKOWNER: set only for reads that do not fill the page cache
WRITE_CACHE = 1 << 0  # FUSE_WRITE_CACHE: pages that were changed through a mapping
STEP = 2  # FUSE_REQ_ID_STEP: distance between the kernel's request numbers
RESENT = 1 << 63  # FUSE_UNIQUE_RESEND
MAX_WAITING = 8192  # requests that may wait at a time; others fail with ENOLCK

FORM = 9  # version of the interface to `_calls`, `_runs` and `lanes`, which have the same number


def fitting(compiled: ModuleType, *others: ModuleType) -> tuple[ModuleType | None, str]:
    """The compiled part if it and the others fit this source. Otherwise None, and the reason."""
    if all(getattr(part, "FORM", 0) == FORM for part in (compiled, *others)):
        return compiled, ""
    return None, "fuse/_calls was built from an older source: scripts/quickstart builds it anew"


_calls: ModuleType | None
try:
    from fuse import _calls as _compiled
    from fuse import _runs
except ImportError as _error:
    _calls, WHY_NOT = None, f"{_error}; install gcc and libfuse3-dev, then dfs anew"
else:
    _calls, WHY_NOT = fitting(_compiled, _runs)


class Calls:
    """Passes requests to handlers, which are registered under libfuse's names. One per process."""

    def __init__(self, handlers: Mapping[str, Handler], waiting: Waiting) -> None:
        self._handlers, self._waiting = dict(handlers), waiting
        self._nursery: trio.Nursery | None = None
        # the kernel's request number -> how to cancel it
        self._running: dict[int, trio.CancelScope] = {}
        self._for_locks: dict[int, None] = {}  # requests for locks, which any signal interrupts
        # Numbers for large requests, since libfuse does not show theirs.
        self._unnumbered = count(-1, -1)
        self._ended = trio.Event()

    def install(self) -> None:
        """Register the handlers. To be called before pyfuse3 begins its session."""
        if _calls is None:
            return
        for name, handler in self._handlers.items():
            _calls.set_handler(name, partial(self._begin, name, handler))
        _calls.set_handler("interrupt", self._interrupt)
        _calls.set_flags(DONT_MASK | PARALLEL_DIROPS, SPLICE_READ | _ATOMIC_O_TRUNC | _ASYNC_DIO)

    def lacking(self) -> str:
        """Why some of these requests do not arrive here; "" if all do.

        To be called once the session has begun.
        """
        if _calls is None:
            return WHY_NOT
        added, missing, *_ = _calls.state()
        left_out = sorted(self._handlers.keys() - set(added))
        if not left_out:
            return ""
        return f"{', '.join(left_out)}: {missing or 'pyfuse3 has handlers of its own'}"

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the tasks of requests that have to wait, until cancelled or `end`."""
        try:
            async with trio.open_nursery() as self._nursery:
                task_status.started()
                await trio.sleep_forever()
        finally:
            self._nursery = None
            self._ended.set()

    async def end(self) -> None:
        """Cancel all waiting requests. To be called before the session ends."""
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()
            await self._ended.wait()

    def _begin(self, name: str, handler: Handler, request: Any, *arguments: Any) -> int | None:
        """Begin a request. Returns an errno, or None if it is or will be answered."""
        assert _calls is not None
        try:
            result = handler(*arguments)
            if not isinstance(result, CoroutineType):
                _answer(name, request, result)
                return None
            if self._nursery is None or len(self._running) >= MAX_WAITING:
                result.close()
                return errno.ENOLCK
        except Exception as error:  # noqa: BLE001 -- nothing else may leave a handler
            return _errno_for(name, error)
        scope = trio.CancelScope()
        number = _calls.current()[1] or next(self._unnumbered)
        self._running[number] = scope
        if _waits_for_lock(name, arguments):
            self._for_locks[number] = None
        self._waiting.begin(scope, pid_of_caller())
        self._nursery.start_soon(self._finish, name, request, result, number)
        return None

    async def _finish(
        self, name: str, request: Any, waiting: Coroutine[Any, Any, Any], number: int
    ) -> None:
        assert _calls is not None
        scope = self._running[number]
        try:
            with scope:
                _answer(name, request, await waiting)
                return
            _calls.reply_error(request, errno.EINTR)
        except trio.Cancelled:
            _calls.reply_error(request, errno.ENOTCONN)
            raise
        except Exception as error:  # noqa: BLE001 -- nothing else may leave a handler
            _calls.reply_error(request, _errno_for(name, error))
        finally:
            self._waiting.end(scope)
            self._running.pop(number, None)
            self._for_locks.pop(number, None)

    def _interrupt(self, number: int) -> None:
        """A signal has reached the program that waits for this request."""
        if number in self._for_locks:
            self._running[number].cancel()


def _waits_for_lock(name: str, arguments: tuple[Any, ...]) -> bool:
    """Whether the request may wait for a lock. One that releases a lock never waits."""
    if name == "flock":
        return not arguments[3] & fcntl.LOCK_UN
    return name == "setlk" and arguments[3] != fcntl.F_UNLCK


def never_block(device: int) -> None:
    """Let a read return at once if the kernel has withdrawn the request, whose caller was killed.

    pyfuse3 would end the mount then, so this needs the compiled part.
    """
    if _calls is not None and _calls.state()[0]:
        os.set_blocking(device, False)


def answer_run(
    device: int,
    pause_s: float,
    writer: tuple[int, int, int, int, int],
    limits: tuple[int, int, int, float],
) -> tuple[list[tuple[int, bytes]], float, int, int, bytes]:
    """Answer a run of writes: see `fuse.runs`."""
    return _runs.answer(device, memory_for_request(), pause_s, writer, limits)


@cache
def memory_for_request() -> bytearray:
    """The buffer into which runs (`fuse.runs`) read a request from /dev/fuse."""
    return bytearray(_compiled.request_bytes())


def offer_reads(take: Callable[[bytes], bool]) -> None:
    """Have each READ offered as it comes from the device. libfuse gets it unless it is taken."""
    _compiled.set_handler("read", take)


def put_back(request: bytes) -> None:
    """Have libfuse receive this request next, which was read from the device."""
    _compiled.put_back(request)


def set_root(inode: int) -> None:
    """Have requests about the mount's root name this inode."""
    if _calls is not None:
        _calls.set_root(inode)


def first_request() -> int:
    """The kernel's number of the first request that this process has got after INIT."""
    return _compiled.first_request()


def this_request() -> tuple[int, bool]:
    """The kernel's number of the request, and whether an earlier process has got it, too.

    Call it in the first step of a handler.
    """
    number = _compiled.current()[1]
    return number & ~RESENT, bool(number & RESENT)


def pid_of_caller() -> int:
    """The process that has sent the request. Call it in the first step of a handler."""
    return 0 if _calls is None else _calls.current()[2]


def number_of_request() -> int:
    """The number of requests up to the last one."""
    return 0 if _calls is None else (_calls.current()[1] & ~RESENT) // STEP


def owner_of_locks() -> int:
    """The owner whose fcntl(2) locks end with this flush.

    Call it in the first step of pyfuse3's flush.
    """
    return 0 if _calls is None else int.from_bytes(_calls.current()[3][16:24], "little")


def how_written(otherwise: int) -> tuple[int, Credentials | None]:
    """The flags of this write, and the caller if that is known.

    Call it in the first step of pyfuse3's write. The flags may differ from those of the open:
    fcntl(2) sets and clears O_APPEND, and pwritev2(2) asks for O_DSYNC.

    Pages that were changed through a mapping are written later, and no caller is known for them.
    They count as written by root, so they clear no set-id bits.
    """
    if _calls is None or (request := _calls.current())[0] != WRITE:
        return otherwise, None
    arguments = request[3]
    flags = int.from_bytes(arguments[32:36], "little")
    return flags, ROOT if arguments[20] & WRITE_CACHE else Credentials(request[5], request[6])


def writes_back() -> bool:
    """Whether this write has pages that were changed through a mapping.

    Call it in the first step of pyfuse3's write.
    """
    if _calls is None or (request := _calls.current())[0] != WRITE:
        return False
    return bool(request[3][20] & WRITE_CACHE)


def fills_pages() -> bool:
    """Whether the kernel reads pages for its cache, which it keeps locked meanwhile.

    Also true if that is not known. Call it in the first step of pyfuse3's read.
    """
    if _calls is None or (request := _calls.current())[0] != READ:
        return True
    return not request[3][20] & READ_PAST_CACHE


def caller_of_request() -> Credentials | None:
    """The caller of the request, if known. Call it in the first step of a handler."""
    if _calls is None or not (request := _calls.current())[0]:
        return None
    return Credentials(request[5], request[6])


def _answer(name: str, request: Any, result: Any) -> None:
    assert _calls is not None
    if name == "lseek":
        _calls.reply_offset(request, result)
    elif name == "copy_file_range":
        _calls.reply_count(request, result)
    elif name == "getlk":
        _calls.reply_lock(request, *result)
    elif name == "ioctl":
        _calls.reply_ioctl(request, *result)
    elif name == "statx":
        _calls.reply_data(request, result)
    else:
        _calls.reply_error(request, 0)


def _errno_for(name: str, error: Exception) -> int:
    """The errno for an error, as `fuse.errors.handler` chooses it."""
    if isinstance(error, FUSEError):
        return error.errno
    if isinstance(error, Failure | OSError):
        if not isinstance(error, Failure) or error.code is not Code.ERRNO:
            log.warning("%s failed: %s", name, error)
        return errno_of(error)
    log.error("%s: an error in this program, answered as EIO", name, exc_info=error)
    return errno.EIO


def inode_of_request() -> int:
    """The inode of the request; 0 if it is not known. Call it in the first step of a handler.

    pyfuse3 does not pass it to `statfs`.
    """
    return 0 if _calls is None else _calls.current()[4]


def times_are_now() -> tuple[bool, bool]:
    """Whether the access time, and the time of the last change, are to be set to the present time.

    pyfuse3 replaces them with this machine's time. Call this in the first step of its setattr.
    """
    valid = 0 if _calls is None else int.from_bytes(_calls.current()[3][:4], sys.byteorder)
    return bool(valid & ATIME_NOW), bool(valid & MTIME_NOW)
