"""Collects one client's changes of the cache file, and has a thread carry them out.

It also opens the file, opens it anew if somebody has deleted it, and empties it for erasures.

Invariants: no reader waits for a change. What does not fit into the queue is dropped, and so is a
batch that fails. A disk that hangs delays the client's end by `END_S` at most.
"""

import logging
from dataclasses import dataclass
from functools import partial

import trio

from dfs import config as configuration
from dfs.client.disk_cache import cleanings, writing
from dfs.client.disk_cache.file import CacheFile
from dfs.client.disk_cache.format import UNFROZEN
from dfs.client.disk_cache.health import CacheHealth
from dfs.client.disk_cache.throttle import Throttle
from dfs.client.disk_cache.writing import Batch, Blocks, Update
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

log = logging.getLogger(__name__)

GATHER_S, GATHER_BYTES = 0.2, 4 << 20  # a batch is written when it is so old, or so large
UPKEEP_S = 5.0  # without changes, free space and the file's name are checked so often
LOCK_AGAIN_S = 0.005, 0.5  # the first and the longest pause while another process has the lock
_CLOSING_LANE = "closing the disk cache"  # all threads of the disk's own lane may hang
END_S = 3.0


@dataclass(slots=True)
class CacheMeter:
    """The counters of one client, and the size of the file as it last saw it."""

    hit_bytes: int = 0
    miss_bytes: int = 0
    stored_bytes: int = 0
    skipped_bytes: int = 0
    validations: int = 0
    errors: int = 0
    used_bytes: int = 0
    limit_bytes: int = 0


