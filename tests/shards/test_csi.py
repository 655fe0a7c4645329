"""The CSI driver with a spread root, on three shards of real processes."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs.rules.namespace.shard_inodes import shard_of
from fuse.csi import messages as m
from tests.csi.driver import MIB, NEEDS, Driver, pid_of, refused
from tests.shards.real import Sharded

pytestmark = [pytest.mark.timeout(1200), *NEEDS]


@pytest.fixture
def driver(cluster: Sharded, tmp_path: Path) -> Iterator[Driver]:
    cluster.ok("up", "--shards", 3, "--masters", 1, "--chunkservers", 1, "--mount", cluster.mount)
    cluster.run("mkdir", "/volumes")
    cluster.run("volume", "spread", "/volumes")
    made = Driver(cluster, tmp_path / "node")
    yield made
    made.end()


@pytest.mark.long(covered_by=("csi/test_calls.py", "test_commands.py"))
@pytest.mark.parametrize("loses_a_shard", [False, pytest.param(True, marks=pytest.mark.long)])
def test_claims_are_volumes_of_all_shards(cluster: Sharded, driver: Driver, loses_a_shard: bool):
    def shard(id: str) -> int:
        return shard_of((cluster.mount / id[1:]).stat().st_ino)

    claims = sorted((driver.create(name, 8 * MIB, storageClass="hot") for name in "abc"), key=shard)
    assert [shard(one) for one in claims] == [0, 1, 2]
    assert len(driver.call("Controller/ListVolumes", m.ListAll(), m.Volumes).entries) == 3
    id, data = claims[1], os.urandom(MIB)
    volume = driver.publish(id, mode=1)
    with pytest.raises(OSError, match="quota"):
        (volume / "file").write_bytes(bytes(9 * MIB))
    driver.call(
        "Controller/ControllerExpandVolume", m.Expand(id, m.CapacityRange(20 * MIB)), m.Number
    )
    with (volume / "file").open("wb", 0) as file:
        file.write(data[:1000])
        os.kill(pid := pid_of(volume), signal.SIGKILL)
        cluster.until(lambda: not Path(f"/proc/{pid}/exe").exists())
        file.write(data[1000:])
        os.fsync(file.fileno())
    assert "hot" in cluster.run("class", "list", f"{id}/file")

    if loses_a_shard:
        cluster.kill_shard(2)
    asked = m.CreateSnapshot(id, "first")
    while not (
        taken := driver.call("Controller/CreateSnapshot", asked, m.OneSnapshot).snapshot
    ).ready_to_use:
        pass
    sources = m.ContentSource(None, m.ById(id)), m.ContentSource(m.ById(taken.snapshot_id))
    copies = [driver.create(f"copy-{n}", 20 * MIB, one) for n, one in enumerate(sources)]
    for copy in copies:
        assert (shard(copy), (cluster.mount / copy[1:] / "file").read_bytes()) == (1, data)
    fresh = driver.create("fresh")
    if loses_a_shard:
        assert shard(fresh) != 2
        with refused("UNAVAILABLE"):
            driver.call("Controller/DeleteVolume", m.ById(claims[2]))
        cluster.ok("up")

    driver.unpublish(id)
    cluster.run(
        "credential", "create", "tenant", "--volume", id, "--client-config", driver.base / "t.toml"
    )
    with refused("FAILED_PRECONDITION", "credential"):
        driver.call("Controller/DeleteVolume", m.ById(id))
    cluster.run("credential", "revoke", "tenant")
    for _ in range(2):
        driver.call("Controller/DeleteSnapshot", m.ById(taken.snapshot_id))
        for one in (*claims, *copies, fresh):
            driver.call("Controller/DeleteVolume", m.ById(one))
    assert cluster.json("volume", "list") == []
    assert not [one for one in cluster.json("snapshot", "list") if one["name"].startswith("csi-")]
    cluster.run("fsck")
