"""Test scenes with clients on a simulated cluster. They are opened like mounts or like commands."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from chunkserver.disk.format import DATA_OFFSET
from dfs.client import Client, OpenFile, open_client
from dfs.config import ClientLimits
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.rules.namespace import queries
from tests.client.doors import Doors
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.taps import Taps
from tests.support.scenarios import simulate

MIB = 1 << 20


class Scene:
    """A running cluster for a test, with its doors, and clients when needed."""

    def __init__(self, cluster: SimCluster, doors: Doors) -> None:
        self.cluster, self.doors = cluster, doors
        self.world, self.clock = cluster.world, cluster.world.clock
        self.servers, self.masters = list(cluster.storing), list(cluster.running)

    @asynccontextmanager
    async def mount(
        self, name: str = "mount", limits: ClientLimits | None = None
    ) -> AsyncIterator[Client]:
        """Open a client like a mount."""
        async with self._client(name, limits, sync=False, hard=True, kernel_caches=True) as client:
            yield client

    @asynccontextmanager
    async def command(
        self, name: str = "command", limits: ClientLimits | None = None
    ) -> AsyncIterator[Client]:
        """Open a client like a command. With `Knobs.sync` it commits each change at once."""
        async with self._client(name, limits, sync=self.cluster.knobs.sync) as client:
            yield client

    def _client(self, name: str, limits: ClientLimits | None, **how: bool) -> Any:
        config = replace(self.cluster.client_config(), limits=limits or ClientLimits())
        return open_client(self.world.env(name), config, name, **how)

    async def content(self, file: OpenFile, name: str = "reader") -> bytes:
        """Return the contents of the file as a new client reads them."""
        got = b""
        async with self.command(name) as client:
            again = await client.open_file(file.inode, ROOT, write=False)
            while part := await again.read(len(got), MIB):
                got += part
            await again.close()
        return got

    async def chain(self, client: Client, file: OpenFile) -> list[str]:
        """Return the servers of the file's first chunk, in the order of the write chain."""
        (chunk,) = (await client.chunk_map(file.inode, 0, 1)).chunks
        return [f"chunkserver-{replica.server}" for replica in chunk.replicas]

    def kill(self, nodes: list[str]) -> None:
        for node in nodes:
            self.world.crash(node, power_loss=False)

    def restart(self, nodes: list[str]) -> None:
        for node in nodes:
            self.world.restart(node)

    async def change_leader(self) -> None:
        """Restart the leader and wait for the next one.

        It may be the same, but has lost its memory.
        """
        self.world.restart(await self.cluster.until_leader())
        await self.clock.sleep(0.1)
        await self.cluster.until_leader()

    def stored(self, *, synced: bool = False) -> list[bytes]:
        """Return the data that every server has, or has synced, of each chunk, by handle."""
        found = [self._held(server, synced) for server in self.servers]
        assert all(replicas == found[0] for replicas in found), "the servers' replicas differ"
        return found[0]

    def _held(self, server: str, synced: bool) -> list[bytes]:
        media = self.world.disk(server)
        paths = [path for path in media.files("/disk-") if "/replicas/" in path]
        inodes = [media.inode(path) for path in sorted(paths, key=lambda path: path[-16:])]
        return [(i.synced() if synced else i.read_all())[DATA_OFFSET:] for i in inodes]

    def committed_bytes(self, file: OpenFile) -> int:
        """Return the file's size as the masters know it."""
        return queries.attributes(self.cluster.leading().tables, file.inode).size_bytes

    def is_open(self, file: OpenFile) -> bool:
        """Whether the file is open for the leader."""
        return self.cluster.leadership().sessions.is_open(file.inode)


def play(
    directory: Path,
    scene: Callable[[Scene], Awaitable[None]],
    *,
    seed: int = 1,
    knobs: Knobs | None = None,
    masters: int | None = None,
) -> None:
    """Run a test on a new cluster with all its servers."""
    doors = Doors()

    async def scenario(cluster: SimCluster) -> None:
        assert await cluster.until_redundant(10)
        await scene(Scene(cluster, doors))

    with Taps() as taps:
        doors.attach(taps)
        simulate(directory, scenario, seed, knobs, masters=masters)


def damage(s: Scene, servers: list[str]) -> None:
    """Flip a bit in the first block of each replica on these servers."""
    for server in servers:
        media = s.world.disk(server)
        for path in media.files("/disk-"):
            if "/replicas/" in path:
                media.flip_bit(path, DATA_OFFSET)


async def create(client: Client, name: bytes = b"file", *, exclusive: bool = False) -> OpenFile:
    """Create a file in the root, and open it for writing."""
    return await client.create_file(Create(client.root_inode, name, 0o644, exclusive, ROOT))


def pattern(length: int, salt: int = 0) -> bytes:
    """Return bytes that differ from place to place."""
    unit = bytes((i * 7 + salt) % 251 for i in range(4096))
    return (unit * (length // len(unit) + 1))[:length]
