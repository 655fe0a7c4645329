"""Packs on a whole simulated cluster: classes, packing now, and what is on the disks."""

import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from chunkserver.disk.format import DATA_OFFSET
from dfs.admin.health.assessment import judge
from dfs.admin.health.findings import Health
from dfs.client import Client, classes
from dfs.client.masters.direct_queries import ask_all
from dfs.messages.chunks import Clearing
from dfs.messages.classes import ClassUse, StorageClass
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, Unlink
from dfs.rules.chunk.handles import is_of_pack
from master.state.commands import KeepLost
from master.state.packs import pack_rows, storage_classes
from master.state.packs.pack_rows import Pack
from tests.simulation.cluster import BUCKETS_DIR, CHUNKS, KEYS_DIR, Knobs, SimCluster
from tests.simulation.world import World
from tests.support import sim_bucket
from tests.support.scenarios import read_file, write_file
from tests.support.sim_bucket import SimBucket

WORDS = [random.Random(n).randbytes(3 + n % 5).hex().encode() + b" " for n in range(512)]


def text(seed: int, length_bytes: int) -> bytes:
    """Return bytes that compress to about a fifth."""
    words = random.Random(seed).choices(WORDS, k=length_bytes // 7 + 1)
    return b"".join(words)[:length_bytes]


@dataclass
class Packs:
    """A cluster without a trash, and one client. `files` is what the files should contain."""

    cluster: SimCluster
    client: Client
    files: dict[bytes, bytes]

    @property
    def world(self) -> World:
        return self.cluster.world

    @property
    def tables(self):
        return self.cluster.leading().tables

    async def write(self, name: bytes, data: bytes, *, sync: bool = False) -> int:
        self.files[name] = data
        return await write_file(self.client, name, data, sync=sync)

    async def inode(self, name: bytes) -> int:
        return (await self.client.lookup(self.client.root_inode, name)).inode

    async def clone(self, name: bytes, new_name: bytes) -> int:
        data = self.files[name]
        source = await self.client.open_file(await self.inode(name), ROOT, write=False)
        copy = await self.client.open_file(await self.write(new_name, b""), ROOT, write=True)
        number = (await self.client.attributes(source.inode)).storage_class
        await self.set_class(number, new_name)  # files with different keys share nothing
        assert await copy.clone(source, 0, 0, len(data)) == len(data)
        self.files[new_name] = data
        await source.close()
        await copy.close()
        return copy.inode

    async def overwrite(self, name: bytes, offset: int, data: bytes) -> None:
        file = await self.client.open_file(await self.inode(name), ROOT, write=True)
        await file.write(offset, data)
        await file.sync()
        await file.close()
        old = self.files[name].ljust(offset, b"\0")
        self.files[name] = old[:offset] + data + old[offset + len(data) :]

    async def truncate(self, name: bytes, size_bytes: int) -> None:
        change = SetAttributes(await self.inode(name), ROOT, size_bytes=size_bytes)
        await self.client.set_attributes(change)
        await self.client.commit()
        self.files[name] = self.files[name][:size_bytes].ljust(size_bytes, b"\0")

    async def punch(self, name: bytes, offset: int, length_bytes: int) -> None:
        file = await self.client.open_file(await self.inode(name), ROOT, write=True)
        await file.clear(offset, length_bytes, Clearing.HOLE)
        await file.sync()
        await file.close()
        old = self.files[name]
        new = old[:offset] + bytes(length_bytes) + old[offset + length_bytes :]
        self.files[name] = new[: len(old)]

    async def set_class(self, number: int, *names: bytes) -> None:
        """Give these files a class; without names, the root directory."""
        for inode in [await self.inode(name) for name in names] or [self.client.root_inode]:
            await classes.set_class(self.client, inode, number, ROOT)

    async def remove(self, name: bytes) -> None:
        del self.files[name]
        await self.client.perform(Unlink(self.client.root_inode, name, ROOT))
        await self.client.commit()

    async def check(self) -> None:
        """Read all files with a new client, from servers that have nothing cached."""
        for server in self.cluster.storing.values():
            server.metrics.packs.reader.cache.clear()
        async with self.cluster.client("reader") as reader:
            for name, data in self.files.items():
                assert await read_file(reader, name) == data, name

    async def change(self, name: str = "standard", **fields) -> StorageClass:
        [one] = [c for c in (await classes.listed(self.client)).classes if c.name == name]
        changed = replace(one, **fields)
        return (await classes.define(self.client, changed, ROOT, creates=False)).storage_class

    async def create(self, name: str, **fields) -> StorageClass:
        one = StorageClass(0, name, **{"after_s": 86_400, **fields})
        return (await classes.define(self.client, one, ROOT, creates=True)).storage_class

    def put_key(self, name: str, servers=None, seed: int = 1) -> None:
        for server in servers or self.cluster.chunkservers:
            disk = self.world.env(f"chunkserver-{server}").disk
            disk.make_directory(KEYS_DIR)
            key = random.Random(seed).randbytes(32).hex().encode()
            disk.write_file(f"{KEYS_DIR}/{name}.key", key + b"\n")

    def remove_key(self, name: str, servers=None) -> None:
        for server in servers or self.cluster.chunkservers:
            self.world.env(f"chunkserver-{server}").disk.unlink(f"{KEYS_DIR}/{name}.key")

    async def put_bucket(self, name: str) -> SimBucket:
        """Start an outside bucket, and give all chunkservers its settings."""
        outside = SimBucket()
        await self.world.start(sim_bucket.NODE, outside.run)
        fields = "endpoint", "bucket", "access_key", "secret_key", "prefix"
        settings = "".join(f'{one} = "{getattr(outside.settings, one)}"\n' for one in fields)
        for server in self.cluster.chunkservers:
            disk = self.world.env(f"chunkserver-{server}").disk
            disk.make_directory(BUCKETS_DIR)
            disk.write_file(f"{BUCKETS_DIR}/{name}.toml", settings.encode())
        return outside

    async def apply(self) -> None:
        """Pack everything, and wait until the old replicas are deleted."""
        await classes.freeze(self.client)
        await classes.apply(self.client, None)
        await self.cluster.until_clean()

    async def compact(self) -> None:
        await self.cluster.until_clean()
        await classes.compact(self.client, list(storage_classes.by_number(self.tables)))
        await self.cluster.until_clean()

    async def use(self, number: int = 0) -> ClassUse:
        uses = (await classes.listed(self.client, counts=True)).uses
        return next(use for use in uses if use.number == number)

    async def status(self) -> ClusterStatus:
        return await self.client.cluster_call(GetClusterStatus())

    async def health(self) -> Health:
        """Return the verdict of `dfs status`."""
        shared = self.client.shared
        return judge(await ask_all(shared.env, shared.config, 3.0, repair=True))

    def is_on_disks(self, part: bytes) -> bool:
        """Whether a chunkserver has these bytes, unencrypted."""
        for server in self.cluster.chunkservers:
            media = self.world.disk(f"chunkserver-{server}")
            for path in media.files("/"):
                pages = media.inode(path).content(0, 4 << 20)
                if part in b"".join(page for _, page in sorted(pages.items())):
                    return True
        return False

    def packs(self) -> list[Pack]:
        return [pack_rows.find(self.tables, number) for number, _ in pack_rows.after(self.tables)]

    def servers(self, pack: Pack) -> list[int]:
        """Return the servers of a pack, in the order of its pieces."""
        return [s for servers in pack_rows.servers_of(self.tables, pack.body) for s in servers]

    def on_disks(self, *, of_packs: bool) -> int:
        """Return the bytes of all replicas of packs, or of files' chunks."""
        reports = (r for server in self.cluster.storing.values() for r in server.store.reports())
        return sum(r.length_bytes for r in reports if is_of_pack(r.handle) == of_packs)

    def path(self, server: int, handle: int) -> str:
        files = self.world.disk(f"chunkserver-{server}").files("/")
        [path] = [p for p in files if p.endswith(f"{handle:016x}") and "/replicas/" in p]
        return path

    def damage(self, server: int, handle: int, offset: int) -> None:
        media = self.world.disk(f"chunkserver-{server}")
        media.flip_bit(self.path(server, handle), DATA_OFFSET + offset)

    async def until(self, holds: Callable[[], object], timeout_s: float = 120.0) -> None:
        clock = self.world.clock
        end = clock.monotonic() + timeout_s
        while not holds():
            assert clock.monotonic() < end, "it has not come to hold"
            await clock.sleep(0.25)


def simulate(
    directory: Path,
    servers: int,
    scenario: Callable[[Packs], Awaitable[None]],
    *,
    seed: int = 1,
    knobs: Knobs = CHUNKS,
    masters: int = 1,
    tiers: dict[int, str] | None = None,
    kind: type[SimCluster] = SimCluster,
) -> None:
    """Run a scenario. Afterwards all files must be as it has written them."""
    world = World(seed)

    async def main() -> None:
        cluster = kind(world, directory, masters=masters, chunkservers=servers, knobs=knobs)
        cluster.tiers = tiers or {}
        await cluster.start()
        await cluster.until_leader()
        async with cluster.client() as client:
            await cluster.until_registered(client, servers)
            scene = Packs(cluster, client, {})
            await cluster.leading().raft.propose(KeepLost(client.root_inode, 0))
            await scenario(scene)
            await scene.check()
            cluster.check_invariants()

    world.run(main)
