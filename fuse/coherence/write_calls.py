"""Tracks whether a write system call on one file is in progress, so that ownership stays here.

The kernel splits a call into requests: at 1 MiB, at 256 pieces of a writev(2), and after a page
that it has not read. It does not mark the last request, but it holds the inode lock for the whole
call. So when another client wants the file, the mount sends a `Barrier`: a system call of its own
that needs this lock. When that arrives as a request, no write is in progress. Any other request
that holds the lock proves the same.

A buffered write begins with the capability check ("question"), before the kernel has locked or
changed a page. A truncation makes the same check before it takes the inode lock, so a barrier may
overtake it. Therefore each check keeps ownership here for up to `QUESTION_S`, barrier or not.

Invariants:
- Once a call has ended for which a recall waits, no new one begins before ownership is released.
- A call that stalls no longer delays the release. If another client then changes the file, the
  call's next request is refused, and the kernel reports a short write.
"""

import errno
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from dfs.errors import os_failure
from dfs.runtime.broadcast import Broadcast
from fuse.coherence.notices import FIRST_LOOK_S, SLOWEST_LOOK_S, Barrier, End, Notices, Sent

log = logging.getLogger(__name__)

UNKNOWN = 0  # a thread in another pid namespace, or one whose requests `fuse.runs` has answered
QUESTION_S = 0.1  # a capability check keeps ownership this long, or until its thread sends more
# A call has stalled if neither it nor the barrier sends a request for this many pauses. It may be
# deadlocked with another mount. Counting pauses discounts time in which this process was stopped.
PAUSE_S, STALLED_PAUSES = 0.1, 30


@dataclass(slots=True, eq=False)
class _Resizer:
    """A thread that has an answer with a size, which the kernel may not have applied yet."""

    pid: int
    holds_lock: bool  # it holds the inode lock until the size is applied
    is_done: Callable[[], bool] | None = None  # it outlasts a waiter that is cancelled


