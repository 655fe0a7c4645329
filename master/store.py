"""The master's durable state. Writes do not block the event loop while a slow disk syncs.

It owns the master's only key-value file, which has the state tables and Raft's tables. Above the
file there are two layers of changes that are not on disk yet:

    active overlay   filled by `put` and `delete`
    sealed overlay   written by `flush`, in a worker thread when the disk is slow
    KeyValue         the durable data, which has a log in front of its file (`write_ahead_log`)

Reads look into the three in that order. A flush is one `KeyValue.write`: everything written before
it (log, term, vote, applied index and state) becomes durable together or not at all. A flush may
also take a single table, and leave the others in the active overlay.

Invariants: there is only one flush at a time. A scan shows the state at the moment of its call,
however much of it was flushed, so it is the same on every master. The store does not know the
meaning of the tables.
"""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

import trio

from dfs.config import Raft
from dfs.daemon.metrics.instruments import Timings
from dfs.errors import Failure
from dfs.runtime import Env, KeyValue, WriteBatch
from dfs.runtime.write_ahead_log import LoggedKeyValue, Overlay, changes_in_range, merged
from master.tables import DENTRIES, INODES, SETTINGS, STATE_TABLES

JOURNAL = "journal"  # the Raft log
META = "raft"  # this master's own term, vote and applied index
MEMBERS = "members"  # the masters, replicated

RAFT_TABLES = (JOURNAL, META, MEMBERS)

LOG_LEVEL = 2  # of the state, from which on commits are logged ahead of the file
_ENTRY_OVERHEAD_BYTES = 200  # estimated, per key and value in an overlay
_FIRST_PAGE, _MAX_PAGE = 8, 1024  # pairs that a scan reads at a time; most scans are short
# An operation reads the same rows of these tables several times, so the file's answers are cached.
_CACHED_TABLES = (SETTINGS, INODES, DENTRIES)
_CACHED_ROWS = 256  # of each table
_SMOOTHING = 0.2  # weight of the newest flush in the moving average

Pair = tuple[bytes, bytes]


