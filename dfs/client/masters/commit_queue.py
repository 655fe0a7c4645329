"""The queue of changes that this client has carried out and the masters have not committed.

One batch is in flight at a time, while the next one gathers. A batch is repeated under its numbers
until a leader has committed it. So each change happens once and in its place, and a client that
dies loses only the last changes. If the masters refuse a change, its answer here was wrong: that is
a defect, or the session has lost what it owned. Then nothing after it is sent.

If the masters commit nothing for `patience_s` of the sender, calls that wait for the queue end with
UNAVAILABLE. The changes stay in the queue, and may be committed later.
"""

import errno
import logging
import math
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Protocol

import trio
from msgspec.structs import replace

from dfs.client.masters.merging import merged
from dfs.client.replay.journal import Change, Journal
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.metadata import Numbered
from dfs.net.rpc.calls import copy_of
from dfs.net.rpc.codec import encode
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

log = logging.getLogger(__name__)


class Sender(Protocol):
    """A session that sends operations in order."""

    patience_s: float  # of callers, while the masters commit nothing

    async def submit_done(self, operations: tuple[Numbered, ...]) -> None:
        """Number them, and return when they are committed. Raises Failure."""


@dataclass(slots=True)
class Loss:
    """The last Failure that has lost changes, until it is reported. It outlives the session."""

    unreported: Failure | None = None


@dataclass(slots=True)
class _Change:
    numbered: Numbered
    size_bytes: int
    inodes: Collection[int]
    entry: Change | None  # for a journal


