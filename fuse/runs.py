"""Decides when small writes are answered in a *run*: a loop in `fuse/_runs.c` that skips Python.

A run is due once a handle has had `STREAK` small writes, with no other request between them. So
lone writes, small files and writes that are synced never pay for one. A run takes the following
writes of that handle, with the same flags and caller. It also answers the GETXATTR for
`security.capability` (a *question*) that precedes each write through the page cache.

Invariants:
- The mount and the client permit each run anew, in the step of the event loop in which it happens.
- The client has the data before any other request is handled (`dfs.client.file.runs`).
- The request that ends a run goes to libfuse in that step, too. So requests keep their order.
"""

import os
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from dfs.client.file.runs import RunLimits
from dfs.messages.common import Credentials
from fuse import calls
from fuse.handlers.handles import Handle

SMALL_BYTES = 1 << 16  # as in `_runs.c`
STREAK = 8
# A run ends after so long without a request. With a single processor the program needs that time.
PAUSE_S = 50e-6 if len(os.sched_getaffinity(0)) > 1 else 0.0


class Writer(NamedTuple):
    """What all writes of a run have in common."""

    inode: int
    handle: int
    flags: int
    uid: int
    gid: int


class Answered(NamedTuple):
    """The outcome of a run."""

    pieces: list[tuple[int, bytes]]  # offset and data
    written_s: float  # boottime of the last write
    writes: int
    questions: int  # for `security.capability`
    left: bytes  # the request that has ended it, which is read and not answered; b"" for none


class Runs:
    """The runs of one mount. `permits(handle, flags)` says whether the mount allows a run."""

    def __init__(self, permits: Callable[[Handle, int], bool]) -> None:
        self._permits = permits
        self.requests = 0  # requests passed to handlers; `fuse.waiter` counts them
        self.writes = self.questions = 0  # that runs have answered
        self.is_due = False
        self.on_answered: Callable[[int, int], None] = lambda writes, questions: None
        self.on_questions: Callable[[int], None] = lambda inode: None  # a run has answered some
        self._last: tuple[int, Handle, int, Credentials] | None = None
        self._last_request = self._streak = 0
        self._is_left = False

    def note(self, number: int, handle: Handle, flags: int, caller: Credentials) -> None:
        """Count a program's small write towards a streak. `number` is the handle's number."""
        follows = self.requests - self._last_request <= (1 if handle.is_direct else 2)
        is_same = self._last is not None and self._last[0] == number
        self._streak = self._streak + 1 if follows and is_same else 1
        self._last, self._last_request = (number, handle, flags, caller), self.requests
        self.is_due = self._streak >= STREAK

    def answer(self, device: int) -> bool:
        """Carry out the run that is due, while a request waits at the device.

        Returns whether libfuse has to receive a request now.
        """
        assert self._last is not None
        number, handle, flags, caller = self._last
        writer = Writer(handle.file.inode, number, flags, caller.uid, caller.gid)
        run = partial(self._run, device, writer)
        if self._permits(handle, flags) and handle.file.write_run(run, caller):
            return self._is_left
        self.is_due, self._streak = False, 0
        return True

    def _run(
        self, device: int, writer: Writer, limits: RunLimits
    ) -> tuple[list[tuple[int, bytes]], float]:
        answered = Answered(*calls.answer_run(device, PAUSE_S, writer, limits))
        self._is_left = bool(answered.left)
        if answered.left:
            calls.put_back(answered.left)
        self.is_due = bool(answered.writes or answered.questions) and not answered.left
        self.writes += answered.writes
        self.questions += answered.questions
        self.on_answered(answered.writes, answered.questions)
        if answered.questions:
            self.on_questions(writer.inode)
        return answered.pieces, answered.written_s
