"""Tells the leader how long groups of a pack's items are, for `dfs usage`.

It reads the pack's index, and the recipes of chunks that are only partly in use. It reads no data.
"""

from chunkserver.packs.access import BodyAccess
from chunkserver.packs.reader import PackReader
from dfs.messages.disk_usage import ItemLengths, MeasureItems, UsedBlocks
from dfs.rules.chunk import bitmaps, item_sets


async def measure_items(access: BodyAccess, reader: PackReader, order: MeasureItems) -> ItemLengths:
    """See `MeasureItems`. Raises Failure."""
    index = await access.index(order.place)
    groups = []
    for group in order.groups:
        items = item_sets.decode(group.items)
        for used in group.chunks:
            items |= await _items_of(reader, used, index.pack)
        groups.append(items)
    lengths_bytes = [0] * (len(groups) + 1)
    for at, number in enumerate(index.numbers):
        first = next((n for n, items in enumerate(groups) if items >> number & 1), len(groups))
        lengths_bytes[first] += index.offsets[at + 1] - index.offsets[at]
    return ItemLengths(tuple(lengths_bytes))


async def _items_of(reader: PackReader, used: UsedBlocks, pack: int) -> int:
    """Return the items of one pack that a read of these blocks needs."""
    recipe = await reader.recipe(used.handle, used.recipe)
    recipe_pack, recipe_item = used.recipe
    items = 1 << recipe_item if recipe_pack == pack else 0
    for start, stop in recipe.shape.ranges(bitmaps.decode(used.blocks)):
        for part in recipe.covering(start, stop)[0]:
            if part.pack == pack:
                items |= 1 << part.item
    return items
