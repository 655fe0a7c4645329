"""Disks that can be slow, hang and lose their power: a real ext4 on the model in `spindle.c`.

The page cache and the journal are the kernel's, so a program causes the same requests as on
hardware. A new disk is as fast as the model can run.
"""

import ctypes
import mmap
import os
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from tests.crash import power
from tests.waiting import until

SOURCE = Path(__file__).with_name("spindle.c")
CAPACITY_BYTES = 8 << 30
SEEK_MS, MB_PER_S = 8, 180  # of an ordinary spinning disk
# Nothing can kill a process that waits for a hung disk, so a hang ends even if its test is killed.
LONGEST_HANG_S = 600


class Counters(NamedTuple):
    """What a disk has done."""

    seeks: int
    flushes: int
    read_bytes: int
    written_bytes: int
    busy_us: int

    def since(self, earlier: Counters) -> Counters:
        return Counters(*(now - then for now, then in zip(self, earlier, strict=True)))


class _Controls(ctypes.Structure):
    _fields_ = tuple(
        (name, ctypes.c_int64)
        for name in ("seek_us", "bytes_per_us", "hangs_until", *Counters._fields)
    )


class ModelledDisk(power.Disk):
    """Mounted at `directory` until `cleanup` is closed. `cut` and `come_back` are a power cut."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        super().__init__(directory.with_suffix(".image"), directory)
        directory.mkdir()
        self._start_model(cleanup)
        options = "nodiscard,assume_storage_prezeroed=1"
        subprocess.run(["mkfs.ext4", "-q", "-F", "-m", "0", "-E", options, self._image], check=True)
        self.mount()
        cleanup.callback(detach, directory)
        cleanup.callback(self.heal)

    def _start_model(self, cleanup: ExitStack) -> None:
        controls = self.directory.with_suffix(".controls")
        with open(controls, "w+b") as file:
            file.truncate(ctypes.sizeof(_Controls))
            self._controls = _Controls.from_buffer(mmap.mmap(file.fileno(), 0))
        self._image.touch()
        command = [_compiled(self.directory.parent), self._image, controls, str(CAPACITY_BYTES)]
        model = subprocess.Popen(command, start_new_session=True)
        cleanup.callback(model.wait)
        cleanup.callback(model.kill)
        cleanup.callback(detach, self._image)
        until(lambda: self._image.stat().st_size)

    def mount(self, options: str = "noatime,noinit_itable") -> None:
        super().mount(options)

    def spin(self, seek_ms: float = SEEK_MS, mb_per_s: int = MB_PER_S) -> None:
        """Set the speed. 0 stands for no delay."""
        self._controls.seek_us = round(seek_ms * 1000)
        self._controls.bytes_per_us = mb_per_s

    def hang(self, seconds: float = LONGEST_HANG_S) -> None:
        """Complete no request until `resume`."""
        self._controls.hangs_until = round(time.time() + seconds)

    def resume(self) -> None:
        self._controls.hangs_until = 0

    def heal(self) -> None:
        """Make it as fast as a new one."""
        self.spin(seek_ms=0, mb_per_s=0)
        self.resume()

    def counters(self) -> Counters:
        return Counters(*(getattr(self._controls, name) for name in Counters._fields))

    def sync(self) -> None:
        subprocess.run(["sync", "--file-system", self.directory], check=True)

    def evict(self) -> None:
        """Drop the contents of its files from the page cache, while it stays in use."""
        self.sync()
        for parent, _, names in os.walk(self.directory):
            for name in names:
                try:
                    with open(Path(parent, name), "rb") as file:
                        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                except FileNotFoundError:
                    continue

    def reboot(self) -> None:
        """Empty all of its caches in an orderly way. No process may be using it."""
        self.unmount()
        self.mount()

    def replicas(self) -> list[Path]:
        return sorted(self.directory.glob("dfs/replicas/*/*"))


def memory_disk(directory: Path, cleanup: ExitStack) -> None:
    """Mount a disk of the same size that has no faults, and takes less processor time."""
    directory.mkdir()
    size = f"size={CAPACITY_BYTES}"
    subprocess.run(["mount", "-t", "tmpfs", "-o", size, "tmpfs", directory], check=True)
    cleanup.callback(detach, directory)


def detach(path: Path) -> None:
    """Take away what may be mounted there, without asking it anything."""
    options = ("--lazy", "--internal-only", "--no-canonicalize")
    subprocess.run(["umount", *options, path], capture_output=True, check=False)


def _compiled(directory: Path) -> Path:
    program = directory / "spindle"
    if not program.exists():
        flags = subprocess.check_output(["pkg-config", "--cflags", "--libs", "fuse3"], text=True)
        subprocess.run(["cc", "-O2", "-o", program, SOURCE, *flags.split()], check=True)
    return program
