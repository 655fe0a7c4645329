"""Reads packed chunks: finds their packs, fetches and decodes the items, and verifies the result.

An item never changes, so items and recipes are cached without limit in time. A pack's place does
change. It is asked for again after a while, and after any failure.

Every block is compared with its writer's checksum after decompression (C5). An item or a pack that
is gone is STALE_VERSION, so the client asks the leader again. Nothing is ever read as zeros but a
hole of the recipe.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from hashlib import sha256
from typing import Any, NamedTuple

from chunkserver.packs.access import BodyAccess
from chunkserver.packs.cache import Cache
from chunkserver.packs.storage import PackStorage
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.packs import Body, LocatePacks, Place
from dfs.net.rpc.codec import Message
from dfs.rules.chunk.bodies import Index
from dfs.rules.chunk.checksums import verify
from dfs.rules.chunk.recipes import Part, Recipe
from dfs.rules.chunk.segments import Cipher, decompress
from dfs.runtime import Buffer, Env

PLACE_S = 30.0  # for so long a place is used without asking again
GAP_BYTES = 32 << 10  # between two items, up to which they are fetched together
RUN_BYTES = 2 << 20  # fetched at once, and one item more
INLINE_BYTES = 256 << 10  # less is decompressed in the event loop
PART_BYTES = 256  # of memory, for each segment of a recipe

Ask = Callable[[Message], Awaitable[Any]]  # a request to the leader
Key = tuple[int, int]  # pack and item


class Parts(NamedTuple):
    """What all readers and jobs of one server use."""

    env: Env
    ask: Ask
    access: BodyAccess
    storage: PackStorage


class Item(NamedTuple):
    """An item as it is stored."""

    cipher: Cipher
    number: int
    data: Buffer

    def plain(self) -> Buffer:
        """Return it decrypted, and still compressed."""
        return self.cipher.decrypt(self.number, self.data)

    def decode(self) -> Buffer:
        return decompress(self.plain())


class OpenPack(NamedTuple):
    """All that finds and decrypts a pack's items, until a monotonic time."""

    body: Body
    items: Index
    cipher: Cipher
    valid_until: float


class PackReader:
    """A reader with a cache of its own.

    It reads `ahead_bytes` beyond the items that it needs. `new` are packs that the leader does not
    know yet.
    """

    def __init__(
        self, parts: Parts, cache_bytes: int, ahead_bytes: int = 0, new: Iterable[Place] = ()
    ) -> None:
        self._env, self._ask, self._access, self._storage = parts
        self.cache, self._ahead_bytes = Cache(cache_bytes), ahead_bytes
        self._new = {place.body.pack: place for place in new}
        self.on_located: Callable[[int], None] = lambda _pack: None  # it may have a new body

    def cached_recipe(self, at: Key) -> Recipe | None:
        return self.cache.get(("recipe", at))

    def cached_pack(self, pack: int) -> OpenPack | None:
        place, valid_until = self.cache.get(("place", pack)) or (None, 0.0)
        if place is None or valid_until <= self._env.clock.monotonic():
            return None
        opened: tuple[Index, Cipher] | None = self.cache.get(("index", place.body.number))
        return None if opened is None else OpenPack(place.body, *opened, valid_until)

    async def recipe(self, handle: int, at: Key) -> Recipe:
        """Return the recipe of a chunk."""

        async def load() -> tuple[Recipe, int]:
            found = Recipe.decode((await self.read_items([at]))[at].decode())
            return found, memory_bytes(found)

        recipe = await self.cache.load(("recipe", at), load)
        if recipe.handle != handle:
            text = f"item {at[1]} of pack {at[0]:x} is not the recipe of chunk {handle:x}"
            raise Failure(Code.STALE_VERSION, text)
        return recipe

    async def read(
        self, recipe: Recipe, offset: int, length_bytes: int, *, _checks_parts: bool = False
    ) -> memoryview:
        """Return a range of the chunk; less where it ends.

        `_checks_parts`: also compare each segment with its length and fingerprint (P15).
        """
        end = min(offset + length_bytes, recipe.shape.length_bytes)
        if end <= offset:
            return memoryview(b"")
        start = offset - offset % BLOCK_BYTES
        stop = min(end + -end % BLOCK_BYTES, recipe.shape.length_bytes)
        parts, skipped = recipe.covering(start, stop)
        keys = [(part.pack, part.item) for part in parts]
        segments = {key: found for key in keys if (found := self.cache.get(("segment", key)))}
        items = await self.read_items(key for key in keys if key not in segments)

        def work() -> memoryview:
            blocks = _assemble(recipe, start, stop, parts, skipped, segments, items)
            if _checks_parts:
                _check_parts(recipe.handle, parts, segments)
            return blocks

        is_long = stop - start > INLINE_BYTES
        data = await self._env.run_blocking(work, "packs") if is_long else work()
        for key in keys[:1] + keys[-1:]:  # the next read is likely to need one of these
            self.cache.put(("segment", key), bytes(segments[key]), len(segments[key]))
        return data[offset - start : end - start]

    async def read_items(self, keys: Iterable[Key], gap_bytes: int = GAP_BYTES) -> dict[Key, Item]:
        """Return these items, and those between them that were fetched along."""
        found, missing = dict[Key, Item](), dict[int, dict[int, None]]()
        for key in keys:
            if item := self.cache.get(("item", key)):
                found[key] = item
            else:
                missing.setdefault(key[0], {})[key[1]] = None
        for pack, numbers in missing.items():
            place = await self._place(pack)
            try:
                found |= await self._fetch(place, sorted(numbers), gap_bytes)
            except Failure:
                newer = await self._place(pack, again=True)
                if newer == place:
                    raise
                found |= await self._fetch(newer, sorted(numbers), gap_bytes)
        return found

    async def _place(self, pack: int, *, again: bool = False) -> Place:
        if pack in self._new:
            return self._new[pack]
        known: tuple[Place, float] | None = self.cache.get(("place", pack))
        now = self._env.clock.monotonic()
        if known is not None and not again and now < known[1]:
            return known[0]
        try:
            places: Sequence[Place] = (await self._ask(LocatePacks((pack,)))).places
        except Failure as failure:
            if known is None or again:  # the pack may have moved, so it does not count as lost
                text = f"the place of pack {pack:x} is not known: {failure.message}"
                raise Failure(Code.UNAVAILABLE, text) from None
            places = (known[0],)
        self.on_located(pack)
        if not places:
            raise Failure(Code.STALE_VERSION, f"pack {pack:x} does not exist any more")
        self.cache.put(("place", pack), (places[0], now + PLACE_S), 512 * len(places[0].replicas))
        return places[0]

    async def _fetch(self, place: Place, numbers: Sequence[int], gap_bytes: int) -> dict[Key, Item]:
        async def load() -> tuple[tuple[Index, Cipher], int]:
            index = await self._access.index(place)
            cipher = Cipher(self._storage.key(index.key_digest), index.salt)
            return (index, cipher), 16 * len(index.numbers)

        index, cipher = await self.cache.load(("index", place.body.number), load)
        found, pack = {}, place.body.pack
        for first, stop in runs(index, [index.position(number) for number in numbers], gap_bytes):
            for at, data in enumerate(await self._run(place, index, first, stop), first):
                key, item = (pack, index.numbers[at]), Item(cipher, index.numbers[at], data)
                found[key] = item
                if self._ahead_bytes:
                    self.cache.put(("item", key), item._replace(data=bytes(data)), len(data))
        self._storage.key(index.key_digest)  # if it has gone meanwhile, nothing may be cached
        return found

    async def _run(self, place: Place, index: Index, first: int, stop: int) -> list[memoryview]:
        """Return the items at these places, and perhaps some more."""
        offsets, more = index.offsets, stop
        while more < len(index.numbers) and offsets[more + 1] - offsets[first] <= self._ahead_bytes:
            more += 1
        try:
            return await read_run(self._access, place, index, first, more)
        except Failure:
            if more == stop:
                raise
            return await read_run(self._access, place, index, first, stop)


