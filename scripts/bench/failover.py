#!/usr/bin/env python3
"""How soon urgent repair begins when the leader and a chunkserver are killed together.

    failover.py [--replicas 10000,1000000,3000000] [--runs 3]

Three real masters and six simulated chunkservers run in this process. Each chunk has two copies, so
those of the killed server are endangered. The clock skips idle times, and advances by the processor
time that the masters use, as if they shared one core. Chunkservers have their own.
"""

import argparse
import gc
import logging
import statistics
import sys
import tempfile
import time
from itertools import combinations, cycle
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parents[2]))

import trio

from dfs.config import ChunkserverLimits, MasterLimits
from dfs.messages.cluster import DiskReport, FetchReplica
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace.records import key
from dfs.runtime.current import current_env
from master.state import records
from master.tables import CHUNKS, REPLICA_SETS
from tests.master.chunks.fake_servers import FakeCluster, FakeReplica
from tests.simulation.world import World

SERVERS, COPIES = 6, Redundancy(2)
STEP_S = 0.005


class Result(NamedTuple):
    """Seconds from the kill, and the share of the reports that had arrived at the first copy."""

    first_copy_s: float
    reported: float


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--replicas", default="10000,1000000,3000000")
    parser.add_argument("--runs", type=int, default=3, help="seeds; the table has their medians")
    options = parser.parse_args()
    logging.disable(logging.ERROR)
    print("| replicas | first copy, s | reported by then |")
    print("|---:|---:|---:|")
    for replicas in map(int, options.replicas.split(",")):
        runs = [run(replicas, seed) for seed in range(options.runs)]
        first_s, share = map(statistics.median, zip(*runs, strict=True))
        print(f"| {replicas:,} | {first_s:.1f} | {share:.0%} |", flush=True)


def run(replicas: int, seed: int) -> Result:
    world = World(seed)

    async def scene() -> Result:
        with tempfile.TemporaryDirectory() as name:
            limits = MasterLimits(chunk_replicas=COPIES.copies)
            cluster = FakeCluster(world, Path(name), "abcdef"[:SERVERS], masters=3, limits=limits)
            for server in cluster.servers.values():
                server.page = ChunkserverLimits().report_page
            await cluster.start()
            await world.clock.sleep(3.0)
            fill(cluster, replicas // COPIES.copies)
            return await fail_over(cluster)

    try:
        return world.run(scene)
    finally:
        gc.unfreeze()


def fill(cluster: FakeCluster, chunks: int) -> None:
    """Put the chunks directly into the tables of all masters, and onto their servers."""
    sets = list(combinations(cluster.servers, COPIES.copies))
    stores = [master.tables for master in cluster.running.values()]
    for handle, servers in zip(range(1, chunks + 1), cycle(sets), strict=False):
        row = records.Chunk(handle, 1, 1, 0, 1, 0, False, COPIES, servers).encode()
        for tables in stores:
            tables.put(CHUNKS, key(handle), row)
        for server in servers:
            cluster.servers[server].replicas[handle] = FakeReplica(1, "")
    for tables in stores:
        for servers in sets:
            count = records.encode_number(chunks // len(sets) + 1)
            tables.put(REPLICA_SETS, records.replica_set_key(COPIES, servers), count)
    disks = (DiskReport("/a", 1 << 50, 1 << 49, chunks // SERVERS, True),)
    for fake in cluster.servers.values():
        setattr(fake, "disk_reports", lambda: disks)  # noqa: B010  counting them is not the leader's
    gc.collect()
    gc.freeze()  # real masters keep these rows outside of Python


async def fail_over(cluster: FakeCluster) -> Result:
    world, leader = cluster.world, cluster.leader()
    (name,) = (name for name, master in cluster.running.items() if master is leader)
    world.crash(name)
    cluster.kill(1)
    began, clock = world.timeline.now_s, ProcessorClock(world)
    trio.lowlevel.add_instrument(clock)
    while not any(isinstance(o, FetchReplica) for s in cluster.servers.values() for o in s.orders):
        await world.clock.sleep(STEP_S)
    first_copy_s, alive = world.timeline.now_s - began, cluster.leadership().chunkservers.alive()
    share = sum(1 if live.reported else live.listed / live.expected for live in alive) / len(alive)
    trio.lowlevel.remove_instrument(clock)
    return Result(first_copy_s, share)


class ProcessorClock(trio.abc.Instrument):
    """Advances the simulated time by the processor time of each step of a master."""

    def __init__(self, world: World) -> None:
        self._timeline, self._began = world.timeline, time.process_time()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._began = time.process_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        env = task.context.get(current_env)
        if env is not None and env.name.startswith("master"):
            self._timeline.now_s += time.process_time() - self._began


if __name__ == "__main__":
    main()
