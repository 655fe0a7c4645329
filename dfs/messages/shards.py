"""Shards and junctions (`docs/internals/subsystems.md`). Wire ids 1500-1509, 1581."""

import enum

from dfs.net.rpc.codec import Message


class Shard(Message, tag=1500):
    """A shard as shard 0 knows it.

    `born_ns` tells its state from that of masters that were started on empty disks since. These
    give out the same inode numbers again.
    """

    number: int
    masters: tuple[str, ...]
    born_ns: int


class Shards(Message, tag=1501):
    """The shards beside shard 0, by number. `version` differs after each change; 0 before any."""

    version: int = 0
    shards: tuple[Shard, ...] = ()

    def find(self, number: int) -> Shard | None:
        return next((shard for shard in self.shards if shard.number == number), None)


class PutShard(Message, tag=1502):
    """To shard 0, and a command of its log: add a shard, or store its masters' new addresses.

    Without any masters it is removed. Answers Done once running clients know it. Raises EBUSY if
    the shard's state would be removed or replaced while junctions lead into it.
    """

    shard: Shard


class ShardStatus(Message, tag=1503):
    """What a master says of its shard. Only shard 0 knows `others`.

    `numbers_used`: the part of its inode numbers that is gone. `bound_to`: the regions of its
    volumes. `settings`: a checksum for each kind of setting that all shards should have alike.
    `moving`: the directories that an unfinished move keeps read-only. `unaudited`: the other
    shards that can have no audited file.
    """

    number: int = 0
    region: str = ""
    others: Shards = Shards()
    volumes: int = 0
    numbers_used: float = 0.0
    bound_to: tuple[str, ...] = ()
    settings: tuple[tuple[str, int], ...] = ()
    moving: int = 0
    unaudited: tuple[int, ...] = ()


class GetJunctions(Message, tag=1504):
    """To shard 0. Answers `Junctions`: up to `limit` of those whose `root` is above `after`."""

    after: int = 0
    limit: int = 4096


class Junction(Message, tag=1505):
    """`inode` is the junction's own, and `root` the directory of another shard that it leads to."""

    root: int
    inode: int


class Junctions(Message, tag=1506):
    junctions: tuple[Junction, ...]
    ends: bool


class BindVolume(Message, tag=1507):
    """A request, and a command of the log: bind a volume to a region; "" for none. Answers Done.

    The leader refuses any region but its own.
    """

    inode: int
    region: str


class Hold(enum.IntEnum):
    """What keeps a volume from changing (`master.state.volumes.volume_holds`)."""

    NONE = 0
    CLOSING = 1  # no client becomes an owner there
    READ_ONLY = 2
    OLD_COPY = 3  # read-only, and its move is finished
    DISCARDED = 4  # an old copy in which names can be removed, and nothing else


class HoldVolume(Message, tag=1581):
    """A request, and a command of the log: hold a directory with a quota, or release it.

    `attempt` rises with each run of a move. ESTALE if a later one has held or released the
    directory, and with `confirms` unless this one holds it. A hold is never weakened, only
    released. Answers Done.
    """

    inode: int
    attempt: int
    hold: Hold
    confirms: bool = False
