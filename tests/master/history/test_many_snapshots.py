"""A file that is overwritten between many snapshots stays cheap to locate."""

from dfs.layout import BLOCK_BYTES
from dfs.messages.common import ROOT
from dfs.net.rpc import codec
from master.state.chunks import chunkmap
from tests.support.scenarios import content
from tests.support.sim_snapshots import take
from tests.volumes.rig import Rig, case, get, put

HOURS = 9


@case((chunkmap._bases, "base.bases = ()", "pass"))
async def test_a_location_has_only_the_bases_that_are_read(rig: Rig):
    client, data = rig.client, bytearray(content(1, 2 * HOURS * BLOCK_BYTES))
    file = await client.open_file(await put(client, rig.ours, b"db", bytes(data)), ROOT, write=True)
    states = {}
    for hour in range(HOURS):
        await take(client, b"%d" % hour)
        states[b"/.snapshots/%d/ours/db" % hour] = bytes(data)
        data[hour * BLOCK_BYTES] ^= 1
        await file.write(hour * BLOCK_BYTES, data[hour * BLOCK_BYTES :][:1])
        await file.sync()
        assert len(codec.encode(await client.chunk_map(file.inode, 0, 1))) < 3000
    await file.close()
    async with rig.cluster.client("reader") as reader:
        for path, expected in (states | {b"/ours/db": data}).items():
            assert await get(reader, path) == expected
