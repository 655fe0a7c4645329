"""What the simulated disks hold and for whom, found without the leader's count.

It goes through the pages of every file on the disks. The test's model says which files are live and
which are in the trash. What a file needs is what a client is told to read for it.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from chunkserver.disk.format import DATA_OFFSET
from dfs.admin import disk_usage
from dfs.client import Client, snapshots
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.messages.disk_usage import DiskUsage
from dfs.messages.metadata import ChunkLocation
from dfs.messages.packs import Body
from dfs.rules.chunk.bodies import LABEL_BYTES, Index, read_label
from dfs.rules.chunk.handles import is_of_pack
from tests.simulation.cluster import SimCluster
from tests.simulation.world.inode import PAGE_BYTES, Inode


async def counted(client: Client) -> DiskUsage:
    """Return a new count of the leader."""
    await client.commit()
    found = (await disk_usage.fresh(client, 1 << 62, lambda _: None)).disks
    assert found is not None
    return found


def parts_of(usage: DiskUsage) -> dict[str, int]:
    return disk_usage.as_json(usage, 0)["parts"]


def kinds_of(usage: DiskUsage) -> dict[str, int]:
    return {one.kind: one.disk_bytes for one in usage.amounts}


@dataclass
class Look:
    """One look. `needs` has the first part for each block of a chunk, or item of a pack."""

    cluster: SimCluster
    client: Client
    needs: defaultdict[int, dict[int, str]] = field(default_factory=lambda: defaultdict(dict))
    replicas: set[tuple[int, int]] = field(default_factory=set)  # server and handle
    bodies: dict[int, dict[int, bytes]] = field(default_factory=dict)  # by number and piece

    async def parts(self, *, trash: Iterable[int] = (), unlinked: Iterable[int] = ()) -> Counter:
        """Return the bytes of each part. The arguments are inodes."""
        await self.client.commit()
        roots = [one.root for one in (await snapshots.listed(self.client)).snapshots]
        inodes = {
            "live": await self._files_in(self.client.root_inode),
            "trash": trash,
            "waiting": unlinked,
            "snapshots": [inode for root in roots for inode in await self._files_in(root)],
        }
        for part, some in inodes.items():
            for inode in some:
                for chunk in (await self.client.chunk_map(inode, 0, 4)).chunks:
                    await self._note_extent(part, chunk)
        files = list(self.files())
        for _, path, file in files:
            self._note_piece(path, file)
        return sum((self._parts_of(*file) for file in files), Counter())

    async def _files_in(self, directory: int) -> list[int]:
        page = await self.client.read_directory(directory, 0, 1000)
        names = [one.name for one in page.entries if one.name not in (b".", b"..")]
        return [(await self.client.lookup(directory, name)).inode for name in names]

    async def _note_extent(self, part: str, chunk: ChunkLocation) -> None:
        cut = chunk.cut_bytes
        blocks = [b for b in range(BLOCKS_PER_CHUNK) if cut is None or b * BLOCK_BYTES < cut]
        await self._note_blocks(part, chunk, blocks)
        for borrowed in chunk.bases:
            bits = int.from_bytes(borrowed.blocks, "big")
            await self._note_blocks(part, borrowed.base, [b for b in blocks if bits >> b & 1])

    async def _note_blocks(self, part: str, chunk: ChunkLocation, blocks: list[int]) -> None:
        if chunk.recipe is None:
            self.replicas |= {(one.server, chunk.handle) for one in chunk.replicas}
            wanted = [(chunk.handle, block) for block in blocks]
        else:
            reader = next(iter(self.cluster.storing.values())).metrics.packs.reader
            recipe = await reader.recipe(chunk.handle, chunk.recipe)
            wanted = [chunk.recipe] if blocks else []
            for start in (b * BLOCK_BYTES for b in blocks):
                stop = min(start + BLOCK_BYTES, recipe.shape.length_bytes)
                if start < stop:
                    wanted += [(one.pack, one.item) for one in recipe.covering(start, stop)[0]]
            for pack in (chunk.recipe[0], *recipe.uses()):
                self.needs.setdefault(pack, {})
        for number, index in wanted:
            self.needs[number].setdefault(index, part)

    def files(self) -> Iterable[tuple[int, str, Inode]]:
        for server in self.cluster.chunkservers:
            media = self.cluster.world.disk(f"chunkserver-{server}")
            for path in media.files("/disk-"):
                yield server, path, media.inode(path)

    def _note_piece(self, path: str, file: Inode) -> None:
        if label := _label_of(path, file):
            body, piece = label
            self.bodies.setdefault(body.number, {})[piece] = _data_of(file)[:-LABEL_BYTES]

    def _parts_of(self, server: int, path: str, file: Inode) -> Counter:
        if "/replicas/" not in path:
            return Counter(overhead=file.used_bytes)
        handle, label = int(path[-16:], 16), _label_of(path, file)
        if label and label[0].pack in self.needs:
            found = self._parts_of_piece(label[0])
        elif (server, handle) in self.replicas:
            found = self._parts_of_replica(handle, file)
        else:
            return Counter(waiting=file.used_bytes)
        head_pages = [page for page in file.pages() if page * PAGE_BYTES < DATA_OFFSET]
        has_last_page = (file.size - 1) // PAGE_BYTES in file.pages() and file.size > DATA_OFFSET
        rounding_bytes = -file.size % PAGE_BYTES if has_last_page else 0
        found["overhead"] += len(head_pages) * PAGE_BYTES + rounding_bytes
        return found

    def _parts_of_replica(self, handle: int, file: Inode) -> Counter:
        found = Counter()
        for at in (page * PAGE_BYTES for page in file.pages()):
            if at >= DATA_OFFSET:
                part = self.needs[handle].get((at - DATA_OFFSET) // BLOCK_BYTES, "dead")
                found[part] += min(PAGE_BYTES, file.size - at)
        return found

    def _parts_of_piece(self, body: Body) -> Counter:
        pieces = self.bodies[body.number]
        index = Index(body.pack, b"".join(pieces[n] for n in range(body.k))[: body.length_bytes])
        found = Counter(overhead=LABEL_BYTES)
        for at, item in enumerate(index.numbers):
            share = (index.offsets[at + 1] - index.offsets[at]) / index.offsets[-1]
            found[self.needs[body.pack].get(item, "dead")] += share * body.piece_bytes
        return found


def _data_of(file: Inode) -> bytes:
    return file.read_all()[DATA_OFFSET:]


def _label_of(path: str, file: Inode) -> tuple[Body, int] | None:
    is_pack = "/replicas/" in path and is_of_pack(int(path[-16:], 16))
    return read_label(_data_of(file)[-LABEL_BYTES:]) if is_pack else None


async def checked(
    cluster: SimCluster, client: Client, *, trash: Iterable[int] = (), unlinked: Iterable[int] = ()
) -> DiskUsage:
    """Return the leader's count, after comparing each part with a look at the disks."""
    look = Look(cluster, client)
    usage = await counted(client)
    expected = await look.parts(trash=trash, unlinked=unlinked)
    assert (usage.uncounted, usage.estimated) == ((), 0)
    assert sum(parts_of(usage).values()) == sum(file.used_bytes for *_, file in look.files())
    rounding_bytes = 3 * sum(
        is_of_pack(h) for n in cluster.chunkservers for h in cluster.replicas(n)
    )
    for part, size_bytes in parts_of(usage).items():
        assert abs(size_bytes - expected[part]) <= rounding_bytes, (parts_of(usage), expected)
    return usage
