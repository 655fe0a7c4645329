"""An operation that the leader refuses only for now is repeated with growing pauses."""

from functools import partial

import trio

from dfs.client.masters.sessions import Sessions
from tests.simulation.taps import Taps
from tests.support.sim_packs import Packs, simulate

WAIT_S = 10.0


def test_a_client_that_waits_for_chunkservers_asks_ever_less_often(tmp_path, expected_logs):
    expected_logs("")
    repeated = []

    async def count(original, sessions, pending, doubtful):
        repeated.append(pending)
        await original(sessions, pending, doubtful)

    async def scenario(p: Packs) -> None:
        clock = p.client.shared.env.clock
        for number in (1, 2, 3):
            p.world.partition(f"chunkserver-{number}", "master-1")
        await clock.sleep(WAIT_S)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(p.write, b"f", bytes(range(256)) * 400, sync=True))
            await clock.sleep(WAIT_S)
            p.world.heal()
        assert 0 < max(map(repeated.count, repeated)) < 5 * WAIT_S

    with Taps() as taps:
        taps.around(Sessions, "_send_again", count)
        simulate(tmp_path, 3, scenario)
