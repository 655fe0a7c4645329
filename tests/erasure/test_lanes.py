"""Once an erasure is complete, no lane has the file's bytes: neither a mount's nor a server's."""

import pytest

from chunkserver.lanes.engine import Kind
from dfs.messages.common import ROOT
from tests.erasure.rig import Site, marked, play
from tests.simulation.faults.sick_reads import reader
from tests.simulation.mount_lanes import kernel_of
from tests.support.sim_packs import Packs

SECRET = b"s3cret"
DATA = marked(SECRET)
PAGE = 4096


def sources_with_secret(s: Site) -> list[int]:
    """A source has its own descriptor, so it could outlive its file."""
    return [
        handle
        for server in s.cluster.storing.values()
        for (kind, handle), source in server._lane_engine.sources.items()
        if kind is Kind.FILE and SECRET in bytes(source[1].read(0, 2 * len(DATA))[0])
    ]


@pytest.mark.parametrize("is_packed", [False, True])
def test_an_erasure_leaves_nothing_to_lanes(is_packed, tmp_path, expected_logs):
    expected_logs("")

    async def scene(s: Site) -> None:
        inode = await s.write(b"/file", DATA)
        await s.write(b"/other", other := marked(b"other", 2))
        if is_packed:
            await Packs(s.cluster, s.client, {}).apply()
        async with reader(s.cluster, cache_bytes=128 << 20) as client, kernel_of(client) as kernel:
            file = await client.open_file(inode, ROOT, write=False)
            for offset in (100_000, 0) * 20:
                client.shared.cache.drop(inode)
                assert await kernel.read(file, offset, PAGE) == DATA[offset : offset + PAGE]
                await s.clock.sleep(0.02)
            assert kernel.meter.reads
            assert sources_with_secret(s)
            await s.begin(b"/file")
            await file.close()
            await s.finish()
            assert not kernel.carrier._grants
            assert not sources_with_secret(s)
        assert not s.found(SECRET)
        assert await s.read(b"/other") == other

    play(tmp_path, scene)
