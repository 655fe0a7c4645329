"""Claims and scans a server's disks at the same time, and leaves those behind that hang.

A scan that makes hardly any progress for `disk_start_s` goes on in its thread. Its disk counts as
missing, like one that is not mounted. `monitor` asks for it again and again, and gets the result
when it is there. The leader then has the disk's replicas compared with others (`epochs`). That is
expensive, so even a hung disk is waited for while no other disk could serve.

Invariant: a directory has at most one scan, whose result is returned once.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

import trio

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.format import Header
from chunkserver.masters import RememberedMasters
from dfs.config import Chunkserver
from dfs.errors import Failure
from dfs.runtime import Env

_LEAST_STEPS_PER_S = 5  # a sound spinning disk reads ten times as many headers


@dataclass(slots=True)
class _Scan:
    is_over: bool = False
    headers: list[Header] | None = None  # None: the directory is not claimed
    failure: Failure | None = None


class DiskScans:
    """The scans of one server's directories."""

    def __init__(self, env: Env, config: Chunkserver, directories: Sequence[DataDir]) -> None:
        self._env = env
        self._config = config
        self._directories = directories
        self._scans: dict[DataDir, _Scan] = {}  # those whose threads have begun

    async def scan(
        self, directories: Sequence[DataDir], *, if_empty: bool
    ) -> dict[DataDir, list[Header]]:
        """Return the headers of the directories that are claimed. Raises Failure CONFIG, DISK."""
        async with trio.open_nursery() as nursery:
            for directory in directories:
                if directory not in self._scans:
                    nursery.start_soon(self._scan_unless_hung, directory, if_empty)
        found = {}
        for directory in directories:
            is_over = self._is_over(directory)
            directory.note_scan(hangs=not is_over)
            if is_over:
                scan = self._scans.pop(directory)
                if scan.failure is not None:
                    raise scan.failure
                if scan.headers is not None:
                    found[directory] = scan.headers
        return found

    def _is_over(self, directory: DataDir) -> bool:
        return directory in self._scans and self._scans[directory].is_over

    async def _scan_unless_hung(self, directory: DataDir, if_empty: bool) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_if_hung, directory, nursery.cancel_scope)
            work = partial(self._claim_and_scan, directory, if_empty)
            await self._env.run_abandonable(work, directory.path)
            nursery.cancel_scope.cancel()

    async def _cancel_if_hung(self, directory: DataDir, waiting: trio.CancelScope) -> None:
        period_s = self._config.limits.disk_start_s
        is_sick = False
        while not (is_sick and any(map(self._can_serve, self._directories))):
            before = directory.scan_steps
            await self._env.clock.sleep(period_s)
            is_sick = directory.scan_steps - before < _LEAST_STEPS_PER_S * period_s
        waiting.cancel()

    def _can_serve(self, directory: DataDir) -> bool:
        return directory.writable and (self._is_over(directory) or not directory.is_missing)

    def _claim_and_scan(self, directory: DataDir, if_empty: bool) -> None:
        config = self._config
        scan = self._scans[directory] = _Scan()
        try:
            RememberedMasters(self._env, (directory.path,)).check_shard(config.shard)
            if directory.claim(config.cluster, config.id, if_empty=if_empty):
                scan.headers = directory.scan()
        except Failure as failure:
            scan.failure = failure
        scan.is_over = True
