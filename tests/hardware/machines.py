"""The machines of a cluster, whichever file system runs on them: links, disks and processes.

The hosts are the masters m1, m2 and so on, the chunkservers c1, c2 and so on, and `client`. Each
runs one process, which has the host's name.
"""

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from tests.crash import power
from tests.hardware.disks import ModelledDisk, detach, memory_disk
from tests.hardware.links import Links

CLIENT = "client"
PACKAGES = {"tc": "iproute2", "nft": "nftables", "ethtool": "ethtool", "mkfs.ext4": "e2fsprogs"}


def lacking() -> str:
    """Why such machines cannot be made here; "" if they can."""
    if not power.available():
        return "modelled hardware needs root and loop devices"
    missing = [package for program, package in PACKAGES.items() if not shutil.which(program)]
    return f"modelled hardware needs the packages {', '.join(missing)}" if missing else ""


class Machines:
    """They exist until `cleanup` is closed.

    Hosts whose names start with one of `modelled` get modelled disks, and the others memory.
    `disks` has the number of a host's disks, if that is not 1. With `mtu`, links carry frames.
    """

    def __init__(
        self,
        base: Path,
        cleanup: ExitStack,
        *,
        masters: int = 1,
        chunkservers: int = 3,
        modelled: tuple[str, ...] = ("c",),
        disks: Mapping[str, int] | None = None,
        mtu: int = 0,
    ) -> None:
        self.base, self.mount = base, base / "mnt"
        self.masters = [f"m{id}" for id in range(1, masters + 1)]
        self.chunkservers = [f"c{id}" for id in range(1, chunkservers + 1)]
        self.directories: dict[str, list[Path]] = {}
        self.disks: dict[str, list[ModelledDisk]] = {}
        self.pids: dict[str, int] = {}
        for host in (*self.chunkservers, *self.masters, CLIENT):
            count = (disks or {}).get(host, 0 if host == CLIENT else 1)
            self._add_disks(host, count, host.startswith(modelled), cleanup)
        self.mount.mkdir()
        cleanup.callback(detach, self.mount)
        self.links = Links(list(self.disks), base, cleanup)
        if mtu:
            self.links.use_frames(mtu)
        cleanup.callback(self.heal)  # first of all: a process that waits for a disk cannot end

    def _add_disks(self, host: str, count: int, is_modelled: bool, cleanup: ExitStack) -> None:
        self.directories[host] = [self.base / f"{host}-disk{n}" for n in range(1, count + 1)]
        self.disks[host] = []
        for directory in self.directories[host]:
            if is_modelled:
                self.disks[host].append(ModelledDisk(directory, cleanup))
            else:
                memory_disk(directory, cleanup)

    def all_disks(self) -> list[ModelledDisk]:
        return [disk for disks in self.disks.values() for disk in disks]

    def spin(self, **speed: float) -> None:
        """Make all modelled disks spinning ones; see `ModelledDisk.spin`."""
        for disk in self.all_disks():
            disk.sync()
            disk.spin(**speed)

    def heal(self) -> None:
        """End all faults, and make the disks fast."""
        for disk in self.all_disks():
            disk.heal()
        self.links.heal()

    def on(self, host: str, *command: object) -> list[str]:
        """The words that run a command on a host."""
        return self.links.hosts.on(self.links.numbers[host], *command)

    def launch(self, host: str, *command: object, **options: object) -> None:
        number = self.links.numbers[host]
        self.pids[host] = self.links.hosts.start(host, number, *command, **options)

    def start(self, host: str) -> None:
        """Start the file system's process of that host."""
        raise NotImplementedError

    def remount(self) -> None:
        """Afterwards all is durable, and the client has nothing cached."""
        subprocess.run(["umount", "--internal-only", self.mount], check=True)
        self.await_end(CLIENT)
        self.start(CLIENT)

    def signal(self, host: str, number: int) -> None:
        os.kill(self.pids[host], number)

    def stop(self, host: str) -> None:
        self.signal(host, signal.SIGTERM)
        self.await_end(host)

    def kill(self, host: str) -> None:
        self.signal(host, signal.SIGKILL)
        self.await_end(host)

    def await_end(self, host: str) -> None:
        self.links.hosts.stop(host)
        del self.pids[host]

    def cut_power(self, *hosts: str) -> None:
        """They lose what was not synced, at one moment. Their disks return, their processes not."""
        disks = [disk for host in hosts for disk in self.disks[host]]
        for host in hosts:
            self.signal(host, signal.SIGSTOP)
        for disk in disks:
            disk.cut()
        for host in hosts:
            self.kill(host)
        for disk in disks:
            disk.come_back()

    def log(self, host: str) -> str:
        """What the host's process has written since its last start."""
        return (self.base / f"{host}.log").read_text()
