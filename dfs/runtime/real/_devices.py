"""Reads the kernel's counters of the block device below a file system. Never waits for a disk."""

from __future__ import annotations

import os

from dfs.runtime.disk import DeviceActivity

_SECTOR_BYTES = 512
# Columns of a device's `stat` file.
_READS, _READ_SECTORS, _WRITES, _WRITTEN_SECTORS, _IN_FLIGHT, _BUSY_MS = 0, 2, 4, 6, 8, 9


def activity(file_system: str) -> DeviceActivity | None:
    """As `Disk.activity`."""
    try:
        device = int(file_system.partition(":")[2], 16)
        with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat", "rb", 0) as file:
            columns = [int(word) for word in file.read().split()]
    except OSError, ValueError:
        return None
    if len(columns) <= _BUSY_MS or not columns[_BUSY_MS]:  # the device keeps no statistics
        return None
    return DeviceActivity(
        requests=columns[_READS] + columns[_WRITES],
        moved_bytes=_SECTOR_BYTES * (columns[_READ_SECTORS] + columns[_WRITTEN_SECTORS]),
        busy_s=columns[_BUSY_MS] / 1000,
        in_flight=columns[_IN_FLIGHT],
    )
