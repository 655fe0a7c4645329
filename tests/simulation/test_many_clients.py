"""Many clients of one cluster: each makes progress, and the leader's memory is bounded."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from dfs.client import Client
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeDirectory
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import simulate, write_file

FILES = 20  # that every client looks at
DIRECTORIES = 10  # in which they change names
STALL_MAX_S = 3.0
RETURNED_S = 3.0


async def work(client: Client, directory: int, name: bytes) -> None:
    """Look at what everybody looks at, and change a name beside the others."""
    for file in range(FILES):
        await client.lookup(client.root_inode, b"seen-%d" % file)
    await client.perform(MakeDirectory(directory, name, 0o755, ROOT))


async def make(client: Client, name: bytes) -> int:
    made = await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
    assert isinstance(made, Attributes)
    return made.inode


async def all_work(cluster: SimCluster, count: int, rounds: int) -> None:
    clock, took_s = cluster.world.clock, list[float]()

    async def measured(client: Client, number: int, directory: int) -> None:
        for turn in range(rounds):
            began = clock.monotonic()
            await work(client, directory, b"of-%d-%d" % (number, turn))
            took_s.append(clock.monotonic() - began)

    async with AsyncExitStack() as stack:
        opened = [cluster.client(f"client-{number}") for number in range(count)]
        clients = [await stack.enter_async_context(client) for client in opened]
        files = [await write_file(clients[0], b"seen-%d" % file, b"") for file in range(FILES)]
        shared = [await make(clients[0], b"in-%d" % number) for number in range(DIRECTORIES)]
        async with trio.open_nursery() as nursery:
            for number, client in enumerate(clients):
                nursery.start_soon(measured, client, number, shared[number % DIRECTORIES])
        leases = cluster.leadership().leases
        assert leases.table.sessions == count
        assert not leases.busy_count
        on_files = sum(len(leases.table.holders(file)) for file in files)
        assert FILES < on_files <= cluster.knobs.max_leases
        # Leases on directories are granted beyond the limit, and returned after a heartbeat.
        await clock.sleep(RETURNED_S)
        assert leases.table.count <= cluster.knobs.max_leases
    assert len(took_s) == count * rounds
    assert max(took_s) < STALL_MAX_S


@pytest.mark.parametrize(
    ("count", "rounds"), [(50, 1), pytest.param(200, 4, marks=pytest.mark.long)]
)
def test_nobody_starves_among_many_clients(tmp_path: Path, count: int, rounds: int) -> None:
    async def scenario(cluster: SimCluster) -> None:
        await all_work(cluster, count, rounds)

    max_leases = count * FILES // 2  # half of what the clients would like to have
    simulate(tmp_path, scenario, knobs=Knobs(max_leases=max_leases, sync=True))
