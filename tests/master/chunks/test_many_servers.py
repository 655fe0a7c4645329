"""In a large cluster, chunks are on few different sets of servers, and yet in different zones."""

from pathlib import Path

from master.chunks.servers import UNGROUPED_MAX
from tests.master.chunks.fake_servers import FakeCluster
from tests.simulation.world import World

MANY = UNGROUPED_MAX + 16
SETS_MAX = 960  # one for each pair of servers in different zones, and a set has three pairs
CHUNKS = 2000


def test_a_large_cluster_has_few_replica_sets(tmp_path: Path) -> None:
    world = World(1)

    async def scene() -> None:
        cluster = FakeCluster(world, tmp_path, "abcdefghij" * (MANY // 10))
        await cluster.start()
        chosen = cluster.leadership().chunkservers.place(CHUNKS, ())
        assert len({frozenset(servers) for servers in chosen}) <= SETS_MAX
        assert len({server for servers in chosen for server in servers}) == MANY

    world.run(scene)


def test_a_zone_of_few_servers_is_used_for_every_chunk(tmp_path: Path) -> None:
    world = World(1)

    async def scene() -> None:
        cluster = FakeCluster(world, tmp_path, "a" * (MANY - 2) + "bc")
        await cluster.start()
        for chosen in cluster.leadership().chunkservers.place(10, ()):
            assert sorted(cluster.servers[server].zone for server in chosen) == ["a", "b", "c"]

    world.run(scene)
