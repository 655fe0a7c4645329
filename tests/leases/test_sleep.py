"""Machines that sleep, all at once: nobody has heard the clients, and they are not dead."""

from pathlib import Path

import pytest

from dfs.errors import Code, Failure
from dfs.messages.chunks import WriteChunk
from dfs.rules.chunk.checksums import piece_checksums
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, SimCluster
from tests.simulation.world.timeline import NodeClock
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import make, mkdir


@pytest.mark.parametrize("later_s", [0.0, 0.25, 0.5, 0.75])
def test_sessions_outlive_the_sleep_of_a_whole_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs, later_s: float
) -> None:
    """The leader stays the leader, and may look at its sessions before the clients speak again."""
    expected_logs("chunkserver-")
    slept_s = 0.0
    monkeypatch.setattr(NodeClock, "boottime", lambda clock: clock.monotonic() + slept_s)

    async def scenario(cluster: SimCluster) -> None:
        nonlocal slept_s
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            directory = await mkdir(one, b"d")
            await clock.sleep(3 + later_s)
            await make(one, b"x", directory)
            session = one.session
            slept_s = 3600.0
            await two.lookup(directory, b"x")
            await clock.sleep(3)
            await one.commit()
            assert one.session == session

    simulate(tmp_path, scenario)


def test_a_chunkserver_that_slept_takes_nothing_that_was_sent_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """Meanwhile the sender's session may have ended, and others may write to its files."""
    expected_logs("chunkserver-")
    slept_s = 0.0
    monkeypatch.setattr(NodeClock, "boottime", lambda clock: clock.monotonic() + slept_s)

    async def scenario(cluster: SimCluster) -> None:
        nonlocal slept_s
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            inode = await write_file(client, b"f", b"new", sync=True)
            (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
            connection = await client.shared.pool.get(chunk.replicas[0].address)
            place = chunk.handle, chunk.version, chunk.generation, 0
            old = piece_checksums(b"old", 0)
            late = WriteChunk(*place, old, (), create=False, sync=False, session=client.session)
            slept_s = 3600.0
            # Before a leader hears of the server again, and after.
            for wait_s, refusal in ((0.0, Code.UNAVAILABLE), (3.0, Code.CONNECTION_LOST)):
                await cluster.world.clock.sleep(wait_s)
                with pytest.raises(Failure) as caught:
                    await connection.call(late, (b"old",), timeout_s=2)
                assert caught.value.code is refusal
            assert await read_file(client, b"f") == b"new"

    simulate(tmp_path, scenario, knobs=CHUNKS)
