"""The kinds of bytes, and the part of `dfs usage` to which each belongs."""

from collections import Counter
from collections.abc import Mapping
from enum import Enum

from dfs.messages.disk_usage import Part


class Kind(Enum):
    """The value is the part, and the kind's name in reports."""

    FILES = Part.LIVE, "files"
    TRASH = Part.TRASH, "trash"
    SNAPSHOTS = Part.SNAPSHOTS, "snapshots"
    DEAD_BLOCKS = Part.DEAD, "chunks"  # overwritten, punched out or cut off, and read by nobody
    DEAD_ITEMS = Part.DEAD, "packs"
    UNLINKED = Part.WAITING, "unlinked"  # files that are in no trash, but open or being freed
    DELETIONS = Part.WAITING, "deletions"  # of replicas, and of what removed snapshots had
    UNFINISHED = Part.WAITING, "unfinished"  # what writers, repair, packing or a mirror have begun
    HEADERS = Part.OVERHEAD, "headers"  # with checksums, labels and the rounding to disk blocks
    QUARANTINE = Part.OVERHEAD, "quarantine"
    OTHER_FILES = Part.OVERHEAD, "other_files"  # in a data directory, such as its index


# A block or item that several need belongs to the first of them.
CLAIMANTS = (Kind.FILES, Kind.TRASH, Kind.UNLINKED, Kind.SNAPSHOTS, Kind.DELETIONS, Kind.UNFINISHED)


def divided(size_bytes: int, weights: Mapping[Kind, int]) -> Counter[Kind]:
    """Divide bytes in proportion to the weights, of which one is above 0. No byte is lost."""
    shares = Counter[Kind]()
    left_bytes, left_weight = size_bytes, sum(weights.values())
    for kind, weight in weights.items():
        if weight:
            shares[kind] = left_bytes * weight // left_weight
            left_bytes -= shares[kind]
            left_weight -= weight
    return shares
