"""Clients with a disk cache on a simulated cluster."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from dfs.client import Client, open_client
from dfs.client.disk_cache.format import FILE_NAME
from dfs.client.disk_cache.updater import CacheMeter
from dfs.config import ClientLimits
from tests.simulation.cluster import CACHE_DIR, SimCluster
from tests.support import sim_packs
from tests.support.scenarios import read_file
from tests.support.sim_packs import Packs

NODE = "cached"
CACHE_FILE = f"{CACHE_DIR}/{FILE_NAME}"
LIMIT_BYTES = 4 << 20


def noise(seed: int, length_bytes: int = 150_000) -> bytes:
    return random.Random(seed).randbytes(length_bytes)


def simulate(directory: Path, scenario: Callable[[Packs], Awaitable[None]]) -> None:
    """Run a scenario on a cluster that has the id of its founding."""
    sim_packs.simulate(directory, 3, scenario)


@asynccontextmanager
async def cached(cluster: SimCluster, **settings: object) -> AsyncIterator[Client]:
    """Open a client on `NODE` that keeps no file data in memory."""
    limits = ClientLimits(cache_bytes=0, local_replicas=0)
    settings = {"cache_dir": CACHE_DIR, "cache_dir_bytes": LIMIT_BYTES, **settings}
    config = replace(cluster.client_config(), limits=limits, **settings)
    async with open_client(cluster.world.env(NODE), config, NODE, sync=False) as client:
        yield client


async def read_all(s: Packs, **settings: object) -> CacheMeter:
    """Check all files through a new client with the cache. Returns its counters."""
    async with cached(s.cluster, **settings) as client:
        for name, data in s.files.items():
            is_right = await read_file(client, name) == data
            assert is_right, f"{name!r} has wrong bytes"
    return client.shared.disk_cache.meter
