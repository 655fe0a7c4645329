"""A real mount reads on while the disk of its nearest replica hangs, or that of its cache."""

import json
import os
from pathlib import Path

import pytest

from tests.hardware.programs import Programs, content, write_synced
from tests.waiting import until

pytestmark = [
    pytest.mark.long(covered_by="simulation/test_sick_reads.py"),
    pytest.mark.mount,
    pytest.mark.alone,
    pytest.mark.timeout(600),
]

SIZE = 6 << 20
FILES = 4
PATIENCE_S = 90.0


def fill(cluster):
    """Write some files. Returns a function that reads one, past the kernel's cache."""
    paths = [cluster.mount / str(number) for number in range(FILES)]
    for path in paths:
        write_synced(path, SIZE)
    cluster.remount()

    def read(number: int) -> None:
        path = paths[number % FILES]
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            assert file.read() == content(path, SIZE)

    return read


@pytest.mark.parametrize("local_replicas", [0, 8])
def test_reads_leave_their_zone_when_its_disk_hangs(start_cluster, local_replicas: int) -> None:
    client = {"zone": "near", "limits.local_replicas": local_replicas}
    cluster = start_cluster({"client": client, "c1": {"zone": "near"}}, modelled=("c1",))
    read, disk = fill(cluster), cluster.disks["c1"][0]
    disk.evict()
    before = disk.counters()
    read(0)
    assert disk.counters().since(before).read_bytes > SIZE / 2
    disk.hang()
    with Programs(read) as programs:
        programs.advance(FILES)
    assert "in time" not in cluster.log("client")  # no read has waited for its timeout


def test_a_hung_cache_disk_stops_neither_reads_nor_umount(start_cluster, tmp_path: Path) -> None:
    directory = tmp_path / "client-disk1/cache"
    settings = {"client": {"cache_dir": str(directory), "limits.cache_bytes": 0}}
    cluster = start_cluster(settings, modelled=("client",), disks={"client": 1})
    read, disk = fill(cluster), cluster.disks["client"][0]
    cluster.dfs("cache", "warm", "/")

    def hang_until_bypassed(times: int) -> None:
        for path in directory.iterdir():
            with open(path, "rb") as file:
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        disk.hang()
        with Programs(read, pause_s=0.1) as programs:
            until(lambda: cluster.log("client").count("cache is bypassed") >= times, PATIENCE_S)
            programs.advance(FILES)

    def hit_bytes() -> int:
        return json.loads(cluster.dfs("cache", "status", "--json"))["hit_bytes"]

    hang_until_bypassed(1)
    disk.resume()
    until(lambda: "is used again" in cluster.log("client"), PATIENCE_S)
    before = hit_bytes()
    read(0)
    until(lambda: hit_bytes() > before, PATIENCE_S)
    hang_until_bypassed(2)
    cluster.dfs("umount", cluster.mount)
    assert not cluster.mount.is_mount()
