"""Claims and scans a server's disks at the same time, and leaves those behind that hang.

A scan that makes hardly any progress for `disk_start_s` goes on in its thread. Its disk counts as
missing, like one that is not mounted. `monitor` asks for it again and again, and gets the result
when it is there. The leader then has the disk's replicas compared with others (`epochs`). That is
expensive, so even a hung disk is waited for while no other disk could serve.

A scan has two stages: reading the headers, and finishing interrupted moves (`incoming`). The second
needs the headers of the other disks. A disk may hang in either.

Invariant: a directory has at most one scan, whose result is returned once.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, partial

import trio

from chunkserver.control.masters import RememberedMasters
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.format import Header
from chunkserver.disk.incoming import IncomingReplicas
from dfs.config import Chunkserver
from dfs.errors import Failure
from dfs.runtime import Env

VersionOf = Callable[[int], int | None]

_LEAST_STEPS_PER_S = 5  # a sound spinning disk reads ten times as many headers


@dataclass(slots=True)
class _Scan:
    is_over: bool = False  # no thread works on it
    has_finished_moves: bool = False
    headers: list[Header] | None = None  # None: the directory is not claimed
    moved: list[Header] = field(default_factory=list)
    failure: Failure | None = None


class DiskScans:
    """The scans of one server's directories."""

    def __init__(self, env: Env, config: Chunkserver, directories: Sequence[DataDir]) -> None:
        self._env = env
        self._config = config
        self._directories = directories
        self._scans: dict[DataDir, _Scan] = {}  # those whose threads have begun

    async def scan(
        self, directories: Sequence[DataDir], version_of: VersionOf, *, if_empty: bool
    ) -> dict[DataDir, list[Header]]:
        """Return the headers of the directories that are claimed. Raises Failure CONFIG, DISK.

        `version_of` knows the replicas of the disks that serve already.
        """
        async with trio.open_nursery() as nursery:
            for directory in directories:
                if directory not in self._scans:
                    work = partial(self._claim_and_scan, directory, if_empty)
                    nursery.start_soon(self._run_unless_hung, directory, work)
        scanned = self._ended(directories)
        version_of = _including(list(scanned.values()), version_of)
        for directory, scan in scanned.items():
            if not scan.has_finished_moves:
                work = partial(self._finish_moves, directory, version_of)
                await self._run_unless_hung(directory, work)
        found = {}
        for directory, scan in self._ended(directories).items():
            directory.note_scan(hangs=not scan.has_finished_moves)
            if scan.has_finished_moves:
                del self._scans[directory]
                if scan.headers is not None:
                    found[directory] = scan.headers + scan.moved
        return found

    def _ended(self, directories: Sequence[DataDir]) -> dict[DataDir, _Scan]:
        """Return the scans whose stage is over, and note which hang. Raises the first failure."""
        ended = {}
        for directory in directories:
            is_over = self._is_over(directory)
            directory.note_scan(hangs=not is_over)
            if is_over:
                scan = ended[directory] = self._scans[directory]
                if scan.failure is not None:
                    del self._scans[directory]
                    raise scan.failure
        return ended

    def _is_over(self, directory: DataDir) -> bool:
        return directory in self._scans and self._scans[directory].is_over

    async def _run_unless_hung(self, directory: DataDir, work: Callable[[], None]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_if_hung, directory, nursery.cancel_scope)
            await self._env.run_abandonable(work, directory.path)
            nursery.cancel_scope.cancel()

    async def _cancel_if_hung(self, directory: DataDir, waiting: trio.CancelScope) -> None:
        period_s = self._config.limits.disk_start_s
        others = [other for other in self._directories if other is not directory]
        is_sick = False
        while not (is_sick and any(map(self._can_serve, others))):
            before = directory.scan_steps
            await self._env.clock.sleep(period_s)
            is_sick = directory.scan_steps - before < _LEAST_STEPS_PER_S * period_s
        waiting.cancel()

    def _can_serve(self, directory: DataDir) -> bool:
        is_usable = directory.writable or directory.scan_hangs  # which may be outdated
        return is_usable and (self._is_over(directory) or not directory.is_missing)

    def _claim_and_scan(self, directory: DataDir, if_empty: bool) -> None:
        config = self._config
        scan = self._scans[directory] = _Scan()
        try:
            RememberedMasters(self._env, (directory.path,)).check_shard(config.shard)
            if directory.claim(config.cluster, config.id, if_empty=if_empty):
                scan.headers = directory.scan()
        except Failure as failure:
            scan.failure = failure
        scan.has_finished_moves = scan.headers is None
        scan.is_over = True

    def _finish_moves(self, directory: DataDir, version_of: VersionOf) -> None:
        scan = self._scans[directory]
        scan.is_over = False
        try:
            scan.moved = IncomingReplicas(self._env, directory).take_in(version_of)
        except Failure as failure:
            scan.failure = failure
        scan.has_finished_moves = True
        scan.is_over = True


def _including(scans: list[_Scan], version_of: VersionOf) -> VersionOf:
    """Extend `version_of` by the replicas that these scans have found, or will have moved."""

    @cache  # most starts find no interrupted move, and never need it
    def scanned() -> list[dict[int, int]]:
        return [{header.handle: header.version for header in scan.headers or ()} for scan in scans]

    def newest_version(handle: int) -> int | None:
        versions = [version_of(handle), *(of_disk.get(handle) for of_disk in scanned())]
        versions += [one.version for scan in scans for one in scan.moved if one.handle == handle]
        return max((version for version in versions if version is not None), default=None)

    return newest_version
