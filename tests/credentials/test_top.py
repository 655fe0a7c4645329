"""The load of each client and volume."""

import pytest

from dfs.admin import top
from dfs.cli.operators.top import report
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory
from tests.credentials.tenant import play
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_credentials import limited_client


def test_top_has_what_each_client_did_between_two_samples(tmp_path, expected_logs):
    expected_logs("chunkserver")

    async def scenario(t):
        await write_file(t.client, b"before", content(1, 50_000), sync=True)
        earlier = await top.take_sample(t.admin)
        await write_file(t.client, b"file", content(1, 70_000), sync=True)
        for number in range(100):
            await t.admin.perform(MakeDirectory(1, b"%d" % number, 0o755, ROOT))
        async with limited_client(t.cluster, "build", "gone") as reader:
            await read_file(reader, b"before")
        later = await top.take_sample(t.admin)
        found = top.between(earlier, later, {t.credential.volume: "/acme"}, by_bytes=True)
        assert [one.client for one in found.clients] == ["build", "gone", "admin"]
        volume = found.volumes[0]
        assert volume.volume == "/acme"
        assert volume.written_bytes * found.seconds == pytest.approx(70_000)
        assert volume.read_bytes * found.seconds == pytest.approx(50_000)
        assert found.kinds["MakeDirectory"] * found.seconds == pytest.approx(100)
        assert top.between(earlier, later, {}).clients[0].client == "admin"
        t.cluster.world.pause("chunkserver-2")
        lines = report(top.between(later, await top.take_sample(t.admin), {}))
        assert lines[1].startswith("without chunkserver 2: ")
        t.cluster.world.resume("chunkserver-2")

    play(tmp_path, scenario)
