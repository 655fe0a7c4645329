"""Encrypted disks are found in /sys; here on made-up trees, laid out as the kernel does."""

import os
from pathlib import Path

import pytest

from dfs.runtime.disk import Encryption
from dfs.runtime.real import RealEnv
from dfs.runtime.real.encryption import encryption

HEAD = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n"


class Machine:
    """Its /sys and /proc/swaps, and a data directory."""

    def __init__(self, base: Path) -> None:
        self.sys, self.swaps, self.data = base / "sys", base / "swaps", base / "data"
        for directory in (self.sys / "dev/block", self.sys / "class/block", self.data):
            directory.mkdir(parents=True)
        self.swaps.write_text(HEAD)

    def disk(self, name: str, *below: str, dm: str | None = None, on: str = "") -> str:
        """A block device above others; `on`: a partition of that one."""
        directory = self.sys / "devices" / on / name
        (directory / "slaves").mkdir(parents=True)
        (self.sys / "class/block" / name).symlink_to(directory)
        if on:
            (directory / "partition").write_text("1\n")
            (directory / "slaves").rmdir()  # a partition has none
        if dm is not None:
            (directory / "dm").mkdir()
            (directory / "dm/uuid").write_text(f"{dm}\n")
        for each in below:
            (directory / "slaves" / each).symlink_to((self.sys / "class/block" / each).resolve())
        return name

    def lies_on(self, name: str) -> str:
        """Whether the data directory is encrypted if it lies on that device."""
        device = os.stat(self.data).st_dev
        link = self.sys / "dev/block" / f"{os.major(device)}:{os.minor(device)}"
        link.symlink_to((self.sys / "class/block" / name).resolve())
        return self.look().disk

    def swaps_to(self, *rows: str) -> str:
        self.swaps.write_text(HEAD + "".join(f"{row}\t8388604\t0\t-2\n" for row in rows))
        return self.look().swap

    def look(self) -> Encryption:
        return encryption(str(self.data), str(self.sys), str(self.swaps))


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    made = Machine(tmp_path)
    made.disk("sda")
    made.disk("sda1", on="sda")
    made.disk("sdb")
    made.disk("dm-0", "sda1", dm="CRYPT-LUKS2-0123456789abcdef-data")
    return made


def test_a_plain_disk_and_a_partition_of_one_are_not_encrypted(machine: Machine) -> None:
    assert machine.lies_on("sda1") == "no"


def test_luks_is_found(machine: Machine) -> None:
    assert machine.lies_on("dm-0") == "yes"


def test_luks_is_found_below_lvm(machine: Machine) -> None:
    assert machine.lies_on(machine.disk("dm-1", "dm-0", dm="LVM-abc")) == "yes"


def test_luks_is_found_below_a_partition_of_a_raid(machine: Machine) -> None:
    machine.disk("dm-1", "sdb", dm="CRYPT-LUKS2-fedcba-other")
    machine.disk("md0", "dm-0", "dm-1")
    assert machine.lies_on(machine.disk("md0p1", on="md0")) == "yes"


def test_half_a_raid_in_the_clear_is_not_encrypted(machine: Machine) -> None:
    assert machine.lies_on(machine.disk("md0", "dm-0", "sdb")) == "no"


@pytest.mark.parametrize("kind", ["VERITY", "INTEGRITY"])
def test_what_only_verifies_does_not_encrypt(machine: Machine, kind: str) -> None:
    assert machine.lies_on(machine.disk("dm-1", "sdb", dm=f"CRYPT-{kind}-0123-x")) == "no"


def test_a_directory_without_a_block_device_is_unknown(machine: Machine) -> None:
    assert machine.look() == Encryption("unknown", "none")


def test_a_disk_in_a_file_is_unknown(machine: Machine) -> None:
    machine.disk("loop0")
    (machine.sys / "devices/loop0/loop").mkdir()
    assert machine.lies_on("loop0") == "unknown"


@pytest.mark.parametrize(
    ("rows", "answer"),
    [
        (["/dev/dm-0\tpartition"], "yes"),
        (["/dev/dm-0\tpartition", "/dev/sdb\tpartition"], "no"),
        (["/dev/dm-0\tpartition", "/dev/gone\tpartition"], "unknown"),
        (["/dev/zram0\tpartition"], "none"),
        (["/no/such/file\tfile"], "unknown"),
    ],
)
def test_swap_is_as_good_as_its_worst_part(machine: Machine, rows: list[str], answer: str) -> None:
    assert machine.swaps_to(*rows) == answer


def test_a_file_to_swap_to_lies_on_a_disk(machine: Machine) -> None:
    machine.lies_on("dm-0")
    assert machine.swaps_to(f"{machine.data}\tfile") == "yes"


def test_this_machine_gives_an_answer(tmp_path: Path) -> None:
    found = RealEnv("test").disk.encryption(str(tmp_path))
    assert found.disk in ("yes", "no", "unknown")
    assert found.swap in ("yes", "no", "unknown", "none")
