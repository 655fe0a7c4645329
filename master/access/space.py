"""Stops the credentials of a volume from adding data where they would take the space of others.

A volume is *blocked* if its history exceeds its limit, if it fills much of a nearly full trash, or
if it is too large for the space that is left. It then gets no quota reservations and no new names,
so unmodified clients return EDQUOT before they accept a write. Removals go on.

The *headroom* is the free space above the point at which the trash is evicted. A volume that has
neighbours may hold `HEADROOM_TIMES` as much. So the largest is blocked first, and leaves space for
the others. When the headroom is used up, history gives way as for any writer, and its space counts
as free while it is being deleted. All are blocked once only protected history is left, or if they
outrun the deletion down to `FREE_FLOOR`.

Snapshots that can be thinned block nobody. They count against no limit of a volume, and go before a
volume is blocked for its size, unless the trash is about to be evicted meanwhile.

What clients have accepted before has `GRACE_S` to arrive. After that the volume is *stopped*, and
gets no chunks. Neither does one that has exceeded its byte quota for so long. Committed writes are
never refused: their data is on the disks already.
"""

import errno
import logging
import math
from collections.abc import Callable
from functools import cache

from dfs.errors import Code, Failure
from dfs.messages.volumes import Volume
from master.callbacks import required
from master.chunks.servers import FREE_LEAST, Chunkservers
from master.clients.disk_space import DiskSpace
from master.history import trash_limits
from master.shared import Shared
from master.state import snapshots, trash
from master.state.quotas import quota_use
from master.state.trash import trash_usage
from master.state.trash.trash_usage import Load
from master.state.volumes import credentials, volume_rows
from master.usage.retention import Retention

log = logging.getLogger(__name__)

GRACE_S = 60.0
MARGIN = 1.1  # volumes are blocked at this factor from the point at which eviction begins
FREE_FLOOR = 0.05  # of the cluster: with less free, volumes do not count on evicted space
HEADROOM_TIMES = 10  # a volume that fills the cluster alone is blocked at 81 % of it
SMALL_SHARE = 0.1  # of the cluster: a smaller volume is never blocked for its size
TRASH_SHARE = 0.25  # of a limit of the trash: with more, a volume is blocked near that limit
OVERDRAFT_BYTES = 64 << 20  # unmodified clients only estimate what writes into holes need
TOO_LARGE = "the volume fills the cluster, and the rest is kept for the other volumes"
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
        self.thins_snapshots: Callable[[], bool] = required(lambda: False)
        # See `TrashLimits.frees_space_for_volumes`.
        self.frees_space: Callable[[bool], bool] = required(lambda _: False)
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

    def check_masters(self) -> None:
        """Raise EDQUOT if the masters' disks are nearly full."""
        if not self._disk_space.has_for_names(MARGIN):
            raise _exceeded(CLUSTER_FULL)

    def _is_long_ago(self, moment: float) -> bool:
        return self._clock.monotonic() > moment + GRACE_S

    def look(self) -> None:
        now = self._clock.monotonic()
        every = list(volume_rows.listed(self._tables))
        is_full = bool(every) and self._is_cluster_full(MARGIN)
        if self.frees_space(is_full and self._may_want_room()):
            is_full = False
        size_max = self._size_max() if len(every) > 1 else math.inf
        blocked, overdrawn, awaits_thinning = {}, {}, cache(self._awaits_thinning)
        for volume in every:
            inode = volume.inode
            quotas = list(quota_use.chain(self._tables, inode))
            if any(0 < one.bytes_max < one.bytes_used - OVERDRAFT_BYTES for one in quotas):
                overdrawn[inode] = self._overdrawn.get(inode, now)
            quota = quotas[0] if quotas else quota_use.Quota(inode)
            why = CLUSTER_FULL if is_full else self._excess(volume, quota, size_max)
            if not why or (why == TOO_LARGE and awaits_thinning()):
                continue
            if inode not in self._blocked:
                log.warning("credentials cannot add data to the volume at inode %d: %s", inode, why)
            blocked[inode] = (self._blocked.get(inode, (now,))[0], why)
        self._blocked, self._overdrawn = blocked, overdrawn

    def _may_want_room(self) -> bool:
        """Whether only the chunkservers are low, not very low, and a credential may write."""
        total, free = self._chunkservers.space()
        if free < FREE_FLOOR * total or not self._disk_space.has_for_names(MARGIN):
            return False
        active = (one.credential for one in credentials.records(self._tables) if one.is_active)
        return any(one.volume and not one.read_only for one in active)

    def _awaits_thinning(self) -> bool:
        is_coming = self._disk_space.has_for_names(MARGIN) and self.thins_snapshots()
        return is_coming and not self._is_cluster_full(margin=1.0)

    def _is_cluster_full(self, margin: float) -> bool:
        if not self._disk_space.has_for_names(margin):
            return True
        if not trash.count(self._tables) and not snapshots.catalog(self._tables).kept:
            return False
        total, free = self._chunkservers.space()
        return free < margin * FREE_LEAST * total and not self._chunkservers.gathering()

    def _size_max(self) -> float:
        """Return how many bytes one volume may hold now, with its history."""
        total, free = self._chunkservers.space()
        if not total or self._chunkservers.gathering():
            return math.inf
        headroom = free - MARGIN * FREE_LEAST * total
        if headroom > SMALL_SHARE * total:  # clones and packs make volumes larger than their disks
            return math.inf
        return max(HEADROOM_TIMES * headroom, SMALL_SHARE * total)

    def _excess(self, volume: Volume, quota: quota_use.Quota, size_max: float) -> str:
        retained = self._retention.of(volume.inode)
        if (
            0
            < volume.retained_limit(quota.bytes_max)
            < retained.total_bytes - retained.thinnable_bytes
        ):
            return "the trash and snapshots hold too much of the volume"
        if quota.bytes_used + retained.total_bytes > size_max:
            return TOO_LARGE
        return "the volume fills the cluster's trash" if self._fills_trash(volume.inode) else ""

    def _fills_trash(self, volume: int) -> bool:
        owner = trash_usage.VOLUME_OWNERS + volume
        own = {
            load: trash_usage.share_of(self._tables, trash_usage.share_key(load, owner))
            for load in Load
        }
        names_max = trash_limits.NAMES_MAX
        has_many = sum(share.names for share in own.values()) > TRASH_SHARE * names_max
        if has_many and MARGIN * trash_usage.total(self._tables) > names_max:
            return True
        bytes_max = trash_limits.CONTENTS_MOST * self._limits.contents_bytes
        if own[Load.CONTENTS].load_bytes > TRASH_SHARE * bytes_max > 0:
            shares = trash_usage.shares(self._tables, Load.CONTENTS)
            return MARGIN * sum(share.load_bytes for _, share in shares) > bytes_max
        return False


def _exceeded(why: str) -> Failure:
    return Failure(Code.ERRNO, f"{why}; an administrator can free space", errno=errno.EDQUOT)
