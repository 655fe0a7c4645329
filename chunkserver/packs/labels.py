"""Tells a recovering leader what bodies, pieces and bucket objects say about themselves.

None of this needs a key. What cannot be read now raises Failure, so that the leader never takes a
failing bucket for an empty one.
"""

import re

from msgspec.structs import replace

from chunkserver.disk.store import Store
from chunkserver.packs.access import BodyAccess
from chunkserver.packs.storage import LABEL, PackStorage
from dfs.errors import Code, Failure, ignoring
from dfs.messages.metadata import Replica
from dfs.messages.packs import (
    BodyContents,
    BodyPage,
    FoundBody,
    FoundPart,
    Labels,
    ListBodies,
    ReadContents,
    ReadLabels,
)
from dfs.rules.chunk import item_sets
from dfs.rules.chunk.bodies import LABEL_BYTES, read_label
from dfs.rules.chunk.handles import BODY, FILES_END, is_piece

_NAME = re.compile(rf"([0-9a-f]{{16}})({re.escape(LABEL)})?")


async def list_bodies(storage: PackStorage, order: ListBodies) -> BodyPage:
    """See `ListBodies`."""
    prefix = storage.prefix()
    keys, token = await storage.bucket(order.bucket).list(prefix, order.token)
    sizes: dict[int, int] = {}
    labels = []
    for key, size_bytes in keys:
        name = _NAME.fullmatch(key.removeprefix(prefix))
        if name is None or not 0 < (number := int(name[1], 16)) < FILES_END:
            continue
        if name[2]:
            labels.append(number)
        else:
            sizes[number] = size_bytes
    return BodyPage(tuple(sizes), tuple(labels), token, tuple(sizes.values()))


async def in_bucket(storage: PackStorage, order: ReadLabels) -> Labels:
    """See `ReadLabels`."""
    bucket, found = storage.bucket(order.bucket), []
    for number in order.numbers:
        with ignoring(Code.NO_REPLICA):
            label = read_label(
                await bucket.get(storage.object_name(number) + LABEL, 0, LABEL_BYTES)
            )
            if label is not None and label[0].number == number:
                found.append(FoundBody(replace(label[0], bucket=order.bucket)))
    return Labels(tuple(found))


async def on_disks(store: Store, access: BodyAccess, me: Replica, order: ReadLabels) -> Labels:
    """See `ReadLabels`."""
    found = []
    for one in store.reports(list(order.numbers)):
        size = max(0, one.length_bytes - LABEL_BYTES)
        try:
            label = read_label(await access.fetch(me, one.handle, size, one.length_bytes))
        except Failure as failure:
            if failure.retryable:
                raise
            continue
        if label is None:
            continue
        body, piece = label
        is_own = is_piece(one.handle) if body.m else one.handle == BODY | body.number
        if is_own and piece < body.k + body.m and body.k and size == body.piece_bytes:
            part = FoundPart(piece, one.handle, me.server, one.version, one.damaged)
            found.append(FoundBody(body, (part,)))
    return Labels(tuple(found))


async def contents(access: BodyAccess, order: ReadContents) -> BodyContents:
    """See `ReadContents`."""
    index = await access.index(order.place)
    items = item_sets.encode(sum(1 << number for number in index.numbers))
    if not order.with_trailer:
        return BodyContents(items)
    return BodyContents(items, await access.read(order.place, *index.trailer_range, index.trailer))
