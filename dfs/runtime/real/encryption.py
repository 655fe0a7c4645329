"""Finds out whether the device mapper (LUKS and the like) encrypts a disk and the swap space.

The information comes from /sys, without access to a disk. A device counts as encrypted if its
`dm/uuid` says so, or if all devices below it (`slaves/`) are encrypted. LVM and RAID may be above
or below the encryption. If there is no block device (overlayfs, btrfs, ZFS, tmpfs, network file
systems), the answer is "unknown". Encryption by the disk itself, or by the host of a virtual
machine, cannot be seen.
"""

import os

from dfs.runtime.disk import ENCRYPTED, IN_THE_CLEAR, NO_SWAP, UNKNOWN, Encryption

SYS, SWAPS = "/sys", "/proc/swaps"
_CRYPT = "CRYPT-"
# Device mapper targets of cryptsetup that only verify data, or are part of another device.
_NOT_ENCRYPTING = ("CRYPT-VERITY-", "CRYPT-INTEGRITY-", "CRYPT-SUBDEV-")


def encryption(path: str, sys: str = SYS, swaps: str = SWAPS) -> Encryption:
    """Return the answer for the disk that has `path`, and for swap."""
    return Encryption(_of_path(path, sys), _of_swap(sys, swaps))


def _of_path(path: str, sys: str) -> str:
    try:
        device = os.stat(path).st_dev
        return _of_device(f"{sys}/dev/block/{os.major(device)}:{os.minor(device)}")
    except OSError:
        return UNKNOWN


def _of_device(link: str) -> str:
    directory = os.path.realpath(link, strict=True)
    if os.path.exists(f"{directory}/partition"):
        directory = os.path.dirname(directory)
    mapped = os.path.isdir(f"{directory}/dm")
    if mapped:
        uuid = _read(f"{directory}/dm/uuid")
        if uuid.startswith(_CRYPT) and not uuid.startswith(_NOT_ENCRYPTING):
            return ENCRYPTED
    slaves = f"{directory}/slaves"
    below = os.listdir(slaves) if os.path.isdir(slaves) else []
    if below:
        return _all([_of_device(f"{slaves}/{name}") for name in below])
    in_a_file = os.path.isdir(f"{directory}/loop")
    return UNKNOWN if mapped or in_a_file else IN_THE_CLEAR


def _of_swap(sys: str, swaps: str) -> str:
    """Return the answer for swap. Compressed memory (zram) is no disk, and does not count."""
    try:
        rows = [line.split() for line in _read(swaps).splitlines()[1:]]
    except OSError:
        return UNKNOWN
    found = [_of_swap_space(row[0], row[1], sys) for row in rows if "/zram" not in row[0]]
    return _all(found) if found else NO_SWAP


def _of_swap_space(name: str, kind: str, sys: str) -> str:
    if kind == "file":
        return _of_path(name, sys)
    try:
        return _of_device(f"{sys}/class/block/{os.path.basename(name)}")
    except OSError:
        return UNKNOWN


def _all(found: list[str]) -> str:
    """Return the answer for several devices: the worst one."""
    return next((word for word in (IN_THE_CLEAR, UNKNOWN) if word in found), ENCRYPTED)


def _read(path: str) -> str:
    with open(path, encoding="utf-8", errors="replace") as file:
        return file.read()
