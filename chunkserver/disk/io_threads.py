"""Chooses the thread for work on a disk, and measures how long the disk has made no progress.

A write into the page cache takes some hundred microseconds, and passing it to a thread costs as
much again (`scripts/bench/chain.py` measures this). So work runs in the event loop as long as the
disk is fast. After a piece of work has taken longer than `inline_below_s`, and while any work is in
a thread, all work for this disk goes to threads, until the disk has been fast for `slow_memory_s`.
Work that is expected to wait always goes to a thread. So does all work on a spinning disk, where a
write may wait seconds for the journal. Heartbeats have their own event loop.

A server with several disks runs nothing inline: any call may hang, and would stop the others.
Instead its event loop waits for the thread, but only for `inline_below_s` (`Env.run_short`).

A sync of little data takes a good disk less time than passing it to a thread. So such syncs run in
the event loop while their moving average is below `inline_sync_below_s`. They are timed in threads
as well. After one that took a second, the next two dozen go to threads. While the server
has a single writer and no reader, nobody else is delayed, and a longer average is tolerated.

A disk that hangs may still take writes and give data, as long as these only concern memory. So
while older work waits for the disk itself, the quick end of later work is no progress.
"""

import logging
import math
from collections.abc import Callable
from functools import partial

import trio

from dfs.config import ChunkserverLimits
from dfs.runtime import Env

log = logging.getLogger(__name__)


_SMOOTHING = 0.2  # weight of the newest sync in the moving average
_FROM_MEMORY_S = 0.02  # quicker work may not have needed the disk
_ALONE_FACTOR = 4  # of `inline_sync_below_s`; beyond it a thread adds little to a sync


class Lane:
    """Runs the work on one disk, inline or in threads."""

    def __init__(self, env: Env, path: str, limits: ChunkserverLimits) -> None:
        self._env, self._path = env, path
        self._inline_below_s, self._slow_memory_s = limits.inline_below_s, limits.slow_memory_s
        self._inline_sync_below_s = limits.inline_sync_below_s
        self._recent_sync_s = 2 * limits.inline_sync_below_s  # slow until it proves fast
        self._threads_until = -1.0
        self._active = 0
        self._waiting: list[float] = []  # when each piece of work in threads began
        self._large_syncs = 0
        self._ended_at = 0.0  # like `busy_since`, by the work of this lane alone
        self.needs_threads = False  # the disk spins
        self.is_one_of_several = False
        self.progress_at = -math.inf
        self._in_threads = 0
        # Since when the disk has made no progress. The thread with the heartbeats reads this.
        self.busy_since: float | None = None
        # Total time with work, and when the present work began.
        self._busy_s, self._busy_from = 0.0, 0.0

    @property
    def is_fast(self) -> bool:
        """Whether short work may run in the event loop now."""
        return not self.is_one_of_several and self._is_quick()

    def _is_quick(self) -> bool:
        return (
            not (self._in_threads or self.needs_threads)
            and self._inline_below_s > 0
            and self._env.clock.monotonic() >= self._threads_until
        )

    async def run[T](self, work: Callable[[], T], *, waits: bool = False) -> T:
        """Do work on this disk. `waits`: it will probably have to wait for the disk."""
        is_short = not waits and self._is_quick()
        if is_short and not self.is_one_of_several:
            return self.run_inline(work)
        started = self._begin()
        self._in_threads += not waits
        self._waiting.append(started)
        has_run = True
        try:
            if is_short:
                return await self._env.run_short(work, self._path, block_s=self._inline_below_s)
            return await self._env.run_blocking(work, self._path)
        except trio.Cancelled:  # while it waited for a thread
            has_run = False
            raise
        finally:
            self._in_threads -= not waits
            self._waiting.remove(started)
            self._end(started, waits=waits, has_run=has_run)

    def run_inline[T](self, work: Callable[[], T]) -> T:
        """Do work in the event loop. The caller has checked `is_fast`."""
        started = self._begin()
        try:
            return work()
        finally:
            self._end(started, waits=False)

    async def sync(self, work: Callable[[], object], *, is_small: bool) -> float:
        """Make data durable. `is_small`: there is little of it. Returns the seconds it took."""
        is_short = is_small and self.has_short_syncs() and self._is_quick()
        self._large_syncs += not is_small
        try:
            took_s = await self.run(partial(self._timed, work), waits=not is_short)
        finally:
            self._large_syncs -= not is_small
        return self._averaged(took_s) if is_small else took_s

    def syncs_fast(self, *, is_alone: bool = False) -> bool:
        """Whether a sync of little data may run in the event loop now."""
        return self.has_short_syncs(is_alone=is_alone) and self.is_fast

    def has_short_syncs(self, *, is_alone: bool = False) -> bool:
        """Whether the event loop can afford to wait for a sync of little data."""
        below_s = self._inline_sync_below_s * (_ALONE_FACTOR if is_alone else 1)
        return self._recent_sync_s < below_s

    def sync_inline(self, work: Callable[[], object]) -> float:
        """As `sync`, in the event loop. The caller has checked `syncs_fast`."""
        return self.run_inline(partial(self.time_sync, work))

    def joins_syncs_to_writes(self) -> bool:
        """Whether a trip to a thread would add much to a sync of little data."""
        is_short = self.has_short_syncs(is_alone=True)
        return is_short and self.is_one_of_several and not self.needs_threads

    def time_sync(self, work: Callable[[], object]) -> float:
        """Sync little data as a part of other work in this lane. Returns the seconds it took."""
        return self._averaged(self._timed(work))

    def _averaged(self, took_s: float) -> float:
        self._recent_sync_s += _SMOOTHING * (took_s - self._recent_sync_s)
        return took_s

    def _timed(self, work: Callable[[], object]) -> float:
        started = self._env.clock.monotonic()
        work()
        return self._env.clock.monotonic() - started

    @property
    def busy_s(self) -> float:
        """The total time in which there was work on this disk."""
        running_s = self._env.clock.monotonic() - self._busy_from if self._active else 0.0
        return self._busy_s + running_s

    @property
    def small_tasks(self) -> int | None:
        """How many tasks use the disk; None if one of them syncs much data."""
        return None if self._large_syncs else self._active

    def note_device_progress(self, *, at_most_s: float) -> None:
        """The device has completed requests. That counts for so long after this lane's last end."""
        now = self._env.clock.monotonic()
        if self._active and now - self._ended_at < at_most_s:
            self.busy_since = self.progress_at = now

    def _begin(self) -> float:
        now = self._env.clock.monotonic()
        if not self._active:
            self._busy_from = now
        self._active += 1
        if self.busy_since is None:
            self.busy_since = self._ended_at = now
        return now

    def _end(self, started: float, *, waits: bool, has_run: bool = True) -> None:
        now = self._env.clock.monotonic()
        self._active -= 1
        has_waited = now - started > _FROM_MEMORY_S
        is_oldest = not self._waiting or started <= self._waiting[0]
        if has_run and (is_oldest or (waits and has_waited)):
            self.busy_since = self._ended_at = now
            if has_waited:
                self.progress_at = now
        if not self._active:
            self._busy_s += now - self._busy_from
            self.busy_since = None
        if not waits and now - started > self._inline_below_s:
            if now > self._threads_until and not self.needs_threads:
                took_ms = (now - started) * 1000
                log.info("%s: disk %s took %.0f ms", self._env.name, self._path, took_ms)
            self._threads_until = now + self._slow_memory_s
