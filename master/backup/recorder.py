"""Records the rows that change after a dump, and writes them as files (`master.backup.changes`).

The rows are only in memory until they are written. So a recording has no gaps, but ends for good
with the process, with a replaced store, when one of its files is deleted or truncated, or with any
failure. The next dump begins a new one.

Its memory is bounded: a file is due at `DUE_BYTES`, and the recording ends at `MOST_BYTES`. So is
its space: it ends once its files are as large as their dump, which is then cheaper to make anew.
"""

import logging
from collections.abc import Callable
from functools import partial

import trio

from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from dfs.runtime import Env
from dfs.runtime.write_ahead_log import Overlay
from master.backup import changes, file_names
from master.backup.directory import Directory
from master.backup.format import Header
from master.raft import formats
from master.store import META, Store
from master.tables import STATE_TABLES

log = logging.getLogger(__name__)

DUE_BYTES, MOST_BYTES = 16 << 20, 64 << 20
_ROW_BYTES = 200  # estimated, for a row in memory beside its key and value
_FILE_LEAST_BYTES = 4096  # on the disk


class Recorder:
    """`dump` is the name of the dump whose changes are recorded, or ""."""

    def __init__(self, env: Env, store: Store, limits: MasterLimits, files: Directory) -> None:
        self._env, self._store, self._limits, self._files = env, store, limits, files
        self.dump = ""
        self.files_written = 0  # since the start
        self._sizes = dict[str, int]()  # of the files that the next one needs, by name
        self._rows: Overlay = {}
        self._rows_bytes = self._written_bytes = self._budget_bytes = 0
        self._since = self._number = self._replacements = 0
        self._writing = trio.Lock()
        self._is_due = trio.Event()

    @property
    def dump_bytes(self) -> int:
        """The size of `dump`, once it is finished; else 0."""
        return self._sizes.get(self.dump, 0)

    async def begin(self, dump: str, *, budget_bytes: int) -> None:
        """Call this before the dump's state is copied."""
        await self.end()
        self.dump = dump
        self._since = formats.unpack_u64(self._store.get_durable(META, b"applied") or bytes(8))
        self._replacements = self._store.replacements
        self._number, self._written_bytes, self._sizes = 0, 0, {}
        self._store.on_durable = self._note
        self._limit_to(budget_bytes)

    def note_dump(self, size_bytes: int, *, budget_bytes: int) -> None:
        """The dump is finished."""
        if self.dump:
            self._sizes[self.dump] = size_bytes
            self._limit_to(budget_bytes)

    def _limit_to(self, budget_bytes: int) -> None:
        self._budget_bytes = budget_bytes
        if self._written_bytes >= budget_bytes:
            self._drop()

    async def end(self) -> None:
        """Forget the rows. No file is written any more when this returns."""
        async with self._writing:
            self._drop()

    def _drop(self) -> None:
        self._store.on_durable = None
        self.dump, self._rows, self._rows_bytes = "", {}, 0

    def _note(self, changed: Overlay) -> None:
        if not self.dump:
            return
        for table in changed.keys() & STATE_TABLES:
            rows = self._rows.setdefault(table, {})
            for key, value in changed[table].items():
                before = len(rows[key] or b"") if key in rows else -len(key) - _ROW_BYTES
                self._rows_bytes += len(value or b"") - before
                rows[key] = value
        if self._rows_bytes >= MOST_BYTES:
            self._drop()
        elif self._rows_bytes >= DUE_BYTES:
            self._is_due.set()

    async def until_due(self) -> None:
        """Return when the rows take so much memory that they should be written."""
        while self._rows_bytes < DUE_BYTES:
            self._is_due = trio.Event()
            await self._is_due.wait()

    async def write(self, header_now: Callable[[], Header]) -> None:
        """Write all changes so far. After Failure or OSError the recording has ended."""
        async with self._writing:
            try:
                await self._write(header_now())
            except OSError, Failure:
                self._drop()
                raise

    async def _write(self, header: Header) -> None:
        """The rows are taken before the first pause, so they are of the header's moment."""
        for changed in self._store.unflushed():
            self._note(changed)
        if not self.dump or self._store.replacements != self._replacements:
            raise Failure(Code.UNAVAILABLE, "not all changes since the last dump are known")
        rows, self._rows, self._rows_bytes = self._rows, {}, 0
        since, self._since = self._since, header.applied
        self._number += 1
        name = file_names.Changes(self.dump, self._number, file_names.stamp(header.time_ns))
        size_bytes = await self._env.run_blocking(
            partial(self._store_file, name, header, rows, since), "dump"
        )
        text = "%s: %s has the changes up to %d, %d bytes, verified"
        log.info(text, self._env.name, name, header.applied, size_bytes)
        self._written_bytes += max(size_bytes, _FILE_LEAST_BYTES)
        self._sizes[str(name)] = size_bytes
        self.files_written += 1
        self._limit_to(self._budget_bytes)

    def _store_file(
        self, name: file_names.Changes, header: Header, rows: Overlay, since: int
    ) -> int:
        disk, path = self._env.disk, f"{self._files.path}/{name}"
        frame_bytes = self._limits.dump_frame_bytes
        data = changes.encoded(header, rows, since=since, frame_bytes=frame_bytes)
        needed = len(data) + self._limits.snapshot_reserve_bytes
        self._files.free_space(needed)
        if (lacking := needed - self._files.free_bytes()) > 0:
            raise self._files.no_space(lacking)
        for earlier, size_bytes in list(self._sizes.items()):
            if self._files.size_of(earlier) != size_bytes:
                raise Failure(Code.CORRUPT, f"{earlier} was deleted or changed")
        disk.write_file(path, data)
        try:
            changes.verify_alone(disk, path)
        except OSError, Failure:
            disk.unlink(path)
            raise
        return len(data)
