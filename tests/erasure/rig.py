"""A simulated cluster on which tests write files, erase some, and look at what is left."""

import io
import stat
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from dfs.client import Client, erasure, snapshots
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.erasure import ErasurePlan, ErasureReport, Outcome, Place, PlanErasure
from dfs.messages.operations import (
    Keep,
    MakeLink,
    RemoveDirectory,
    Rename,
    SetAttributes,
    Unlink,
)
from dfs.rules.namespace.records import Inode, decode_entry, decode_index, key, range_of
from dfs.rules.namespace.tables import (
    CONTENTS,
    DENTRIES,
    DIRINDEX,
    EXTENTS,
    INODES,
    SYMLINKS,
    XATTRS,
)
from master.backup.format import MAGIC, Reader
from master.state import snapshots as catalog
from master.state.snapshots.past import AsOf
from tests.mirror import sites
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.world.world import World
from tests.support.scenarios import content
from tests.support.small_clusters import SmallCluster

LARGE = 150_000  # bytes of a file that has a chunk
FILE_BYTES_MAX = 16 << 20
SLOW = Knobs(raft_pace=3.0)

Tree = dict[bytes, tuple[int, object]]  # by path: the inode, and its rows


def marked(marker: bytes, seed: int = 1, length_bytes: int = LARGE) -> bytes:
    """Return bytes that do not compress, so that packs have the marker as it is."""
    noise = content(seed, length_bytes)
    return noise[:1000] + marker + noise[1000:]


def tree_of(rows) -> Tree:
    """Return all that the root leads to. A directory must agree with its counts and its index."""
    found: Tree = {}

    def visit(path: bytes, number: int) -> None:
        inode = Inode.decode(number, rows.get(INODES, key(number)))
        assert inode.nlink, path
        entries = {at[8:]: decode_entry(v) for at, v in rows.scan(DENTRIES, *range_of(number))}
        listed = [decode_index(value) for _, value in rows.scan(DIRINDEX, *range_of(number))]
        assert sorted(listed) == sorted((one, name) for name, (one, _) in entries.items()), path
        for name, (child, _) in entries.items():
            visit(path + b"/" + name, child)
        if stat.S_ISDIR(inode.mode):
            below = (found[path + b"/" + name][1][0] for name in entries)
            directories = sum(stat.S_ISDIR(Inode.mode_of(row)) for row in below)
            assert (inode.entries, inode.nlink) == (len(entries), 2 + directories), path
            inode.entries = inode.nlink = 0
        inode.atime_ns = 0
        others = (XATTRS, SYMLINKS, EXTENTS, CONTENTS)
        found[path] = (
            number,
            (inode.encode(), [list(rows.scan(t, *range_of(number))) for t in others]),
        )

    visit(b"", ROOT_INODE)
    return found


def files_of(world: World, node: str) -> Iterator[tuple[str, bytes]]:
    """Yield each file of a node with its bytes. Those of stores and dumps are their rows."""
    media = world.disk(node)
    for path in media.files("/"):
        inode = media.inode(path)
        data = b"".join(page for _, page in sorted(inode.content(0, FILE_BYTES_MAX).items()))
        if inode.store is not None:
            data += inode.store.to_bytes()
        if path.endswith((".dump", ".changes")):
            stored = world.env(node).disk.read_file(path)
            reader = Reader(io.BytesIO(stored[stored.index(MAGIC) :]).read, path)
            data = b"".join(at + value for _, pairs in reader.batches() for at, value in pairs)
        yield f"{node}:{path}", data


