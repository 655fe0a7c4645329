"""Names the storage below a directory, and reads the kernel's counters of its block devices.

A name is the part of `DiskSpace.file_system` after the colon:

    HEX           the device number of a file system
    btrfs-UUID    all subvolumes of a Btrfs. Each has a device number of its own, without counters.
    zfs-POOL      all datasets of a ZFS pool. It has no counters.
"""

import fcntl
import os
import uuid

from dfs.daemon.mountinfo import mount_table
from dfs.runtime.disk import DeviceActivity
from dfs.runtime.disk_errors import is_shortage
from dfs.runtime.pools import ZFS_PREFIX

SYS = "/sys"
_BTRFS_PREFIX = "btrfs-"
_BTRFS_INFO_BYTES = 1024  # struct btrfs_ioctl_fs_info_args
_BTRFS_UUID = slice(16, 32)
_IOCTL_READ = 1 << 30 if os.uname().machine.startswith(("ppc", "mips", "sparc")) else 1 << 31
_BTRFS_IOC_FS_INFO = _IOCTL_READ | _BTRFS_INFO_BYTES << 16 | 0x94 << 8 | 31
_SECTOR_BYTES = 512
# Columns of a device's `stat` file.
_READS, _READ_SECTORS, _WRITES, _WRITTEN_SECTORS, _IN_FLIGHT, _BUSY_MS = 0, 2, 4, 6, 8, 9
_DISCARDS, _DISCARD_MS = 11, 14


class StorageNames:
    """Remembers the names, since the mount table may be long. Any thread may use it."""

    def __init__(self) -> None:
        # By directory. Device numbers are reused after an unmount, so the id is compared, too.
        self._known: dict[str, tuple[tuple[int, int], str]] = {}

    def name_of(self, directory: str, *, device: int, file_system_id: int) -> str:
        """Takes the directory's `st_dev` and `f_fsid`."""
        if os.major(device):
            return f"{device:x}"
        mounted = device, file_system_id
        was_mounted, name = self._known.get(directory, (None, ""))
        if was_mounted != mounted:
            try:
                name = _name_without_device(directory, device)
            except OSError as error:  # such as ENOTTY of a file system that is no Btrfs
                name = f"{device:x}"
                if is_shortage(error):  # it may be found next time
                    return name
            self._known[directory] = mounted, name
        return name


def _name_without_device(directory: str, device: int) -> str:
    number = f"{os.major(device)}:{os.minor(device)}"
    mount = next((mount for mount in mount_table() if mount.device == number), None)
    if mount is None or mount.kind == "btrfs":  # the table lacks the numbers of subvolumes
        return _BTRFS_PREFIX + _btrfs_uuid(directory)
    if mount.kind == "zfs":
        return ZFS_PREFIX + mount.source.partition("/")[0]
    return f"{device:x}"


def _btrfs_uuid(directory: str) -> str:
    """Needs no privileges. Raises OSError on another file system."""
    info = bytearray(_BTRFS_INFO_BYTES)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.ioctl(descriptor, _BTRFS_IOC_FS_INFO, info)
    finally:
        os.close(descriptor)
    return str(uuid.UUID(bytes=bytes(info[_BTRFS_UUID])))


def activity(file_system: str, sys: str = SYS) -> DeviceActivity | None:
    """As `Disk.activity`. Never waits for a disk."""
    try:
        rows = [_counters(device) for device in _devices(file_system.partition(":")[2], sys)]
    except OSError, ValueError:
        return None
    totals = [sum(column) for column in zip(*rows, strict=False)]
    if len(totals) <= _DISCARD_MS or not totals[_BUSY_MS]:  # the device keeps no statistics
        return None
    return DeviceActivity(
        requests=totals[_READS] + totals[_WRITES] + totals[_DISCARDS],
        moved_bytes=_SECTOR_BYTES * (totals[_READ_SECTORS] + totals[_WRITTEN_SECTORS]),
        busy_s=totals[_BUSY_MS] / 1000,
        in_flight=totals[_IN_FLIGHT],
        discard_s=totals[_DISCARD_MS] / 1000,
    )


def _devices(name: str, sys: str) -> list[str]:
    """The directories of the block devices. Raises ValueError for a name that has none."""
    if name.startswith(_BTRFS_PREFIX):
        members = f"{sys}/fs/btrfs/{name.removeprefix(_BTRFS_PREFIX)}/devices"
        return [f"{members}/{member}" for member in os.listdir(members)]
    device = int(name, 16)
    return [f"{sys}/dev/block/{os.major(device)}:{os.minor(device)}"]


def _counters(device: str) -> list[int]:
    with open(f"{device}/stat", "rb", 0) as file:
        return [int(word) for word in file.read().split()]
