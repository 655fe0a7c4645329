"""A master's state file does not stay at its peak."""

import pytest

from master.store import Store
from tests.simulation.cluster import SimCluster
from tests.support import scenarios
from tests.volumes.rig import get, put


@pytest.mark.three_masters
@pytest.mark.parametrize(("spare_mib", "rewritings"), [(3, 0), (5, 1)])
def test_a_master_rewrites_a_state_file_that_is_mostly_free(
    tmp_path, monkeypatch, spare_mib, rewritings
):
    """Simulated files have no free pages, so this one claims them until it is replaced."""
    monkeypatch.setattr(Store, "spare_bytes", lambda s: 0 if s.replacements else spare_mib << 20)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("mount") as client:
            await put(client, client.root_inode, b"before", b"old")
            master = cluster.leading()
            for _ in range(2):
                master._own_files.job.wake()
                await cluster.world.clock.sleep(2)
            assert master.tables.replacements == rewritings
            await put(client, client.root_inode, b"after", b"new")
            cluster.world.restart(cluster.leader())
        async with cluster.client("other") as client:
            assert (await get(client, b"/before"), await get(client, b"/after")) == (b"old", b"new")

    scenarios.simulate(tmp_path, scenario)
