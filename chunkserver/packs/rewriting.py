"""The jobs that make a new body or piece from an old body. Neither needs the pack's key.

Rewriting serves compaction, changes of the code, and moves to another tier: it copies the items
that are still used, and the leader chooses the new body's form.

A rebuilt piece must have the digest that was recorded when the body was written. Wrong parity would
have valid checksums, and would spread with the next repair.
"""

from functools import partial

from chunkserver.packs.access import STEP_BYTES
from chunkserver.packs.packing import write_body
from chunkserver.packs.reader import Parts, read_run, runs
from dfs.errors import Code, Failure
from dfs.layout import runs_in
from dfs.messages.packs import NewBody, RebuildPiece, RewritePack, Trailer
from dfs.rules.chunk import bodies, item_sets
from dfs.rules.chunk.checksums import checksum
from dfs.runtime import Buffer


async def rewrite(parts: Parts, order: RewritePack) -> NewBody:
    """See `RewritePack`."""
    access, place, kept = parts.access, order.place, item_sets.decode(order.items)
    index = await access.index(place)
    old = await access.read(place, *index.trailer_range, index.trailer)
    builder = bodies.BodyBuilder(place.body.pack, index.key_digest, index.salt)
    positions = [index.position(number) for run in runs_in(kept) for number in range(*run)]
    for first, stop in runs(index, positions):
        items = await read_run(access, place, index, first, stop)
        for number, item in zip(index.numbers[first:stop], items, strict=True):
            if kept >> number & 1:
                builder.add(number, item)
    chunks = tuple(chunk for chunk in old.chunks if kept >> chunk.item & 1)
    trailer = Trailer(old.storage_class, chunks, order.definition or old.definition)
    return await write_body(parts, order.job, builder, trailer)


async def rebuild(parts: Parts, order: RebuildPiece, address: str) -> int:
    """See `RebuildPiece`. `address` is this server's. Returns the bytes written."""
    access, clock, body = parts.access, parts.env.clock, order.place.body
    size = body.piece_bytes

    async def read(without: int | None) -> bytearray:
        data = bytearray(size)
        for at in range(0, size, STEP_BYTES):
            began, stop = clock.monotonic(), min(size, at + STEP_BYTES)
            data[at:stop] = await access.piece(order.place, order.piece, at, stop, without)
            if order.bytes_per_s:
                took_s = clock.monotonic() - began
                await clock.sleep(max(0.0, (stop - at) / order.bytes_per_s - took_s))
        return data

    piece = await access.checked(order.place, read, partial(_with_digest, order))
    append = partial(access.append, address, order.handle)
    for at in range(0, size, STEP_BYTES):
        await append(at, piece[at : at + STEP_BYTES], sync=at + STEP_BYTES >= size)
    await append(size, bodies.label(body, order.piece), sync=True)
    return size


def _with_digest(order: RebuildPiece, data: Buffer) -> memoryview:
    body = order.place.body
    if checksum(data) != body.digests[order.piece]:
        text = f"pack {body.pack:x}: piece {order.piece} does not come out as it was written"
        raise Failure(Code.CORRUPT, text)
    return memoryview(data)