def memory_bytes(recipe: Recipe) -> int:
    return PART_BYTES * len(recipe.parts) + len(recipe.shape.checksums)


def runs(
    index: Index, positions: Sequence[int], gap_bytes: int = GAP_BYTES
) -> Iterator[tuple[int, int]]:
    """Yield ranges of places in the index that cover these, each to be fetched at once."""
    if not positions:
        return
    offsets, first, stop = index.offsets, positions[0], positions[0] + 1
    for at in positions[1:]:
        if offsets[at] - offsets[stop] > gap_bytes or offsets[at] - offsets[first] > RUN_BYTES:
            yield first, stop
            first = at
        stop = at + 1
    yield first, stop


async def read_run(
    access: BodyAccess, place: Place, index: Index, first: int, stop: int
) -> list[memoryview]:
    """Return the verified items at the places [first, stop) of the index."""
    split = partial(index.split, first, stop)
    return await access.read(place, index.offsets[first], index.offsets[stop], split)


def _assemble(
    recipe: Recipe,
    start: int,
    stop: int,
    parts: Sequence[Part],
    skipped: int,
    segments: dict[Key, Buffer],
    items: Mapping[Key, Item],
) -> memoryview:
    """Return whole blocks, verified. Adds the segments that it decodes."""
    shape = recipe.shape
    for part in parts:
        if (key := (part.pack, part.item)) not in segments:
            segments[key] = items[key].decode()
    length = shape.data_before(stop) - shape.data_before(start)
    data = memoryview(b"".join(segments[p.pack, p.item] for p in parts))[skipped:][:length]
    if len(data) != length:
        raise Failure(Code.CORRUPT, f"packed chunk {recipe.handle:x}: its segments are too short")
    if length < stop - start:
        spread, blocks = bytearray(stop - start), -(-stop // BLOCK_BYTES)
        for begin, end in shape.ranges((1 << blocks) - (1 << start // BLOCK_BYTES)):
            spread[begin - start : end - start], data = data[: end - begin], data[end - begin :]
        data = memoryview(spread)
    verify(data, start, shape.checksums_of(start, stop), f"packed chunk {recipe.handle:x}")
    return data


def _check_parts(handle: int, parts: Sequence[Part], segments: Mapping[Key, Buffer]) -> None:
    for part in parts:
        data = segments[part.pack, part.item]
        if len(data) != part.length_bytes or sha256(data).digest() != part.fingerprint:
            raise Failure(
                Code.CORRUPT, f"packed chunk {handle:x}: a segment differs from its recipe"
            )
