"""Four simulated mounts fill a small cluster again and again, while its processes stall.

A writer gets no error but ENOSPC, only when the live files fill the disks, and without stalls it
gets that in time. A file that was closed without an error is whole, and can be removed.
"""

import errno
import random
from functools import partial

import trio

from dfs.config import ChunkserverLimits, MasterLimits
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from dfs.messages.trash import SetKeep
from fuse.errors import errno_of
from tests.replay import rig
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.run import innermost
from tests.simulation.world import World

MOUNTS = [f"mount-{number}" for number in range(4)]
SPACES_BYTES = (3 << 20, 12 << 20)  # the first is under a tenth of a disk, so space is always low
SIZES = (20_000, 100_000, 700_000)
REPLICA_BYTES = 3 * 4096  # beyond its data: its header, its checksums, and the rest of a page
REFUSED_WITHIN_S = 30.0
KEPT_AFTER_S = 30.0  # the trash keeps no younger file


class Filling:
    def __init__(self, world, directory, seed, turns):
        self.world, self.seed, self.turns = world, seed, turns
        self.chance = random.Random(f"filling/{seed}")
        knobs = Knobs(deletion_grace_s=MasterLimits().deletion_grace_s)
        self.cluster = SimCluster(world, directory, knobs=knobs, masters=1)
        self.cluster.data_dirs = dict.fromkeys(self.cluster.chunkservers, ("/disk-a",))
        self.stall_s = self.chance.choice((0.0, 0.5, 3.0, 9.0))
        self.space_bytes = SPACES_BYTES[seed % 2 == 0]
        self.capacity_bytes = ChunkserverLimits().reserve_bytes + self.space_bytes
        self.refusals = 0
        self.live = {}  # inode -> bytes, with those of the write in progress
        self.removed = {}  # inode -> when

    async def main(self):
        cluster = self.cluster
        await cluster.start()
        await cluster.until_leader()
        for name in cluster.storing:
            self.world.disk(name).capacity_bytes = self.capacity_bytes
        async with cluster.client("admin") as admin, trio.open_nursery() as nursery:
            await cluster.until_registered(admin, 3)
            await self.world.clock.sleep(5.0)  # until the leader knows how small the disks are
            self.folders = [await rig.folder(admin, 1, name) for name in (b"unkept", b"kept")]
            await admin.cluster_call(SetKeep(self.folders[0], 0, ROOT))
            self.filled = [[trio.Event() for _ in MOUNTS] for _ in range(self.turns)]
            for number, name in enumerate(MOUNTS):
                self.world.spawn(name, partial(self.work, number))
            nursery.start_soon(self.stall)
            for event in self.filled[-1]:
                await event.wait()
            nursery.cancel_scope.cancel()

    async def stall(self):
        """As on a host with too few processors."""
        names = [*MOUNTS, *self.cluster.running, *self.cluster.storing]
        while self.stall_s:
            await self.world.clock.sleep(self.chance.expovariate(1 / self.stall_s))
            self.world.pause(name := self.chance.choice(names))
            await self.world.clock.sleep(self.chance.uniform(0, self.stall_s))
            self.world.resume(name)

    async def work(self, number, env):
        chance = random.Random(f"{self.seed}/{number}")
        async with rig.mounted(env, self.cluster.client_config()) as client:
            for turn, filled in enumerate(self.filled):
                folder = await rig.folder(client, self.folders[turn % 2], b"%d-%d" % (turn, number))
                stored = await self.store_until_refused(client, folder, chance)
                for inode, data in stored.items():
                    assert await rig.contents(client, inode) == data
                filled[number].set()
                for event in filled:
                    await event.wait()
                await self.world.clock.sleep(KEPT_AFTER_S * (turn % 2))
                for name, row in (await rig.listing(client, folder)).items():
                    await client.perform(Unlink(folder, name, ROOT))
                    self.removed[row.inode] = self.world.clock.monotonic()
            await trio.sleep_forever()

    def check_full(self, began):
        """A server has at most one replica of a chunk, so only live files may fill it (J18).

        A removal counts once it has surely reached the leader.
        """
        now = self.world.clock.monotonic()
        known_at = began - 1.0 - 2 * self.stall_s
        live = [size for file, size in self.live.items() if self.removed.get(file, now) > known_at]
        held_bytes = sum(live) + len(live) * REPLICA_BYTES
        is_full = held_bytes > self.space_bytes - self.capacity_bytes // 50  # the reserve for packs
        assert is_full, f"ENOSPC with {sum(live)} live bytes"

    async def store_until_refused(self, client, folder, chance):
        stored, clock = {}, self.world.clock
        while True:
            data, step = chance.randbytes(chance.choice(SIZES)), chance.choice((10_240, 1 << 20))
            file = await rig.create(client, folder, b"%d" % len(stored))
            try:
                for offset in range(0, len(data), step):
                    began = clock.monotonic()
                    self.live[file.inode] = min(offset + step, len(data))
                    await file.write(offset, data[offset : offset + step])
            except Failure as failure:
                if errno_of(failure) != errno.ENOSPC:
                    raise
                assert self.stall_s or clock.monotonic() - began < REFUSED_WITHIN_S
                self.check_full(began)
                self.refusals += 1
                return stored
            finally:
                await file.leave()
                await file.close()
            stored[file.inode] = data
            await clock.sleep(chance.uniform(0.01, 0.1))


def run(seed, directory, turns):
    """Return how many writes were refused. Raises the first violation."""
    world = World(seed)
    filling = Filling(world, directory, seed, turns)
    try:
        world.run(filling.main, limit_s=turns * 200.0)
    except BaseExceptionGroup as group:
        raise innermost(group) from None
    return filling.refusals
