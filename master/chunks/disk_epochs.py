"""Assigns epochs to the disks that a chunkserver has had, and does not report now.

The masters know each data directory by its identity, with its highest epoch
(`chunkserver.control.epochs`). An absent directory gets a higher epoch, so that it counts as an old
copy if it returns: its replicas may be made again on other disks of the server, with the same
versions. The new epoch also says why it is absent:

    a multiple of AWAY       it is missing. An empty directory may be its mount point
    a multiple of GIVEN_UP   the server has registered without it, and waited for no disk: an
                             operator has replaced it, or taken it out of `data_dirs`

These functions are pure.
"""

from collections.abc import Collection, Mapping

from dfs.messages.cluster import RegisterServer

AWAY = 1 << 32  # more epochs than a disk can have without a leader knowing
GIVEN_UP = 1 << 44


def count_missing(known: Mapping[str, int], present: Collection[str]) -> int:
    """How many of the known directories are neither present nor given up."""
    absent = (epoch for identity, epoch in known.items() if identity not in present)
    return sum(not epoch or epoch % GIVEN_UP != 0 for epoch in absent)


def raised(known: Mapping[str, int], message: RegisterServer) -> tuple[tuple[str, int], ...]:
    """The new epochs of the directories that a registration lacks."""
    present = dict(message.epochs)
    if not present:  # a server without any disk makes no replicas, like one that is down
        return ()
    step = GIVEN_UP if len(present) >= len(message.disks) else AWAY
    higher = ((identity, -(-max(1, epoch) // step) * step) for identity, epoch in known.items())
    return tuple((d, epoch) for d, epoch in higher if d not in present and epoch > known[d])
