"""What `Leases` has to know of the programs that use an open file, and of their waits for it.

A mount sets a `FileUser`, since only it knows where a program's call begins and ends. `LeaseWaits`
has the tasks that wait for a lease. One of them asks the leader for all, and all of them stop as
soon as any answer brings the lease: their request may stand behind a client that waits for
this one.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Protocol

import trio

from dfs.errors import Failure
from dfs.runtime.broadcast import Broadcast


class FileUser(Protocol):
    """The programs that use one open file, as their mount sees them."""

    def is_in_call(self) -> bool:
        """Whether a system call may have been passed on only in part. That delays a release."""

    async def until_call_ends(self) -> None:
        """Return when `is_in_call` may have become false. Several tasks may wait at once."""

    def is_reading(self) -> bool:
        """Whether programs are getting the file's data under the present lease."""

    async def until_read(self) -> None:
        """Wait briefly for these programs to get their data. A recall waits for this."""


@dataclass(slots=True, eq=False)
class LeaseWait:
    """The tasks that wait for a lease on one file, or those that wait for its ownership."""

    since: float  # monotonic
    scopes: dict[trio.CancelScope, None] = field(default_factory=dict)  # one for each task
    is_asking: bool = False  # one of the tasks has a request at the leader
    asked: Broadcast = field(default_factory=Broadcast)  # that request has ended
    failure: Failure | None = None  # of that request
    is_recalled: bool = False  # a recall has come since that request was sent


class LeaseWaits:
    """The waits of one client, by inode and by whether they are for ownership."""

    def __init__(self) -> None:
        self._waits: dict[tuple[int, bool], LeaseWait] = {}
        self.left = Broadcast()  # a task has left a wait

    def __bool__(self) -> bool:
        return bool(self._waits)

    def __contains__(self, inode: int) -> bool:
        return (inode, True) in self._waits or (inode, False) in self._waits

    @contextmanager
    def waiting(self, inode: int, *, own: bool, now: float) -> Iterator[LeaseWait]:
        """A block that is cancelled when the lease comes, or the session ends."""
        wait = self._waits.setdefault((inode, own), LeaseWait(now))
        with trio.CancelScope() as scope:
            wait.scopes[scope] = None
            try:
                yield wait
            finally:
                del wait.scopes[scope]
                if not wait.scopes:
                    del self._waits[inode, own]
                self.left.notify_all()

    def is_granted(self, inode: int, *, own: bool) -> bool:
        """Whether the lease has just come, and tasks that waited for it have not run yet."""
        wait = self._waits.get((inode, own))
        return wait is not None and any(scope.cancel_called for scope in wait.scopes)

    def note_granted(self, inode: int, *, own: bool) -> None:
        if wait := self._waits.get((inode, own)):
            _cancel(wait)

    def note_recalled(self, inode: int) -> None:
        if wait := self._waits.get((inode, False)):
            wait.is_recalled = True

    def end_all(self) -> None:
        for wait in self._waits.values():
            _cancel(wait)


def _cancel(wait: LeaseWait) -> None:
    for scope in wait.scopes:
        scope.cancel()
