"""What a client that has lost its right still sends to chunkservers."""

from pathlib import Path

import pytest
import trio

from dfs.client.chunks.writer import ChunkWriter
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import make
from tests.support.write_failures import is_told, opened

SIZE = 1 << 20
OLD, NEW = b"old" * 1000, b"new" * 1000


def test_late_data_of_a_client_that_was_cut_off_does_not_replace_what_others_have_synced_since(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It was taken under a right that still held, and goes out when others own the file."""
    expected_logs("silent|not kept alive|has expired|not closed|flushed in time")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await make(two, b"f")
            late = await two.open_file(inode, ROOT, write=True)
            await late.write(0, bytes(SIZE))
            await late.sync()
            for name in cluster.running:
                world.partition("b", name)  # the chunkservers are still there for it
            while two.shared.leases.left_s() > 0.3:
                await clock.sleep(0.05)
            await late.write(0, OLD)
            file = await one.open_file(inode, ROOT, write=True)
            await file.write(0, NEW)
            await file.sync()
            await clock.sleep(5)
            async with cluster.client("c", sync=False) as three:
                assert (await read_file(three, b"f"))[: len(NEW)] == NEW
            world.heal(reset=True)

    simulate(tmp_path, scenario, masters=1)


@pytest.mark.parametrize("closed", [True, False])
@pytest.mark.parametrize("behind", [True, False])
def test_what_was_written_before_the_session_was_lost_does_not_grow_a_file_that_others_have_cut(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    expected_logs: ExpectedLogs,
    closed: bool,
    behind: bool,
) -> None:
    """A laptop wakes: its last packet was answered, but the masters were not told the size."""
    expected_logs("session|lost|is silent|peer was silent")
    original = ChunkWriter.write

    async def scenario(cluster: SimCluster) -> None:
        clock, healed = cluster.world.clock, trio.Event()
        async with (
            cluster.client("a", sync=not behind) as one,
            cluster.client("b", sync=False) as two,
            trio.open_nursery() as nursery,
        ):

            async def write(writer: ChunkWriter, packet: object) -> object:
                location = await original(writer, packet)  # type: ignore[arg-type]
                await healed.wait()  # the machine sleeps, the answer waits for it
                while not one.shared.meter.lost_sessions:
                    await clock.sleep(0.001)
                return location

            await cluster.until_registered(one, 3)
            await make(one, b"first")  # while inode numbers are being fetched
            await clock.sleep(3)
            await write_file(one, b"f", b"o" * 100_000, sync=True)
            file = await opened(one, b"f")
            monkeypatch.setattr(ChunkWriter, "write", write)
            await file.write(100_000, b"n" * 50_000)
            nursery.start_soon(is_told, file.close if closed else file.leave)
            await clock.sleep(0.2)
            for master in cluster.masters:
                cluster.world.partition("a", f"master-{master}")
            await two.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=10))
            assert not one.shared.meter.lost_sessions
            cluster.world.heal()
            healed.set()
            await clock.sleep(10)
            assert one.shared.meter.lost_sessions == 1
            assert await read_file(two, b"f") == b"o" * 10
            await is_told(file.close)

    simulate(tmp_path, scenario, masters=1)
