"""Bursts of small new files, as `tar` writes them: each is closed without a flush.

So their data travels in batches. Every file is checked like a log of a few records.
"""

import random

from dfs.client import Client
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from tests.simulation.workloads.common import pace, recorded
from tests.simulation.workloads.logs import Logs, _Log

BURSTS_PER_SECOND = 1.0
RECORD_BYTES = (700, 10_240, 20_000)


class Copies(Logs):
    """The workload; see the module."""

    async def work(self, name: str, life: int, client: Client) -> None:
        chance = self._stage.chance(f"copies/{name}/{life}")
        burst = 0
        while self._stage.now_s() < self._stage.until_s:
            burst += 1
            prefix = f"{name}.{life}.{burst}"
            async with recorded(self._stage, name, "copy files", prefix):
                await self._burst(client, prefix, chance)
            if self._logs and chance.random() < 0.5:
                await self._read(client, chance.choice(self._logs[-8:]), name)
            await pace(self._stage, chance, BURSTS_PER_SECOND)

    async def _burst(self, client: Client, prefix: str, chance: random.Random) -> None:
        names = [f"{prefix}.{number}".encode() for number in range(chance.randint(2, 7))]
        copied = [await self._copy(client, name, chance) for name in names]
        if chance.random() < 0.4:
            await client.sync_all()
            for log in copied:
                log.synced = len(log.records)

    async def _copy(self, client: Client, name: bytes, chance: random.Random) -> _Log:
        file = await client.create_file(Create(self._root, name, 0o644, True, ROOT))
        log = _Log(name, file.inode, [], client.session)
        self._logs.append(log)
        try:
            for _ in range(chance.randint(1, 3)):
                offset = sum(map(len, log.records))
                log.records.append(chance.randbytes(chance.choice(RECORD_BYTES)))
                await file.write(offset, log.records[-1])
        finally:
            await file.close()
        log.flushed = len(log.records)
        return log
