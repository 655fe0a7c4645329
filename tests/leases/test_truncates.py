"""Who owns a file cuts it by itself; its replicas follow, and others see no difference."""

from pathlib import Path

import pytest
import trio

from dfs.messages.metadata import GetChunks
from dfs.net.rpc.codec import Message
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_leases import begin, truncate
from tests.support.write_failures import opened

KIB = 1 << 10


def test_cuts_of_a_file_of_ours_are_not_waited_for(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await begin(cluster, one)
            await write_file(one, b"f", b"x" * 200 * KIB)
            file = await opened(one, b"f")
            await truncate(one, file, 190 * KIB)  # this one finds out where the file's chunk is
            began = clock.monotonic()
            for size in (150 * KIB, 180 * KIB, 70 * KIB, 100 * KIB):
                await truncate(one, file, size)
            assert clock.monotonic() - began < 0.001
            wanted = b"x" * 70 * KIB + bytes(30 * KIB)
            assert bytes(await file.read(0, 200 * KIB)) == wanted
            await file.write(90 * KIB, b"new")
            await truncate(one, file, 95 * KIB)
            wanted = b"x" * 70 * KIB + bytes(20 * KIB) + b"new" + bytes(5 * KIB - 3)
            assert await read_file(two, b"f") == wanted
            await file.close()
            await clock.sleep(0.1)  # the last cut ends

    simulate(tmp_path, scenario)


def test_what_is_written_behind_a_cut_is_there_for_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Though the file is cut again while it is being found out what the masters have of it."""

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await begin(cluster, one)
            await write_file(one, b"f", b"x" * 200 * KIB)
            file, ask, sizes = await opened(one, b"f"), one.shared.leader.call, [50 * KIB]
            await truncate(one, file, 190 * KIB)
            await file.write(190 * KIB, b"x")
            await file.flush()

            async def call(message: Message, expected: type[Message]) -> Message:
                answer = await ask(message, expected)
                if isinstance(message, GetChunks) and sizes:
                    await truncate(one, file, sizes.pop())
                return answer

            monkeypatch.setattr(one.shared.leader, "call", call)
            await truncate(one, file, 60 * KIB)
            while sizes:
                await cluster.world.clock.sleep(0.001)
            await file.write(60 * KIB, b"new")
            await file.close()
            wanted = b"x" * 50 * KIB + bytes(10 * KIB) + b"new"
            assert await read_file(two, b"f") == wanted

    simulate(tmp_path, scenario)


def test_nothing_is_written_behind_a_cut_that_may_not_happen(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """After a crash the file would be as long as it was, with something else at its end."""
    expected_logs("session|lost|silent|peer was silent|not kept alive|not closed|in time")

    async def scenario(cluster: SimCluster) -> None:
        clock, old = cluster.world.clock, b"x" * 200 * KIB
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            trio.open_nursery() as nursery,
        ):
            await begin(cluster, one)
            await write_file(one, b"f", old, sync=True)
            file = await opened(one, b"f")
            await truncate(one, file, 190 * KIB)
            await file.sync()
            for name in cluster.running:
                cluster.world.partition("a", name)  # the chunkservers are still there for it
            await truncate(one, file, 50 * KIB)
            await file.write(50 * KIB, b"new" * 10 * KIB)
            nursery.start_soon(file.flush)
            await clock.sleep(10)
            assert await read_file(two, b"f") == old[: 190 * KIB]
            cluster.world.heal()
            nursery.cancel_scope.cancel()

    simulate(tmp_path, scenario, masters=1)
