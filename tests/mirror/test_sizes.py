"""A mount of a mirror hears of the sizes that a round brings, and its batches keep to theirs."""

from dfs.client import open_client
from dfs.client.rows.dependent_caches import NoCaches
from dfs.messages.common import ROOT
from dfs.mirror import pulling
from tests.mirror.rules.common import DATA, mirrored
from tests.mirror.sites import inode_at, play, write


class Kernel(NoCaches):
    size_bytes = None

    async def take_size(self, size):
        self.size_bytes = size.size_bytes
        return True


def test_the_size_of_an_open_file_follows_the_source(tmp_path, expected_logs):
    async def scene(sites):
        await mirrored(sites)
        env, config = sites.b.world.env("b-mount"), sites.b.cluster.client_config()
        async with open_client(env, config, "mount", follows_sizes=True) as mount:
            mount.shared.leases.caches = kernel = Kernel()
            file = await mount.open_file(await inode_at(mount, b"file"), ROOT, write=False)
            async with sites.a.client() as client:
                await write(client, b"file", b"more", offset=len(DATA))
            await sites.until(lambda: kernel.size_bytes == len(DATA) + 4)
            assert await file.read(len(DATA), 10) == b"more"
            await file.close()

    expected_logs("")
    play(tmp_path, scene)


def test_a_batch_of_rows_stays_within_its_limit(tmp_path, monkeypatch, expected_logs):
    limit_bytes, sizes, stage_rows = 5000, [], pulling.StageRows

    def measured(number, rows):
        sizes.append(sum(len(at) + len(value or b"") for at, value in rows))
        return stage_rows(number, rows)

    async def scene(sites):
        async with sites.a.client() as client:
            for name in (b"a", b"b", b"c"):
                await write(client, name, name * 3000)
        await mirrored(sites)

    monkeypatch.setattr(pulling, "STAGED_BYTES", limit_bytes)
    monkeypatch.setattr(pulling, "StageRows", measured)
    expected_logs("")
    play(tmp_path, scene)
    assert 3000 < max(sizes) <= limit_bytes
