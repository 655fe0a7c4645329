"""Repair scenarios with real masters and fake chunkservers, on the virtual clock."""

from collections.abc import Awaitable, Callable
from pathlib import Path

from dfs.config import MasterLimits
from dfs.messages.cluster import GetRepairStatus, RepairStatus, ServerMode, SetServerMode
from dfs.rules.levels import OURS, Release
from tests.master.chunks.fake_servers import FakeCluster, FakeWriter
from tests.simulation.world import World

Scenario = Callable[[FakeCluster, FakeWriter], Awaitable[None]]
LIMITS = MasterLimits(repair_grace_s=30.0, deletion_grace_s=20.0)
DRAINING, MAINTENANCE, IN_SERVICE = (
    int(m) for m in (ServerMode.DRAINING, ServerMode.MAINTENANCE, ServerMode.IN_SERVICE)
)


def simulate(
    directory: Path, scenario: Scenario, zones: str, limits: MasterLimits = LIMITS
) -> None:
    world = World(1)

    async def main() -> None:
        cluster = FakeCluster(world, directory, zones, limits=limits)
        await cluster.start()
        async with cluster.client() as writer:
            await scenario(cluster, writer)

    world.run(main)


async def status(writer: FakeWriter) -> RepairStatus:
    found: RepairStatus = await writer.client.cluster_call(GetRepairStatus())
    return found


async def set_mode(
    writer: FakeWriter, server: int, mode: int, disk: str = "", seconds: float = 0.0
) -> None:
    await writer.client.cluster_call(SetServerMode(server, mode, disk, seconds))


def simulate_disks(directory: Path, scenario: Scenario, release: Release = OURS) -> None:
    """Four servers, of which the first has the disks /a and /b, and runs that release."""
    world = World(1)

    async def main() -> None:
        cluster = FakeCluster(world, directory, "aaaa", limits=LIMITS)
        cluster.servers[1].disks = ("/a", "/b")
        cluster.servers[1].release = release
        await cluster.start()
        async with cluster.client() as writer:
            await scenario(cluster, writer)

    world.run(main)
