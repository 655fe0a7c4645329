"""What a leader foresees of an operation does not hold what its sender has on its way."""

from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Operation, RemoveDirectory, Unlink
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import exists, make, mkdir

ROUNDS = 15


async def fill_and_empty(client: Client, directory: int) -> None:
    """Until it is gone."""
    with suppress(Failure):
        while True:
            await make(client, b"f", directory)
            await client.commit()
            await client.perform(Unlink(directory, b"f", ROOT))
            await client.commit()


async def remove(client: Client, parent: int, name: bytes) -> bool:
    """Have the leader try for a while; whether it went."""
    for _ in range(20):
        with suppress(Failure):
            await client.shared.sessions.perform(RemoveDirectory(parent, name, ROOT))
            return True
    return False


@pytest.mark.three_masters
def test_a_directory_goes_whose_last_file_its_owner_has_just_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await make(one, b"first")
            await cluster.world.clock.sleep(1)
            parent = await mkdir(one, b"parent")
            await one.commit()
            began = one.shared.leases.begin_request

            def begin(operation: Operation) -> Awaitable[tuple[int, ...]]:
                """Recalls for what the other client does there come just now."""
                if isinstance(operation, RemoveDirectory):
                    one.shared.leases.held.drop(parent)
                return began(operation)

            monkeypatch.setattr(one.shared.leases, "begin_request", begin)
            session, removed = one.session, 0
            for number in range(ROUNDS):
                name = b"%d" % number
                directory = await mkdir(one, name, parent)
                await make(one, b"first", directory)
                await one.commit()
                for other in (b"x%d", b"y%d"):
                    await make(two, other % number, parent)
                await three.read_directory(parent, 0, 1000)
                await one.perform(Unlink(directory, b"first", ROOT))
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(fill_and_empty, one, directory)
                    went = await remove(one, parent, name)
                    nursery.cancel_scope.cancel()
                removed += went
                assert await exists(three, name, parent) != went
            await cluster.world.clock.sleep(2)
            assert removed
            assert one.session == session

    simulate(tmp_path, scenario)
