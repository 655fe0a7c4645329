"""What the bytes on the chunkservers' disks are for. Wire ids 1276 to 1289.

Unlike in `dfs.messages.usage`, bytes are those of the disks: with all copies and parity, after
compression and deduplication. `master.usage.disks` has the rules. The leader sends its orders only
to servers whose `DiskReport` says that they know them.
"""

from enum import IntEnum, StrEnum

from dfs.messages.packs import Place
from dfs.net.rpc.codec import Message


class Part(StrEnum):
    LIVE = "live"
    TRASH = "trash"
    SNAPSHOTS = "snapshots"
    DEAD = "dead"
    WAITING = "waiting"
    OVERHEAD = "overhead"


class Amount(Message, tag=1276):
    """The bytes of one kind within a `Part`. Both are text, so that releases can add some."""

    part: str
    kind: str
    disk_bytes: int
    bucket_bytes: int


class FileSystemUse(Message, tag=1277):
    """A file system with data directories. `name` is as in `DiskSpace`, and may be "".

    `free_bytes` is without `reserve_bytes`, which is free too, but takes no new files.
    """

    name: str
    total_bytes: int
    free_bytes: int
    reserve_bytes: int
    held_bytes: int = 0  # of the listed files; the leader fills it in


class DiskUsage(Message, tag=1278):
    """The result of one count.

    `uncounted` says which servers, disks and buckets it lacks, and why. `estimated` is the number
    of chunks and packs whose bytes are all counted, but only roughly divided.
    """

    began_ns: int
    ended_ns: int
    amounts: tuple[Amount, ...]
    file_systems: tuple[FileSystemUse, ...]
    uncounted: tuple[str, ...] = ()
    estimated: int = 0


# -- from the leader to chunkservers


class ListDiskFiles(Message, tag=1280):
    """List the next files of a data directory, `after` so many pages. Answers DiskFiles.

    0 begins a new listing, and ends an earlier one. Files come in no order.
    """

    disk: str
    after: int


class FileKind(IntEnum):
    REPLICA = 0
    SPARE = 1  # a replica's file that the server does not use, as it has a newer one
    ARRIVING = 2  # being created, or moved from another disk
    QUARANTINED = 3
    OTHER = 4


class DiskFile(Message, tag=1281):
    """`kind` is a `FileKind`. Only a `REPLICA` has the further fields.

    `holes` are the blocks within its length that have no data, as in `dfs.rules.chunk.bitmaps`.
    """

    kind: int
    allocated_bytes: int
    handle: int = 0
    length_bytes: int = 0
    data_bytes: int = 0  # the part of `allocated_bytes` that its blocks take
    holes: bytes = b""


class DiskFiles(Message, tag=1282):
    """One page. Only the last one has a `file_system`."""

    files: tuple[DiskFile, ...]
    file_system: FileSystemUse | None = None


class UsedBlocks(Message, tag=1283):
    """Some blocks of a packed chunk, whose `recipe` is that item of that pack."""

    handle: int
    recipe: tuple[int, int]
    blocks: bytes


class ItemGroup(Message, tag=1284):
    """These `items` of a pack, and those that are needed to read these blocks of `chunks`."""

    items: bytes
    chunks: tuple[UsedBlocks, ...] = ()


class MeasureItems(Message, tag=1285):
    """Add up the lengths of a pack's items. Answers ItemLengths."""

    place: Place
    groups: tuple[ItemGroup, ...]


class ItemLengths(Message, tag=1286):
    """The bytes of each group, and then of all other items. An item counts for its first group."""

    lengths_bytes: tuple[int, ...]
