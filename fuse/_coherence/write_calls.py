"""Knows whether a program is amid a write to one file, which then stays with this mount.

The kernel divides a call into requests, and does not say which is the last. But it holds the
inode's lock for the whole call. So when another client wants the file, the mount sends a `Barrier`:
a call of its own that needs this lock. When that arrives as a request, no write is in progress. Any
other request that holds the lock proves the same.

A write through the page cache begins with the kernel's question for `security.capability`, before
it has locked or changed a page. A truncation asks the same, but before it takes the inode's lock,
so a barrier may overtake it. Therefore a question keeps the file for a moment in any case.

Invariants:
- Once a call has ended for which a recall waits, no new one begins before the release.
- If another client changes the file amid a stalled call, that call's next part is refused. The
  kernel then reports a short write.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from dfs.errors import os_failure
from dfs.runtime.broadcast import Broadcast
from fuse._coherence.notices import FIRST_LOOK_S, SLOWEST_LOOK_S, Barrier, End, Notices, Sent

log = logging.getLogger(__name__)

UNKNOWN = 0  # a thread in another pid namespace, or one whose requests `fuse.runs` has answered
QUESTION_S = 0.1  # for which a question keeps the file, unless its thread sends more
# A call loses its turn if neither it nor the barrier sends a request for so many pauses. It may
# wait for a file of a mount that waits for this one. A stopped process counts only one pause.
PAUSE_S, STALLED_PAUSES = 0.1, 30


@dataclass(slots=True, eq=False)
class _Resizer:
    """A thread that has an answer with a size, which the kernel may not have applied yet."""

    pid: int
    holds_lock: bool  # of the inode, until it has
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
        self._is_stalled = False  # it has lost its turn since, and still holds the inode's lock
        self.is_overtaken = False  # another client has got the file since, to change it
        self._asked: dict[int, float] = {}  # thread -> until when its question keeps the file
        self._resizer: _Resizer | None = None
        self._recalls = 0  # that wait for the end of a call
        self._kept_out = 0  # releases that wait for something else after that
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
        """No new call begins meanwhile."""
        self._kept_out += 1
        try:
            yield
        finally:
            self._kept_out -= 1
            self._changed.notify_all()

    def note_question(self, pid: int) -> bool:
        """The question is answered now. Returns whether no other thread can be in a call."""
        self._asked.pop(pid, None)
        is_alone = not self._asked and (not self._is_open or pid == self.writer)
        if self._asked:
            self._forget_old_questions()
        self._asked[pid] = self._notices.clock.monotonic() + QUESTION_S
        self._is_open = True
        if pid == self.writer:
            self._forget_parts()
        self._note_running(pid)  # a question may come without the lock
        self._events += 1
        return is_alone

    def note_write(self, pid: int, *, may_go_on: bool) -> None:
        """A write is answered now, or has arrived and may wait."""
        if self._asked:
            self._asked.pop(pid, None)
        self.writer, self._is_open, self._resizer = pid, may_go_on, None
        self._has_parts = may_go_on
        self._events += 1

    def note_run(self) -> None:
        """Questions and writes are answered now without this object."""
        self._is_open, self._resizer = True, None

    def note_recalled(self) -> None:
        """Another client may change the file from now on."""
        self.is_overtaken = self._is_stalled

    def must_not_be_overtaken(self) -> None:
        """Raise EINTR for the next part of a stalled call. Call it once the file is owned."""
        is_overtaken, self.is_overtaken, self._is_stalled = self.is_overtaken, False, False
        if is_overtaken:
            raise os_failure(errno.EINTR, f"inode {self._inode}: another mount has written since")

    def _forget_parts(self) -> None:
        self._has_parts = self._is_stalled = self.is_overtaken = False

    @contextmanager
    def request(self) -> Iterator[None]:
        """Keep the file meanwhile, once this client owns it."""
        self.requests += 1
        try:
            yield
        finally:
            self.requests -= 1
            self._events += 1
            if self._recalls:
                self._changed.notify_all()

    def note_locked(self, pid: int = UNKNOWN) -> None:
        """A request of that thread has come that holds the inode's lock, and is no write."""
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

    # -- for recalls: `dfs.client.rows._file_users.FileUser`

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
        """Have a barrier on its way. False if the last one could not reach the file."""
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
        """The kernel will set its size from this thread's answer, whatever it learns meanwhile."""
        self._resizer = _Resizer(pid, holds_lock)
        self._events += 1

    @property
    def resizer(self) -> int | None:
        """That thread, unless it is known to have done so."""
        return self._resizer.pid if self._resizer else None

    def _note_running(self, pid: int) -> None:
        if pid != UNKNOWN and pid == self.resizer:
            self._resizer = None

    async def until_size_is_applied(self) -> None:
        """Return when the kernel has done that. A request with the inode's lock shows it."""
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
        """A barrier is quicker than the thread's processor time, and needs no pid.

        But a later call may block the barrier, and wait for whoever waits here.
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
