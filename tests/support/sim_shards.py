"""A simulated cluster of several shards."""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dfs.admin import shards
from dfs.client import Client
from dfs.client.shards.router import open_router
from dfs.client.tree import Tree
from dfs.messages.common import ROOT, Credentials
from tests.simulation.cluster import SimCluster


@dataclass(frozen=True)
class Root:
    """An `Operator` of `dfs.admin`."""

    client: Client
    caller: Credentials = ROOT

    @property
    def tree(self) -> Tree:
        return Tree(self.client, self.caller)


def further_shards(
    home: SimCluster, directory: Path, regions: Sequence[str], masters: int = 1
) -> list[SimCluster]:
    """Return a shard in each of these regions, from 1 on. They do not run yet."""
    return [
        SimCluster(home.world, directory, masters=masters, knobs=home.knobs, shard=n, region=region)
        for n, region in enumerate(regions, 1)
    ]


async def start_and_add(admin: Client, shard: SimCluster) -> None:
    await shard.start()
    async with shard.client(f"s{shard.shard}-starter") as client:
        await shard.until_registered(client, len(shard.chunkservers))
    await shards.add(admin, shard.shard, tuple(shard.masters.values()))


def router(home: SimCluster, name: str, **options: Any) -> AbstractAsyncContextManager[Client]:
    """Open a client of all shards on the node of that name, by default like a command's."""
    options.setdefault("sync", False)
    return open_router(home.world.env(name), home.client_config(), name, **options)


def servers_of(shard: SimCluster) -> list[str]:
    return [*shard.running, *shard.storing]


def stop(shard: SimCluster) -> None:
    for name in servers_of(shard):
        shard.world.crash(name, power_loss=False)


async def start_again(shard: SimCluster) -> None:
    for name in servers_of(shard):
        if not shard.world.is_alive(name):
            shard.world.restart(name)
    await shard.world.clock.sleep(0.01)
    await shard.until_leader()
