"""Who fills the cluster: `dfs usage`. Wire ids 1270 to 1275.

Bytes are those of files, as `du` counts them: before replication, compression and deduplication.
"""

from dfs.messages.disk_usage import DiskUsage
from dfs.net.rpc.codec import Message

AGES_DAYS = (1, 7, 30, 90, 365)  # the upper ends of the age groups; the last group has none
TIER_DAYS = 30  # for which the reads of a `TierUse` are counted


class GetUsage(Message, tag=1270):
    """Answers `UsageProgress`. It starts a count unless one has begun at `since_ns` or later.

    `disks_since_ns` says the same of the count of the disks. From 0.20.0 on.
    """

    since_ns: int = 0
    disks_since_ns: int | None = None


class UsageGroup(Message, tag=1271):
    """The inodes of one volume, owner, storage class or age group.

    `key` is the volume's inode (0: outside of all), the uid (-1: all further owners), the class's
    number, or the place in `AGES_DAYS`. Only volumes have the last three fields.
    """

    key: int
    name: bytes
    files: int
    size_bytes: int
    trash_bytes: int = 0
    snapshot_bytes: int = 0
    waiting_bytes: int = 0  # removed, and still open or being freed; from 0.20.0 on


class TierUse(Message, tag=1275):
    """A class with `then`: the files that it has, and those that idleness has moved out of it.

    `reads`, `cold_reads` and `returned_bytes` are of the last `TIER_DAYS`. A file counts once for
    each day on which it is used. `budget_bytes` may return in a day.
    """

    name: str
    hot_bytes: int
    cold_bytes: int
    reads: int
    cold_reads: int
    returned_bytes: int
    budget_bytes: int


class UsageCount(Message, tag=1272):
    """The result of a walk through all inodes, which began at `began_ns`."""

    began_ns: int
    volumes: tuple[UsageGroup, ...]
    owners: tuple[UsageGroup, ...]
    classes: tuple[UsageGroup, ...]
    ages: tuple[UsageGroup, ...]
    groups: tuple[UsageGroup, ...] = ()  # by gid, like `owners`
    tiers: tuple[TierUse, ...] = ()


class SpaceSample(Message, tag=1273):
    """The chunkservers' space at one time, as in `FsInfo`. It is also a command of the log."""

    at_ns: int
    total_bytes: int
    used_bytes: int


class UsageProgress(Message, tag=1274):
    """`count` is the newest finished one. The running one has seen `counted` of `inodes`.

    `samples` are hourly, the oldest first. The last one is of now. `disks` is the newest
    finished count of the disks. `counted_disk_files` is None unless another one is under way.
    """

    count: UsageCount | None
    counted: int
    inodes: int
    samples: tuple[SpaceSample, ...]
    disks: DiskUsage | None = None  # from 0.20.0 on
    counted_disk_files: int | None = None
