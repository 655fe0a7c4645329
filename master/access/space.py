"""Stops the credentials of a volume from adding data before anybody's history is evicted for them.

A volume is *blocked* if its history exceeds its limit, if it fills much of a nearly full trash, or
if the cluster is nearly full and has history to lose. It then gets no quota reservations and no new
names, so unmodified clients return EDQUOT before they accept a write. Removals go on.

What clients have accepted before has `GRACE_S` to arrive. After that the volume is *stopped*, and
gets no chunks. Neither does one that has exceeded its byte quota for so long. Committed writes are
never refused: their data is on the disks already.
"""

from __future__ import annotations

import errno
import logging

from dfs.errors import Code, Failure
from dfs.messages.volumes import Volume
from master.chunks.servers import Chunkservers
from master.clients.disk_space import DiskSpace
from master.history import trash_limits
from master.shared import Shared
from master.state import quota_use, snapshots, trash, trash_usage, volumes
from master.state.trash_usage import Load
from master.usage.retention import Retained, Retention

log = logging.getLogger(__name__)

GRACE_S = 60.0
MARGIN = 1.2  # volumes are blocked at this factor from the point at which eviction begins
TRASH_SHARE = 0.25  # of a limit of the trash: with more, a volume is blocked near that limit
OVERDRAFT_BYTES = 64 << 20  # unmodified clients only estimate what writes into holes need
CLUSTER_FULL = "the cluster is nearly full, and more data would displace snapshots or the trash"


class SpaceGuard:
    """`look` decides which volumes are blocked. Times are monotonic."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, retention: Retention) -> None:
        self._tables = shared.tables
        self._limits = shared.limits
        self._clock = shared.env.clock
        self._disk_space = DiskSpace(shared)
        self._chunkservers = chunkservers
        self._retention = retention
        self._blocked: dict[int, tuple[float, str]] = {}  # volume -> since when, and why
        self._overdrawn: dict[int, float] = {}  # volume -> since when

    def why_blocked(self, volume: int) -> str:
        return self._blocked[volume][1] if volume in self._blocked else ""

    def blocked_count(self) -> int:
        return len(self._blocked)

    def is_stopped(self, volume: int) -> bool:
        return volume in self._blocked and self._is_long_ago(self._blocked[volume][0])

    def check_growth(self, volume: int) -> None:
        if why := self.why_blocked(volume):
            raise _exceeded(why)

    def check_chunks(self, volume: int) -> None:
        self.check_eviction()
        if self.is_stopped(volume):
            self.check_growth(volume)
        if volume in self._overdrawn and self._is_long_ago(self._overdrawn[volume]):
            raise _exceeded("the volume exceeds its quota")

    def check_eviction(self) -> None:
        """Raise EDQUOT if a writer who finds no space would have history evicted."""
        if self._blocked and self._is_cluster_full(margin=1.0):
            raise _exceeded(CLUSTER_FULL)

    def _is_long_ago(self, moment: float) -> bool:
        return self._clock.monotonic() > moment + GRACE_S

    def look(self) -> None:
        now = self._clock.monotonic()
        every = list(volumes.listed(self._tables))
        is_full = bool(every) and self._is_cluster_full(MARGIN)
        blocked, overdrawn = {}, {}
        for volume in every:
            inode = volume.inode
            quotas = list(quota_use.chain(self._tables, inode))
            if any(0 < one.bytes_max < one.bytes_used - OVERDRAFT_BYTES for one in quotas):
                overdrawn[inode] = self._overdrawn.get(inode, now)
            bytes_max = quotas[0].bytes_max if quotas else 0
            why = CLUSTER_FULL if is_full else self._excess(volume, bytes_max)
            if not why:
                continue
            if inode not in self._blocked:
                log.warning("credentials cannot add data to the volume at inode %d: %s", inode, why)
            blocked[inode] = (self._blocked.get(inode, (now,))[0], why)
        self._blocked, self._overdrawn = blocked, overdrawn

    def _is_cluster_full(self, margin: float) -> bool:
        if not self._disk_space.has_for_names(margin):
            return True
        if not trash.count(self._tables) and not snapshots.catalog(self._tables).kept:
            return False
        total, free = self._chunkservers.space()
        return (
            free < margin * trash_limits.FREE_LEAST * total and not self._chunkservers.gathering()
        )

    def _excess(self, volume: Volume, bytes_max: int) -> str:
        retained = self._retention.of(volume.inode)
        if 0 < volume.retained_limit(bytes_max) < retained.total_bytes:
            return "the trash and snapshots hold too much of the volume"
        return "the volume fills the cluster's trash" if self._fills_trash(retained) else ""

    def _fills_trash(self, retained: Retained) -> bool:
        names_max = trash_limits.NAMES_MAX
        if retained.trash_files > TRASH_SHARE * names_max:
            return MARGIN * trash_usage.total(self._tables) > names_max
        bytes_max = trash_limits.CONTENTS_MOST * self._limits.contents_bytes
        if retained.trash_small_bytes > TRASH_SHARE * bytes_max > 0:
            shares = trash_usage.shares(self._tables, Load.CONTENTS)
            return MARGIN * sum(share.load_bytes for _, share in shares) > bytes_max
        return False


def _exceeded(why: str) -> Failure:
    return Failure(Code.ERRNO, f"{why}; an administrator can free space", errno=errno.EDQUOT)
