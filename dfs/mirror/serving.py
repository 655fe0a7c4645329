"""Answers the other site. It can read marks and ask for the next one, and nothing else (M5)."""

from collections.abc import Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any

from msgspec.structs import replace

from dfs.client import Client, snapshots
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.messages.audit import AuditStatus, GetAudit
from dfs.messages.classes import Classes, ListClasses
from dfs.messages.credentials import CredentialList, ListCredentials
from dfs.messages.mirror import (
    PRESENT,
    GetMirror,
    MirrorStatus,
    NextMark,
    Offer,
    ReadRows,
    Role,
    RowPage,
)
from dfs.mirror.classes import renumbered
from dfs.mirror.link import check_release, packed
from dfs.mirror.protocol import (
    BLOCKS_AT_ONCE,
    Bytes,
    GetBlocks,
    GetDigest,
    GetHashes,
    GetTable,
    Greeting,
    Hashes,
    Hello,
    Place,
    Table,
)
from dfs.mirror.reading import Hasher, StoredChunk, rows_between
from dfs.net.rpc import Handlers, Reply, Request
from dfs.net.rpc.codec import Message
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import pack_checksums
from dfs.rules.levels import OURS
from dfs.rules.namespace import site_rows

RANGE_WORK, PAGE_WORK = 32, 4096  # see `Hasher`


class Serving:
    """The handlers of the link."""

    def __init__(self, client: Client) -> None:
        self._client, self._shared, self._leader = client, client.shared, client.shared.leader

    def handlers(self) -> Handlers:
        answers: dict[type, Callable[[Any], Awaitable[Message]]] = {
            Hello: self._greet,
            NextMark: self._next_mark,
            ReadRows: self._rows,
            GetHashes: self._hashes,
            GetTable: self._table,
            GetBlocks: self._blocks,
            GetDigest: self._digest,
        }
        return {message: partial(_answer, answer) for message, answer in answers.items()}

    async def _greet(self, hello: Hello) -> Greeting:
        check_release(hello.release)
        status = await self._leader.call(GetMirror(), MirrorStatus)
        problem = status.link.problem if status.link and status.site.role == Role.MIRROR else ""
        site, level = status.site, self._shared.sessions.level
        greeting = Greeting(OURS, site.id, site.role, status.lag_s, problem, level=level)
        if site.role == Role.MIRROR:
            greeting = replace(
                greeting,
                is_paused=site.is_paused,
                has_copy=site.landed is not None,
                lost_chunks=site.lost_chunks,
            )
        if hello.credentials:
            listed = await self._leader.call(ListCredentials(), CredentialList)
            of_volumes = tuple(record for record in listed.records if record.credential.volume)
            greeting = replace(
                greeting,
                credentials=of_volumes,
                retained=listed.retained,
                has_all_volumes=listed.has_all_volumes,
            )
        return await self._with_lists(greeting) if hello.lists else greeting

    async def _with_lists(self, greeting: Greeting) -> Greeting:
        classes = (await self._leader.call(ListClasses(), Classes)).classes
        taken = (await snapshots.listed(self._client)).snapshots
        trail = await self._leader.call(GetAudit(), AuditStatus)
        return replace(
            greeting,
            classes=tuple((one.number, one.name, bool(one.key)) for one in classes),
            snapshots=tuple(one.taken_ns for one in taken if not (one.every_s or one.occasion)),
            definitions=classes,
            audit=trail.settings,
        )

    async def _next_mark(self, message: NextMark) -> Offer:
        return await self._leader.ask(lambda: message, Offer, may_last=True)

    async def _rows(self, message: ReadRows) -> RowPage:
        _must_be_mark(message.mark)
        return await self._leader.call(message, RowPage)

    async def _hashes(self, message: GetHashes) -> Hashes:
        _must_be_mark(message.mark)
        hasher, classes = Hasher(self._shared, message.mark, message.depth), dict(message.classes)
        ranges, ended_at = list[tuple[bytes, bytes]](), 0
        rows = rows_between(self._shared, message.mark, message.start, site_rows.END)
        async with aclosing(rows):
            async for at, value in rows:
                if hasher.work >= ended_at + RANGE_WORK:
                    ranges.append((at, hasher.finish()))
                    if (ended_at := hasher.work) >= PAGE_WORK:
                        return Hashes(tuple(ranges))
                await hasher.add(at, renumbered(at, value, classes))
        return Hashes((*ranges, (site_rows.END, hasher.finish())))

    def _chunk(self, place: Place) -> StoredChunk:
        _must_be_mark(place.mark)
        return StoredChunk(self._shared, place)

    async def _table(self, message: GetTable) -> Table:
        chunk = self._chunk(message.place)
        table = await chunk.table()
        location = chunk.locations.known(message.place.index)
        is_packed = location is not None and location.recipe is not None
        return Table(pack_checksums(table.checksums), bitmaps.encode(table.with_data), is_packed)

    async def _blocks(self, message: GetBlocks) -> Bytes:
        first, count = message.first, message.count
        if not 0 < count <= BLOCKS_AT_ONCE or not 0 <= first <= BLOCKS_PER_CHUNK - count:
            raise Failure(Code.BAD_MESSAGE, f"{count} blocks from {first} on")
        chunk = self._chunk(message.place)
        return Bytes(bytes(await chunk.read(first * BLOCK_BYTES, count * BLOCK_BYTES)))

    async def _digest(self, message: GetDigest) -> Bytes:
        blocks = bitmaps.decode(message.blocks) & bitmaps.ALL_BLOCKS
        return Bytes(await self._chunk(message.place).digest(blocks))


async def _answer(answer: Callable[[Any], Awaitable[Message]], request: Request) -> Reply:
    return packed(await answer(request.message))


def _must_be_mark(token: int) -> None:
    if token == PRESENT:
        raise Failure(Code.BAD_MESSAGE, "the other site reads only marks")
