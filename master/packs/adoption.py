"""Chooses a body for each pack and a form for each chunk, from what a search has found.

A rewrite only drops items. So the body that a pack really had last has all items of every newer
one, which was not committed. A pack takes its newest readable body, or an older one that has more.

A chunk keeps its packs while they can be read. It keeps its replicas if a sound one is at least as
new as the source of the recipe. Otherwise it takes its newest recipe whose items all exist. So does
every overlay, since its bases may be freed.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.classes import StorageClass
from dfs.messages.packs import (
    Body,
    BodyContents,
    FoundBody,
    FoundPart,
    PackedChunk,
    Place,
    ReadContents,
)
from dfs.net.rpc.codec import encode
from dfs.rules.chunk import item_sets
from dfs.rules.chunk.handles import BODY, number_of
from dfs.rules.chunk.redundancy import PIECES_MAX
from dfs.rules.namespace.records import decode_blob, key2
from master.packs.inventory import Inventory
from master.packs.jobs import Jobs
from master.shared import Shared
from master.state import queries
from master.state.packs import leftovers, pack_rows
from master.state.packs.pack_commands import AdoptBody, AdoptPacked, ChosenBody
from master.state.records import Chunk
from master.state.recovery import recovering
from master.tables import SETTINGS

REMEMBERED_MAX = 4096  # choices
CHUNKS_AT_ONCE = 128


class Adoptions:
    """`changes` counts what was adopted. The methods that ask servers raise Failure."""

    def __init__(self, shared: Shared, inventory: Inventory, jobs: Jobs) -> None:
        self._tables = shared.tables
        self._most_bytes = shared.config.raft.max_command_bytes // 4
        self._inventory, self._jobs = inventory, jobs
        self._chosen: dict[int, ChosenBody | None] = {}
        self.changes = 0

    def forget(self) -> None:
        """More may have been found."""
        self._chosen = {}

    # -- what the state has

    def is_readable(self, chunk: Chunk) -> bool:
        """Whether the packs of a packed chunk can be read, and have its items."""
        for number in chunk.packing.packs if chunk.packing else ():
            pack = pack_rows.find(self._tables, number)
            used = self._tables.get(SETTINGS, pack_rows.USES + key2(number, chunk.handle))
            if pack is None or used is None or not item_sets.has(pack.items, decode_blob(used)):
                return False
            if self._lacking(leftovers.as_found(self._tables, pack.body), ()) > pack.body.m:
                return False
        return True

    def _is_present(self, part: FoundPart) -> bool:
        return part.handle in self._inventory.present or self._is_new(part.handle)

    def _is_new(self, number: int) -> bool:
        return number_of(number) >= leftovers.held_below(self._tables)

    def _lacking(self, found: FoundBody, left: Sequence[FoundPart]) -> int:
        """Count the missing pieces, given the parts that are leftovers."""
        body = found.body
        if body.bucket:
            return not (body.number in self._inventory.seen or self._is_new(body.number))
        there = (part.piece for part in found.parts if part in left or self._is_present(part))
        return body.k + body.m - len(frozenset(there))

    # -- bodies

    async def choose(self, number: int) -> ChosenBody | None:
        """Return the best body of a pack; None if none can be read."""
        if number not in self._chosen:
            chosen = await self._choose(number)
            if len(self._chosen) >= REMEMBERED_MAX:
                self.forget()
            self._chosen[number] = chosen
        return self._chosen[number]

    async def _choose(self, number: int) -> ChosenBody | None:
        pack, best, best_rank = pack_rows.find(self._tables, number), None, (0, 0, False)
        copies = self._jobs.placing.copies()
        for found, lacking in self._candidates(number, pack.body if pack else None):
            is_own = pack is not None and pack.body.number == found.body.number
            if pack is not None and is_own:
                items = pack.items
            elif contents := await self._read(found, with_trailer=False):
                items = contents.items
            else:
                continue
            is_copied = not (found.body.m or found.body.bucket)
            lacking += max(0, copies - len(found.parts)) * is_copied
            rank = item_sets.decode(items).bit_count(), -lacking, is_own
            if best is None or (item_sets.has(items, best.items) and rank > best_rank):
                best, best_rank = ChosenBody(found, items, copies), rank
        return best

    def _candidates(self, number: int, own: Body | None) -> Iterator[tuple[FoundBody, int]]:
        """Yield the bodies with enough pieces, the newest first, and how many each lacks."""
        left = {found.body.number: found for found in leftovers.bodies(self._tables, number)}
        known = {own.number: leftovers.as_found(self._tables, own)} if own else {}
        for body, found in sorted((left | known).items(), reverse=True):
            parts = [
                part
                for part in (left[body].parts if body in left else ())
                if part.handle in self._inventory.seen
                if queries.server_entry(self._tables, part.server)
            ]
            merge = self._pieces if found.body.m else self._copies
            merged = replace(found, parts=merge(found.parts if body in known else (), parts))
            if (lacking := self._lacking(merged, parts)) <= found.body.m:
                yield merged, lacking

    def _pieces(self, own: Sequence[FoundPart], left: list[FoundPart]) -> tuple[FoundPart, ...]:
        """Fill the gaps with leftovers: undamaged ones, on other servers, the newest first."""
        chosen = {part.piece: part for part in own if self._is_present(part)}
        for piece in sorted(frozenset(part.piece for part in left).difference(chosen)):
            taken = [part.server for part in chosen.values()]
            chosen[piece] = min(
                (part for part in left if part.piece == piece),
                key=lambda part: (part.damaged, part.server in taken, -part.handle),
            )
        return tuple(part for _, part in sorted(({p.piece: p for p in own} | chosen).items()))

    def _copies(self, own: Sequence[FoundPart], left: list[FoundPart]) -> tuple[FoundPart, ...]:
        """Return the copies of the highest version that exists."""
        parts = [*filter(self._is_present, own), *left]
        version = max((part.version for part in parts), default=0)
        newest = {part.server: part for part in parts if part.version == version}
        return tuple(newest.values() or own)[:PIECES_MAX]

    async def _read(self, found: FoundBody, *, with_trailer: bool) -> BodyContents | None:
        body, placing = found.body, self._jobs.placing
        handles, replicas = [], []
        for piece in range(0 if body.bucket else body.k + body.m):
            parts = [part for part in found.parts if part.piece == piece]
            handles.append(parts[0].handle if parts else BODY)
            replicas.append(placing.replicas([part.server for part in parts]))
        place = Place(replace(body, handles=tuple(handles)), tuple(replicas))
        try:
            server = self._inventory.reader(body.bucket)
            contents: BodyContents = await self._jobs.order(
                server, ReadContents(place, with_trailer)
            )
        except Failure as failure:
            if failure.code is Code.CORRUPT:
                return None
            raise
        return contents

    async def take_body(self, number: int) -> None:
        """Give a pack of the state its best body."""
        pack = pack_rows.find(self._tables, number)
        chosen = await self.choose(number) if pack else None
        if pack is None or chosen is None:
            return
        own = leftovers.as_found(self._tables, pack.body)
        if _identity(chosen.found) != _identity(own):
            await self._adopt(AdoptBody(pack.body, chosen), (chosen,))
            self.changes += pack_rows.find(self._tables, number) != pack

    async def _adopt(self, command: object, bodies: Sequence[ChosenBody]) -> None:
        for one in bodies:
            self._inventory.note_adopted(one.found.body.number)
        await self._inventory.propose(command)
        for part in (part for one in bodies for part in one.found.parts):
            is_member = queries.replica_version(self._tables, part.handle, part.server)
            if is_member and part.handle in self._inventory.seen:
                self._inventory.present.add(part.handle)

    # -- chunks

    async def take_recipes(self, number: int) -> None:
        """Give the chunks that need them the recipes in a pack."""
        chosen = await self.choose(number)
        contents = chosen and await self._read(chosen.found, with_trailer=True)
        if not contents or not contents.trailer:
            return
        definition = contents.trailer.definition or StorageClass(0, "standard")
        chunks, bodies, size = list[tuple[int, PackedChunk]](), dict[int, ChosenBody](), 0
        for packed in contents.trailer.chunks:
            chunk = queries.readable_chunk(self._tables, packed.handle)
            if chunk is None or not self._needs(chunk, packed):
                continue
            if (used := await self._bodies_for(packed)) is None:
                continue
            chunks.append((chunk.version, packed))
            size += sum(len(encode(one)) for n, one in used.items() if n not in bodies)
            size += len(encode(packed))
            bodies |= used
            if len(chunks) >= CHUNKS_AT_ONCE or size > self._most_bytes:
                await self._commit(AdoptPacked(definition, tuple(bodies.values()), tuple(chunks)))
                chunks, bodies, size = [], {}, 0
        if chunks:
            await self._commit(AdoptPacked(definition, tuple(bodies.values()), tuple(chunks)))

    def _needs(self, chunk: Chunk, packed: PackedChunk) -> bool:
        if chunk.packing is not None:
            return not self.is_readable(chunk) and chunk.packing[:2] != (packed.pack, packed.item)
        search = leftovers.search(self._tables)
        if search and not search.is_frozen and recovering(self._tables) is None:
            ready = [live.id for live in self._jobs.placing.ready() if live.reported]
            is_gone = chunk.handle not in self._inventory.present  # it may have been written to
            return is_gone and not chunk.fresh and all(s in ready for s in chunk.servers)
        is_good = chunk.handle in self._inventory.sound and chunk.version >= packed.version
        return bool(chunk.bases) or not is_good

    async def _bodies_for(self, packed: PackedChunk) -> dict[int, ChosenBody] | None:
        """Return the bodies that a recipe needs; None if an item is gone."""
        found = {}
        for number, items in packed.uses:
            chosen = await self.choose(number)
            if chosen is None or not item_sets.has(chosen.items, items):
                return None
            found[number] = chosen
        return found

    async def _commit(self, command: AdoptPacked) -> None:
        await self._adopt(command, command.bodies)
        for version, packed in command.chunks:
            chunk = queries.readable_chunk(self._tables, packed.handle)
            self.changes += chunk is not None and chunk.version != version

    def is_incomplete(self, number: int) -> bool:
        """Whether pieces of a pack were found, but too few to read it."""
        return self._chosen.get(number, True) is None


def _identity(found: FoundBody) -> tuple[int, list[tuple[int, int]], int]:
    newest = max((part.version for part in found.parts), default=0)
    return found.body.number, sorted((p.handle, p.server) for p in found.parts), newest
