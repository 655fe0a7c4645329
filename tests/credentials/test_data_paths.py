"""An unmodified client has the right token on every path to its data. Any warning fails these."""

from dataclasses import replace

from dfs.client import classes, open_client
from dfs.errors import Code
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import ReadTables
from dfs.messages.common import ROOT
from dfs.messages.new_chunks import CreateChunks
from dfs.messages.operations import SetAttributes
from tests.credentials.tenant import play
from tests.simulation.cluster import CACHE_DIR, KEY
from tests.support.scenarios import read_file, write_file
from tests.support.sim_credentials import limited_client, limited_config
from tests.support.sim_packs import text


async def overwrite(client, name, data):
    inode = (await client.lookup(client.root_inode, name)).inode
    file = await client.open_file(inode, ROOT, write=True)
    await file.read(0, 10)
    await file.write(0, data)
    await file.sync()
    await file.close()


def test_batches_packs_overlays_and_the_disk_cache(tmp_path):
    files = {b"%02d" % number: text(number, 20_000) for number in range(12)}
    files[b"large"] = text(99, 600_000)

    async def scenario(t):
        config = replace(
            limited_config(t.cluster, "build"), cache_dir=CACHE_DIR, cache_dir_bytes=32 << 20
        )

        async def check_and_change():
            async with open_client(t.cluster.world.env("cached"), config, "cached") as client:
                await client.read_directory(client.root_inode, 0, 100)
                for name, data in files.items():
                    assert await read_file(client, name) == data
                await t.clock.sleep(1)
                for name in (b"05", b"large"):
                    files[name] = files[name][7:14] + files[name][7:]
                    await overwrite(client, name, files[name][:7])

        for name, data in files.items():
            await write_file(t.client, name, data)
        await t.client.sync_all()
        for _ in range(2):
            await check_and_change()
        await classes.freeze(t.admin)
        await classes.apply(t.admin, None)
        for _ in range(2):
            await check_and_change()
        inode = (await t.client.lookup(t.client.root_inode, b"large")).inode
        assert (await t.client.chunk_map(inode, 0, 1)).chunks[0].bases[0].base.recipe
        await t.client.perform(SetAttributes(inode, ROOT, size_bytes=100_000))
        files[b"large"] = files[b"large"][:100_000]
        await check_and_change()
        meters = [server._endpoint.meter for server in t.cluster.storing.values()]
        kinds = {kind for meter in meters for kind in meter.requests}
        assert kinds >= {ReadChunks, ReadTables, CreateChunks}
        for code in (Code.STALE_VERSION, Code.BAD_MESSAGE, Code.ERRNO):
            assert not any(meter.refusals[code] for meter in meters)

    play(tmp_path, scenario)


def test_an_open_file_outlasts_a_new_cluster_key_and_the_loss_of_servers(tmp_path, expected_logs):
    expected_logs("its token is not valid", required=True)
    expected_logs("chunk|master-")

    async def scenario(t):
        cluster, data = t.cluster, text(1, 30_000)
        file = await t.client.open_file(await write_file(t.client, b"log", data), ROOT, write=True)
        session, count = t.client.session, 1

        async def append():
            nonlocal count
            for _ in range(4):
                began = t.clock.monotonic()
                await file.write(count * len(data), data)
                await file.sync()
                assert t.clock.monotonic() - began < 4
                count += 1

        endpoints = [server._shared.endpoint for server in cluster.running.values()]
        endpoints += [
            server._endpoint for server in (*cluster.storing.values(), t.admin.shared.pool)
        ]
        for keys in ((b"the next key", KEY), (b"the next key",)):
            await append()
            for endpoint in endpoints:
                endpoint.keyring.keys = keys
            await t.clock.sleep(2)
        await append()
        for node in (cluster.leader(), "chunkserver-2"):
            cluster.world.crash(node)
            await append()
        await file.close()
        assert t.client.session == session
        async with limited_client(cluster, "build", "reader") as reader:
            assert await read_file(reader, b"log") == count * data

    play(tmp_path, scenario, masters=3)
