"""Derives the limits of repair from the number of disks that can take part in it.

Each disk gives repair `repair_disk_bytes_per_s` for reading and writing together, and the share
`repair_share` of that while clients are busy. A limit that the configuration sets does not grow.
`work_queue` enforces the numbers of jobs, and `repair_throttle` the rates.
"""

from collections.abc import Iterable

from dfs.config import MasterLimits
from dfs.config.growing import grown
from dfs.messages.cluster import DiskReport

DISKS_MAX = 12  # that count for one server: all its data passes through one event loop
ENDS = 2  # a copy loads its source and its target


def count_disks(disks: Iterable[DiskReport]) -> int:
    """How many disks a server repairs with. Directories on one file system are one disk."""
    working = {disk.file_system or disk.path for disk in disks if disk.healthy}
    return max(1, min(DISKS_MAX, len(working)))


def copies_of(copies_per_server: int, disks: int) -> int:
    """How many copies may run to and from a server with so many disks."""
    return grown(copies_per_server, to=copies_per_server * disks)


class RepairLimits:
    """`disks` has `count_disks` of each server that is ready."""

    def __init__(self, limits: MasterLimits) -> None:
        self._limits = limits
        self.disks: dict[int, int] = {}

    def _all_disks(self) -> int:
        return sum(self.disks.values())

    def copies_on(self, server: int) -> int:
        return copies_of(self._limits.copies_per_server, self.disks.get(server, 1))

    def copies_at_once(self) -> int:
        return grown(self._limits.repair_copies_at_once, to=self._all_disks())

    def changes_at_once(self) -> int:
        return grown(self._limits.repair_changes_at_once, to=2 * self._all_disks())

    def slots(self) -> int:
        """How many copies can run at a time under all these limits."""
        return max(1, min(self.copies_at_once(), sum(map(self.copies_on, self.disks)) // ENDS))

    def bytes_per_s(self, reads: int = 1) -> int:
        """The most that repair writes, if it reads so many bytes for each; 0: no limit."""
        return grown(self._limits.repair_bytes_per_s, to=self._of_disks(reads))

    def floor_bytes_per_s(self, reads: int = 1) -> int:
        """What is left of that however busy clients are."""
        share = self._limits.repair_share * self._of_disks(reads)
        floor = grown(self._limits.repair_floor_bytes_per_s, to=share)
        return min(floor, self.bytes_per_s(reads) or floor)

    def _of_disks(self, reads: int) -> float:
        return self._all_disks() * self._limits.repair_disk_bytes_per_s / (reads + 1)
