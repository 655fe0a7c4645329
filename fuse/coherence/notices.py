"""Defines the notices that a mount sends to its kernel about an open file, and waits for them.

`DropPages` and `RaiseSize` are FUSE notifications. The others are system calls on the mount's own
file, since no notification has their effect.

Any notice may block in the kernel, on a lock that an unanswered request holds. So each is sent
separately, and a blocked one delays no other. A `Sender` does that, with threads for a real kernel.
Some notices have already taken effect when they block. The kernel does not report that, so the
mount polls the state of the sending thread.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

import trio
from msgspec import Struct

from dfs.messages.common import Attributes
from dfs.runtime import Clock
from dfs.runtime.broadcast import Broadcast
from fuse.coherence.ranges import Range

BARRIER_NAME = b"system.dfs.barrier"
OWN_HANDLE = 0  # of a file that the mount has opened itself, for a `WriteBack`
FIRST_LOOK_S, SLOWEST_LOOK_S = 0.0005, 0.02  # bounds of the interval for polling a thread
FALLS_ASLEEP_S = 3.0  # the longest wait for a thread to sleep after it has sent a request
APPLIED_AFTER_S = 0.02  # CPU time to apply a reply: microseconds, but interrupts are charged too


@dataclass(frozen=True, slots=True)
class DropPages:
    """Write back and drop the pages of these ranges, in order. It waits for each page's lock."""

    inode: int
    ranges: tuple[Range, ...]


@dataclass(frozen=True, slots=True)
class RaiseSize:
    """Raise the file's size to at least this. It then waits for the lock of the last page."""

    inode: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class LowerSize:
    """If the kernel's size is larger, force a GETATTR with statx(2). May block on page locks.

    `users` are threads that probably have the file open.
    """

    inode: int
    size_bytes: int
    users: tuple[int, ...]


class Rights(Struct, frozen=True, gc=False):
    """What the kernel's permission checks use, apart from ACLs."""

    mode: int
    uid: int
    gid: int

    @classmethod
    def of(cls, attributes: Attributes) -> Rights:
        return cls(attributes.mode, attributes.uid, attributes.gid)


@dataclass(frozen=True, slots=True)
class RenewRights:
    """If the kernel has another mode or owner, force a GETATTR. May block on page locks."""

    inode: int
    rights: Rights
    users: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Barrier:
    """Wait for the inode lock, and so for a running write, by removing the xattr `BARRIER_NAME`."""

    inode: int
    users: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class WriteBack:
    """Write dirty pages back but keep them cached, by opening and closing the file."""

    inode: int
    users: tuple[int, ...]


Notice = DropPages | RaiseSize | LowerSize | RenewRights | Barrier | WriteBack


class End(Enum):
    """The outcome of a notice."""

    TAKEN = auto()
    OUT_OF_REACH = auto()  # the mount could not open the inode (`fuse.coherence.inodes`)
    IGNORED = auto()  # the kernel has discarded the replies, as while a call changes the size
    FAILED = auto()  # the kernel has reported that a write-back has failed


class Sender(Protocol):
    def start(self, notice: Notice, on_end: Callable[[End], None]) -> Callable[[], bool]:
        """Begin to send a notice. Returns a function that says whether it is blocked on a lock.

        `on_end` is called in a later step.
        """

    def is_own(self, pid: int) -> bool:
        """Whether that thread is one that sends notices."""

    def write_flags(self, pid: int) -> int | None:
        """The flags of the pwritev2(2) that this thread sleeps in; None while it is running.

        0 for another call, and for a thread that cannot be seen.
        """

    def watch(self, pid: int) -> Callable[[], bool]:
        """Return a function that says whether this thread has applied the reply that it was sent.

        It has if it sleeps, or has used `APPLIED_AFTER_S` of processor time since this call. A
        thread that /proc does not show counts as having done so.
        """


@dataclass(slots=True, eq=False)
class Sent:
    """A notice that has been sent. `is_blocked` means nothing once it is done."""

    is_blocked: Callable[[], bool] = bool
    end: End | None = None

    @property
    def is_done(self) -> bool:
        return self.end is not None


class Notices:
    """Sends the notices of one mount. The requests that can block them bound their number."""

    def __init__(self, clock: Clock, sender: Sender) -> None:
        self.clock = clock
        self._sender, self.watch, self.is_own = sender, sender.watch, sender.is_own
        self._is_stopped = False
        self.in_flight = 0
        self.on_sent: Callable[[], None] = lambda: None
        self.idle = trio.Event()  # set after `stop`, once none is in flight

    def stop(self) -> None:
        """The mount is ending, and its pages with it. Later notices count as done."""
        self._is_stopped = True
        if not self.in_flight:
            self.idle.set()

    def send(self, notice: Notice, changed: Broadcast) -> Sent:
        """Send a notice. `changed` is notified when it is done."""
        if self._is_stopped:
            return Sent(end=End.OUT_OF_REACH)
        sent = Sent()

        def on_end(end: End) -> None:
            sent.end = end
            self.in_flight -= 1
            changed.notify_all()
            if self._is_stopped and not self.in_flight:
                self.idle.set()

        sent.is_blocked = self._sender.start(notice, on_end)
        self.in_flight += 1
        self.on_sent()
        return sent

    async def write_flags(self, pid: int) -> int:
        """See `Sender.write_flags`. The thread has sent a request, so it is about to sleep."""
        pause_s = FIRST_LOOK_S
        with self.clock.move_on_after(FALLS_ASLEEP_S):
            while (flags := self._sender.write_flags(pid)) is None:
                await self.clock.sleep(pause_s)
                pause_s = min(2 * pause_s, SLOWEST_LOOK_S)
            return flags
        return 0

    async def until_done(
        self, notice: Notice, patience_s: float, progress: Callable[[], int]
    ) -> End | None:
        """Send a notice. Returns its outcome, or None if `progress` stalls for `patience_s`."""
        done, before = Broadcast(), None
        sent = self.send(notice, done)
        while not sent.is_done and before != progress():
            before = progress()
            await self.clock.wait(done.next(), patience_s)
        return sent.end

    async def until_done_or_blocked(
        self, notice: Notice, progress: Callable[[], int] = int
    ) -> End | None:
        """Send a notice. Returns its outcome, or None if it is blocked on a lock.

        A sender also sleeps while a request that it has caused is on its way. So it has to be found
        blocked twice, with the same `progress`, which counts such requests.
        """
        done = Broadcast()
        sent = self.send(notice, done)
        pause_s, blocked_at = FIRST_LOOK_S, None
        while not sent.is_done and not await self.clock.wait(done.next(), pause_s):
            if not sent.is_blocked():
                pause_s, blocked_at = min(2 * pause_s, SLOWEST_LOOK_S), None
            elif blocked_at == progress():
                break
            else:
                pause_s, blocked_at = FIRST_LOOK_S, progress()
        return sent.end
