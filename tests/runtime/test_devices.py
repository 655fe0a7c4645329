"""Which storage a directory is on, and how busy its devices are."""

import os
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from dfs.daemon import mountinfo
from dfs.runtime.disk import DeviceActivity
from dfs.runtime.real import RealDisk, devices
from tests.crash import power

# Reads, writes, in flight, busy time, discards and flushes, as in Documentation/block/stat.rst.
STAT = "10 0 80 5  20 0 160 7  1 3000 4000  4 0 99999 2500  6 1\n"


def add_device(directory: Path) -> None:
    directory.mkdir(parents=True)
    (directory / "stat").write_text(STAT)


def test_discards_count_as_requests_and_have_their_own_time(tmp_path: Path) -> None:
    add_device(tmp_path / "dev/block/8:1")
    found = devices.activity(f"boot:{os.makedev(8, 1):x}", str(tmp_path))
    assert found == DeviceActivity(34, 240 * 512, busy_s=3, in_flight=1, discard_s=2.5)


def test_a_btrfs_has_the_sums_of_its_devices(tmp_path: Path) -> None:
    for name in ("sda", "dm-3"):
        add_device(tmp_path / "fs/btrfs/12-34/devices" / name)
    found = devices.activity("boot:btrfs-12-34", str(tmp_path))
    assert found == DeviceActivity(68, 480 * 512, busy_s=6, in_flight=2, discard_s=5)
    for without in ("boot:btrfs-56", "boot:zfs-tank", "boot:2a", ""):
        assert devices.activity(without, str(tmp_path)) is None


def test_the_datasets_of_a_zfs_pool_have_one_name(tmp_path, monkeypatch):
    sources = {50: "zfs tank", 51: "zfs tank/dfs/a", 52: "zfs other/dfs", 53: "tmpfs tank"}
    lines = (f"1 1 0:{minor} / /{minor} rw - {source} rw\n" for minor, source in sources.items())
    (table := tmp_path / "mountinfo").write_text("".join(lines))
    monkeypatch.setattr(mountinfo, "_MOUNTINFO", str(table))
    names = devices.StorageNames()
    found = [
        names.name_of(str(tmp_path), device=minor, file_system_id=1) for minor in range(50, 55)
    ]
    assert found == ["zfs-tank", "zfs-tank", "zfs-other", "35", "36"]


def test_the_mount_table_is_read_once_for_a_device_that_it_lacks(tmp_path, monkeypatch):
    """As in a chroot. A master measures its free space for every new name."""
    (table := tmp_path / "mountinfo").write_text("")
    monkeypatch.setattr(mountinfo, "_MOUNTINFO", str(table))
    names = devices.StorageNames()
    assert names.name_of("/proc", device=50, file_system_id=1) == "32"
    table.write_text("1 1 0:50 / /50 rw - zfs tank rw\n")
    assert names.name_of("/proc", device=50, file_system_id=1) == "32"
    assert names.name_of("/proc", device=50, file_system_id=2) == "zfs-tank"


def run(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, capture_output=True)


def mount_btrfs(directory: Path, cleanup: ExitStack) -> None:
    image = directory.with_suffix(".image")
    with open(image, "wb") as file:
        file.truncate(128 << 20)
    cleanup.callback(image.unlink)
    run("mkfs.btrfs", "-q", image)
    directory.mkdir()
    run("mount", "-o", "loop", image, directory)
    cleanup.callback(run, "umount", directory)


@pytest.mark.long(needs="btrfs-progs")
@pytest.mark.mount
def test_the_subvolumes_of_a_real_btrfs_are_one_disk_that_shows_its_progress(tmp_path):
    if not power.available() or "btrfs" not in Path("/proc/filesystems").read_text():
        pytest.skip("needs root, loop devices and a kernel with Btrfs")
    if not shutil.which("mkfs.btrfs"):
        pytest.skip("btrfs-progs is not installed")
    disk, one, other = RealDisk(), tmp_path / "one", tmp_path / "other"
    with ExitStack() as cleanup:
        mount_btrfs(one, cleanup)
        mount_btrfs(other, cleanup)
        run("btrfs", "subvolume", "create", one / "sub")
        assert one.stat().st_dev != (one / "sub").stat().st_dev
        name = disk.space(f"{one}/sub").file_system
        assert disk.space(str(one)).file_system == name != disk.space(str(other)).file_system

        disk.write_file(f"{one}/sub/first", os.urandom(8 << 20))
        before = disk.activity(name)
        disk.write_file(f"{one}/sub/second", os.urandom(1 << 20))
        after = disk.activity(name)
        assert after.requests > before.requests
        assert after.moved_bytes - before.moved_bytes >= 1 << 20
