"""One mount's lanes serve all shards, whose chunk handles and server ids repeat."""

from dataclasses import replace

from dfs.client.shards.router import open_router
from dfs.config import ClientLimits
from dfs.messages.common import ROOT
from tests.shards.rig import Rig, case
from tests.simulation.mount_lanes import kernel_of
from tests.support.sim_disk_cache import noise
from tests.volumes.rig import put

SIZE_BYTES, OFFSET = 70_000, 60_000


@case(chunkservers=3)
async def test_each_shard_has_its_own_lanes_and_grants(rig: Rig):
    config = replace(rig.home.client_config(), limits=ClientLimits(local_replicas=0))
    mount = await rig.enter(open_router(rig.world.env("mount"), config, "mount", hard=True))
    async with kernel_of(mount) as kernel:
        for shard, root in enumerate(rig.roots):
            inode = await put(rig.client, root, b"file", data := noise(shard, SIZE_BYTES))
            file = await mount.open_file(inode, ROOT, write=False)
            for _ in range(2):  # for its location, and then for its lane
                await kernel.read(file, OFFSET, 3)
                await rig.clock.sleep(0.1)
            assert await kernel.read_on_lane(file, 100, 3) == data[100:103]
            writer = await rig.client.open_file(inode, ROOT, write=True)
            await writer.write(100, b"new")
            assert await kernel.read(file, 100, 3) == b"new"
            await writer.close()
        assert kernel.meter.lanes == len(rig.roots)
