"""A server that may stand on an old copy of its disk: what it serves, and when."""

import pytest

from dfs.errors import Code, Failure
from dfs.messages.chunks import FenceReplica, ReadTable, ReplicaState
from dfs.messages.cluster import SettleChunk
from tests.chunkserver.cluster import Cluster, Leader, Site, cluster, simulated_site
from tests.conftest import ExpectedLogs

HANDLE, DATA = 0x1234, b"d" * 100_000
NAMES = ("cs1",)
LOST = ReplicaState.LOST


async def written(made: Cluster) -> dict[str, int]:
    """Write a replica, and wait until an epoch was told."""
    await made.client.write(made.chain, HANDLE, 0, DATA, sync=True)
    while not made.leader.epochs:
        await made.leader.until_heard()
    return made.leader.epochs


async def refused(made: Cluster) -> Code:
    with pytest.raises(Failure) as caught:
        await made.client.read(made.chain[0], HANDLE, 0, 10)
    with pytest.raises(Failure) as for_a_copy:
        await made.client.pool.call(made.chain[0], ReadTable(HANDLE, 1), timeout_s=5)
    assert for_a_copy.value.code is caught.value.code
    return caught.value.code


def test_a_disk_serves_nobody_before_a_leader_has_vouched_for_it() -> None:
    site = simulated_site()

    async def main(site: Site) -> None:
        async with cluster(site, NAMES) as made:
            await written(made)
        site.end_processes("cs1", "master")
        silent = Leader(leads=False)
        async with cluster(site, NAMES, leader=silent) as made:
            while not silent.refusals:
                await silent.until_heard()
            assert await refused(made) is Code.UNAVAILABLE
            fenced = await made.client.pool.call(
                made.chain[0], FenceReplica(HANDLE, 2, False), timeout_s=5
            )
            assert fenced.message.doubtful  # nor does it cure the source of a settling
            silent.leads = True
            await silent.until_heartbeat_of(1)
            info = await made.client.inspect(made.chain[0], HANDLE)
            assert info.state == ReplicaState.UNSETTLED

    site.run(main)


def test_replicas_of_an_old_copy_are_lost_until_they_are_settled(
    expected_logs: ExpectedLogs,
) -> None:
    expected_logs("/data is an old copy")
    site = simulated_site()

    async def main(site: Site) -> None:
        async with cluster(site, NAMES) as made:
            epochs = await written(made)
        known = {name: epoch + 5 for name, epoch in epochs.items()}
        for _ in range(3):  # that they are old is remembered
            site.end_processes("cs1", "master")
            leader = Leader(epochs=dict(known))
            async with cluster(site, NAMES, leader=leader) as made:
                await leader.until_heartbeat_of(1)
                assert [(r.state, r.old) for r in leader.reports[0].replicas] == [(LOST, True)]
                assert await refused(made) is Code.STALE_VERSION
                while leader.epochs == known:
                    await leader.until_heard()
            assert all(leader.epochs[name] > epoch for name, epoch in known.items())
            known = leader.epochs
        site.end_processes("cs1", "master")
        leader = Leader(epochs=dict(known))
        async with cluster(site, NAMES, leader=leader, epoch_s=1.0) as made:
            await leader.until_heartbeat_of(1)
            await leader.registered[1].call(SettleChunk(HANDLE, 2, ()), timeout_s=5)
            assert await made.client.read(made.chain[0], HANDLE, 0, 10, version=2) == DATA[:10]
            await site.env("cs1").clock.sleep(2.0)
            assert site.env("cs1").disk.read_file("/data/old") == b"dfsold 1\n"

    site.run(main)
