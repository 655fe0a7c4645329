"""A directory of small files that clients read in order, while others change single ones.

So files are prefetched, and some of them change before their reader comes to them.
"""

import random

from dfs.client import Client, OpenFile
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from tests.client.sparse import SparseBytes
from tests.simulation.workloads.common import make_directory, pace, recorded
from tests.simulation.workloads.turns import Turns, _Shared

FILES = 12
SIZES = (3000, 20_000, 20_000, 70_000)
PER_SECOND = 8.0


class Folders(Turns):
    """The workload; see the module."""

    streams = 0.0

    async def prepare(self, client: Client) -> None:
        chance = self._stage.chance("folders")
        self._root = await make_directory(client, client.root_inode, b"folders")
        for number in range(FILES):
            file = await client.create_file(Create(self._root, b"%02d" % number, 0o644, True, ROOT))
            self._files.append(shared := _Shared(file.inode))
            data = chance.randbytes(chance.choice(SIZES))
            shared.content.write(0, data)
            await file.write(0, data)
            await file.sync()
            await file.close()

    async def work(self, name: str, life: int, client: Client) -> None:
        stage, chance = self._stage, self._stage.chance(f"folders/{name}/{life}")
        meter = client.shared.meter
        while stage.now_s() < stage.until_s:
            async with recorded(stage, name, "list", self._root):
                await client.read_directory(self._root, 0, 2 * FILES)
            before = meter.prefetched_bytes
            for shared in self._files:
                async with shared.turn:
                    if not shared.doubtful:
                        await self._read(client, name, shared)
                client.shared.cache.drop(shared.inode)  # as if much else were read
                if chance.random() < 0.3:
                    other = chance.choice(self._files)
                    async with other.turn:
                        await self._use(name, client, other, chance)
                await pace(stage, chance, PER_SECOND)
            stage.reach["reads.prefetched"] += meter.prefetched_bytes > before

    async def _change(
        self, client: Client, file: OpenFile, shared: _Shared, chance: random.Random
    ) -> str:
        done = await super()._change(client, file, shared, chance)
        if chance.random() < 0.5:
            await file.flush()  # so that it is closed at once, and can be prefetched again
        return done

    def _place(self, content: SparseBytes, chance: random.Random) -> int:
        return chance.choice((0, content.size // 2, *SIZES))
