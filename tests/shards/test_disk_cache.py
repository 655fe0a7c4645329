"""One disk cache serves all shards, whose chunk handles repeat, also while volumes move."""

from dataclasses import replace

from dfs.client.disk_cache import format as formats
from dfs.client.shards.router import open_router
from dfs.config import ClientLimits
from dfs.messages.common import ROOT
from dfs.messages.metadata import GetChunks
from dfs.volume_moves import leftovers, steps
from tests.shards.moving import after_hold
from tests.shards.rig import Rig, case
from tests.simulation.cluster import CACHE_DIR
from tests.support.sim_disk_cache import LIMIT_BYTES, NODE, noise
from tests.support.sim_snapshots import take
from tests.volumes.rig import get, put

SIZE_BYTES = 70_000


def cached(rig: Rig):
    """Open a mount that keeps no file data in memory."""
    config = replace(
        rig.home.client_config(),
        limits=ClientLimits(cache_bytes=0, local_replicas=0),
        cache_dir=CACHE_DIR,
        cache_dir_bytes=LIMIT_BYTES,
    )
    return open_router(rig.world.env(NODE), config, NODE, hard=True)


@case((formats.key_of, "location.founding,", "0,"))
async def test_a_cached_block_is_never_taken_for_one_of_another_shard(rig: Rig):
    files, handles = {}, set()
    # It preallocates no chunks, which would race with its first one for the handles.
    config = replace(rig.home.client_config(), limits=ClientLimits(places=1))
    writer = await rig.enter(open_router(rig.world.env("writer"), config, "writer"))
    for shard, root in enumerate(rig.roots):
        files[b"/v/%d/file" % shard] = data = noise(shard, SIZE_BYTES)
        inode = await put(writer, root, b"file", data)
        (chunk,) = (await rig.client.cluster_call(GetChunks(inode, 0, 1))).chunks
        handles.add(chunk.handle)
    assert len(handles) == 1
    await take(rig.client, b"one")  # blocks of frozen chunks are trusted without a comparison
    session = await rig.command()

    async def read_all() -> int:
        """Returns how many files the cache has served."""
        meter, served = mount.shared.disk_cache.meter, 0
        for path, data in files.items():
            missed_bytes = meter.miss_bytes
            is_right = await get(mount, path) == data
            assert is_right, f"{path!r} has wrong bytes"
            served += meter.miss_bytes == missed_bytes
            await rig.clock.sleep(1)  # its blocks are stored
        return served

    async with cached(rig) as mount:
        assert (await read_all(), await read_all()) == (0, 3)
        old = await mount.lookup(rig.roots[1], b"file")
        opened = await mount.open_file(old.inode, ROOT, write=False)
        with after_hold(2, read_all):
            await steps.move(session, b"/v/1", 2)
        await take(rig.client, b"two")
        assert (await read_all(), await read_all()) == (2, 3)
        assert await opened.read(0, SIZE_BYTES) == files[b"/v/1/file"]
        await opened.close()
        await leftovers.discard(rig, rig.roots[1])
        await steps.move(session, b"/v/2", 1)
        await take(rig.client, b"three")
        assert await read_all() == 2
    async with cached(rig) as mount:
        assert await read_all() == 3
