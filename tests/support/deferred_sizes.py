"""Scenarios with a file that is appended to and synced while its size is deferred."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from dfs.client import Client, OpenFile
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Create
from dfs.runtime import Env
from master.state.files import deferred_sizes
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import content, read_file, simulate

FIRST = 1 << 16  # bytes that are there before ends are told
RECORD = 1000
USER = Credentials(1000, 1000)


class Log:
    """A file to which a client on a node of its own appends, with a sync after each record."""

    def __init__(self, cluster: SimCluster, records: int) -> None:
        self.cluster, self.records = cluster, records
        self.synced = 0  # bytes
        self.told = 0  # syncs for which the masters were not needed
        self.written = content(1, FIRST + records * RECORD)
        self.start = 0  # of the file's data within a longer file

    async def write(
        self, env: Env, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        async with self.cluster.client("writer", sync=False) as client:
            file = await client.create_file(Create(client.root_inode, b"log", 0o666, False, ROOT))
            if self.start:
                await file.write(self.start - 1, b"x")
            await self.append(file, self.written[:FIRST])
            for at in range(FIRST, len(self.written), RECORD):
                before = self.cluster.leading().raft.applied_index
                await self.append(file, self.written[at : at + RECORD])
                self.told += self.cluster.leading().raft.applied_index == before
            task_status.started()
            await trio.sleep_forever()

    async def append(self, file: OpenFile, data: bytes) -> None:
        await file.append(data, USER)
        await file.sync()
        self.synced += len(data)

    async def check(self, client: Client) -> None:
        """What was synced is there, and nothing that was not written."""
        found = (await read_file(client, b"log"))[self.start :]
        assert len(found) >= self.synced, "something that was synced is missing"
        assert found == self.written[: len(found)]


def run(
    tmp_path: Path,
    meanwhile: Callable[[Log], Awaitable[None]],
    *,
    seed: int = 1,
    records: int = 20,
    start: int = 0,
) -> None:
    """Let a log be written, do something, and compare what another client reads."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("reader", sync=False) as reader:
            await cluster.until_registered(reader, 3)
            log = Log(cluster, records)
            log.start = start
            await cluster.world.start("writer", log.write)
            assert log.told > records // 2
            await meanwhile(log)
            await log.check(reader)
            tables = cluster.leading().tables
            assert list(deferred_sizes.noted(tables)) == []
            await cluster.until_agreed()
            await kill_writer(log)

    simulate(tmp_path, scenario, seed)


async def kill_writer(log: Log) -> None:
    log.cluster.world.crash("writer")
