"""The modelled hardware has the faults that the other tests rely on."""

import pytest

from tests.hardware.links import JUMBO_MTU
from tests.hardware.programs import Programs, content, write_synced
from tests.waiting import until

pytestmark = [pytest.mark.long(needs="modelled hardware"), pytest.mark.mount]
SIZE = 100_000


def test_a_power_cut_loses_only_what_was_not_synced(start_cluster):
    cluster = start_cluster(chunkservers=2)
    disk, path = cluster.disks["c1"][0], cluster.mount / "file"
    before = disk.counters()
    write_synced(path, SIZE)
    done = disk.counters().since(before)
    assert min(done.seeks, done.flushes) > 0
    assert done.written_bytes >= SIZE
    (unsynced := disk.directory / "unsynced").write_text("lost")

    cluster.cut_power("c1", "c2")
    cluster.start("c1")
    cluster.start("c2")
    cluster.remount()

    assert not unsynced.exists() or not unsynced.read_text()
    assert path.read_bytes() == content(path, SIZE)
    assert sorted(cluster.holders("/file")[0]) == ["c1", "c2"]


def test_faults_of_links_last_until_they_are_healed(start_cluster):
    cluster = start_cluster(modelled=(), mtu=JUMBO_MTU)
    assert cluster.leader() == "m1"
    cluster.links.cut("c1", "m1")
    until(lambda: any("chunkserver 1" in text for _, text in cluster.findings()))
    cluster.links.limit("c1", mbit=1)
    cluster.links.lose("c2", percent=50)
    cluster.links.drop_jumbo_frames("c3")
    cluster.links.isolate("client")

    cluster.heal()

    with Programs(lambda number: write_synced(cluster.mount / str(number), SIZE)) as programs:
        programs.advance(3)
    until(cluster.is_safe)
