"""A chunkserver of a cluster stores an index of headers."""

from tests.simulation.cluster import Knobs
from tests.support.scenarios import content, simulate, write_file


def test_a_server_that_stops_has_an_index(tmp_path):
    async def scenario(cluster):
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", content(1, 70_000), sync=True)
        await cluster.world.clock.sleep(10.0)
        await cluster.stop("chunkserver-1")
        files = cluster.world.disk("chunkserver-1").files("/")
        assert any(path.endswith("/arriving/0") for path in files)

    simulate(tmp_path, scenario, knobs=Knobs(index_after_replicas=1), masters=1)
