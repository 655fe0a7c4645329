"""What is read ahead when the last handle is closed."""

from pathlib import Path

import pytest

from dfs.messages.common import ROOT
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate, write_file
from tests.support.write_failures import opened

SIZE = 4 << 20


@pytest.mark.parametrize("later_s", [0.0, 0.001, 0.003])
def test_what_was_read_ahead_for_a_closed_handle_does_not_hide_what_is_written_since(
    tmp_path: Path, later_s: float
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("b", sync=False) as two:
            await cluster.until_registered(two, 3)
            inode = await write_file(two, b"f", b"o" * SIZE)
        async with cluster.client("a", sync=False) as one:
            file = await opened(one, b"f")
            await file.write(0, b"o")  # it is ours
            await file.close()
            await clock.sleep(3)
            reader = await one.open_file(inode, ROOT, write=False)
            await reader.read(0, 128 << 10)
            await reader.read(128 << 10, 128 << 10)
            await reader.close()
            file = await one.open_file(inode, ROOT, write=True)
            await clock.sleep(later_s)
            for at in range(0, SIZE, 128 << 10):
                await file.write(at, b"n" * (128 << 10))
            await file.sync()
            await clock.sleep(1)
            got = [bytes(await file.read(at, 1)) for at in range(0, SIZE, 128 << 10)]
            assert set(got) == {b"n"}, got
            await file.close()

    simulate(tmp_path, scenario)
