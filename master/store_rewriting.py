"""Replaces a master's store by a new file that has its rows and nothing else, while it serves.

LMDB leaves deleted rows in free pages and in the unused parts of others, and its own copy takes
whole pages. So rows are copied one by one. Flushes go on meanwhile, and are repeated in the copy.
The last of them, and the change of files, happen in one step between two flushes.
"""

import errno
from collections.abc import Awaitable, Callable
from functools import partial

from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.runtime import Env, KeyValue, WriteBatch
from master.backup.opening import STATE
from master.store import RAFT_TABLES, Store
from master.tables import STATE_TABLES

PAGE = 256  # rows between two turns of the event loop
BATCH_BYTES = 4 << 20
AGAIN_S = 0.1


class Rewriting:
    """One rewriting, by way of a new file at `path`.

    It fails if the store has been replaced more often than `replacements`.
    """

    def __init__(
        self, env: Env, store: Store, path: str, config: Master, replacements: int
    ) -> None:
        self._env, self._store, self._path, self._config = env, store, path, config
        self._replacements = replacements
        self._batch, self._batch_bytes = WriteBatch(), 0
        self._flushed: list[WriteBatch] = []
        self._file: KeyValue | None = None

    async def run(
        self, last: WriteBatch, between_flushes: Callable[[Callable[[], None]], Awaitable[None]]
    ) -> None:
        """The new store also has the changes `last`. Raises OSError or Failure."""
        env, tables = self._env, (*STATE_TABLES, *RAFT_TABLES)
        old = env.disk.open(f"{self._config.data_dir}/{STATE}")
        self._store.on_flushed = self._flushed.append
        try:
            size_bytes = self._config.raft.map_size_bytes
            self._file = env.disk.open_key_value(self._path, tables, size_bytes)
            for table in tables:
                await self._copy(table)
            while self._file is not None:
                await self._write()
                await between_flushes(partial(self._swap, last))
                await env.clock.sleep(AGAIN_S)
            await env.run_blocking(old.close, "snapshot")  # freeing a large file takes long
        finally:
            self._store.on_flushed = None
            self._close()
            old.close()

    async def _copy(self, table: str) -> None:
        start = b""
        while page := await self._store.durable_page(table, start, PAGE):
            self._must_be_same_store()
            for key, value in page:
                self._batch.put(table, key, value)
                self._batch_bytes += len(key) + len(value)
            self._take_flushed()
            start = page[-1][0] + b"\0"
            if self._batch_bytes >= BATCH_BYTES:
                await self._write()

    def _take_flushed(self) -> None:
        """A page may be newer than these flushes, but then a later one repeats its rows."""
        for batch in self._flushed:
            self._add(batch)
        self._flushed.clear()

    def _add(self, batch: WriteBatch) -> None:
        for table, changes in batch.tables.items():
            self._batch.tables.setdefault(table, {}).update(changes)

    async def _write(self) -> None:
        assert self._file is not None
        self._take_flushed()
        batch, pause_s = self._batch, self._batch_bytes / self._config.limits.dump_bytes_per_s
        self._batch, self._batch_bytes = WriteBatch(), 0
        await self._env.run_blocking(partial(self._file.write, batch), "snapshot")
        await self._env.clock.sleep(pause_s)

    def _swap(self, last: WriteBatch) -> None:
        """Does nothing while a dump or another master copies the old file."""
        self._must_be_same_store()
        if self._file is None or self._store.is_copied:
            return
        self._take_flushed()
        self._add(last)
        try:
            self._file.write(self._batch)
        except OSError as error:
            raise Failure(Code.DISK, str(error), errno=error.errno or errno.EIO) from None
        self._close()
        try:
            self._store.swap(self._path)
        except (OSError, Failure) as error:
            self._env.fatal(f"the rewritten store could not replace the old one: {error}")

    def _must_be_same_store(self) -> None:
        if self._store.replacements != self._replacements:
            raise Failure(Code.UNAVAILABLE, "it has fetched another master's store meanwhile")

    def _close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
