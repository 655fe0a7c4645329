"""Divides packs among those who need their items.

An item belongs to the first claimant that needs it to read any block, and is dead if none does. The
whole body, with its index and trailer, is divided in proportion to the items' lengths. So a pack
that has one claimant is not read at all. For the others a chunkserver reads the index. If that
fails, all items count as equally long, and a partly used chunk as used.
"""

import logging
from collections import defaultdict
from dataclasses import dataclass, field

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure
from dfs.messages.disk_usage import ItemGroup, ItemLengths, MeasureItems, UsedBlocks
from dfs.rules.chunk import bitmaps, item_sets
from dfs.rules.namespace.records import decode_blob, key, key_number
from master.chunks.servers import Chunkservers
from master.packs.placing import Placing
from master.shared import Shared
from master.state import queries
from master.state.chunks import chunkmap
from master.state.packs import leftovers, pack_rows
from master.tables import SETTINGS
from master.usage.disks.claims import Claims
from master.usage.disks.kinds import CLAIMANTS, Kind
from master.usage.walking import walk

log = logging.getLogger(__name__)

REMEMBERED_MAX = 50_000  # packs; with more, one may be measured again for each of its pieces
PARTLY_USED_MAX = 1024  # chunks of one claimant in one pack, whose recipes are read
ORDER_TIMEOUT_S = 20.0
FAILED_MAX_S = 60.0  # spent on packs that could not be measured; then no further one is tried


@dataclass(slots=True)
class _Need:
    """What one claimant needs of a pack: `items`, and a part of the `chunks`' `further_items`."""

    items: int = 0
    chunks: list[UsedBlocks] = field(default_factory=list)
    further_items: int = 0


class PackWeights:
    """The packs during one count. `estimated` counts those that could not be measured exactly."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, claims: Claims) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._chunkservers = chunkservers
        self._claims = claims
        self._placing = Placing(shared, chunkservers)
        self._known = LruCache[int, dict[Kind, int]](most_entries=REMEMBERED_MAX)
        self._failed_s = 0.0
        self.estimated = 0

    async def of(self, number: int) -> dict[Kind, int]:
        """Return the proportions in which a pack's bytes are divided."""
        weights = self._known.get(number)
        if weights is None:
            pack = pack_rows.find(self._tables, number)
            weights = {Kind.DELETIONS: 1} if pack is None else await self._weigh(pack)
            self._known.put(number, weights)
        return weights

    async def _weigh(self, pack: pack_rows.Pack) -> dict[Kind, int]:
        needs = await self._needs(pack.number)
        # While a recovery searches for packs, a recipe that is not found yet may need any item.
        is_searched = pack.number < leftovers.held_below(self._tables)
        unclaimed = Kind.UNFINISHED if is_searched else Kind.DEAD_ITEMS
        left = item_sets.decode(pack.items)
        counts: dict[Kind, int] = {}
        for kind, need in needs.items():
            if not counts and not left & ~need.items:
                return {kind: 1}
            counts[kind] = (left & (need.items | need.further_items)).bit_count()
            left &= ~(need.items | need.further_items)
        began = self._shared.env.clock.monotonic()
        try:
            *weights, unclaimed_weight = await self._measure(pack, needs)
        except Failure as failure:
            log.info("the items of pack %x cannot be measured: %s", pack.number, failure.message)
            self._failed_s += self._shared.env.clock.monotonic() - began
            self.estimated += 1
            weights, unclaimed_weight = list(counts.values()), left.bit_count()
        found = dict(zip(needs, weights, strict=True))
        found[unclaimed] = found.get(unclaimed, 0) + unclaimed_weight
        return found if any(found.values()) else {unclaimed: 1}

    async def _needs(self, number: int) -> dict[Kind, _Need]:
        """Return what each claimant needs, in the order of `CLAIMANTS`."""
        needs = defaultdict[Kind, _Need](_Need)
        start, end = pack_rows.USES + key(number), pack_rows.USES + key(number + 1)

        def visit(at: bytes, value: bytes) -> None:
            handle, items = key_number(at, len(start)), item_sets.decode(decode_blob(value))
            for kind, blocks in self._claims.on(handle).items():
                self._add(needs[kind], handle, blocks, items)

        await walk(self._shared, SETTINGS, visit, start, end)
        return {kind: needs[kind] for kind in CLAIMANTS if kind in needs}

    def _add(self, need: _Need, handle: int, blocks: int, items: int) -> None:
        is_whole = blocks == bitmaps.ALL_BLOCKS
        chunk = None if is_whole else queries.readable_chunk(self._tables, handle)
        if chunk is None or chunk.packing is None:
            need.items |= items
        elif len(need.chunks) >= PARTLY_USED_MAX:
            need.items |= items
            self.estimated += 1
        elif blocks:
            recipe = chunk.packing.pack, chunk.packing.item
            need.chunks.append(UsedBlocks(handle, recipe, bitmaps.encode(blocks)))
            need.further_items |= items

    async def _measure(self, pack: pack_rows.Pack, needs: dict[Kind, _Need]) -> tuple[int, ...]:
        if self._failed_s > FAILED_MAX_S:
            raise Failure(Code.TIMEOUT, "too many others have failed")
        readers = map(self._chunkservers.connected, chunkmap.readers_of(self._tables, pack))
        able = [live for live in readers if live and any(disk.is_listable for disk in live.disks)]
        if not able:
            raise Failure(Code.UNAVAILABLE, "none of its chunkservers can be asked")
        groups = (ItemGroup(item_sets.encode(n.items), tuple(n.chunks)) for n in needs.values())
        order = MeasureItems(self._placing.place_of(pack.body), tuple(groups))
        server = able[pack.number % len(able)].id
        found: ItemLengths = await self._chunkservers.order(
            server, order, timeout_s=ORDER_TIMEOUT_S
        )
        return found.lengths_bytes
