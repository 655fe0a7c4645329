"""Reads ranges of packed chunks as they are stored, for clients that decompress them.

Items are verified by their pack's index, and decrypted. Only the frames that a read needs are sent.
The client verifies the writer's checksums (C5), or for a small read the stored digests of these
frames (P15). A range with a hole is put together here instead. Whatever cannot be read at once from
this server's page cache takes the way of `PackReader`, which also finds and reports all errors.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from chunkserver.packs.reader import GAP_BYTES, Item, Key, PackReader, Parts, memory_bytes, runs
from chunkserver.packs.stored import StoredBodies
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import RangeData
from dfs.messages.chunks import ReadChunk
from dfs.messages.packs import Body
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.recipes import Recipe
from dfs.rules.chunk.segments import Frame, frames_of
from dfs.runtime import Buffer


class StoredRange(NamedTuple):
    """The result of one read, and its part of the answer's payload."""

    about: RangeData
    buffers: Sequence[Buffer]


class _Range:
    """What answers a read, and the segments that have it: whole blocks, unless digests do."""

    def __init__(self, recipe: Recipe, read: ReadChunk, takes_digests: bool) -> None:
        shape = self._shape = recipe.shape
        start, stop = read.offset, read.offset + read.length_bytes
        is_small = 0 < read.length_bytes < BLOCK_BYTES and stop <= shape.length_bytes
        self._has_digests = takes_digests and is_small and recipe.adds_up
        if not self._has_digests:
            start -= start % BLOCK_BYTES
            stop = min(stop + -stop % BLOCK_BYTES, shape.length_bytes)
        self._start, self._stop = start, stop
        self.keys: list[Key] = []  # none if the range is empty or has a hole
        if start < stop and shape.data_before(stop) - shape.data_before(start) == stop - start:
            self._parts, self._skipped_bytes = recipe.covering(start, stop)
            self.keys = [(part.pack, part.item) for part in self._parts]

    def stored(self, items: Mapping[Key, Item]) -> StoredRange:
        """Raises Failure CORRUPT."""
        sent: list[Frame] = []
        buffers = []
        offset = first_offset = self._start - self._skipped_bytes
        for part in self._parts:
            item = memoryview(items[part.pack, part.item].plain())
            frames = frames_of(item) or [Frame(0, len(item), part.length_bytes, part.fingerprint)]
            needed = []
            for frame in frames:
                if offset + frame.length_bytes <= self._start:
                    first_offset += frame.length_bytes
                elif offset < self._stop:
                    needed.append(frame)
                offset += frame.length_bytes
            if not needed:
                raise Failure(Code.CORRUPT, f"pack {part.pack:x}: an item does not fit its recipe")
            buffers.append(item[needed[0].start : needed[-1].stop])
            sent += needed
        return StoredRange(self._described(sent, first_offset), buffers)

    def _described(self, frames: Sequence[Frame], first_offset: int) -> RangeData:
        start, stop, has_digests = self._start, self._stop, self._has_digests
        return RangeData(
            offset=first_offset if has_digests else start,
            length_bytes=stop - start,
            checksums=b"" if has_digests else self._shape.checksums_of(start, stop),
            items=tuple(frame.stop - frame.start for frame in frames),
            skipped_bytes=start - first_offset,
            digests=tuple(frame.digest for frame in frames) if has_digests else (),
        )


class StoredReader(PackReader):
    """The reader for a server's clients. Its reads must name a recipe."""

    def __init__(self, parts: Parts, cache_bytes: int, bodies: StoredBodies) -> None:
        super().__init__(parts, cache_bytes)
        self._bodies = bodies

    def stored_at_once(self, read: ReadChunk, *, takes_digests: bool = False) -> StoredRange | None:
        """Return the range, unless that has to wait or fails."""
        assert read.recipe is not None
        with suppress(Failure):
            recipe = self.cached_recipe(read.recipe)
            if recipe is None and (items := self._items_at_once([read.recipe])):
                recipe = self._keep_recipe(read.recipe, items[read.recipe])
            if recipe is not None and recipe.handle == read.handle:
                wanted = _Range(recipe, read, takes_digests)
                if items := self._items_at_once(wanted.keys):
                    return wanted.stored(items)
        return None

    async def stored(
        self, reads: Sequence[ReadChunk], *, takes_digests: bool = False
    ) -> dict[ReadChunk, StoredRange | Failure]:
        """Return the result of each read."""
        items: dict[Key, Item] = {}
        if len(reads) > 1:
            try:
                items = await self._items_of_all(reads, takes_digests)
            except Failure as failure:
                if failure.retryable:  # each of them would wait as long again
                    return dict.fromkeys(reads, failure)
        results: dict[ReadChunk, StoredRange | Failure] = {}
        for read in reads:
            try:
                results[read] = await self._stored(read, items, takes_digests)
            except Failure as failure:
                results[read] = failure
        return results

    async def _stored(
        self, read: ReadChunk, items: dict[Key, Item], takes_digests: bool
    ) -> StoredRange:
        assert read.recipe is not None
        recipe = await self.recipe(read.handle, read.recipe)
        wanted = _Range(recipe, read, takes_digests)
        if wanted.keys:
            items |= await self.read_items(key for key in wanted.keys if key not in items)
            return wanted.stored(items)
        data = await self.read(recipe, read.offset, read.length_bytes)
        about = RangeData(read.offset, len(data), piece_checksums(data, read.offset))
        return StoredRange(about, [data] if data else [])

    async def _items_of_all(
        self, reads: Sequence[ReadChunk], takes_digests: bool
    ) -> dict[Key, Item]:
        """Fetch recipes and segments in few runs.

        A recipe follows its chunk's segments. So what lies between the recipes of files that were
        packed in a row is needed, too.
        """
        recipes = {
            read.recipe: recipe
            for read in reads
            if (recipe := self.cache.get(("recipe", read.recipe)))
        }
        unknown = [read.recipe for read in reads if read.recipe and read.recipe not in recipes]
        gap_bytes = GAP_BYTES + 2 * sum(read.length_bytes for read in reads) // len(reads)
        items = await self.read_items(unknown, gap_bytes)
        for key in unknown:
            recipes[key] = self._keep_recipe(key, items[key])
        ranges = (_Range(recipes[read.recipe], read, takes_digests) for read in reads)
        keys = [key for one in ranges for key in one.keys]
        return items | await self.read_items(key for key in keys if key not in items)

    def _keep_recipe(self, key: Key, item: Item) -> Recipe:
        recipe = Recipe.decode(item.decode())
        self.cache.put(("recipe", key), recipe, memory_bytes(recipe))
        return recipe

    def _items_at_once(self, keys: Iterable[Key]) -> dict[Key, Item] | None:
        by_pack: dict[int, set[int]] = {}
        for pack, number in keys:
            by_pack.setdefault(pack, set()).add(number)
        found = {}
        for pack, numbers in by_pack.items():
            opened = self.cached_pack(pack)
            if opened is None:
                return None
            body, index, cipher, _ = opened
            for first, stop in runs(index, sorted(map(index.position, numbers))):
                data = self._from_own_disk(body, index.offsets[first], index.offsets[stop])
                if data is None:
                    return None
                for at, item in enumerate(index.split(first, stop, data), first):
                    found[pack, index.numbers[at]] = Item(cipher, index.numbers[at], item)
        return found

    def _from_own_disk(self, body: Body, start: int, stop: int) -> memoryview | None:
        if body.bucket:
            return None
        piece, within = divmod(start, body.piece_bytes)
        if within + stop - start > body.piece_bytes:
            return None
        return self._bodies.read_unverified(body.handles[piece], within, stop - start)
