"""Adding a shard whose servers have not all started yet, or beside a client of an old release."""

from unittest.mock import patch

import pytest

from dfs.admin import shards
from dfs.client.masters import sessions
from dfs.errors import Failure
from dfs.upgrade.levels import SHARDS, Release
from tests.support import sim_shards
from tests.support.scenarios import simulate


@pytest.mark.usefixtures("from_level_0")
def test_a_server_that_holds_a_shards_level_back_is_named(tmp_path, expected_logs):
    expected_logs("")

    async def scenario(home):
        [shard] = sim_shards.further_shards(home, tmp_path, [""], masters=3)
        masters, late = tuple(shard.masters.values()), shard.master_node(3)
        async with sim_shards.router(home, "admin") as admin:
            await home.world.clock.sleep(3)  # shard 0 has its level then
            await shard.start()
            await shard.until_leader()
            home.world.crash(late, power_loss=False)
            with pytest.raises(Failure, match=r"it waits for master 3 \(away\)"):
                await shards.add(admin, 1, masters)
            home.world.restart(late)
            await home.world.clock.sleep(5)
            await shards.add(admin, 1, masters)

    simulate(tmp_path, scenario)


def test_an_old_client_prevents_a_second_shard_and_is_then_refused(tmp_path):
    old_release = patch.object(sessions, "OURS", Release("0.12.0", SHARDS - 1))

    async def scenario(home):
        [shard] = sim_shards.further_shards(home, tmp_path, [""])
        with old_release:
            async with sim_shards.router(home, "old") as old:
                with pytest.raises(Failure, match=r"on all clients, .* not so for 1 session"):
                    await sim_shards.start_and_add(old, shard)
        async with sim_shards.router(home, "admin") as admin:
            await shards.add(admin, 1, tuple(shard.masters.values()))
        with old_release, pytest.raises(Failure, match=r"install dfs 0\.13\.0 or newer"):
            async with home.client("old"):
                pass

    simulate(tmp_path, scenario, masters=1)
