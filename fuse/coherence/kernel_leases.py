"""Breaks the leases of fcntl(2) on files that other mounts change.

The kernel grants `F_SETLEASE`, and delegations to its NFS server, without asking the mount. It
breaks them when a program on this machine opens the file for writing. So after a recall the mount
tries such an open, if /proc/locks lists a lease on the file. No other mount waits for that.
"""

import os
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from dfs.runtime import Env
from fuse.coherence import inodes

LANE = "kernel leases"
PAUSE_S = 0.5  # between two reads of /proc/locks, each of which stalls all file locking


class KernelLeases:
    """The leases on the files of one mount."""

    def __init__(self, env: Env, mountpoint: str) -> None:
        self._env, self._mountpoint = env, mountpoint
        self.device = ""  # `major:minor`, once mounted
        self._recalled: set[int] = set()  # open files
        self._wake = trio.Event()

    def note_recalled(self, inode: int) -> None:
        self._recalled.add(inode)
        self._wake.set()

    async def run(self) -> None:
        """Break leases until cancelled."""
        while True:
            await self._wake.wait()
            recalled, self._recalled, self._wake = self._recalled, set(), trio.Event()
            await self._env.run_blocking(partial(self._break, recalled), LANE)
            await self._env.clock.sleep(PAUSE_S)

    def _break(self, recalled: Collection[int]) -> None:
        for inode, pid in _leases(self.device):
            if inode not in recalled:
                continue
            descriptor = inodes.reach(self._mountpoint, self.device, inode, (pid,))
            if descriptor is not None:
                with suppress(OSError):  # EWOULDBLOCK: the holder has got its signal
                    os.close(os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK))
                os.close(descriptor)


def _leases(device: str) -> list[tuple[int, int]]:
    """The inode and the holder's pid of each unbroken lease on that device."""
    try:
        lines = Path("/proc/locks").read_text().splitlines()
    except OSError:
        return []
    found = []
    for line in lines:
        match line.split():
            case [_, "LEASE" | "DELEG", "ACTIVE", _, pid, place, *_] if place.count(":") == 2:
                major, minor, inode = place.split(":")
                if f"{int(major, 16)}:{int(minor, 16)}" == device:
                    found.append((int(inode), int(pid)))
    return found