class WriteCalls:
    """The write calls to one file. Threads are named by their pids."""

    __slots__ = (
        "_asked",
        "_barrier",
        "_changed",
        "_events",
        "_has_parts",
        "_inode",
        "_is_open",
        "_is_stalled",
        "_kept_out",
        "_notices",
        "_recalls",
        "_resizer",
        "is_overtaken",
        "requests",
        "user",
        "writer",
    )

    def __init__(self, inode: int, notices: Notices, changed: Broadcast) -> None:
        self._inode, self._notices, self._changed = inode, notices, changed
        self.user = UNKNOWN  # the thread that has opened the file last
        self.writer = UNKNOWN  # the thread that has sent the last write
        self.requests = 0  # writes in progress
        self._is_open = False  # more requests of a call may follow
        self._has_parts = False  # the last call has written something
        self._is_stalled = False  # that call has stalled since, and still holds the inode lock
        self.is_overtaken = False  # another client has got the file since, to change it
        self._asked: dict[int, float] = {}  # thread -> until when its check keeps ownership
        self._resizer: _Resizer | None = None
        self._recalls = 0  # recalls that wait for the end of a call
        self._kept_out = 0  # active `kept_out` contexts
        self._events = 0
        self._barrier: Sent | None = None

    @property
    def users(self) -> tuple[int, ...]:
        """Threads that probably have the file open."""
        return tuple(pid for pid in (self.writer, self.user) if pid)

    @property
    def may_be_copying(self) -> bool:
        """Whether a call may have put data into pages that the mount has not got yet."""
        return self._is_open

    # -- requests

    @property
    def is_wanted(self) -> bool:
        """Whether a recall is waiting. Then requests have to call `until_admitted`."""
        return self._recalls > 0 or self._kept_out > 0

    async def until_admitted(self) -> None:
        """Let a waiting recall go first, unless this request may belong to the present call."""
        while self.is_wanted and not self.is_in_call():
            if self._kept_out:
                await self._changed.wait()
            else:
                await trio.lowlevel.checkpoint()

    @contextmanager
    def kept_out(self) -> Iterator[None]:
        """Hold back new write calls in this context."""
        self._kept_out += 1
        try:
            yield
        finally:
            self._kept_out -= 1
            self._changed.notify_all()

    def note_question(self, pid: int) -> bool:
        """Record a capability check. Returns whether no other thread can be in a call."""
        self._asked.pop(pid, None)
        is_alone = not self._asked and (not self._is_open or pid == self.writer)
        if self._asked:
            self._forget_old_questions()
        self._asked[pid] = self._notices.clock.monotonic() + QUESTION_S
        self._is_open = True
        if pid == self.writer:
            self._forget_parts()
        self._note_running(pid)  # a check may come without the inode lock
        self._events += 1
        return is_alone

    def note_write(self, pid: int, *, may_go_on: bool) -> None:
        """Record a WRITE, on arrival or reply. `may_go_on`: its call may send further requests."""
        if self._asked:
            self._asked.pop(pid, None)
        self.writer, self._is_open, self._resizer = pid, may_go_on, None
        self._has_parts = may_go_on
        self._events += 1

    def note_run(self) -> None:
        """Assume that a call is in progress, since requests are answered unseen (`fuse.runs`)."""
        self._is_open, self._resizer = True, None

    def note_recalled(self) -> None:
        """Another client may change the file from now on."""
        self.is_overtaken = self._is_stalled

    def must_not_be_overtaken(self) -> None:
        """Raise EINTR if another client may have written during a stall. Call it as the owner."""
        is_overtaken, self.is_overtaken, self._is_stalled = self.is_overtaken, False, False
        if is_overtaken:
            raise os_failure(errno.EINTR, f"inode {self._inode}: another mount has written since")

    def _forget_parts(self) -> None:
        self._has_parts = self._is_stalled = self.is_overtaken = False

    @contextmanager
    def request(self) -> Iterator[None]:
        """Count a request as in progress, which delays any release of ownership."""
        self.requests += 1
        try:
            yield
        finally:
            self.requests -= 1
            self._events += 1
            if self._recalls:
                self._changed.notify_all()

    def note_locked(self, pid: int = UNKNOWN) -> None:
        """Record a request other than a write that holds the inode lock: no write is running."""
        self._asked.pop(pid, None)
        self._resizer = None
        self._forget_parts()
        self._end_call()

    def _end_call(self) -> None:
        self._is_open = False
        self._changed.notify_all()

    def note_closing(self, pid: int) -> None:
        """The thread closes a descriptor, so its own call is over."""
        if pid != UNKNOWN:
            self._asked.pop(pid, None)
            self._note_running(pid)
            if pid == self.writer and not self._asked and self._is_open:
                self._end_call()

    def note_no_writers(self) -> None:
        """The file's last handle for writing is closed."""
        self._asked.clear()
        self._end_call()

    # -- for recalls: `dfs.client.rows.file_users.FileUser`

    def is_in_call(self) -> bool:
        return self._is_open or self.requests > 0 or bool(self._asked)

    async def until_call_ends(self) -> None:
        self._recalls += 1
        try:
            pauses = 0
            while self.is_in_call():
                events = self._events
                if self._is_open and not self._has_barrier():
                    self._end_call()
                    continue
                if not await self._notices.clock.wait(self._changed.next(), PAUSE_S):
                    pauses += 1
                if self.requests or events != self._events:
                    pauses = 0
                self._forget_old_questions()
                if pauses == STALLED_PAUSES:
                    log.warning("inode %d: a write has stalled, and loses its turn", self._inode)
                    self._is_stalled = self._has_parts
                    self._end_call()
        finally:
            self._recalls -= 1

    def _has_barrier(self) -> bool:
        """Send a barrier unless one is in flight. False if the last could not open the file."""
        if self._barrier is None or self._barrier.end is End.TAKEN:
            self._barrier = self._notices.send(Barrier(self._inode, self.users), self._changed)
        if self._barrier.end is End.OUT_OF_REACH:
            self._barrier = None
        return self._barrier is not None

    def _forget_old_questions(self) -> None:
        now = self._notices.clock.monotonic()
        self._asked = {pid: until for pid, until in self._asked.items() if until > now}

    # -- for sizes

    def note_size_set(self, pid: int, *, holds_lock: bool = True) -> None:
        """Record that the kernel will set its size from this thread's reply, without any check.

        It does so for SETATTR, LINK and CREATE, and would overwrite a newer size. So a newer size
        has to wait for `until_size_is_applied`.
        """
        self._resizer = _Resizer(pid, holds_lock)
        self._events += 1

    @property
    def resizer(self) -> int | None:
        """The thread of `note_size_set`; None once its reply is known to be applied."""
        return self._resizer.pid if self._resizer else None

    def _note_running(self, pid: int) -> None:
        if pid != UNKNOWN and pid == self.resizer:
            self._resizer = None

    async def until_size_is_applied(self) -> None:
        """Return when the kernel has applied the reply of `note_size_set`."""
        if (resizer := self._resizer) is None:
            return
        resizer.is_done = resizer.is_done or self._watch(resizer)
        pause_s = FIRST_LOOK_S
        while self._resizer is resizer and not resizer.is_done():
            await self._notices.clock.wait(self._changed.next(), pause_s)
            pause_s = min(2 * pause_s, SLOWEST_LOOK_S)
        if self._resizer is resizer:
            self._resizer = None

    def _watch(self, resizer: _Resizer) -> Callable[[], bool]:
        """Return a function that says whether the resizer's reply has been applied.

        A barrier shows that sooner than the thread's processor time, and needs no pid. But a later
        call may block the barrier while it waits for our caller, so /proc is the fallback.
        """
        has_run = self._notices.watch(resizer.pid)
        if resizer.pid != UNKNOWN and has_run():
            return lambda: True
        if not resizer.holds_lock:
            return has_run
        barrier = self._notices.send(Barrier(self._inode, self.users), self._changed)

        def is_done() -> bool:
            cannot_pass = barrier.is_done or barrier.is_blocked()
            return barrier.end is End.TAKEN or (cannot_pass and has_run())

        return is_done
