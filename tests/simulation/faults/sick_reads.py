"""A replica or a cache's disk is slow or hangs. Each fault checks that a reader goes on."""

import errno
import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace

from dfs.client import Client, open_client
from dfs.layout import BLOCK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from tests.simulation.arena import Arena
from tests.simulation.cluster import CACHE_DIR, SimCluster
from tests.simulation.faults.kinds import kind, last
from tests.simulation.world import World
from tests.support.scenarios import content, write_file

READER = "reader"
BLOCKS = 8
DATA = content(7, BLOCKS * BLOCK_BYTES)
DISK_ILLNESSES = ("slow", "hung", "failing")
SLOW_S = 0.4


@asynccontextmanager
async def reader(
    cluster: SimCluster, node: str = READER, *, zone: str = "", cache_dir: str = "", **limits
) -> AsyncIterator[Client]:
    """A client that keeps no data in memory, and reads no replica from its file."""
    config = cluster.client_config()
    own = replace(config.limits, **{"cache_bytes": 0, "local_replicas": 0, **limits})
    config = replace(config, limits=own, zone=zone, cache_dir=cache_dir, cache_dir_bytes=16 << 20)
    async with open_client(cluster.world.env(node), config, node) as client:
        yield client


async def read_times_s(client: Client, inode: int, count: int) -> list[float]:
    """Read blocks of a file that has `DATA`, out of order."""
    clock, times_s = client.shared.env.clock, []
    file = await client.open_file(inode, ROOT, write=False)
    for number in range(count):
        offset, began = (3 + 5 * number) % BLOCKS * BLOCK_BYTES, clock.monotonic()
        assert await file.read(offset, BLOCK_BYTES) == DATA[offset : offset + BLOCK_BYTES]
        times_s.append(clock.monotonic() - began)
    await file.close()
    return times_s


async def first_server(client: Client, inode: int) -> str:
    (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
    is_packed = chunk.recipe is not None
    salt = chunk.handle if is_packed else inode
    first = client.shared.servers.order(chunk.replicas, salt, is_packed=is_packed)[0]
    return f"chunkserver-{first.server}"


@contextmanager
def ill_disk(world: World, node: str, illness: str) -> Iterator[None]:
    media = world.disk(node)
    if illness == "slow":
        media.read_delay_s = SLOW_S
    elif illness == "hung":
        media.hang("/")
    else:
        media.fail("/", errno.EIO, "read")
    try:
        yield
    finally:
        media.read_delay_s = 0.0
        media.go_on()
        media.mend("/")


@asynccontextmanager
async def _reading(arena: Arena, cache_dir: str = "") -> AsyncIterator[tuple[Client, int]]:
    async with arena.harming(), reader(arena.cluster, cache_dir=cache_dir) as client:
        inode = await write_file(client, b"timed", DATA, sync=True)
        await read_times_s(client, inode, 2 * BLOCKS)
        await arena.pass_time(1.0)
        yield client, inode
        await client.perform(Unlink(client.root_inode, b"timed", ROOT))


@kind("sick reads")
async def delay_first_replica(arena: Arena, chance: random.Random) -> None:
    async with _reading(arena) as (client, inode):
        server, readers = await first_server(client, inode), (READER, *arena.clients)
        for name in readers:
            arena.world.delay_link(server, name, SLOW_S)
        if (took_s := sum(await read_times_s(client, inode, 20))) > 5 * SLOW_S:
            arena.stage.broken("reads.progress", f"{server} holds a reader for {took_s:.1f} s")
        await last(arena, chance)
        for name in readers:
            arena.world.delay_link(server, name, 0.0)


@kind("sick reads")
async def sicken_cache_disk(arena: Arena, chance: random.Random) -> None:
    async with _reading(arena, CACHE_DIR) as (client, inode):
        with ill_disk(arena.world, READER, chance.choice(DISK_ILLNESSES)):
            if (took_s := sum(await read_times_s(client, inode, 60))) > 10 * SLOW_S:
                arena.stage.broken("reads.progress", f"its cache holds a reader for {took_s:.1f} s")
