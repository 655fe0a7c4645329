"""What `dfs status` says about the failures that a cluster survives, and about its space."""

import pytest
from msgspec.structs import replace

from chunkserver.disk.datadir import DataDir
from dfs.admin import reserves
from dfs.messages.cluster import DiskReport
from tests.cli.conftest import Dfs
from tests.support.scenarios import content
from tests.support.sim_packs import Packs, simulate
from tests.waiting import until


@pytest.mark.parametrize(
    ("masters", "servers", "text"),
    [
        (1, 1, "no failure of a master or a chunkserver"),
        (1, 3, "the failure of 2 chunkservers, but not of a master"),
        (3, 2, "the failure of 1 master and 1 chunkserver"),
    ],
)
def test_survival_follows_the_number_of_servers(tmp_path, masters, servers, text) -> None:
    async def scenario(p: Packs) -> None:
        await p.world.clock.sleep(5)
        found = reserves.survival(await p.status())
        assert (found.text, found.is_redundant) == (text, masters > 1)

    simulate(tmp_path, servers, scenario, masters=masters)


def test_the_weakest_pack_decides(tmp_path, expected_logs) -> None:
    expected_logs("chunkserver|dfs.client")

    async def scenario(p: Packs) -> None:
        await p.change(k=2, m=2)
        await p.write(b"f", content(1, 70_000))
        await p.apply()
        assert reserves.survival(await p.status()).chunkservers == 2
        p.world.crash("chunkserver-1")
        await p.world.clock.sleep(15)
        assert reserves.survival(await p.status()).chunkservers == 1

    simulate(tmp_path, 4, scenario)


def test_datasets_of_one_pool_share_its_free_space_and_add_their_data(tmp_path, monkeypatch):
    free_bytes, held_bytes = 90 << 30, 20 << 30

    def as_a_dataset(directory: DataDir) -> DiskReport:
        sizes = {"total_bytes": free_bytes + held_bytes, "free_bytes": free_bytes}
        return replace(report(directory), file_system="1:zfs-a", held_bytes=held_bytes, **sizes)

    async def scenario(p: Packs) -> None:
        await p.world.clock.sleep(5)
        status = await p.status()
        datasets = sum(len(server.disks) for server in status.servers)
        pool_bytes, space = free_bytes + datasets * held_bytes, reserves.space(status)
        assert (space.total_bytes, space.free_bytes) == (pool_bytes, free_bytes)
        assert p.cluster.leadership().chunkservers.space() == (pool_bytes // 3, free_bytes // 3)

    report = DataDir.report
    monkeypatch.setattr(DataDir, "report", as_a_dataset)
    simulate(tmp_path, 3, scenario)


def test_a_file_system_that_servers_share_counts_once(dfs: Dfs) -> None:
    dfs.write(":/f", content(1, 1 << 20))
    until(lambda: (dfs.json("status")["space"]["held_bytes"] or 0) >= 3 << 20)
    until(lambda: dfs.json("status")["durability"])
    status = dfs.json("status")
    space, server = status["space"], status["chunkservers"][0]
    assert space["total_bytes"] == server["disks"][0]["total_bytes"]
    assert space["fits_bytes"] == pytest.approx(space["free_bytes"] / 3, rel=0.1)
    assert 2 * server["held_bytes"] < server["used_bytes"]
    assert status["survives"]["all_on_one"] == "disk"
    assert status["durability"]["chunk_loss"] == pytest.approx(0.02, rel=0.02)