class Store:
    """Tables whose writes are visible at once, and durable after `flush`."""

    def __init__(self, key_value: KeyValue, limits: Raft) -> None:
        self._key_value, self._limits = key_value, limits
        self._active: Overlay = {}
        self._sealed: Overlay = {}
        self._active_bytes = 0
        self._cached: Overlay = {table: {} for table in _CACHED_TABLES}
        self._empty_tables: set[str] = set()
        self.recent_flush_s = 2 * limits.inline_flush_below_s  # slow until it proves fast
        self._flushing_since = 0.0  # monotonic
        self._copying = trio.Lock()  # the file must not be replaced while it is copied
        self.on_damage: Callable[[Failure], None] = lambda _: None  # when the file cannot be read
        self.on_flushed: Callable[[WriteBatch], None] | None = None  # while it is rewritten
        self.on_durable: Callable[[Overlay], None] | None = None  # while changes are recorded
        self.on_threaded_flush: Callable[[], None] = lambda: None  # when one begins
        self.replacements = 0  # how often another file has become the store
        self.flushes = 0
        self.flush_timings = Timings()

    @classmethod
    def open(cls, env: Env, path: str, limits: Raft) -> Store:
        """Open or create the file. Raises Failure DISK when it is damaged."""
        tables = (*STATE_TABLES, *RAFT_TABLES)
        file = env.disk.open_key_value(path, tables, limits.map_size_bytes)
        born = env.clock.wall_ns()
        return cls(LoggedKeyValue(env.disk, path, file, META, _is_refused, born), limits)

    def close(self) -> None:
        """Close the file. Writes that were not flushed are lost."""
        self._key_value.close()

    # -- Tables

    def get(self, table: str, key: bytes) -> bytes | None:
        changes = self._active.get(table)
        if changes is not None and key in changes:
            return changes[key]
        if self._sealed and key in self._sealed.get(table, ()):
            return self._sealed[table][key]
        cached = self._cached.get(table)
        if cached is not None and key in cached:
            return cached[key]
        try:
            value = self._key_value.get(table, key)
        except Failure as failure:
            self.on_damage(failure)
            raise
        if cached is not None:
            if len(cached) >= _CACHED_ROWS:
                cached.clear()
            cached[key] = value
        return value

    def put(self, table: str, key: bytes, value: bytes) -> None:
        self._active.setdefault(table, {})[key] = value
        self._active_bytes += len(key) + len(value) + _ENTRY_OVERHEAD_BYTES

    def touch(self, table: str, key: bytes) -> None:
        """Write a row again, unless there is something to flush already."""
        if self._active or self._sealed or self.is_copied:
            return
        if (value := self.get(table, key)) is not None:
            self.put(table, key, value)

    def delete(self, table: str, key: bytes) -> None:
        self._active.setdefault(table, {})[key] = None
        self._active_bytes += len(key) + _ENTRY_OVERHEAD_BYTES

    def scan(self, table: str, start: bytes = b"", end: bytes | None = None) -> Iterator[Pair]:
        """Yield the pairs with start <= key < end in key order, as they are at this call."""
        has_changes = table in self._active or table in self._sealed
        if table in self._empty_tables and not has_changes:
            return iter(())
        overlaid = self._overlaid(table, start, end) if has_changes else []
        durable = self._paged(table, start, end)
        return merged(durable, overlaid) if overlaid else durable

    def _paged(self, table: str, start: bytes, end: bytes | None) -> Iterator[Pair]:
        """Yield the durable pairs, read in pages.

        A flush may end between two pages. Its changes are in the overlay of the scan as well, so
        the scan never shows them partly or twice. (One long scan of the file would be invalid after
        a `get`, which renews the file's read transaction.)
        """
        length = _FIRST_PAGE
        while True:
            try:
                page = list(islice(self._key_value.scan(table, start, end), length))
            except Failure as failure:
                self.on_damage(failure)
                raise
            if not page and not start and end is None:
                self._empty_tables.add(table)
            yield from page
            if len(page) < length:
                return
            start, length = page[-1][0] + b"\0", min(2 * length, _MAX_PAGE)

    def _overlaid(
        self, table: str, start: bytes, end: bytes | None
    ) -> list[tuple[bytes, bytes | None]]:
        """Return the pending changes of the range, in key order."""
        active = changes_in_range(self._active, table, start, end)
        sealed = changes_in_range(self._sealed, table, start, end)
        return sorted(dict(sealed + active).items()) if sealed else active

    # -- durability

    @property
    def dirty(self) -> bool:
        """Whether there are writes that no flush has started to write."""
        return bool(self._active)

    @property
    def full(self) -> bool:
        """Whether a flush is needed before more entries are applied."""
        return self._active_bytes >= self._limits.overlay_bytes

    def unflushed(self) -> tuple[Overlay, Overlay]:
        """Return the writes that are not durable yet, the older ones first. Do not change them."""
        return self._sealed, self._active

    async def flush(self, env: Env, only: str | None = None) -> None:
        """Make all writes so far durable, or `only` those of one table, in one transaction.

        Writes made meanwhile wait for the next flush. Raises OSError or Failure when the disk
        refuses. Then none of them is durable, and this master must end.
        """
        if self.is_quick:
            self.flush_now(env, only)
        elif self._has_changes(only):
            work = partial(self._write_timed, env, self._seal(only))
            self._flushing_since = env.clock.monotonic()
            self.on_threaded_flush()
            self._flushed(await env.run_blocking(work, "raft"))

    def stalled_s(self, env: Env) -> float:
        """For how long the present flush has lasted; 0 if there is none."""
        return env.clock.monotonic() - self._flushing_since if self._sealed else 0.0

    def flush_now(self, env: Env, only: str | None = None) -> None:
        """Like `flush`, but blocks the event loop. For a disk that `is_quick`."""
        if self._has_changes(only):
            self._flushed(self._write_timed(env, self._seal(only)))

    @property
    def is_quick(self) -> bool:
        """Whether recent flushes took so little time that a thread would not pay."""
        return self.recent_flush_s < self._limits.inline_flush_below_s

    def _has_changes(self, only: str | None) -> bool:
        return bool(self._active) if only is None else only in self._active

    def _flushed(self, took_s: float) -> None:
        self.flush_timings.observe(took_s)
        self.recent_flush_s += _SMOOTHING * (took_s - self.recent_flush_s)
        if len(self._sealed) > 1 or JOURNAL not in self._sealed:
            self._forget_reads()
        self._empty_tables.discard(JOURNAL)
        if self.on_flushed is not None:
            self.on_flushed(WriteBatch(dict(self._sealed)))
        if self.on_durable is not None:
            self.on_durable(self._sealed)
        self._sealed = {}
        self.flushes += 1

    def _forget_reads(self) -> None:
        """The file has changed."""
        for cached in self._cached.values():
            cached.clear()
        self._empty_tables.clear()

    def _write_timed(self, env: Env, batch: WriteBatch) -> float:
        started = env.clock.monotonic()
        self._key_value.write(batch)
        return env.clock.monotonic() - started

    def _seal(self, only: str | None = None) -> WriteBatch:
        assert not self._sealed, "one flush at a time"
        if only is None or len(self._active) == 1:
            self._sealed, self._active, self._active_bytes = self._active, {}, 0
        else:
            changes = self._active.pop(only)
            self._sealed = {only: changes}
            sizes = (len(key) + len(value or b"") for key, value in changes.items())
            self._active_bytes -= sum(sizes) + len(changes) * _ENTRY_OVERHEAD_BYTES
        return WriteBatch(dict(self._sealed))

    def write_now(self, batch: WriteBatch) -> None:
        """Write a batch directly to the file. The overlays must be empty. Blocks."""
        assert not self._active, "there are writes that no flush has carried out"
        assert not self._sealed, "no flush may be in progress"
        self._key_value.write(batch)
        self._forget_reads()

    def get_durable(self, table: str, key: bytes) -> bytes | None:
        """Return the value on disk, without later writes."""
        return self._key_value.get(table, key)

    # -- snapshots

    async def copy_to(self, env: Env, path: str) -> None:
        """Copy the durable data to a new file. Reads and flushes go on meanwhile."""
        async with self._copying:
            try:
                await env.run_blocking(partial(self._key_value.copy_to, path), "snapshot")
            except Failure as failure:
                self.on_damage(failure)
                raise

    async def replace_with(self, env: Env, path: str) -> None:
        """Replace the store by that file. Pending writes are dropped."""
        assert not self._sealed, "no flush may be in progress"
        async with self._copying:
            self._active, self._active_bytes = {}, 0
            self.replacements += 1
            await env.run_blocking(partial(self._key_value.replace_with, path), "raft")
            self._forget_reads()

    # -- rewriting (`master.store_rewriting`)

    async def durable_page(self, table: str, start: bytes, length: int) -> list[Pair]:
        """Return so many pairs from `start` on, as they are on disk."""
        async with self._copying:
            return list(islice(self._key_value.scan(table, start), length))

    @property
    def is_copied(self) -> bool:
        return self._copying.locked()

    def swap(self, path: str) -> None:
        """Replace the file by one with the same rows. Pending writes stay. Blocks."""
        assert not self._sealed, "no flush may be in progress"
        assert not self.is_copied, "the file must not be replaced while it is copied"
        self.replacements += 1
        self._key_value.replace_with(path)
        self._forget_reads()

    def used_bytes(self) -> int:
        return self._key_value.used_bytes()

    def spare_bytes(self) -> int:
        """The part of `used_bytes` that is free for reuse."""
        return self._key_value.spare_bytes()

    def left_bytes(self) -> int:
        """How much the file may grow until it reaches its map size."""
        return self._limits.map_size_bytes - self._key_value.used_bytes()


def _is_refused(file: KeyValue) -> bool:
    """Whether releases that do not know the log refuse this file: from level 2 on.

    `master.raft.formats` describes the record.
    """
    stored = file.get(META, b"format")
    return stored is not None and int.from_bytes(stored[4:6], "big") > LOG_LEVEL
