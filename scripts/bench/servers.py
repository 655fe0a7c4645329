#!/usr/bin/env python3
"""What many chunkservers cost one leader, in processor time.

    servers.py [--servers 250,1000] [--sets 10]

A real master leads on a virtual clock. It is told of so many chunkservers, and of chunks on so many
different sets of them per server. Then it answers directly, so the transport is not included
(`rpc.py` measures that). A figure that grows faster than the number of servers is the surprise to
look for.
"""

import argparse
import random
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

sys.path.insert(0, str(Path(__file__).parents[2]))

from dfs.messages.cluster import GetClusterStatus, Heartbeat, ReplicaReport, ReportReplicas
from dfs.net.rpc import Request
from dfs.net.rpc.codec import Message
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace.records import key
from master.state import records
from master.tables import CHUNKS, REPLICA_SETS, SERVERS
from tests.master.chunks.fake_servers import FakeCluster
from tests.simulation.world import World

RACKS, REPLICAS = 20, 10_000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--servers", default="250,1000")
    parser.add_argument("--sets", type=int, default=10, help="sets of servers with chunks, each")
    options = parser.parse_args()
    counts = [int(count) for count in options.servers.split(",")]
    found = [run(count, count * options.sets) for count in counts]
    print(f"| ms of the processor, by servers | {' | '.join(map(str, counts))} |")
    print("|---|" + "---:|" * len(counts))
    for line in found[0]:
        print(f"| {line} | {' | '.join(f'{each[line]:.1f}' for each in found)} |")


def run(count: int, sets: int) -> dict[str, float]:
    world, found = World(1), dict[str, float]()

    async def scene() -> None:
        with tempfile.TemporaryDirectory() as name:
            cluster = FakeCluster(world, Path(name), "x")
            await cluster.start()
            found.update(measure(cluster, count, sets))

    world.run(scene)
    return found


def measure(cluster: FakeCluster, count: int, sets: int) -> dict[str, float]:
    master, leadership, chance = cluster.leader(), cluster.leadership(), random.Random(1)
    assert master is not None
    servers, tables = leadership.chunkservers, master.tables
    first, ids = servers.registered(1), range(1, count + 1)
    for id in ids:
        address, zone = f"10.0.{id >> 8}.{id & 255}:7002", f"rack-{id % RACKS}"
        servers._live[id] = replace(first, id=id, address=address, zone=zone)
        tables.put(SERVERS, key(id), records.encode_server(address, zone))
    for _ in range(sets):
        set_key = records.replica_set_key(Redundancy(3), tuple(chance.sample(ids, 3)))
        tables.put(REPLICA_SETS, set_key, records.encode_number(1))

    replicas = tuple(ReplicaReport(handle, 1, 1 << 20) for handle in range(1, REPLICAS + 1))
    for one in replicas:
        chunk = records.Chunk(one.handle, 1, 1, 0, 1, 0, False, Redundancy(3), (1, 2, 3))
        tables.put(CHUNKS, key(one.handle), chunk.encode())

    def ask(message: Message) -> Any:
        return leadership.answer(asked(message))

    def beat() -> None:
        for id in ids:
            ask(Heartbeat(id, first.disks, 0.0, 0, 0))

    def report() -> None:
        for id in ids:
            servers.registered(id).reported = False
            with suppress(StopIteration):
                ask(ReportReplicas(id, (), True)).send(None)

    def report_replicas() -> None:
        with suppress(StopIteration):
            ask(ReportReplicas(1, replicas, False)).send(None)

    status = master._operators.handlers()[GetClusterStatus]
    return {
        "the heartbeats of a second": spent(beat),
        "the reports after a failover": spent(report),
        f"{REPLICAS:,} replicas in a report": spent(report_replicas),
        "`dfs status`": spent(lambda: status(asked(GetClusterStatus()))),
        "places for 64 chunks": spent(lambda: servers.place(64, ())),
        "repair's look at all servers": spent(leadership.repair.views),
    }


def asked(message: Message) -> Request:
    """A request with the cluster's key. These handlers use nothing else of its connection."""
    connection = SimpleNamespace(credential=None)
    return cast(Request, SimpleNamespace(message=message, connection=connection))


def spent(work: Callable[[], object], times: int = 3) -> float:
    began = time.process_time()
    for _ in range(times):
        work()
    return 1000 * (time.process_time() - began) / times


if __name__ == "__main__":
    main()
