"""Answers `dfs usage`: counts all inodes on request, and samples the used space every hour."""

import struct
from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping
from functools import cache, partial

import trio
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.messages.usage import (
    AGES_DAYS,
    GetUsage,
    SpaceSample,
    UsageCount,
    UsageGroup,
    UsageProgress,
)
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.records import Inode, key_number
from dfs.rules.namespace.tables import INODES
from master.chunks.servers import Chunkservers
from master.leases.leases import Leases
from master.leases.overview import paths_found_soon
from master.packs.tiering.census import Census
from master.periodic import LeaderJob
from master.shared import Shared
from master.state import queries
from master.state.chunks import space_samples
from master.state.packs import storage_classes
from master.state.trash import DAY_NS
from master.state.volumes import volume_rows
from master.usage.disks.service import DiskCounter
from master.usage.retention import Retained, Retention
from master.usage.walking import walk

SAMPLE_NS = 3600 * 10**9
LOOK_S = 600.0
WAIT_S = 0.5  # for a count, until a request is answered with its progress
OWNERS_MAX = 1000


class _Tally:
    """Files and bytes by some key."""

    def __init__(self) -> None:
        self.files = Counter[int]()
        self.sizes = Counter[int]()

    def add(self, key: int, size_bytes: int, files: int = 1) -> None:
        self.files[key] += files
        self.sizes[key] += size_bytes

    def groups(self, names: Mapping[int, bytes]) -> tuple[UsageGroup, ...]:
        """Return the groups, the largest first."""
        return tuple(
            UsageGroup(key, names.get(key, b""), self.files[key], size_bytes)
            for key, size_bytes in self.sizes.most_common()
        )


class UsageService:
    def __init__(self, shared: Shared, leases: Leases, chunkservers: Chunkservers) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._leases = leases
        self._chunkservers = chunkservers
        self._newest: UsageCount | None = None
        self._is_wanted = False
        self._counted = 0
        self._finished = trio.Event()
        self._disks = DiskCounter(shared, chunkservers)
        self.disks_job = self._disks.job
        self.retention = Retention(shared)
        self.job = LeaderJob(
            shared.env, "usage", self._work, lambda: LOOK_S, expected=(Failure, struct.error)
        )

    def handlers(self) -> Handlers:
        return {GetUsage: self._get}

    async def _get(self, request: Request) -> UsageProgress:
        message: GetUsage = request.message
        if message.disks_since_ns is not None:
            await self._disks.renew(message.disks_since_ns, wait_s=WAIT_S)
        if self._newest is None or self._newest.began_ns < message.since_ns:
            self._is_wanted = True
            self.job.wake()
            await self._shared.env.clock.wait(self._finished, WAIT_S)
        now = self._sample()
        earlier = (one for one in space_samples.listed(self._tables) if one.at_ns < now.at_ns)
        inodes = queries.counts(self._tables).inodes
        answer = UsageProgress(self._newest, self._counted, inodes, (*earlier, now))
        if message.disks_since_ns is None:
            return answer
        return replace(answer, disks=self._disks.newest, counted_disk_files=self._disks.progress)

    async def _work(self) -> None:
        if self._is_wanted:
            self._newest = await self._count()
            self._is_wanted = False
            self._finished.set()
            self._finished = trio.Event()
        now = self._sample()
        stored = space_samples.listed(self._tables)
        is_due = not stored or abs(now.at_ns - stored[-1].at_ns) >= SAMPLE_NS
        is_known = now.total_bytes > 0 and not self._chunkservers.gathering()
        if is_due and is_known:
            await self._leases.propose(now)

    def _sample(self) -> SpaceSample:
        total, free = self._chunkservers.space()
        return SpaceSample(self._shared.raft.clock.now_ns(), total, total - free)

    async def _count(self) -> UsageCount:
        began_ns = self._shared.raft.clock.now_ns()
        by_volume, by_owner, by_class, by_age = _Tally(), _Tally(), _Tally(), _Tally()
        by_group = _Tally()
        volume_of = cache(partial(volume_rows.nearest, self._tables))
        known = storage_classes.by_number(self._tables)
        tiers = Census(self._tables, known, self._shared.retention_ns())

        def visit(at: bytes, value: bytes) -> None:
            self._counted += 1
            inode = Inode.decode(key_number(at), value)
            if inode.nlink:
                size_bytes = inode.allocated_bytes
                by_volume.add(volume_of(inode.quota), size_bytes)
                by_owner.add(inode.uid, size_bytes)
                by_group.add(inode.gid, size_bytes)
                by_class.add(inode.storage_class, size_bytes)
                by_age.add(bisect_left(AGES_DAYS, (began_ns - inode.mtime_ns) / DAY_NS), size_bytes)
                tiers.add(inode)

        self._counted = 0
        await walk(self._shared, INODES, visit)
        retained = await self.retention.count()
        classes = storage_classes.by_number(self._tables)
        return UsageCount(
            began_ns,
            volumes=self._volumes(by_volume, retained),
            owners=_largest(by_owner.groups({})),
            groups=_largest(by_group.groups({})),
            classes=by_class.groups({key: one.name.encode() for key, one in classes.items()}),
            ages=tuple(sorted(by_age.groups({}), key=lambda group: group.key)),
            tiers=tiers.report(),
        )

    def _volumes(self, tally: _Tally, retained: dict[int, Retained]) -> tuple[UsageGroup, ...]:
        for volume in retained:
            tally.add(volume, 0, files=0)
        inodes = [volume for volume in tally.files if volume]
        paths = paths_found_soon(self._tables, inodes)
        groups = []
        for group in tally.groups({volume: paths.of_inode(volume) for volume in inodes}):
            held = retained.get(group.key, Retained())
            groups.append(
                replace(
                    group,
                    trash_bytes=held.trash_bytes,
                    snapshot_bytes=held.snapshot_bytes,
                    waiting_bytes=held.waiting_bytes,
                )
            )
        return tuple(groups)


def _largest(owners: tuple[UsageGroup, ...]) -> tuple[UsageGroup, ...]:
    rest = owners[OWNERS_MAX:]
    if not rest:
        return owners
    files = sum(one.files for one in rest)
    size_bytes = sum(one.size_bytes for one in rest)
    return (*owners[:OWNERS_MAX], UsageGroup(-1, b"", files, size_bytes))