class Site:
    """One cluster, and a client of it."""

    def __init__(self, cluster: SimCluster, client: Client, prefix: str = "") -> None:
        self.cluster, self.client, self._prefix = cluster, client, prefix
        self.world, self.clock = cluster.world, cluster.world.clock

    @property
    def tables(self):
        return self.cluster.leading().tables

    async def until(self, holds: Callable[[], object], timeout_s: float = 120) -> None:
        deadline = self.clock.monotonic() + timeout_s
        while not holds():
            assert self.clock.monotonic() < deadline, "that does not happen"
            await self.clock.sleep(0.05)

    # -- files

    async def inode(self, path: bytes) -> int:
        return await sites.inode_at(self.client, path)

    async def place(self, path: bytes) -> tuple[int, bytes]:
        folder, _, name = path.rpartition(b"/")
        return await self.inode(folder), name

    async def mkdir(self, *paths: bytes) -> None:
        for path in paths:
            await sites.make_directory(self.client, path)

    async def write(self, path: bytes, data: bytes = b"data", offset: int = 0) -> int:
        return await sites.write(self.client, path, data, offset)

    async def read(self, path: bytes) -> bytes:
        return await sites.read(self.client, path)

    async def move(self, old: bytes, new: bytes, keep: Keep = Keep.BY_AGE) -> None:
        places = *await self.place(old), *await self.place(new)
        await self.client.perform(Rename(*places, 0, ROOT, keep=keep))

    async def link(self, old: bytes, new: bytes) -> None:
        await self.client.perform(MakeLink(await self.inode(old), *await self.place(new), ROOT))

    async def remove(self, path: bytes, *, to_trash: bool = False) -> None:
        """Without `to_trash` a young name leaves no record."""
        found = await self.client.attributes(await self.inode(path))
        operation = RemoveDirectory if stat.S_ISDIR(found.mode) else Unlink
        keep = Keep.ALONE if to_trash else Keep.BY_AGE
        await self.client.perform(operation(*await self.place(path), ROOT, keep=keep))

    async def change(self, path: bytes, **fields: int) -> None:
        await self.client.set_attributes(SetAttributes(await self.inode(path), ROOT, **fields))

    async def clone(self, old: bytes, new: bytes) -> int:
        size_bytes = (await self.client.attributes(await self.inode(old))).size_bytes
        source = await self.client.open_file(await self.inode(old), ROOT, write=False)
        copy = await self.client.open_file(await self.write(new, b""), ROOT, write=True)
        assert await copy.clone(source, 0, 0, size_bytes) == size_bytes
        await source.close()
        await copy.close()
        return copy.inode

    async def snapshot(self, name: bytes) -> None:
        await snapshots.create(self.client, name)

    async def drop_snapshot(self, name: bytes) -> None:
        await snapshots.remove(
            self.client, snapshots.named(await snapshots.listed(self.client), name)
        )

    # -- erasing

    async def plan(self, *paths: bytes, id: str = "", **more) -> ErasurePlan:
        return await erasure.plan(self.client, PlanErasure(paths, id, **more))

    async def begin(self, *paths: bytes, id: str = "case", now: bool = True, **more) -> None:
        asked = PlanErasure(paths, id, **more)
        await erasure.begin(
            self.client, asked, await erasure.plan(self.client, asked), is_urgent=now
        )

    async def report(self, id: str = "case") -> ErasureReport:
        return await erasure.report(self.client, id, with_files=True)

    async def outcomes(self, id: str = "case") -> dict[Place, Outcome]:
        return {one.place: one.outcome for one in (await erasure.report(self.client, id)).places}

    async def pending(self, id: str = "case") -> dict[Place, str]:
        places = (await erasure.report(self.client, id)).places
        return {one.place: one.text for one in places if one.outcome == Outcome.PENDING}

    async def finish(self, id: str = "case", but=(), timeout_s: float = 200) -> ErasureReport:
        """Wait until nothing is pending, except in the places `but`."""
        deadline = self.clock.monotonic() + timeout_s
        while (pending := await self.pending(id)).keys() - set(but):
            assert self.clock.monotonic() < deadline, pending
            await self.clock.sleep(0.5)
        return await self.report(id)

    async def erase(self, *paths: bytes, id: str = "case", **more) -> ErasureReport:
        await self.begin(*paths, id=id, **more)
        return await self.finish(id)

    # -- what is left

    async def trees(self) -> dict[bytes, Tree]:
        """Return the tree of each snapshot by its name, and that of the present under b""."""
        await self.client.commit()
        await self.cluster.until_leader()
        shown = [one for one in catalog.up_to(self.tables) if one.shown]
        found = {one.name: tree_of(AsOf(self.tables, one.number)) for one in shown}
        return found | {b"": tree_of(self.tables)}

    async def paths(self, snapshot: bytes = b"") -> set[bytes]:
        return {path for path in (await self.trees())[snapshot] if path}

    def files(self, *others: str) -> dict[str, bytes]:
        nodes = [f"{self._prefix}master-{n}" for n in self.cluster.masters]
        nodes += (f"{self._prefix}chunkserver-{n}" for n in self.cluster.chunkservers)
        return dict(file for node in (*nodes, *others) for file in files_of(self.world, node))

    def found(self, marker: bytes, *others: str) -> list[str]:
        """Return the servers' files that have these bytes, and those of other nodes."""
        return [path for path, data in self.files(*others).items() if marker in data]

    async def must_be_sound(self) -> None:
        await self.cluster.until_agreed()
        self.cluster.check_invariants()
        checked = await self.cluster.fsck(self.client)
        assert (checked.findings, checked.progress.problem) == ([], ""), checked.findings


Scene = Callable[[Site], Awaitable[None]]


def play(
    directory: Path,
    scene: Scene,
    *,
    seed: int = 1,
    masters: int = 1,
    chunkservers: int = 3,
    knobs: Knobs = SLOW,
) -> World:
    """Run a scene on a new cluster, which must be sound afterwards."""
    world = World(seed)

    async def main() -> None:
        cluster = SmallCluster(
            world, directory, masters=masters, chunkservers=chunkservers, knobs=knobs
        )
        await cluster.start()
        await cluster.until_leader()
        async with cluster.client(hard=True) as client:
            await cluster.until_registered(client, len(cluster.chunkservers))
            site = Site(cluster, client)
            await scene(site)
            await site.trees()
            await site.must_be_sound()

    world.run(main)
    return world
