"""What the kernel's counters say about a disk's speed."""

import pytest

from dfs.runtime.disk import DeviceActivity
from tests.chunkserver.disk.stores import store_on
from tests.simulation.world import World


@pytest.mark.parametrize(("discard_s", "service_s"), [(0.99, 0.0025), (0, 0.25)])
def test_a_disk_that_is_busy_with_discards_is_not_slow(discard_s: float, service_s: float) -> None:
    world = World(1)

    async def main() -> None:
        health = store_on(world.env("node"), "/a").directories[0].health
        for second in range(5):
            activity = DeviceActivity(
                4 * second, 0, busy_s=second, in_flight=1, discard_s=second * discard_s
            )
            health.look(activity)
            await world.clock.sleep(1)
        assert health.service_s == pytest.approx(service_s)

    world.run(main)
