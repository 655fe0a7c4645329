"""Replicas of a simulated cluster: finding, overwriting, losing and repairing them."""

from collections.abc import Awaitable, Callable

from chunkserver.disk.store import Store
from dfs.cli.operators.fsck_client import Checked, Checks
from dfs.client import Client
from dfs.messages.common import ROOT
from master import tables as names
from master.scanning.findings import Kind
from master.state.records import Chunk
from tests.simulation.cluster import SimCluster


def kinds(checked: Checked) -> list[str]:
    assert checked.progress.problem == ""
    return sorted(f.kind for f in checked.findings)


async def handle_of(client: Client, name: bytes) -> tuple[int, tuple[int, ...]]:
    """The file's only chunk, and its servers."""
    found = await client.lookup(client.root_inode, name)
    (chunk,) = (await client.chunk_map(found.inode, 0, 1)).chunks
    return chunk.handle, tuple(r.server for r in chunk.replicas)


def store_of(cluster: SimCluster, server: int) -> Store:
    return cluster.storing[f"chunkserver-{server}"].store


async def in_turn(store: Store, handle: int, work: Callable[[], Awaitable[object]]) -> None:
    turn = store.turns.enter(handle)
    await turn.wait()
    try:
        await work()
    finally:
        turn.leave()


async def lose_replica(cluster: SimCluster, server: int, handle: int) -> None:
    store = store_of(cluster, server)
    await in_turn(store, handle, lambda: store.delete(handle))


async def mend(cluster: SimCluster, client: Client, checked: Checked) -> list[str]:
    """Have everything mended that can be; what was refused."""
    checks = Checks(cluster.world.env("fsck"), client)
    return [f.text for f in await checks.repair(checked, checked.repairable, lambda _: None)]


async def until_settled(cluster: SimCluster, client: Client, kind: Kind) -> list[str]:
    """Check until nothing of that kind is left; what is left instead."""
    for _ in range(10):
        found = kinds(await cluster.fsck(client))
        if kind not in found:
            return found
        await cluster.world.clock.sleep(3.0)
    raise AssertionError(f"never mended: {found}")


async def overwrite(client: Client, name: bytes, data: bytes) -> None:
    """In place: the chunk's replicas keep their version."""
    found = await client.lookup(client.root_inode, name)
    file = await client.open_file(found.inode, ROOT, write=True)
    await file.write(0, data)
    await file.sync()
    await file.close()


def chunks(cluster: SimCluster) -> list[Chunk]:
    return [Chunk.decode(value) for _, value in cluster.leading().tables.scan(names.CHUNKS)]