class CommitQueue:
    """One session's changes that the masters do not know yet."""

    def __init__(
        self,
        env: Env,
        limits: ClientLimits,
        sender: Sender,
        on_over: Callable[[Collection[int]], None],  # for the inodes that a change was about
        loss: Loss,
    ) -> None:
        self.journal: Journal | None = None  # with one, the session's end loses nothing
        self._env, self._limits, self._sender, self._on_over = env, limits, sender, on_over
        self._loss = loss
        self.most_changes = limits.behind_changes  # fewer under a rate limit
        self._waiting: deque[_Change] = deque()
        self._batch: list[_Change] = []  # in flight
        self._bytes = 0
        self.added = self.done = 0  # changes, since the session began
        self._needed = 0  # up to which of them reading data back depends on
        self._work = trio.Event()  # set while changes come
        self._gathers_until = 0.0  # monotonic
        self._is_hurried = False
        self._due = Broadcast()
        self._progress = Broadcast()  # whenever a batch is committed, or all is lost
        self._lost: Failure | None = None  # what has lost changes of this session

    def add(
        self,
        numbered: Numbered,
        inodes: Collection[int],
        *,
        only_times: bool = False,
        entry: Change | None = None,
    ) -> None:
        """Add a change that has just been answered, and the inodes that it changed.

        `only_times`: data can be read back without this change.
        """
        both = merged(self._waiting[-1].numbered, numbered) if self._waiting else None
        if both is not None:
            numbered = both
            before = self._waiting.pop()
            entry = before.entry and replace(before.entry, numbered=both)
            self._bytes -= before.size_bytes
            self.added -= 1  # a task that waits for it waits for both now
            self._on_over(before.inodes)
        change = _Change(numbered, len(encode(numbered)), inodes, entry)
        self._waiting.append(change)
        self._bytes += change.size_bytes
        self.added += 1
        if not only_times:
            self._needed = self.added
        self._work.set()
        if self._is_batch():
            self.send_now()

    @property
    def uncommitted(self) -> int:
        """How many changes wait, or are in flight."""
        return self.added - self.done

    @property
    def in_flight(self) -> int:
        return len(self._batch)

    def entries(self) -> list[Change]:
        """The journal's entries of the changes that are not committed, in order."""
        return [change.entry for change in (*self._batch, *self._waiting) if change.entry]

    @property
    def is_full(self) -> bool:
        """Whether so much is waiting that no more may be added before `wait_for_space` returns."""
        limits = self._limits
        return len(self._waiting) > self.most_changes or self._bytes > limits.behind_bytes

    async def wait_for_space(self) -> None:
        """Return when so little is waiting that more may be added."""
        while self.is_full:
            await self._next_progress(self._sender.patience_s)

    def send_now(self) -> None:
        """Send the next batch without waiting for more changes."""
        if self._waiting:
            self._is_hurried = True
            self._due.notify_all()

    async def flush(self, *, for_data: bool = False) -> None:
        """Return when all earlier changes are committed, or with `for_data` those that data needs.

        Raises the Failure that has lost changes: to all tasks that wait, or else to the next one.
        """
        await self._until_done(self._needed if for_data else self.added)
        lost = self._lost or self._loss.unreported
        if lost is self._loss.unreported:
            self._loss.unreported = None
        if lost is not None:
            raise copy_of(lost)

    async def drained(self, patience_s: float | None = None) -> None:
        """Return when all earlier changes are committed, or lost."""
        await self._until_done(self.added, patience_s)

    async def _until_done(self, mark: int, patience_s: float | None = None) -> None:
        patience_s = self._sender.patience_s if patience_s is None else patience_s
        while self.done < mark:
            await self._next_progress(patience_s)

    async def _next_progress(self, patience_s: float) -> None:
        self.send_now()
        if patience_s == math.inf:  # a timeout costs as much as the wait
            await self._progress.wait()
        elif not await self._env.clock.wait(self._progress.next(), patience_s):
            text = f"no master has committed what was changed here for {patience_s:.0f} s"
            raise Failure(Code.UNAVAILABLE, text, errno=errno.EIO)

    def lose(self, failure: Failure) -> None:
        """The session is over: changes that are not committed are lost, or left to a replay."""
        if self.done < self.added and self.journal is None:
            text = "%s: %d changes of names and attributes are lost: %s"
            log.error(text, self._env.name, self.added - self.done, failure.message)
            self._lost = self._loss.unreported = failure
        for change in self._waiting:
            self._on_over(change.inodes)
        self._waiting.clear()
        self._bytes, self.done = 0, self.added
        self._progress.notify_all()

    async def run(self) -> None:
        """Send changes until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._end_gathering)
            while True:
                while not (self._waiting and (self._is_hurried or self._is_batch())):
                    await self._due.wait()
                self._is_hurried = False
                await self._send(self._next_batch())
                self._gathers_until = self._env.clock.monotonic() + self._limits.gather_s

    async def _end_gathering(self) -> None:
        """Have changes sent after `gather_s`. One timer serves many batches."""
        clock = self._env.clock
        while True:
            await self._work.wait()
            self._gathers_until = clock.monotonic() + self._limits.gather_s
            slept_until = None
            while slept_until != self._gathers_until:
                slept_until = self._gathers_until
                await clock.sleep(slept_until - clock.monotonic())
            if self._waiting:
                self.send_now()
            else:
                self._work = trio.Event()

    def _is_batch(self) -> bool:
        """Whether enough changes wait: most of a batch's cost does not depend on its size."""
        limits = self._limits
        return len(self._waiting) >= limits.behind_at_once or self._bytes >= limits.submit_bytes

    def _next_batch(self) -> list[_Change]:
        batch: list[_Change] = []
        left_bytes = self._limits.submit_bytes
        while self._waiting and len(batch) < self._limits.behind_at_once:
            left_bytes -= self._waiting[0].size_bytes
            if batch and left_bytes < 0:
                break
            batch.append(self._waiting.popleft())
            self._bytes -= batch[-1].size_bytes
        return batch

    async def _send(self, batch: list[_Change]) -> None:
        mark, self._batch = self.done + len(batch), batch
        try:
            await self._sender.submit_done(tuple(change.numbered for change in batch))
        except Failure as failure:
            self.lose(failure)
        finally:
            for change in batch:
                self._on_over(change.inodes)
        self.done, self._batch = max(self.done, mark), []
        if self.journal is not None:
            self.journal.batch_sequence = 0
            self.journal.trim(self.done)
        self._progress.notify_all()
