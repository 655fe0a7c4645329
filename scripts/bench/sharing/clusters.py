"""The systems that are compared, all up at once, and replaced by new ones instead of cleaned.

Nothing is removed through a mount: the trash would keep the data, and the servers would free it
at a time of their choice, during some later run. A new cluster also makes a workload's figures
independent of the workloads before it. All clusters of the checkout run one copy of its code, so
it may be edited meanwhile.
"""

import io
import shutil
import time
from contextlib import ExitStack, redirect_stderr
from pathlib import Path

from builds import REPOSITORY
from hosted import hosted
from processes import read, used
from systems import System
from workloads.place import run, sync

from sharing.node import MIB, piece

PACKAGES = ("dfs", "master", "chunkserver", "fuse")
FULL_BYTES = 12 << 30  # of all systems together, with their copies
QUIET_CORES, QUIET_FOR_S, QUIET_WITHIN_S = 0.25, 0.1, 2.0


class Clusters(ExitStack):
    """None runs before the first `renew`, or after `close`."""

    caches_s = 2.0  # until the mounts of all systems show a change

    def __init__(self, names: list[str], work: Path, nodes: int) -> None:
        super().__init__()
        self._work, self._nodes, self._names = work, nodes, names
        self._full_at = 0
        self.systems: dict[str, System] = {}
        for package in PACKAGES:
            shutil.copytree(REPOSITORY / package, work / "checkout" / package)

    def renew(self) -> None:
        """Raises Refused, for a wrong name before anything has started."""
        self.close()
        disk = shutil.disk_usage(self._work)
        self._full_at = disk.used + min(FULL_BYTES, disk.free // 3)
        clients, checkout = max(2, self._nodes), self._work / "checkout"  # one more for checks
        known = {
            name: hosted(name, self._directory(number), 0, clients=clients, checkout=checkout)
            for number, name in enumerate(self._names)
        }
        with redirect_stderr(io.StringIO()):  # or their round trips would break up the table
            self.systems = {name: self.enter_context(one) for name, one in known.items()}
        for system in self.systems.values():
            warm_up(system)

    def is_full(self) -> bool:
        return shutil.disk_usage(self._work).used > self._full_at

    def settle(self) -> None:
        """Wait until the disk and the servers have done what the last run has left to them."""
        run("sync", "--file-system", self._work)
        serving = {pid: "all" for system in self.systems.values() for pid in system.serving()}
        deadline = time.monotonic() + QUIET_WITHIN_S
        while time.monotonic() < deadline:
            before_s = read(serving)
            time.sleep(QUIET_FOR_S)
            if used(serving, before_s)["all"] < QUIET_CORES * QUIET_FOR_S:
                return

    def _directory(self, number: int) -> Path:
        directory = self._work / str(number)
        directory.mkdir()
        self.callback(shutil.rmtree, directory)
        return directory


def warm_up(system: System) -> None:
    """The first run should not pay for connecting to the servers."""
    for number, mount in enumerate(system.mounts):
        file = mount / f"warm-up-{number}"
        file.write_bytes(piece(number, MIB))
        sync(file)
