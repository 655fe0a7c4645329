"""The job that packs chunks: it cuts them into segments, and stores those that are new.

It works on a group of chunks at a time: one large chunk, or many small ones. The leader names
similar chunks, whose recipes say which segments exist. New segments go into the present body, in
the order of the files, and so does each recipe. A full body is written at once, in its final code.
What a chunk takes over from a packed base is not read (`reuse`).

So a job holds one group and one body in memory, however much it packs. A chunk that cannot be read
is left out. If a body cannot be written, the job fails.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from chunkserver.packs import reuse
from chunkserver.packs.reader import Key, PackReader, Parts
from chunkserver.packs.sources import Sources
from dfs.errors import Failure
from dfs.messages.metadata import ChunkLocation
from dfs.messages.packs import (
    OLDER_PACKS_MAX,
    PACKS_PER_JOB,
    FindSimilar,
    LeftOut,
    NewBody,
    PackChunks,
    Packed,
    PackedChunk,
    PlaceBody,
    SimilarChunks,
    Trailer,
)
from dfs.net.rpc.codec import encode
from dfs.rules.chunk import item_sets, segments
from dfs.rules.chunk.bodies import BODY_MAX_BYTES, NO_KEY, BodyBuilder
from dfs.rules.chunk.framing import Framer
from dfs.rules.chunk.recipes import Part, Recipe, Shape
from dfs.rules.chunk.segments import Cipher, Segment

JOB_BYTES = 1 << 30  # further chunks wait for the next job
GROUP_BYTES, GROUP_CHUNKS = 16 << 20, 128
COMPRESSED_AT_ONCE = 64  # segments
TRAILER_BYTES = 512  # without its chunks


class _Cut(NamedTuple):
    """A chunk that has been read and cut."""

    location: ChunkLocation
    shape: Shape
    taken: reuse.Placed
    segments: dict[int, Segment]  # all others, by their offset in the data
    probes: tuple[bytes, ...]


class _Read(NamedTuple):
    """A chunk before it is cut. `gaps` have what is not `taken`, each with its offset."""

    location: ChunkLocation
    shape: Shape
    taken: reuse.Placed
    gaps: list[tuple[int, memoryview]]


async def write_body(parts: Parts, job: int, builder: BodyBuilder, trailer: Trailer) -> NewBody:
    """Finish a body, and store it where the leader says."""
    data = builder.finish(trailer)
    place = await parts.ask(PlaceBody(job, builder.pack, len(data)))
    return NewBody(await parts.access.write(place, data), item_sets.encode(builder.items))


class PackJob:
    """One order to pack."""

    def __init__(
        self, parts: Parts, order: PackChunks, sources: Sources, reader: PackReader
    ) -> None:
        self._parts, self._env, self._order = parts, parts.env, order
        self._sources, self._reader = sources, reader
        self._key = parts.storage.key(order.key_digest)
        self._compress = Framer().compress
        self._stored: dict[bytes, Key] = {}  # the segments of this job, by fingerprint
        self._bodies: list[NewBody] = []
        self._chunks: list[PackedChunk] = []
        self._left_out: list[LeftOut] = []
        self._reusable = dict(order.reusable)
        self._unread: dict[int, int] = {}  # bytes, by chunk
        self._begin_body()

    async def run(self) -> Packed:
        chunks, read_bytes = self._order.chunks, 0
        for at in range(0, len(chunks), GROUP_CHUNKS):
            some = chunks[at : at + GROUP_CHUNKS]
            for group in self._groups(some, await self._sources.shapes(some)):
                if read_bytes < JOB_BYTES and len(self._bodies) < PACKS_PER_JOB // 2:
                    await self._pack(group)
                    for chunk, shape in group:
                        read_bytes += shape.data_bytes - self._unread.get(chunk.handle, 0)
        if self._builder.items:
            await self._end_body()
        return Packed(
            bodies=tuple(self._bodies),
            chunks=tuple(self._chunks),
            left_out=tuple(self._left_out),
            unread=tuple(self._unread.items()),
        )

    def _groups(
        self, chunks: Sequence[ChunkLocation], shapes: Sequence[Shape | Failure]
    ) -> Iterator[list[tuple[ChunkLocation, Shape]]]:
        group, size = list[tuple[ChunkLocation, Shape]](), 0
        for chunk, shape in zip(chunks, shapes, strict=True):
            if isinstance(shape, Failure):
                self._leave_out(chunk, shape)
                continue
            if group and size + shape.data_bytes > min(GROUP_BYTES, self._order.pack_bytes):
                yield group
                group, size = [], 0
            group.append((chunk, shape))
            size += shape.data_bytes
        if group:
            yield group

    def _leave_out(self, chunk: ChunkLocation, why: Failure) -> None:
        self._left_out.append(LeftOut(chunk.handle, why.code, why.message))

    async def _pack(self, group: Sequence[tuple[ChunkLocation, Shape]]) -> None:
        read = []
        for chunk, shape in group:
            try:
                read.append(await self._read(chunk, shape))
            except Failure as failure:
                self._leave_out(chunk, failure)
        cuts = await self._env.run_blocking(lambda: [self._cut(one) for one in read], "packs")
        question = FindSimilar(self._order.job, tuple((c.location.handle, c.probes) for c in cuts))
        similar: SimilarChunks = await self._parts.ask(question)
        for cut, recipes in zip(cuts, similar.recipes, strict=True):
            if recipes is not None:
                await self._store(cut, await self._older(cut, recipes, frozenset(similar.usable)))

    async def _read(self, chunk: ChunkLocation, shape: Shape) -> _Read:
        taken: reuse.Placed = {}
        if usable := self._reusable.get(chunk.handle):
            taken = reuse.in_best_packs(await reuse.offered(self._reader, chunk, shape), usable)
        gaps = reuse.Gaps(shape, taken)
        data = await self._sources.data(chunk, gaps.shape)
        if taken:
            self._unread[chunk.handle] = shape.data_bytes - len(data)
        return _Read(chunk, shape, taken, list(gaps.split(data)))

    def _cut(self, read: _Read) -> _Cut:
        found = {}
        for at, data in read.gaps:
            for segment in segments.cut(data, self._key):
                found[at] = segment
                at += len(segment.data)
        marks = [part.fingerprint for part in read.taken.values()]
        marks += [segment.fingerprint for segment in found.values()]
        return _Cut(read.location, read.shape, read.taken, found, segments.probes(marks, self._key))

    async def _older(
        self, cut: _Cut, recipes: Sequence[tuple[int, int, int]], usable: frozenset[int]
    ) -> dict[bytes, Key]:
        """Return the chunk's segments that older packs have, as far as it may use these."""
        missing = {mark for mark, _ in cut.segments.values() if mark not in self._stored}
        found: dict[bytes, Part] = {}
        for handle, pack, item in recipes:
            if len(found) == len(missing):
                break
            with suppress(Failure):  # then its segments are stored once more
                for part in (await self._reader.recipe(handle, (pack, item))).parts:
                    if part.fingerprint in missing and part.pack in usable:
                        found.setdefault(part.fingerprint, part)
        used = {part.pack for part in cut.taken.values()}
        gains = Counter[int]()
        for part in found.values():
            if part.pack not in used:
                gains[part.pack] += part.length_bytes
        best = used | {pack for pack, _ in gains.most_common(OLDER_PACKS_MAX - len(used))}
        return {mark: (p.pack, p.item) for mark, p in found.items() if p.pack in best}

    async def _store(self, cut: _Cut, older: dict[bytes, Key]) -> None:
        stored = self._stored
        distinct = dict(cut.segments.values())
        new = [(m, data) for m, data in distinct.items() if m not in older and m not in stored]
        for at in range(0, len(new), COMPRESSED_AT_ONCE):
            some = new[at : at + COMPRESSED_AT_ONCE]
            items = await self._env.run_blocking(partial(self._compressed, some), "packs")
            for (mark, _), item in zip(some, items, strict=True):
                stored[mark] = await self._add(item)
        placed = dict(cut.taken)
        for at, (mark, data) in cut.segments.items():
            placed[at] = Part(mark, len(data), *(older.get(mark) or stored[mark]))
        parts = [placed[at] for at in sorted(placed)]
        await self._add_recipe(cut, Recipe(cut.location.handle, cut.shape, parts))

    def _compressed(self, some: Sequence[tuple[bytes, memoryview]]) -> list[bytes]:
        return [self._compress(data) for _, data in some]

    async def _add_recipe(self, cut: _Cut, recipe: Recipe) -> None:
        uses = recipe.uses()
        entry_bytes = 256 + sum(16 + len(item_sets.encode(items)) for items in uses.values())
        pack, item = await self._add(segments.compress(recipe.encode()), entry_bytes)
        uses[pack] = uses.get(pack, 0) | 1 << item
        encoded = tuple((number, item_sets.encode(items)) for number, items in uses.items())
        hooks = cut.probes[: segments.HOOKS]
        self._chunks.append(
            PackedChunk(
                handle=recipe.handle,
                version=cut.location.version,
                pack=pack,
                item=item,
                plain_bytes=cut.shape.data_bytes,
                hooks=hooks,
                uses=encoded,
                length_bytes=cut.shape.length_bytes,
                cut_bytes=cut.location.cut_bytes or 0,
            )
        )
        self._trailer_bytes += len(encode(self._chunks[-1]))

    async def _add(self, item: bytes, entry_bytes: int = 0) -> Key:
        """Add an item to the present body, or the next. `entry_bytes`: its part of the trailer."""
        more = len(item) + Cipher.OVERHEAD_BYTES + self._trailer_bytes + entry_bytes
        # The last chunks of a job get full bodies, so that the reserved numbers suffice.
        is_late = len(self._bodies) >= PACKS_PER_JOB // 2
        most = BODY_MAX_BYTES if is_late else min(BODY_MAX_BYTES, self._order.pack_bytes)
        if self._builder.items and not self._builder.fits(more, most):
            await self._end_body()
        number = self._builder.next_item
        self._builder.add(number, self._cipher.encrypt(number, item))
        return self._builder.pack, number

    def _begin_body(self) -> None:
        salt = self._env.random.token(segments.SALT_BYTES)
        assert len(self._bodies) < PACKS_PER_JOB, "further numbers belong to others"
        pack = self._order.first_pack + len(self._bodies)
        self._builder = BodyBuilder(pack, self._order.key_digest or NO_KEY, salt)
        self._cipher, self._trailer_bytes = Cipher(self._key, salt), TRAILER_BYTES

    async def _end_body(self) -> None:
        order, builder = self._order, self._builder
        inside = tuple(chunk for chunk in self._chunks if chunk.pack == builder.pack)
        trailer = Trailer(order.storage_class, inside, order.definition)
        self._bodies.append(await write_body(self._parts, order.job, builder, trailer))
        self._begin_body()
