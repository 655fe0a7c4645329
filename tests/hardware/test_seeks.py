"""Counts the seeks of real chunkservers on ext4, and starts them after power cuts."""

import os

import pytest

from chunkserver.disk.header_index import SLOT_BYTES
from tests.waiting import until

pytestmark = [
    pytest.mark.long(covered_by="simulation/test_seeks.py"),
    pytest.mark.mount,
    pytest.mark.alone,
    pytest.mark.timeout(600),
]

FILES = 300
FILE_BYTES = 100 << 10
PAGE_BYTES = 4096


def write_files(cluster) -> dict[str, bytes]:
    files = {str(number): os.urandom(FILE_BYTES) for number in range(FILES)}
    for name, data in files.items():
        (cluster.mount / name).write_bytes(data)
    cluster.remount()
    return files


def check_files(cluster, files: dict[str, bytes]) -> None:
    assert not [name for name, data in files.items() if (cluster.mount / name).read_bytes() != data]


def test_small_files_share_their_seeks_and_survive_a_power_cut(start_cluster):
    cluster = start_cluster()
    cluster.spin()
    [disk] = cluster.disks["c1"]
    before = disk.counters()
    files = write_files(cluster)
    assert disk.counters().since(before).seeks < FILES
    assert len(disk.replicas()) == FILES

    cluster.heal()
    cluster.cut_power(*cluster.chunkservers)
    for host in cluster.chunkservers:
        cluster.start(host)
    check_files(cluster, files)


def test_a_start_reads_no_indexed_headers_and_waits_for_no_hung_disk(start_cluster):
    limits = {"limits.rest_after_s": 1, "limits.index_after_replicas": 1, "limits.disk_start_s": 3}
    cluster = start_cluster(settings={"c1": limits}, disks={"c1": 2}, modelled=("c1",))
    sound, hung = cluster.disks["c1"]
    files = write_files(cluster)
    replicas = len(sound.replicas())
    assert FILES / 4 < replicas < 3 * FILES / 4
    index = sound.directory / "dfs/arriving/0"
    until(lambda: index.exists() and index.stat().st_size > replicas * SLOT_BYTES, 60)
    sound.sync()
    cluster.cut_power("c1")
    hung.hang()
    for path in sound.replicas():
        path.stat()  # so that the count below has no inodes

    before = sound.counters()
    cluster.start("c1")
    until(lambda: "registered with the master" in cluster.log("c1"), 60)
    assert sound.counters().since(before).read_bytes < replicas * PAGE_BYTES
    until(lambda: any(str(hung.directory) in text for _, text in cluster.findings()), 60)
    check_files(cluster, files)

    hung.resume()
    until(lambda: "is there now" in cluster.log("c1"), 60)
    until(cluster.is_safe, 120)
