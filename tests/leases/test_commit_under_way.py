"""Where the next append goes while a commit is under way and a write fails."""

from pathlib import Path

import pytest
import trio

from tests.simulation.cluster import CHUNKS, SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.write_failures import Disks, is_told, opened


@pytest.mark.three_masters
def test_a_write_that_fails_does_not_have_the_next_one_replace_what_is_being_committed(
    tmp_path: Path,
    disks: Disks,
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, trio.open_nursery() as nursery:
            await cluster.until_registered(one, 3)
            await write_file(one, b"log", b"o" * 1000, sync=True)
            first, second = await opened(one, b"log"), await opened(one, b"log")
            # Another program's question waits for the masters.
            with one.shared.leases.changes_paused():
                await first.append(b"1" * 1000)
                nursery.start_soon(is_told, first.flush)
                await clock.sleep(0.1)
                disks.full = True
                await first.append(b"2" * 1000)
                nursery.start_soon(is_told, first.flush)
                await clock.sleep(0.1)
                disks.full = False
                await is_told(lambda: second.append(b""))
                await second.append(b"3" * 1000)
            await is_told(second.sync)
            data = await read_file(one, b"log")
            assert data.count(b"1") == 1000, data[::500]
            for file in (first, second):
                await is_told(file.close)

    simulate(tmp_path, scenario, knobs=CHUNKS)
