"""Decides which files, packs and recipes lanes can read, and revokes them.

Invariants:
- A published file is open, not encrypted, serves its version, has no known damage, and nobody has
  its turn. The store calls `ChunkQueues.on_work` before any of that changes, and before it writes.
- A pack is published no longer than the reader relies on its place and its key.
- Each kind has a limit. Beyond it, the oldest source is revoked.

Packs name their files by handle, and recipes their packs by number. So each is revoked by itself.
"""

from collections import OrderedDict
from contextlib import suppress
from typing import NamedTuple

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from chunkserver.lanes.engine import Engine, Kind, OpenFile
from chunkserver.packs.reader import Key, PackReader
from chunkserver.writes.chain import check_version
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ReadChunk
from dfs.messages.cluster import DiskState

# Of memory: for any source, for an item of a pack, and for a segment of a recipe.
SOURCE_BYTES, ITEM_BYTES, PART_BYTES = 512, 14, 64


class _Source(NamedTuple):
    cost: int
    recipe: Key | None


class _Published:
    """The sources of one kind, oldest first. Their costs add up to no more than the limit."""

    def __init__(self, engine: Engine, kind: Kind, limit: int) -> None:
        self._engine = engine
        self._kind = kind
        self._left = limit
        self.sources: OrderedDict[int, _Source] = OrderedDict()

    def add(self, number: int, cost: int, recipe: Key | None = None) -> None:
        self.sources[number] = _Source(cost, recipe)
        self._left -= cost
        while self._left < 0:
            self.revoke(next(iter(self.sources)))

    def revoke(self, number: int) -> None:
        if number in self.sources:
            self._left += self.sources.pop(number).cost
            self._engine.revoke(self._kind, number)

    def revoke_all(self) -> None:
        for number in list(self.sources):
            self.revoke(number)


class Sources:
    """The sources of one server. `most_bytes` applies to packs and to recipes, each."""

    def __init__(
        self,
        engine: Engine,
        store: Store,
        reader: PackReader,
        *,
        most_files: int,
        most_bytes: int,
    ) -> None:
        self._engine = engine
        self._store = store
        self._reader = reader
        self._files = _Published(engine, Kind.FILE, most_files)
        self._packs = _Published(engine, Kind.PACK, most_bytes)
        self._recipes = _Published(engine, Kind.RECIPE, most_bytes)
        store.turns.on_work = self._files.revoke
        reader.on_located = self._packs.revoke
        reader.cache.on_cleared = self._revoke_packed

    def publish(self, read: ReadChunk) -> None:
        """Publish what Python has needed for a read in this step of the event loop."""
        if read.recipe is None:
            self._publish_file(read.handle)
        else:
            self._publish_packed(read, read.recipe)

    def revoke_on_sick_disks(self) -> None:
        """Even a read from the page cache may start read-ahead, and wait for a disk that hangs."""
        if all(map(_is_well, self._store.directories)):
            return
        for handle in list(self._files.sources):
            if not _is_well(self._store.find(handle).directory):
                self._files.revoke(handle)

    def _revoke_packed(self) -> None:
        self._packs.revoke_all()
        self._recipes.revoke_all()

    def _publish_file(self, handle: int) -> None:
        store = self._store
        if handle in self._files.sources or not store.has(handle) or store.turns.busy(handle):
            return
        entry = store.find(handle)
        if entry.replica is None or entry.damaged or not _is_well(entry.directory):
            return
        if entry.replica.key_digest:
            return
        blocks = entry.replica.blocks
        file = OpenFile(handle, entry.version, blocks.file, blocks.length_bytes, blocks.raw_table())
        with suppress(Failure, OSError):  # Python goes on answering
            check_version(entry, entry.version)  # a piece is read without this check
            self._engine.publish_file(file)
            self._files.add(handle, cost=1)

    def _publish_packed(self, read: ReadChunk, at: Key) -> None:
        recipe = self._reader.cached_recipe(at)
        if recipe is None or not recipe.adds_up:
            return
        published = self._recipes.sources.get(recipe.handle)
        if published is None or published.recipe != at:  # a chunk may be packed anew
            self._recipes.revoke(recipe.handle)
            self._engine.publish_recipe(at, recipe)
            array_bytes = PART_BYTES * len(recipe.parts) + len(recipe.shape.checksums)
            self._recipes.add(recipe.handle, cost=SOURCE_BYTES + array_bytes, recipe=at)
        start = read.offset - read.offset % BLOCK_BYTES
        stop = min(read.offset + read.length_bytes + BLOCK_BYTES, recipe.shape.length_bytes)
        parts, _ = recipe.covering(start, stop)
        for number in dict.fromkeys(part.pack for part in parts):
            self._publish_pack(number)

    def _publish_pack(self, number: int) -> None:
        pack = self._reader.cached_pack(number)
        if pack is None:
            return
        if number not in self._packs.sources:
            self._engine.publish_pack(pack)
            self._packs.add(number, cost=SOURCE_BYTES + ITEM_BYTES * len(pack.items.numbers))
        for handle in pack.body.handles[: pack.body.k]:
            self._publish_file(handle)


def _is_well(disk: DataDir) -> bool:
    return disk.state is DiskState.WORKS and not disk.health.is_stuck
