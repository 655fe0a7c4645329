"""An ordinary copy into a cluster of spinning disks, one of which hangs."""

import subprocess

import pytest

from tests.house import ROOT
from tests.waiting import until

pytestmark = [
    pytest.mark.long(covered_by="simulation/test_sick_chunkservers.py"),
    pytest.mark.mount,
    pytest.mark.timeout(600),
]


def test_rsync_copies_a_tree_there_and_back_while_a_disk_hangs(start_cluster, tmp_path):
    tree, back = tmp_path / "tree", tmp_path / "back"
    sources = ROOT / "dfs", ROOT / "docs", ROOT / "master"
    subprocess.run(["rsync", "-a", "--exclude=__pycache__", *sources, tree], check=True)
    cluster = start_cluster(chunkservers=4, disks={"c1": 2})
    cluster.spin()
    disk = cluster.disks["c1"][0]

    copying = subprocess.Popen(["rsync", "-a", f"{tree}/", cluster.mount / "tree"])
    until(disk.replicas)
    disk.hang()
    assert copying.wait(timeout=240) == 0
    cluster.remount()
    subprocess.run(["rsync", "-a", f"{cluster.mount}/tree/", back], check=True, timeout=240)

    subprocess.run(["diff", "--recursive", "--no-dereference", tree, back], check=True)
    until(lambda: any(str(disk.directory) in text for _, text in cluster.findings()), 120)
    disk.resume()
    until(cluster.is_safe, 120)
