"""Finds the size of a ZFS pool that several data directories share.

All datasets of a pool have one `DiskSpace.file_system`, and report its free space. But the size
that each reports is that free space plus only its own data.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs.messages.cluster import DiskReport

ZFS_PREFIX = "zfs-"


class FileSystemSizes:
    """The sizes of the file systems below these disks."""

    def __init__(self, disks: Sequence[DiskReport]) -> None:
        self._held_in_pools = Counter[str]()
        for disk in disks:
            if disk.file_system.partition(":")[2].startswith(ZFS_PREFIX):
                self._held_in_pools[disk.file_system] += disk.held_bytes or 0

    def total_bytes(self, disk: DiskReport) -> int:
        """The size of the whole file system or pool that has one of the disks."""
        held_bytes = self._held_in_pools[disk.file_system]
        return max(disk.total_bytes, disk.free_bytes + held_bytes)
