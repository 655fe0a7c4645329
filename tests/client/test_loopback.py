"""The same client over real sockets, on real disks and in real time."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from dfs.client import open_client
from dfs.config import ClientLimits
from dfs.messages.common import ROOT
from dfs.runtime.real import RealEnv
from tests.client.doors import Doors
from tests.client.loopback import LoopbackCluster
from tests.client.scene import create, pattern
from tests.conftest import ExpectedLogs
from tests.simulation.taps import Taps

pytestmark = pytest.mark.usefixtures("abrupt_end")

DATA = pattern((20 << 20) + 5)


def test_a_file_is_written_though_a_server_falls_silent(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunk")
    limits, doors = ClientLimits(data_timeout_s=0.3, slow_timeout_s=2), Doors()

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            cluster = LoopbackCluster(nursery, tmp_path)
            await cluster.start()
            config = replace(cluster.client_config(), limits=limits)
            async with (
                open_client(RealEnv("one"), config, "one", sync=False, hard=True) as one,
                open_client(RealEnv("two"), config, "two") as two,
            ):
                file = await create(one)
                for at in range(0, len(DATA), 300_000):
                    if at == 9_000_000:
                        doors.stuck.append("chunkserver-1")
                    await file.write(at, DATA[at : at + 300_000])
                await file.sync()
                theirs = await two.open_file(file.inode, ROOT, write=False)
                got = bytearray()
                while part := await theirs.read(len(got), 128 << 10):
                    got += part
                assert got == DATA
                await theirs.close()
                await file.close()
            nursery.cancel_scope.cancel()

    with Taps() as taps:
        doors.attach(taps)
        trio.run(main)
