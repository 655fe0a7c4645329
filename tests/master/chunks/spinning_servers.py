"""A real leader with its default settings, and 100 modelled disks of which one fails.

A disk has one arm. Each MiB of a copy costs a seek and its transfer, first at the source and then
at the target, and a resync costs each member some seeks. Clients take a fixed share of every arm,
with requests so small that repair gets its lowest rate. Links and processors set no limit.

Only the chunks of the failing disk exist. The real placement chooses their servers.
"""

import random
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from dfs.layout import CHUNK_BYTES
from dfs.messages.cluster import (
    DiskReport,
    DiskState,
    Durability,
    Heartbeat,
    ReplicaReport,
    ReportReplicas,
    SettleChunk,
)
from master.state import queries
from tests.master.chunks.fake_servers import FakeCluster, FakeServer, FakeWriter
from tests.simulation.world import World

DISKS, MACHINES = 100, 10
DATA_BYTES, DISK_BYTES = 12 * 10**12, 14 * 10**12
SEEK_S, BYTES_PER_S, RESYNC_SEEKS = 0.008, 180e6, 8
CLIENT_SHARE, CLIENT_BYTES_PER_S = 0.4, 3 << 20  # of each disk
STEP_MIB = 4  # that are simulated at a time
CHUNKS_OF_A_FILE = 50


class SpinningServer(FakeServer):
    def __init__(self, id: int, machine: str, cluster: FakeCluster, disks: int) -> None:
        paths = tuple(f"/{letter}" for letter in "abcdefghij"[:disks])
        super().__init__(id, machine, cluster, paths, machine=machine, copy_delay_s=0)
        self.heartbeat_s = cluster.limits.heartbeat_s
        self.repair_s = defaultdict[str, float](float)  # the arm's time, by disk
        self._free_at = defaultdict[str, float](float)
        self._clock = cluster.world.clock

    def disk_reports(self) -> tuple[DiskReport, ...]:
        sizes = DISK_BYTES, DISK_BYTES - DATA_BYTES, DATA_BYTES // CHUNK_BYTES
        return tuple(
            DiskReport(path, DISK_BYTES, 0, 0, False)
            if path in self.failed_disks
            else DiskReport(path, *sizes, True)
            for path in self.disks
        )

    def _heartbeat(self) -> Heartbeat:
        self.client_bytes = int(self._clock.monotonic() * CLIENT_BYTES_PER_S * len(self.disks))
        return super()._heartbeat()

    def occupy(self, handle: int, seconds: float) -> float:
        """Queue work at the chunk's disk. Returns the time until it is done."""
        working = [path for path in self.disks if path not in self.failed_disks]
        disk, now = working[hash((handle, self.id)) % len(working)], self._clock.monotonic()
        self.repair_s[disk] += seconds
        self._free_at[disk] = max(now, self._free_at[disk]) + seconds / (1 - CLIENT_SHARE)
        return self._free_at[disk] - now

    async def _ordered(self, request):
        if isinstance(message := request.message, SettleChunk):
            for member in (self, *map(self.cluster.by_address, message.chain)):
                await self._clock.sleep(member.occupy(message.handle, RESYNC_SEEKS * SEEK_S))
        return await super()._ordered(request)

    async def _fetch(self, message):
        source, step_bytes = self.cluster.by_address(message.sources[0]), STEP_MIB << 20
        work_s = STEP_MIB * SEEK_S + step_bytes / BYTES_PER_S
        for _ in range(CHUNK_BYTES // step_bytes):
            read_s = source.occupy(message.handle, work_s)
            await self._clock.sleep(read_s)
            write_s = self.occupy(message.handle, work_s)
            await self._clock.sleep(max(write_s, step_bytes / message.bytes_per_s - read_s))
        return await super()._fetch(message)

    async def lose_first_disk(self) -> None:
        if len(self.disks) == 1:
            self.cluster.kill(self.id)
            return
        self.failed_disks.append(self.disks[0])
        lost = tuple(ReplicaReport(h, 1, 0, 0, disk=DiskState.DEAD) for h in self.replicas)
        self.replicas.clear()
        await self.connection.call(ReportReplicas(self.id, lost, False, is_extra=True), timeout_s=5)


@dataclass
class Outcome:
    hours: float  # for the whole disk
    busiest_share: float  # of an arm's time that repair took
    estimate: Durability  # of `dfs status`, before the failure


def repair_a_disk(directory: Path, servers: int, share: float, seed: int = 1) -> Outcome:
    """Simulate the repair of that share of the disk's data, and extrapolate the time of copying."""
    world = World(seed)
    files = round(share * DATA_BYTES / CHUNK_BYTES / CHUNKS_OF_A_FILE)

    async def scene() -> Outcome:
        cluster = FakeCluster(world, directory, "")
        for id in range(1, servers + 1):
            cluster.servers[id] = SpinningServer(id, f"m{id % MACHINES}", cluster, DISKS // servers)
        await cluster.start()
        victim, leadership = (
            cluster.servers[random.Random(seed).randint(1, servers)],
            cluster.leadership(),
        )
        async with cluster.client() as writer:
            await _fill(writer, victim.id, files)
        estimate = leadership.maintenance.repair_status().durability
        failed_at = world.clock.monotonic()
        await victim.lose_first_disk()
        await cluster.until(lambda: leadership.repair.running)
        began, size_bytes = world.clock.monotonic(), files * CHUNKS_OF_A_FILE * CHUNK_BYTES
        throttle = leadership.repair.throttle
        await cluster.until(lambda: throttle.copied_bytes >= size_bytes, share * 24 * 3600)
        took_s = world.clock.monotonic() - began
        await cluster.until(lambda: _is_repaired(cluster))
        busiest_s = max(s for server in cluster.servers.values() for s in server.repair_s.values())
        whole_s = began - failed_at + took_s * DATA_BYTES / size_bytes
        return Outcome(whole_s / 3600, busiest_s / took_s, estimate)

    return world.run(scene)


async def _fill(writer: FakeWriter, victim: int, files: int) -> None:
    chunkservers = writer.cluster.leadership().chunkservers
    place = chunkservers.place

    def place_on_victim(count, avoid):
        found = []
        while len(found) < count:
            found += [servers for servers in place(64, avoid) if victim in servers]
        return tuple(found[:count])

    chunkservers.place = place_on_victim
    for _ in range(files):
        await writer.make(CHUNKS_OF_A_FILE)


def _is_repaired(cluster: FakeCluster) -> bool:
    alive = {s.id: s for s in cluster.servers.values() if cluster.world.is_alive(s.name)}
    return all(
        sum(id in alive and chunk.handle in alive[id].replicas for id in chunk.servers) == 3
        for chunk in queries.chunks_after(cluster.leader().tables, 0, DATA_BYTES)
    )
