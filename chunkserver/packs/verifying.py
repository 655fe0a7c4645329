"""Reads back what another server has written, before it replaces anything.

Bad memory on the server of a job, or an old segment that has rotted, would otherwise replace three
good replicas. So this server checks, with nothing cached from before:

- every copy and piece against its digest, and every item against the index;
- that the parity gives the data back;
- every chunk through its stored recipe, old segments included, against its source's checksums;
  but not the segments that it already reads from the same items (`reuse`);
- the length and digest of each segment and frame, on which small reads rely instead;
- that a rewritten body has the items of the old one.

Only then does it write the labels. A chunk whose source or old pack is gone meanwhile is left out,
and does not hold up the others.

`dfs fsck --deep` has the same done to packs that exist.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import xxhash
from msgspec.structs import replace

from chunkserver.packs import reuse
from chunkserver.packs.access import STEP_BYTES, BodyAccess
from chunkserver.packs.packing import GROUP_CHUNKS
from chunkserver.packs.reader import PackReader, Parts, read_run, runs
from chunkserver.packs.sources import Sources
from dfs.errors import Code, Failure
from dfs.messages.metadata import ChunkLocation
from dfs.messages.packs import (
    CheckItems,
    CheckRecipes,
    ItemsChecked,
    LeftOut,
    Place,
    Verified,
    VerifyBodies,
    WrongParts,
)
from dfs.rules.chunk import bitmaps, bodies, codes, item_sets
from dfs.rules.chunk.bodies import Index
from dfs.rules.chunk.recipes import Recipe, Shape

READ_BYTES = 4 * STEP_BYTES  # of a chunk, at a time


async def verify(
    access: BodyAccess, order: VerifyBodies, sources: Sources, reader: PackReader
) -> Verified:
    """See `VerifyBodies`. Raises Failure if a body is wrong."""
    for place in order.places:
        await check_pieces(access, place)
        index = await access.index(place)
        await access.read(place, *index.trailer_range, index.trailer)
        if order.old is not None:
            await _check_items(access, place, index, await access.index(order.old), order.items)
    left_out, is_right = [], True
    for at in range(0, len(order.chunks), GROUP_CHUNKS):
        some = order.chunks[at : at + GROUP_CHUNKS]
        shapes = await sources.shapes(
            [replace(one, replicas=one.replicas[-1:]) for one, _, _ in some]
        )
        for (location, pack, item), shape in zip(some, shapes, strict=True):
            try:
                await _check_chunk(reader, location, (pack, item), shape)
            except Failure as failure:
                left_out.append(LeftOut(location.handle, failure.code, failure.message))
                is_right &= failure is shape or failure.code is Code.STALE_VERSION
    for place in order.places if is_right else ():
        await access.seal(place)
    return Verified(is_right, tuple(left_out))


async def check_pieces(access: BodyAccess, place: Place) -> None:
    """Raise Failure CORRUPT unless every copy or piece has its digest, and the parity decodes."""
    body = place.body
    stored = [
        (number, partial(access.fetch, replica, body.handles[number]), xxhash.xxh3_64())
        for number, replicas in enumerate(place.replicas)
        for replica in replicas
    ]
    for at in range(0, body.piece_bytes if stored else 0, STEP_BYTES):
        parts = []
        for _, fetch, digest in stored:
            parts.append(await fetch(at, min(body.piece_bytes, at + STEP_BYTES)))
            digest.update(parts[-1])
        if body.m:
            _check_parity(place, parts)
    for number, _, digest in stored:
        if digest.intdigest() != body.digests[number]:
            raise Failure(Code.CORRUPT, f"pack {body.pack:x}: piece {number} has another digest")


def _check_parity(place: Place, parts: Sequence[memoryview]) -> None:
    """Decode the first piece of data once with each piece of parity."""
    k, m = place.body.k, place.body.m
    for number in range(k, k + m):
        known = {n: parts[n] for n in (*range(1, k), number)}
        if codes.rebuild(k, m, known, 0) != parts[0].tobytes():
            raise Failure(Code.CORRUPT, f"pack {place.body.pack:x}: piece {number} is wrong parity")


async def _check_items(
    access: BodyAccess, place: Place, index: Index, old: Index, items: bytes
) -> None:
    """The items of a new pack need no such check, since its chunks are read."""
    for first, stop in runs(index, range(len(index.numbers))):
        await read_run(access, place, index, first, stop)
    is_same = (index.key_digest, index.salt) == (old.key_digest, old.salt)
    is_same &= sum(1 << number for number in index.numbers) == item_sets.decode(items)
    pairs = zip(index.numbers, index.checksums, strict=True)
    if not is_same or any(old.checksums[old.position(n)] != found for n, found in pairs):
        raise Failure(Code.CORRUPT, f"pack {index.pack:x}: rewriting has changed or lost an item")


async def _check_chunk(
    reader: PackReader, chunk: ChunkLocation, at: tuple[int, int], source: Shape | Failure
) -> None:
    handle = chunk.handle
    recipe = await _read_all(reader, handle, at, was=chunk)
    if isinstance(source, Failure):
        raise source
    found = recipe.shape
    if (found.length_bytes, found.checksums) != (source.length_bytes, source.checksums):
        raise Failure(Code.CORRUPT, f"the recipe of chunk {handle:x} differs from its replicas")


async def _read_all(
    reader: PackReader, handle: int, at: tuple[int, int], was: ChunkLocation | None = None
) -> Recipe:
    """Read a chunk through a recipe, apart from what that has taken over from what it `was`."""
    recipe = await reader.recipe(handle, at)
    if not recipe.adds_up:
        raise Failure(Code.CORRUPT, f"the recipe of chunk {handle:x} has a wrong length")
    blocks = bitmaps.touched(0, recipe.shape.length_bytes)
    if was is not None:
        with suppress(Failure):  # then all is read
            taken = reuse.taken_by(recipe, await reuse.offered(reader, was, recipe.shape))
            blocks &= ~recipe.shape.blocks | reuse.Gaps(recipe.shape, taken).shape.blocks
    for offset, length_bytes in bitmaps.pieces(blocks, READ_BYTES):
        await reader.read(recipe, offset, length_bytes, _checks_parts=True)
    return recipe


async def check_items(parts: Parts, order: CheckItems) -> ItemsChecked:
    """See `CheckItems`. It needs no key."""
    place = order.place
    wanted = item_sets.decode(order.items)
    item = order.first_item
    try:
        index = await parts.access.index(place)
        positions = [at for at, number in enumerate(index.numbers) if wanted >> number & 1]
        earlier = sum(index.numbers[at] < order.first_item for at in positions)
        for first, stop in (*runs(index, positions[earlier:]), *runs(index, positions[:earlier])):
            item = index.numbers[first]
            await read_run(parts.access, place, index, first, stop)
    except Failure as failure:
        if bucket := place.body.bucket:
            await parts.storage.probe(bucket)
            if parts.storage.report().bucket_problem(bucket):
                raise
        elif failure.retryable:
            raise
        return ItemsChecked(failure.message, item)
    return ItemsChecked()


# -- for `dfs fsck --deep`


async def check_body(access: BodyAccess, place: Place) -> WrongParts:
    """See `CheckBody`. Raises Failure if a bucket does not answer."""
    body, wrong = place.body, []
    steps = [
        (at, min(body.piece_bytes, at + STEP_BYTES))
        for at in range(0, body.piece_bytes, STEP_BYTES)
    ]
    if body.bucket:
        digest = xxhash.xxh3_64()
        try:
            for step in steps:
                await access.read(place, *step, digest.update)
        except Failure as failure:
            if failure.retryable:
                raise
        return WrongParts(() if digest.intdigest() == body.digests[0] else ((0, 0),))
    for number, replica in ((n, one) for n, some in enumerate(place.replicas) for one in some):
        fetch, digest = partial(access.fetch, replica, body.handles[number]), xxhash.xxh3_64()
        with suppress(Failure):
            for step in steps:
                digest.update(await fetch(*step))
            label = await fetch(body.piece_bytes, body.piece_bytes + bodies.LABEL_BYTES)
            if digest.intdigest() != body.digests[number] or label != bodies.label(body, number):
                wrong.append((number, replica.server))
    return WrongParts(tuple(wrong))


async def check_recipes(reader: PackReader, order: CheckRecipes) -> Verified:
    """See `CheckRecipes`."""
    left_out = []
    for chunk in order.chunks:
        try:
            recipe = await _read_all(reader, chunk.handle, (chunk.pack, chunk.item))
            noted = {pack: item_sets.decode(items) for pack, items in chunk.uses}
            for pack, items in recipe.uses().items():
                if items & ~noted.get(pack, 0):
                    text = f"it needs items of pack {pack:x} that the masters take for dead"
                    raise Failure(Code.CORRUPT, text)
        except Failure as failure:
            left_out.append(LeftOut(chunk.handle, failure.code, failure.message))
    return Verified(False, tuple(left_out))
