"""Chooses the disk for each new replica, so that all disks of a server work at once.

`DataDir.worth` ranks the disks. Those of the best rank take turns, in proportion to their free
space (smooth weighted round-robin), so they become full at the same time. The weights are capped:
a new disk among full ones would otherwise limit the whole server to its own speed.

Nearly full disks differ in rank, so the one with most space is chosen.
"""

from collections.abc import Sequence
from statistics import median_low

from chunkserver.disk.datadir import DataDir

WEIGHT_CAP = 3  # times the median weight


class DiskChoice:
    """The rotation among one server's disks."""

    def __init__(self, directories: Sequence[DataDir]) -> None:
        self._credit = dict.fromkeys(directories, 0.0)  # new replicas that each disk is owed

    def choose(self, handle: int) -> DataDir:
        ranks = {disk: disk.worth() for disk in self._credit}
        best_rank = max(ranks.values())
        free = {disk: disk.free_for(handle) for disk, rank in ranks.items() if rank == best_rank}
        if not all(disk.free_bytes for disk in free):  # at most the reserve for packs is left
            return max(free, key=lambda disk: free[disk])
        cap = WEIGHT_CAP * median_low(free.values())
        weights = {disk: max(1, min(free_bytes, cap)) for disk, free_bytes in free.items()}
        total = sum(weights.values())
        for disk, weight in weights.items():
            self._credit[disk] += weight / total
        chosen = max(weights, key=lambda disk: self._credit[disk])
        self._credit[chosen] -= 1
        return chosen
