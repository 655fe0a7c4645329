"""Adding a shard whose servers have not all started yet."""

import pytest
import trio

from dfs.admin import shards
from dfs.errors import Failure
from tests.support import sim_shards
from tests.support.scenarios import simulate


def test_a_server_that_is_away_is_awaited_and_named(tmp_path, expected_logs):
    expected_logs("")

    async def scenario(home):
        [shard] = sim_shards.further_shards(home, tmp_path, [""], masters=3)
        masters, late = tuple(shard.masters.values()), shard.master_node(3)
        async with sim_shards.router(home, "admin") as admin:
            await shard.start()
            await shard.until_leader()
            home.world.crash(late, power_loss=False)
            with pytest.raises(Failure, match=r"it waits for master 3 \(away\)"):
                await shards.add(admin, 1, masters)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(shards.add, admin, 1, masters)
                await home.world.clock.sleep(3)
                home.world.restart(late)

    simulate(tmp_path, scenario)
