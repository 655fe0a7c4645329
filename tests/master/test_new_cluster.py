"""A new cluster has its level before it answers anybody."""

from pathlib import Path

import pytest

from dfs.client import snapshots
from dfs.rules.levels import FLOOR, HIGHEST, OURS, Release
from master.leadership import Leadership
from master.raft.node import RaftNode
from master.state import founding
from master.state import snapshots as stored_snapshots
from master.state.level import level_of
from tests.simulation.cluster import SimCluster
from tests.simulation.world import World
from tests.support.sim_credentials import make_volume


@pytest.fixture
def answered_at(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The levels at which a leader has accepted requests."""
    levels, answer = set(), Leadership.answer

    def noting(self, request):
        level = level_of(self._tables)
        accepted = answer(self, request)
        levels.add(level)
        return accepted

    monkeypatch.setattr(Leadership, "answer", noting)
    return levels


def on_new_cluster(directory: Path, scenario) -> None:
    world = World(1)

    async def main() -> None:
        cluster = SimCluster(world, directory, masters=3, chunkservers=1)
        await cluster.start()
        await scenario(cluster)

    world.run(main)


def tell_of_others(monkeypatch: pytest.MonkeyPatch, release: Release | None) -> None:
    """Let each master see that release at all others; None is that of a master without a link."""
    monkeypatch.setattr(RaftNode, "release_of", lambda node, id: OURS if id == node.id else release)


@pytest.mark.parametrize("others", [OURS, None], ids=["linked", "not linked yet"])
def test_the_first_client_gets_snapshots_and_volumes(tmp_path, answered_at, monkeypatch, others):
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            assert (await snapshots.create(client)).snapshot is not None
            assert await make_volume(client, b"volume")
        tables = cluster.leading().tables
        assert founding.id_of(tables)
        assert sorted(one.every_s for one in stored_snapshots.schedules(tables)) == [3600, 86_400]

    tell_of_others(monkeypatch, others)
    on_new_cluster(tmp_path, scenario)
    assert answered_at == {HIGHEST}


def test_nobody_is_served_while_the_level_is_committed(tmp_path, answered_at, monkeypatch) -> None:
    commit = RaftNode.commit

    async def slow(self, entry: bytes) -> None:
        await self._env.clock.sleep(2.0)
        await commit(self, entry)

    async def scenario(cluster: SimCluster) -> None:
        await cluster.until_leader()
        async with cluster.client() as client:
            assert client.level == HIGHEST

    monkeypatch.setattr(RaftNode, "commit", slow)
    on_new_cluster(tmp_path, scenario)
    assert answered_at == {HIGHEST}


def test_a_state_below_the_floor_is_raised_before_anybody_is_served(
    tmp_path, answered_at, monkeypatch
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            assert (await snapshots.create(client)).snapshot is not None
        assert founding.id_of(cluster.leading().tables)

    monkeypatch.setattr("master.upgrade._is_empty", lambda tables: False)
    on_new_cluster(tmp_path, scenario)
    assert min(answered_at) == FLOOR


def test_an_older_master_limits_the_first_level(tmp_path, answered_at, monkeypatch) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            assert (await snapshots.create(client)).snapshot is not None

    tell_of_others(monkeypatch, Release("0.20.0", FLOOR))
    on_new_cluster(tmp_path, scenario)
    assert answered_at == {FLOOR}
