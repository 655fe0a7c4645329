"""Dumping a simulated cluster, losing its masters, and recovering it."""

from collections.abc import Awaitable, Callable
from functools import partial

from dfs.client import Client
from dfs.messages.recovery import DumpFile, FetchDump, FindDump, GetRecovery, RecoveryStatus
from master.backup import refounding, survivor
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster

DUMP = "/data-of-the-operator/dump"


async def make_dump(cluster: SimCluster) -> bytes:
    """A dump of the leader's state."""
    async with cluster.client("operator") as operator:
        made: DumpFile = await operator.cluster_call(FindDump("", True))
        while not made.ready:
            made = await operator.cluster_call(FetchDump(made.name, 0))
            await cluster.world.clock.sleep(0.05)
    leader = await cluster.until_leader()
    return cluster.world.env(leader).disk.read_file(f"/data/snapshots/{made.name}")


async def lose_masters(cluster: SimCluster, *numbers: int, disks: bool) -> None:
    for n in numbers:
        cluster.world.crash(cluster.master_node(n))
        cluster.running.pop(cluster.master_node(n), None)
        if disks:
            cluster.world.disk(cluster.master_node(n)).wipe()


async def found_anew(
    cluster: SimCluster, n: int, work: Callable[..., Awaitable[refounding.Founded]], *arguments: str
) -> refounding.Founded:
    """Run an offline command on a stopped master's disk, then start it."""
    env = cluster.world.env(cluster.master_node(n))
    config = cluster._master_config(n)
    if work is refounding.recover:
        await survivor.check_alone(env, config)
    founded = await work(env, config, *arguments)
    await start_master(cluster, n)
    await cluster.until_leader()
    return founded


async def start_master(cluster: SimCluster, n: int) -> None:
    cluster.world.crash(cluster.master_node(n), power_loss=False)
    await cluster.world.start(cluster.master_node(n), partial(cluster._run_master, n))


async def load(cluster: SimCluster, n: int, dump: bytes) -> refounding.Founded:
    disk = cluster.world.env(cluster.master_node(n)).disk
    disk.make_directory("/data-of-the-operator")
    disk.write_file(DUMP, dump)
    return await found_anew(cluster, n, refounding.load, DUMP)


async def recovery(client: Client, *, finish: bool = False) -> RecoveryStatus:
    status: RecoveryStatus = await client.cluster_call(GetRecovery(finish))
    return status


async def until_reported(cluster: SimCluster, client: Client, count: int) -> RecoveryStatus:
    while True:
        status = await recovery(client)
        if sum(row[1] for row in status.servers) >= count:
            return status
        await cluster.world.clock.sleep(0.1)


def the_noise_of_lost_masters(expected_logs: ExpectedLogs) -> None:
    expected_logs("chunkserver")
    expected_logs("during the handshake")
    expected_logs("recovery is ended by an operator")
    expected_logs("session .* ended")
