"""Judges the stored copies or pieces of each pack together, and finds the packs that are lost.

`replicas` has judged each piece alone. A pack with enough bad pieces is looked at again here, in
the leader's present state. A deep check also has chunkservers compare every copy and piece with its
digest, and read every packed chunk back. What fails counts only if it fails again later, and the
pack or chunk is still the same.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from dfs.errors import RETRYABLE, Code, Failure
from dfs.messages.packs import Body, CheckBody, CheckRecipes, LeftOut, PackedChunk, WrongParts
from dfs.net.rpc.codec import Message
from dfs.rules.chunk.handles import is_piece
from dfs.rules.namespace.records import decode_blob, key2
from dfs.rules.namespace.tables import Tables
from master.check.collector import FindingCollector
from master.check.packs import readable
from master.check.replicas import Row, Servers, lost_blocks, serving
from master.chunks.servers import Chunkservers
from master.packs.placing import Placing
from master.scanning.findings import Found, Kind, Rebuild, Rewrite
from master.shared import Shared
from master.state.chunks.chunkmap import find_chunk
from master.state.packs import pack_rows, storage_classes, unreadable_packs
from master.state.packs.pack_rows import Pack
from master.tables import SETTINGS

RECIPES_AT_ONCE = 64
PAUSE_ROWS = 256

Look = Callable[[list[int]], Awaitable[tuple[Servers, dict[int, Row]]]]


class Bodies:
    """A part of one check. The `lost` fields say what is the matter with each pack, chunk or class.

    `look` returns the present state of some handles.
    """

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, collector: FindingCollector, look: Look
    ) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._chunkservers, self._placing = chunkservers, Placing(shared, chunkservers)
        self._collector, self._look = collector, look
        self._bad = Counter[int]()  # by pack: its parts with a finding
        self._last = 0
        self.lost: dict[int, str] = {}
        self.lost_chunks: dict[int, str] = {}
        self.lost_classes: dict[int, str] = {}

    def note(self, found: Found) -> None:
        """Take a suspicion about a body or piece. They come in the order of handles."""
        if found.handle != self._last:
            self._bad[found.pack] += 1
        self._last = found.handle

    async def check(self, copy: Tables, *, deep: bool) -> None:
        """Judge the packs that the copy of the state has."""
        for seen, (number, _) in enumerate(pack_rows.after(copy), 1):
            pack = readable(pack_rows.find, self._tables, number)
            if pack is not None and self._collector.in_scope(Found(Kind.IN_FLUX, "", pack=number)):
                await self._check_pack(pack, deep=deep)
            if not seen % PAUSE_ROWS:
                await self._env.clock.sleep(0.01)

    async def _check_pack(self, pack: Pack, *, deep: bool) -> None:
        if self._placing.ready() and not self._readers(pack.storage_class, ()):
            why = "is encrypted with a key that no chunkserver has"
            self.lost_classes[pack.storage_class] = why
        if pack.body.bucket and not self._readers(0, (pack.body.bucket,)):
            self.lost[pack.number] = f"is in bucket {pack.body.bucket}: no chunkserver can use that"
        check = readable(
            lambda tables, _: unreadable_packs.find(tables, pack.body), self._tables, 0
        )
        if check is not None and not deep:  # a deep check finds out which chunks are concerned
            self.lost.setdefault(pack.number, f"cannot be read: {check.problem}")
        self._check_zones(pack.body)
        if self._bad[pack.number] >= max(1, pack.body.m):
            await self._judge(pack.body)
        if deep and pack.number not in self.lost:
            try:
                await self._compare(pack.body)
                if pack.storage_class not in self.lost_classes:
                    await self._read_back(pack)
            except Failure as failure:
                if self._is_present(pack.body):
                    text = f"pack {pack.number:x} could not be verified: {failure.message}"
                    self._collector.add(Found(Kind.IN_FLUX, text, pack=pack.number))

    def _is_present(self, body: Body) -> bool:
        pack = readable(pack_rows.find, self._tables, body.pack)
        return pack is not None and pack.body == body

    def _readers(self, storage_class: int, buckets: Sequence[str]) -> list[int]:
        """Return the servers that have the class's key, and can use these buckets."""
        one = readable(storage_classes.find, self._tables, storage_class)
        digest = b"" if one is None else one.key_digest
        return [
            live.id
            for live in self._chunkservers.alive()
            if not digest or digest in dict(live.storage.keys).values()
            if not any(map(live.bucket_problem, filter(None, buckets)))
        ]

    def _check_zones(self, body: Body) -> None:
        parts = (readable(find_chunk, self._tables, h) for h in body.handles if is_piece(h))
        holders = [self._chunkservers.find(s) for part in parts if part for s in part.servers]
        for machine, count in Counter(live.machine for live in holders if live).items():
            if machine and count > 1:
                text = f"pack {body.pack:x} has {count} pieces on machine {machine}"
                self._collector.add(Found(Kind.SAME_ZONE, text, pack=body.pack))
        for zone, count in Counter(live.zone for live in holders if live).items():
            if count > body.m:
                text = (
                    f"pack {body.pack:x} has {count} pieces in zone {zone}, and can lose {body.m}"
                )
                self._collector.add(Found(Kind.SAME_ZONE, text, pack=body.pack))

    async def _judge(self, body: Body) -> None:
        _, rows = await self._look(list(body.handles))
        if not self._is_present(body):
            return
        parts = [list(serving(row).values()) for row in rows.values()]
        damage = [lost_blocks(replicas) for replicas in parts if replicas]
        blocks = range(max(damage, default=0).bit_length())
        worst = max((sum(bits >> at & 1 for bits in damage) for at in blocks), default=0)
        if len(damage) < body.k:
            count = f"{len(damage)} of the {body.k} pieces that it needs" if body.m else "no copy"
            self.lost[body.pack] = f"has {count} on live chunkservers"
        elif len(damage) - worst < body.k:
            self.lost[body.pack] = "is damaged in too many copies or pieces"
        elif body.m and len(damage) - worst == body.k:
            text = f"pack {body.pack:x} ({body.k}+{body.m}) cannot lose another piece"
            self._collector.add(Found(Kind.TOO_FEW_COPIES, text, pack=body.pack))

    # -- reading everything

    async def _order(self, storage_class: int, buckets: Sequence[str], message: Message) -> Any:
        able = [s for s in self._readers(storage_class, buckets) if self._chunkservers.connected(s)]
        if not able:
            raise Failure(Code.UNAVAILABLE, "no chunkserver can read it")
        server = able[self._env.random.randrange(len(able))]
        timeout_s = self._limits.check_verify_timeout_s
        return await self._chunkservers.order(server, message, timeout_s=timeout_s)

    async def _compare(self, body: Body) -> None:
        place = self._placing.place_of(body)
        ask = partial(self._order, 0, (body.bucket,), CheckBody(place))
        first: WrongParts = await ask()
        if not first.parts:
            return
        await self._env.clock.sleep(self._limits.check_confirm_s)
        wrong = [part for part in (await ask()).parts if part in first.parts]
        if not (wrong and self._is_present(body)):
            return
        rewrite = Found(Kind.DIFFERING_REPLICA, "", remedy=Rewrite(body), pack=body.pack)
        for piece, server in wrong:
            what = f"piece {piece}" if body.m else "the copy"
            where = f"in bucket {body.bucket}" if body.bucket else f"on chunkserver {server}"
            text = f"{what} of pack {body.pack:x} {where} is not what was written"
            found = replace(rewrite, text=text, server=server)
            if body.m and len(wrong) == 1:
                found = replace(found, remedy=Rebuild(body.handles[piece], server))
            self._collector.add(found)

    async def _read_back(self, pack: Pack) -> None:
        """Read the chunks whose recipes are in this pack."""
        after = 0
        while page := list(
            islice(pack_rows.users(self._tables, pack.number, after), RECIPES_AT_ONCE)
        ):
            after = page[-1][0]
            failed = await self._read(pack, [handle for handle, _ in page])
            if failed:
                await self._env.clock.sleep(self._limits.check_confirm_s)
                failed = await self._read(pack, [one.handle for one in failed])
            for one in failed:
                if one.code in RETRYABLE:
                    text = f"chunk {one.handle:x} could not be read back: {one.message}"
                    self._collector.add(Found(Kind.IN_FLUX, text, pack=pack.number))
                else:
                    self.lost_chunks[one.handle] = f"cannot be read back: {one.message}"

    async def _read(self, pack: Pack, handles: Sequence[int]) -> list[LeftOut]:
        chunks = tuple(self._recipes(pack.number, handles))
        if not chunks:
            return []
        used = (
            readable(pack_rows.find, self._tables, n) for chunk in chunks for n, _ in chunk.uses
        )
        buckets = [one.body.bucket for one in used if one]
        answer = await self._order(pack.storage_class, buckets, CheckRecipes(chunks))
        same = [chunk.handle for chunk in self._recipes(pack.number, handles) if chunk in chunks]
        return [one for one in answer.left_out if one.handle in same]

    def _recipes(self, number: int, handles: Sequence[int]) -> Iterator[PackedChunk]:
        for chunk in (readable(find_chunk, self._tables, handle) for handle in handles):
            if chunk and (packing := chunk.packing) and packing.pack == number:
                keys = ((n, pack_rows.USES + key2(n, chunk.handle)) for n in packing.packs)
                rows = ((n, self._tables.get(SETTINGS, at)) for n, at in keys)
                uses = tuple((n, decode_blob(row) if row else b"") for n, row in rows)
                yield PackedChunk(
                    handle=chunk.handle,
                    version=chunk.version,
                    pack=packing.pack,
                    item=packing.item,
                    plain_bytes=0,
                    hooks=(),
                    uses=uses,
                )
