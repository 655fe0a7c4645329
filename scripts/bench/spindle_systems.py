"""The file systems that `spindles.py` compares, on the modelled machines of `tests/hardware`.

MooseFS has one master. By default it answers an fsync without syncing; `moosefs+sync` syncs its
chunks when it closes them, and its change log after each entry.
"""

import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from builds import REPOSITORY, commit_named
from hosted import MOOSEFS_PORT, written
from systems import dfs_command
from workloads.place import sync

sys.path.insert(0, str(REPOSITORY))
from tests.hardware.cluster import PORT, Cluster
from tests.hardware.disks import ModelledDisk
from tests.hardware.machines import CLIENT, Machines

COPIES = 3


class Ext4:
    """One disk, and no network."""

    def __init__(self, base: Path, cleanup: ExitStack) -> None:
        self._disk = ModelledDisk(base / "disk", cleanup)
        self.mount, self.spin = self._disk.directory, self._disk.spin

    def make_durable(self, directory: Path) -> None:
        self._disk.sync()

    def empty_caches(self) -> None:
        self._disk.evict()


class Distributed(Machines):
    """What dfs and MooseFS have in common."""

    @property
    def copies(self) -> int:
        return min(COPIES, len(self.chunkservers))

    def make_durable(self, directory: Path) -> None:
        for path in (*directory.iterdir(), directory):
            sync(path)

    def empty_caches(self) -> None:
        self.remount()
        for disk in self.all_disks():
            disk.evict()


class Dfs(Distributed, Cluster):
    def set_up(self, commit: str) -> None:
        self.command, environment, code = dfs_command(commit_named(commit) if commit else None)
        self.process_options = {"env": environment, "cwd": code}
        single = {"limits.chunk_replicas": 1, "limits.min_replicas": 1}
        self.up({"masters": single} if self.copies == 1 else None)

    def is_worth_reading(self, path: Path) -> bool:
        return self.links.hosts.listens(self.links.numbers["c1"], PORT)


class MooseFs(Distributed):
    def set_up(self, *, syncs: bool) -> None:
        self._master, self._nice = self.links.address("m1"), os.nice(0)
        home = self.directories["m1"][0]
        (home / "metadata.mfs").write_text("MFSM NEW")
        (exports := self.base / "exports").write_text("* / rw,alldirs,maproot=0\n")
        self._add("m1", home, EXPORTS_FILENAME=exports, CHANGELOG_SAVE_MODE=2 if syncs else 0)
        hosts = self.links.hosts
        hosts.wait_for("the master", lambda: hosts.listens(self.links.numbers["m1"], MOOSEFS_PORT))
        for host in self.chunkservers:
            (home := self.base / host).mkdir()
            (disks := home / "disks").write_text(f"{self.directories[host][0]}\n")
            self._add(
                host,
                home,
                HDD_CONF_FILENAME=disks,
                MASTER_HOST=self._master,
                HDD_FSYNC_BEFORE_CLOSE=int(syncs),
            )
        self.start(CLIENT)
        self._ask("mfssetgoal", self.copies, self.mount)
        hosts.wait_for("all copies", self._makes_all_copies)

    def _add(self, host: str, home: Path, **settings: object) -> None:
        settings |= {"WORKING_USER": "root", "WORKING_GROUP": "root", "NICE_LEVEL": self._nice}
        written(self.base / f"{host}.cfg", {"DATA_PATH": home, **settings})
        self.start(host)

    def start(self, host: str) -> None:
        if host == CLIENT:
            options = ("-f", "-H", self._master, "-o", f"mfsnice={self._nice}")
            self.launch(host, "mfsmount", *options, self.mount)
            self.links.hosts.wait_for("the mount", lambda: os.path.ismount(self.mount))
        else:
            program = "mfsmaster" if host in self.masters else "mfschunkserver"
            self.launch(host, program, "-f", "-c", self.base / f"{host}.cfg")

    def make_durable(self, directory: Path) -> None:
        """Neither variant has synced everything when it answers."""
        super().make_durable(directory)
        with ThreadPoolExecutor() as pool:
            list(pool.map(ModelledDisk.sync, self.all_disks()))

    def is_worth_reading(self, path: Path) -> bool:
        """A read that comes too early would pause for seconds."""
        return self._copies_of(path) > 0

    def _makes_all_copies(self) -> bool:
        probe = self.mount / "probe"
        with suppress(OSError):  # too few servers so far
            probe.unlink(missing_ok=True)
            probe.write_text("probe")
        return self._copies_of(probe) == self.copies

    def _copies_of(self, path: Path) -> int:
        return self._ask("mfsfileinfo", path).count("status:VALID")

    def _ask(self, *command: object) -> str:
        return self.links.hosts.ask(self.links.numbers[CLIENT], *command) or ""


@contextmanager
def running(name: str, *, mb_per_s: int = 0, **shape: Any) -> Iterator[Any]:
    """A new system of that name. `shape` is as for `Machines`.

    With `mb_per_s` its disks spin before it starts, since dfs adapts to the kind of its disks.
    """

    def prepared(system: Any) -> Any:
        if mb_per_s:
            system.spin(mb_per_s=mb_per_s)
        return system

    with TemporaryDirectory(prefix="spindles-") as directory, ExitStack() as cleanup:
        base = Path(directory)
        if name == "ext4":
            yield prepared(Ext4(base, cleanup))
        elif name.startswith("moosefs"):
            peer = prepared(MooseFs(base, cleanup, **shape | {"masters": 1}))
            peer.set_up(syncs=name == "moosefs+sync")
            yield peer
        else:
            ours = prepared(Dfs(base, cleanup, **shape))
            ours.set_up(commit=name.partition("@")[2])
            yield ours
