"""Which inode numbers belong to which shard (S1). Pure.

Snapshots leave an inode's number 47 bits (`dfs.rules.namespace.snapshot_inodes`):

    from 0             shard 0
    from 2^46          2^40 numbers for each of the shards 1 to 48
    from 2^47 - 2^44   the pins of shard 0 at a mirror (`master.state.mirror.pins`)

Another shard has its pins at the end of its own range. The ids of trash records and of identities
come from the same counter, so they name their shard, too. Every shard has an inode 1 and a list of
snapshots. These numbers mean those of shard 0 to whoever uses several shards.
"""

from dfs.layout import LAST_SHARD, RECOVERY_JUMP, ROOT_INODE
from dfs.rules.namespace.snapshot_inodes import INODE_END

RANGE_BITS = 40
RANGES_BEGIN = INODE_END // 2
RANGES_END = RANGES_BEGIN + (LAST_SHARD << RANGE_BITS)
_PINS = 1 << 36  # of each shard but shard 0
_JUMP = 1 << 35
_SPARE_RECOVERIES = 2  # that a shard without free numbers can still go through


def shard_of(inode: int) -> int:
    """Return the shard that has an inode of the present or of a snapshot."""
    number = inode & INODE_END - 1
    if RANGES_BEGIN <= number < RANGES_END:
        return 1 + (number - RANGES_BEGIN >> RANGE_BITS)
    return 0


def numbers(shard: int) -> range:
    """Return the numbers that the shard's counter may reach."""
    if not shard:
        return range(ROOT_INODE + 1, RANGES_BEGIN)
    return range(RANGES_BEGIN + (shard - 1 << RANGE_BITS), pins(shard).start)


def for_new_inodes(shard: int) -> range:
    """Return the part of `numbers` that is given out. The rest is for recoveries."""
    whole = numbers(shard)
    return range(whole.start, whole.stop - _SPARE_RECOVERIES * recovery_jump(shard))


def pins(shard: int) -> range:
    if not shard:
        return range(RANGES_END, INODE_END)
    end = RANGES_BEGIN + (shard << RANGE_BITS)
    return range(end - _PINS, end)


def recovery_jump(shard: int) -> int:
    """Return how many numbers a recovery leaves out, since the lost masters may have used them."""
    return _JUMP if shard else RECOVERY_JUMP
