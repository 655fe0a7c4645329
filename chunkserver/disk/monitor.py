"""Watches a server's disks: loads those that are mounted late, and times the others.

An empty data directory may be a new disk, or the mount point of a disk that is not mounted. Nothing
on this machine shows which, so the server writes nothing there (`DataDir.is_missing`) until

- the leader confirms that the server lacks no disk that it has had (`use_empty`), or
- an operator confirms it (`accept`), or
- the disk is mounted, and the directory has its identity again.

In each case the server then registers again, so that the leader decides whether the disk is an old
copy (`chunkserver.control.epochs`).

Each working disk gets a small synced write now and then (`DataDir.probe`), so that an idle disk is
measured, too (`health`). The monitor also carries out the leader's verdicts. A disk that has hung
is used again once the leader no longer says so, and it has completed a probe.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.messages.health import STUCK_S, ServerVerdict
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
        self._verdict = ServerVerdict()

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
            if await self._is_back(directory) and await self._take_up(directory, if_empty=False):
                log.info("%s: disk %s is there now", self._env.name, directory.path)
                self._on_new()
        health = directory.health
        while directory.writable:
            works = await self._probe(directory)
            if works and health.is_hung and directory.path not in self._verdict.hung_disks:
                await self._take_back(directory)
            if works:
                await self._remove_empty_directories(directory)
            is_sure = not health.needs_probes
            await clock.sleep(clock.about(self._limits.disk_probe_s) if is_sure else _LOOK_S)

    async def _is_back(self, directory: DataDir) -> bool:
        try:
            return await self._env.run_blocking(directory.has_identity, directory.path)
        except OSError as error:  # it stays missing, and is looked for again
            log.debug("%s: %s: %s", self._env.name, directory.path, error)
            return False

    async def _probe(self, directory: DataDir) -> bool:
        """Time one sync. Returns False if the disk has stalled meanwhile, or has failed."""
        began, before = self._env.clock.monotonic(), directory.lane.small_tasks
        busy_before_s = self._device_busy_s(directory)
        try:
            await directory.run(directory.probe, waits=True)
        except Failure as failure:
            log.debug("%s: %s", self._env.name, failure.message)
            return directory.writable  # it may just be full
        took_s, after = self._env.clock.monotonic() - began, directory.lane.small_tasks
        directory.sync_times_s.append(took_s)
        if before is not None and after is not None:
            busy_s = max(0.0, self._device_busy_s(directory) - busy_before_s)
            directory.health.probed(took_s - busy_s, beside=max(before, after))
        return took_s < STUCK_S

    async def _remove_empty_directories(self, directory: DataDir) -> None:
        subdirectories = directory.subdirectories
        if directory.writable and (idle := subdirectories.idle()):
            try:
                await directory.run(partial(subdirectories.remove_if_empty, idle), waits=True)
            except Failure as failure:
                log.info("%s: an empty directory stays: %s", self._env.name, failure.message)

    def _device_busy_s(self, directory: DataDir) -> float:
        activity = self._env.disk.activity(directory.file_system)
        return activity.busy_s if activity else 0.0

    async def _take_back(self, directory: DataDir) -> None:
        await self._store.take_back(directory)
        await self._delete_postponed(directory)
        unwanted = directory.health.unwanted
        while unwanted:
            handle, _ = unwanted.popitem()
            with suppress(Failure):  # it is gone, or the disk has failed for good
                await directory.run(partial(directory.remove, handle), waits=True)
        directory.health.is_hung = False
        log.info("%s: disk %s answers again", self._env.name, directory.path)

    async def _delete_postponed(self, directory: DataDir) -> None:
        store, postponed = self._store, directory.health.unwanted_in_use
        while postponed:
            handle, newest = postponed.popitem()
            async with store.turns.enter(handle):
                if store.disk_of(handle) is directory and (store.version_of(handle) or 0) <= newest:
                    await store.delete(handle)

    def look(self, verdict: ServerVerdict) -> None:
        """Measure the progress of all disks, and carry out the latest verdict. Never blocks."""
        self._verdict = verdict
        present = [directory for directory in self._store.directories if not directory.is_missing]
        devices = dict.fromkeys(directory.file_system for directory in present)
        activities = {device: self._env.disk.activity(device) for device in devices}
        for directory in present:
            directory.lane.needs_threads = directory.seems_to_spin
            directory.lane.is_one_of_several = len(devices) > 1
            was_stuck = directory.health.is_stuck
            self._carry_out(verdict, directory)
            directory.health.look(activities[directory.file_system])
            if directory.health.is_stuck and not was_stuck:
                log.info("%s: disk %s makes no progress", self._env.name, directory.path)
                self._store.isolation.note_stuck()

    def _carry_out(self, verdict: ServerVerdict, directory: DataDir) -> None:
        health, path = directory.health, directory.path
        health.is_suspect = path in verdict.suspect_disks
        hangs = health.stalled_s >= STUCK_S
        if not (directory.writable or hangs):  # it has answered with an error, and may be readable
            health.is_hung = False
        if path in verdict.hung_disks and hangs and not health.is_hung:
            health.is_hung = True
            log.error("%s: disk %s hangs, so its replicas are replaced", self._env.name, path)
