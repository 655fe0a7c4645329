"""Watches a server's disks: loads those that are mounted late, and times the others.

An empty data directory may be a new disk, or the mount point of a disk that is not mounted. Nothing
on this machine shows which, so the server writes nothing there (`DataDir.is_missing`) until

- the leader confirms that the server lacks no disk that it has had (`use_empty`), or
- an operator confirms it (`accept`), or
- the disk is mounted, and the directory has its identity again.

In each case the server then registers again, so that the leader decides whether the disk is an old
copy (`chunkserver.epochs`).

Each working disk gets a small synced write now and then (`DataDir.probe`). Its time does not depend
on what clients write, so disks can be compared by it, and an idle disk is judged, too.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.runtime import Env

log = logging.getLogger(__name__)

_LOOK_S = 1.0  # between two checks for a missing disk, or two probes when its speed changes


class DiskMonitor:
    """Monitors one server's disks. `on_new` is called when it has one more."""

    def __init__(
        self, env: Env, limits: ChunkserverLimits, store: Store, on_new: Callable[[], None]
    ) -> None:
        self._env, self._limits, self._store, self._on_new = env, limits, store, on_new
        self._taking = trio.Lock()

    def missing(self) -> list[DataDir]:
        return [directory for directory in self._store.directories if directory.is_missing]

    async def use_empty(self) -> None:
        """Make new disks of all empty directories."""
        for directory in self.missing():
            await self._take_up(directory, if_empty=True)

    async def accept(self, path: str) -> None:
        """Make a new disk of that empty directory. Raises Failure CONFIG, DISK."""
        found = [directory for directory in self._store.directories if directory.path == path]
        if not found:
            raise Failure(Code.CONFIG, f"{self._env.name} has no disk {path}")
        if await self._take_up(found[0], if_empty=True):
            log.info("%s: an operator has accepted %s as a new disk", self._env.name, path)
            self._on_new()
        if found[0].problem:
            text = f"{self._env.name} cannot use {path}: {found[0].problem}"
            raise Failure(Code.DISK, f"{text}; correct that, and restart the chunkserver")

    async def _take_up(self, directory: DataDir, *, if_empty: bool) -> bool:
        """Returns whether the directory was missing, and is not any more."""
        async with self._taking:
            if not directory.is_missing:
                return False
            before = directory.problem
            try:
                with trio.CancelScope(shield=True):
                    await self._store.load([directory], if_empty=if_empty)
            except Failure as failure:
                directory.problem = failure.message
                if directory.identity:  # it is this server's, and locked, but cannot be used
                    directory.taken_up.set()
                if failure.message != before:
                    log.error("%s: %s", self._env.name, failure.message)
            return not directory.is_missing

    async def run(self) -> None:
        """Watch all disks until cancelled. One that hangs delays no other."""
        async with trio.open_nursery() as nursery:
            for directory in self._store.directories:
                nursery.start_soon(self._watch, directory)

    async def _watch(self, directory: DataDir) -> None:
        clock = self._env.clock
        while directory.is_missing:
            await clock.wait(directory.taken_up, _LOOK_S)
            is_back = await self._env.run_blocking(directory.has_identity, directory.path)
            if is_back and await self._take_up(directory, if_empty=False):
                log.info("%s: disk %s is there now", self._env.name, directory.path)
                self._on_new()
        while directory.writable:
            is_sure = await self._probe(directory)
            await clock.sleep(clock.about(self._limits.disk_probe_s) if is_sure else _LOOK_S)

    async def _probe(self, directory: DataDir) -> bool:
        """Time one sync. Returns whether it agrees with the disk's present rating, slow or fast."""
        began = self._env.clock.monotonic()
        try:
            await directory.run(directory.probe, waits=True)
        except Failure as failure:
            log.debug("%s: %s", self._env.name, failure.message)
            return True
        took_s, was_slow = self._env.clock.monotonic() - began, bool(directory.slow_sync_s)
        directory.sync_times_s.append(took_s)
        is_slow = bool(directory.slow_sync_s)
        if is_slow != was_slow:
            text = "%s: a sync on %s takes %.0f ms: it gets new chunks %s"
            how = "only if others cannot" if is_slow else "again"
            log.info(text, self._env.name, directory.path, 1000 * took_s, how)
        return is_slow == (took_s >= self._limits.slow_sync_s)