class Updater:
    """`file` is None until it is open. `problem` says why the last update failed, if it did."""

    def __init__(self, env: Env, config: configuration.Client, nursery: trio.Nursery) -> None:
        self._env, self._config, self._nursery = env, config, nursery
        self.file: CacheFile | None = None
        self.meter = CacheMeter()
        self.health = CacheHealth(env, config)
        self.batch = Batch()
        self.problem = ""
        self.warming_since_ms = 0  # set by `dfs cache warm`
        self.has_tried = trio.Event()  # to open the file
        self._is_started = self._has_set_limit = False
        self._queued_bytes = 0  # including the batch that is being written
        self._has_news, self._is_due = trio.Event(), trio.Event()
        self._taken = self._finished = 0  # numbers of batches
        self._progress = Broadcast()
        self._cleaning = self.cleaned = 0  # the last one that is asked for, and that is done
        self.confirmed = 0  # like `cleaned`, or the last one that found the cache to be another's
        self._has_opened = False
        self._first_cleaning: int | None = None  # this client cannot have read what that concerns
        self._unfrozen = Throttle(config.limits.cache_dir_fresh_bytes_per_s)

    def start(self) -> None:
        """Have the file opened. A client that reads no data never touches the directory."""
        if not self._is_started:
            self._is_started = True
            self._nursery.start_soon(self._run)

    def is_bypassed(self) -> bool:
        """Whether its disk is sick, or the file cannot be opened."""
        return self.health.is_sick() or (self.file is None and bool(self.problem))

    def clean(self, cleaning: int) -> None:
        """Have the cache emptied for that cleaning of erasures, unless that has been done."""
        if self._first_cleaning is None:
            self._first_cleaning = cleaning
        if cleaning == self._cleaning:
            return
        if cleaning != self._first_cleaning:
            self._queued_bytes -= self.batch.data_bytes
            self.batch = Batch()
        self._cleaning = cleaning
        self.start()
        self._has_news.set()
        self._is_due.set()

    def changed(self) -> None:
        """The caller has added something to `batch`."""
        self._has_news.set()

    def add(self, blocks: Blocks) -> None:
        length_bytes = len(blocks.data)
        if not self._takes(blocks):
            self.meter.skipped_bytes += length_bytes
            return
        self._queued_bytes += length_bytes
        self.batch.blocks.append(blocks)
        self.batch.data_bytes += length_bytes
        self._has_news.set()
        if self.batch.data_bytes >= GATHER_BYTES:
            self._is_due.set()

    def _takes(self, blocks: Blocks) -> bool:
        if self.warming_since_ms:  # the reader waits instead, by `until_room`
            return True
        if self.health.is_sick():
            return False
        if self._queued_bytes + len(blocks.data) > self._config.limits.cache_dir_queue_bytes:
            return False
        now_s = self._env.clock.monotonic()
        return blocks.stamp != UNFROZEN or self._unfrozen.admits(len(blocks.data), now_s)

    async def until_room(self) -> None:
        while self._queued_bytes > self._config.limits.cache_dir_queue_bytes:
            await self._progress.wait()

    async def flush(self) -> None:
        """Return when all that was collected so far is in the file, or dropped."""
        wanted = self._taken + 1
        self._has_news.set()
        self._is_due.set()
        while self._is_started and self._finished < wanted:
            await self._progress.wait()

    async def end(self) -> None:
        if self._nursery.cancel_scope.cancel_called:
            return
        if not self.problem:
            with self._env.clock.move_on_after(END_S):
                await self.flush()
        if self.file is not None:
            with self._env.clock.move_on_after(self._config.limits.cache_dir_timeout_s):
                await self._env.run_abandonable(self._close, _CLOSING_LANE)

    def _close(self) -> None:
        """Runs in a thread, since the file system may write when a file is closed."""
        self.file = None

    async def _run(self) -> None:
        clock = self._env.clock
        try:
            while True:
                await self._write_batch()
                await self.health.probe_if_due()
                with clock.move_on_after(UPKEEP_S):
                    await self._has_news.wait()
                with clock.move_on_after(GATHER_S):
                    await self._is_due.wait()
        finally:
            self.file, self.problem = None, "the client has ended"
            self._finished = self._taken + 1
            self._progress.notify_all()

    async def _write_batch(self) -> None:
        batch, self.batch = self.batch, Batch()
        self._has_news, self._is_due = trio.Event(), trio.Event()
        self._taken += 1
        cleaning = self._cleaning
        try:
            update = await self._in_turn(batch, cleaning)
        except OSError as error:
            self._failed(error)
            if isinstance(error, PermissionError) and not self._has_opened:
                self.confirmed = cleaning  # this client has added nothing; its owner empties it
            self.meter.skipped_bytes += batch.data_bytes
        else:
            self.problem = ""
            self.cleaned = self.confirmed = cleaning
            self.meter.stored_bytes += update.stored_bytes
            self.meter.skipped_bytes += update.skipped_bytes
            self.meter.used_bytes = writing.used_bytes(update.header)
            self.meter.limit_bytes = update.header.limit_bytes
        self._queued_bytes -= batch.data_bytes
        self._finished += 1
        self._progress.notify_all()

    async def _in_turn(self, batch: Batch, cleaning: int) -> Update:
        pause_s, longest_s = LOCK_AGAIN_S
        while True:
            now_ms = max(0, self._env.clock.wall_ns() // 10**6)
            work = partial(self._apply, batch, now_ms, cleaning)
            self.health.updating_since = self._env.clock.monotonic()
            try:
                return await self._env.run_abandonable(work, self._config.cache_dir)
            except BlockingIOError:
                log.debug("%s: another process has locked the disk cache", self._env.name)
            finally:
                self.health.updating_since = None
                self.has_tried.set()
            await self._env.clock.sleep(pause_s)
            pause_s = min(1.2 * pause_s, longest_s)

    def _apply(self, batch: Batch, now_ms: int, cleaning: int) -> Update:
        """Runs in a thread. Of several processes, the one that started last sets the limit."""
        disk, config, cache = self._env.disk, self._config, self.file
        if cache is None or cache.file.is_deleted():
            cache = self.file = None
            cache = self.file = CacheFile(disk, config.cache_dir)
            self._has_opened = True
        with writing.locked(cache):
            if cleaning != self.cleaned:
                self._empty_for(cache, cleaning)
            header = cache.header()
            if header and header.limit_bytes != config.cache_dir_bytes and not self._has_set_limit:
                log.info("%s: the disk cache gets another size, and is emptied", self._env.name)
                header = None
            header = header or writing.empty(cache, config.cache_dir_bytes)
            self._has_set_limit = True
            space = disk.space(config.cache_dir)
            update = Update(cache, header, space, now_ms, self.warming_since_ms)
            update.apply(batch)
        return update

    def _empty_for(self, cache: CacheFile, cleaning: int) -> None:
        """If another process has done so, this one may have added erased blocks since."""
        disk, config = self._env.disk, self._config
        may_have_added = cleaning != self._first_cleaning
        if may_have_added or cleaning not in cleanings.noted(disk, config.cache_dir):
            writing.empty(cache, config.cache_dir_bytes)
            cache.file.datasync()
            cleanings.note(disk, config.cache_dir, cleaning)

    def _failed(self, error: OSError) -> None:
        self.meter.errors += 1
        problem = f"cache_dir {self._config.cache_dir}: {error.strerror or error}"
        if problem != self.problem:
            log.warning("%s: nothing is added to the disk cache: %s", self._env.name, problem)
        self.problem = problem
