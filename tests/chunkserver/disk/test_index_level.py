"""A chunkserver stores an index of headers only once all servers know it."""

from __future__ import annotations

import pytest

from dfs.upgrade.levels import HARDWARE
from master import upgrade
from tests.simulation.cluster import Knobs
from tests.support.scenarios import content, simulate, write_file


@pytest.mark.parametrize("level", [HARDWARE - 1, HARDWARE])
def test_the_index_begins_at_its_level(tmp_path, monkeypatch, level):
    monkeypatch.setattr(upgrade, "HIGHEST", level)

    async def scenario(cluster):
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", content(1, 70_000), sync=True)
        await cluster.world.clock.sleep(10.0)
        await cluster.stop("chunkserver-1")
        files = cluster.world.disk("chunkserver-1").files("/")
        assert any(path.endswith("/arriving/0") for path in files) == (level == HARDWARE)

    simulate(tmp_path, scenario, knobs=Knobs(index_after_replicas=1), masters=1)
