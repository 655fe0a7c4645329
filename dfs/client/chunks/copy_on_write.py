"""Copy-on-write: a shared or frozen chunk is replaced by a new one before a file changes it.

The new chunk is an overlay: it borrows most blocks, and copies the others. Holes stay holes.

The copy is made in a preallocated chunk. It is durable before the masters put it in the file, and
so is every chunk that it borrows from. If this client dies before that, no file refers to the copy,
and the masters have it deleted. A small write may travel in the copy (`carried_write`).
"""

import errno
import logging
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing

from dfs.client.chunks import bases as chunks_bases
from dfs.client.chunks import overlays, small_copies, whole_blocks
from dfs.client.chunks.carried_write import CarriedWrite
from dfs.client.chunks.holes import (
    ask_any,
    data_map,
    reported_data_map,
    stored_blocks,
    visible_blocks,
)
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.probes import SILENT, find_silent, probe
from dfs.client.chunks.reader import ChunkReader
from dfs.client.masters.session import ClientSession, PreallocatedChunk
from dfs.client.shared import Shared
from dfs.errors import FREEING, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ChunkChanged, DataMap, ReadTable, SyncChunk, WriteChunk
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkLocation, MoveAway
from dfs.messages.operations import ReplaceChunk
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

PIECE_BYTES = 1 << 20
FULL_FOR_S = 2.0  # after so long a refusal for lack of space is out of date


class Copies:
    """Copies shared chunks for one file.

    `on_copied` gets the old chunk as it was after its data was read. With `may_fan_out`, a copy of
    one block goes to all its replicas at once (`small_copies`).
    """

    def __init__(
        self,
        shared: Shared,
        locations: ChunkLocations,
        session: ClientSession,
        on_copied: Callable[[ChunkLocation], None],
        may_fan_out: bool = False,
    ) -> None:
        self._on_copied = on_copied
        self._may_fan_out = may_fan_out
        self._shared, self._locations, self._session = shared, locations, session
        self._reader = ChunkReader(shared, locations)

    async def replace(
        self,
        location: ChunkLocation,
        *,
        is_last: bool,
        full: dict[int, None] | None = None,
        write: CarriedWrite | None = None,
    ) -> bool:
        """Put a copy in the chunk's place; whether that succeeded.

        Only the last attempt raises its Failure. ENOSPC, when no server has space, is always
        raised. `full` collects the servers that have had no space in these attempts.
        """
        target = None
        try:
            target = await self._shared.places.get(
                self._shared.servers.to_avoid(), self._locations.key_class
            )
            await self._copy(location, target, write)
        except Failure as failure:
            if failure.detail == FREEING:
                raise
            servers = ", ".join(r.address for r in target.replicas) if target else "any server"
            about = self._locations.about(location.index)
            level = logging.DEBUG if self._shared.stalls.is_long else logging.WARNING
            log.log(level, "%s: no copy at %s: %s", about, servers, failure.message)
            if is_last or (target is None and not failure.retryable):
                raise
            if target is not None and full is not None and failure.errno == errno.ENOSPC:
                full.update(dict.fromkeys(await self._to_blame(target, failure)))
                await self._until_others_have_space(full, failure)
            return False
        finally:
            self._reader.leave()
        return True

    async def _until_others_have_space(self, full: dict[int, None], failure: Failure) -> None:
        """Wait while the masters free space. Raises the failure if they can free none.

        A server with less space than one piece needs still counts as having some.
        """
        clock = self._shared.env.clock
        asked_at = clock.monotonic()
        try:
            await self._shared.leader.call(MoveAway(0, tuple(full)), Done)
        except Failure as refusal:
            if refusal.detail == FREEING:
                full.clear()
                raise
            if not refusal.retryable and clock.monotonic() < asked_at + FULL_FOR_S:
                raise failure from refusal
            full.clear()

    async def _copy(
        self, location: ChunkLocation, target: PreallocatedChunk, write: CarriedWrite | None
    ) -> None:
        shape = await chunks_bases.durable_shape(self._shared, location)
        with_data = await self._data_map(location, shape)
        bases = await self.bases(await self._present(location), with_data, shape)
        if write and whole_blocks.touched_by(write.packet) & ~with_data:
            write = None
        if write:
            untouched = ~whole_blocks.touched_by(write.packet)
            bases = {handle: left for handle, some in bases.items() if (left := some & untouched)}
        copied = with_data & ~sum(bases.values())
        pieces = self._read(location.index, copied, write)
        end_bytes = copied.bit_length() * BLOCK_BYTES
        blocks = await self.fill(location.handle, target, location.generation, pieces, end_bytes)
        servers = tuple(replica.server for replica in target.replicas)
        lent = tuple((handle, bitmaps.encode(some)) for handle, some in bases.items())
        operation = ReplaceChunk(
            inode=self._locations.inode,
            index=location.index,
            old_handle=location.handle,
            generation=location.generation,
            handle=target.handle,
            servers=servers,
            wanted=target.wanted,
            blocks=blocks,
            bases=lent,
            key_class=self._locations.key_class,
        )
        source = await self._present(location)
        await self._locations.change(
            write.added_to(operation) if write else operation, self._session
        )
        now = self._locations.known(location.index)
        if write and now is not None and now.handle == target.handle:
            write.location = now
        self._shared.meter.borrowed_bytes += sum(bases.values()).bit_count() * BLOCK_BYTES
        self._on_copied(source)

    async def replace_contents(self, data: bytes, data_version: int) -> None:
        """Put a chunk in the place of a small file's row. Raises Failure if a server fails."""
        locations = self._locations

        async def pieces() -> AsyncGenerator[tuple[int, Buffer]]:
            yield 0, data

        target = await self._shared.places.get(self._shared.servers.to_avoid(), locations.key_class)
        operation = ReplaceChunk(
            inode=locations.inode,
            index=0,
            old_handle=0,
            generation=0,
            handle=target.handle,
            servers=tuple(replica.server for replica in target.replicas),
            wanted=target.wanted,
            blocks=await self.fill(target.handle, target, 0, pieces(), len(data)),
            key_class=locations.key_class,
            contents_version=data_version,
        )
        await locations.change(operation, self._session)

    async def _read(
        self, index: int, blocks: int, write: CarriedWrite | None
    ) -> AsyncGenerator[tuple[int, Buffer]]:
        for at, length in bitmaps.pieces(blocks, PIECE_BYTES):
            old = await self._reader.read(index, at, length)
            yield at, whole_blocks.patched(old, at, write.packet) if write else old
            self._shared.meter.copied_bytes += length

    async def fill(
        self,
        source: int,
        target: PreallocatedChunk,
        generation: int,
        pieces: AsyncGenerator[tuple[int, Buffer]],
        end_bytes: int | None = None,
    ) -> int:
        """Write pieces at their offsets, and sync them. Returns how many blocks the chunk has.

        Its replicas are made by the first piece. `source` is the chunk that is copied. If the last
        piece is known to end at `end_bytes`, the sync needs no request of its own.
        """
        chain, blocks = tuple(replica.address for replica in target.replicas), 0
        is_synced = True
        async with aclosing(pieces):
            async for at, data in pieces:
                is_synced = at + len(data) == end_bytes
                message = WriteChunk(
                    handle=target.handle,
                    version=1,
                    generation=generation,
                    offset=at,
                    checksums=piece_checksums(data, at),
                    chain=chain[1:],
                    create=not blocks,
                    sync=is_synced,
                    session=self._session.number,
                    token=target.token,
                    key_digest=target.key_digest(self._locations.key_class),
                )
                answer = await self._call(source, target, message, data)
                assert isinstance(answer, ChunkChanged)
                blocks = answer.blocks
        if not is_synced:
            await self._call(source, target, SyncChunk(target.handle, 1, chain[1:], target.token))
        return blocks

    async def bases(
        self, location: ChunkLocation, with_data: int, shape: DataMap | None = None
    ) -> dict[int, int]:
        """Return the blocks that the new chunk borrows, by the chunk that has them.

        With its `shape`, the old chunk is known to be durable.
        """
        cut_bytes = CHUNK_BYTES if location.cut_bytes is None else location.cut_bytes
        whole = with_data & bitmaps.covered(0, cut_bytes)
        offered, sizes = dict[int, int](), dict[int, int]()
        for source, blocks in overlays.sources(location):
            if key_of(source.key_class) != key_of(self._locations.key_class):
                continue  # it would stay in use under that key
            lent = blocks & whole
            if shape is not None and source is location:
                offered[source.handle] = lent & bitmaps.covered(0, shape.length_bytes)
                sizes[source.handle] = bitmaps.decode(shape.blocks).bit_count()
                continue
            if lent and source is location:
                lent &= await self._lendable(location)
            stored = await stored_blocks(self._shared, source) if lent else 0
            offered[source.handle], sizes[source.handle] = lent, (stored or 0).bit_count()
        return overlays.choose_bases(offered, sizes)

    async def _lendable(self, location: ChunkLocation) -> int:
        """Make the chunk durable, and return its whole blocks. None of them if that fails.

        A snapshot lets writers go on before it has synced its chunks, and no later fsync looks at
        a base. A chunk that cannot be synced at once is copied, which needs only one replica.
        """
        question = ReadTable(location.handle, location.version, location.recipe, location.token)
        table = await ask_any(self._shared, location, question)
        if table is None or (location.recipe is None and not await self._sync(location)):
            return 0
        return bitmaps.covered(0, table.message.length_bytes)

    async def _sync(self, location: ChunkLocation) -> bool:
        """Try once to sync all replicas; whether that succeeded."""
        shared, chain = self._shared, tuple(replica.address for replica in location.replicas)
        if not all(chain) or await find_silent(shared, location.handle, location.replicas):
            return False
        try:
            await shared.pool.call(
                chain[0],
                SyncChunk(location.handle, location.version, chain[1:], location.token),
                timeout_s=shared.limits.slow_timeout_s,
                silence_s=shared.limits.data_timeout_s,
            )
        except Failure as failure:
            log.info("%s: not synced: %s", self._locations.about(location.index), failure.message)
            return False
        return True

    async def _data_map(self, location: ChunkLocation, shape: DataMap | None) -> int:
        """Return which blocks have data. An old location must not turn holes into zeros."""
        if shape is not None:
            return visible_blocks(location, bitmaps.decode(shape.blocks))
        reported = await reported_data_map(self._shared, location)
        if reported is not None:
            return reported
        await self._locations.refetch(location)
        await self._reader.read(location.index, 0, 1)  # waits until a replica serves
        return await data_map(self._shared, await self._present(location))

    async def _present(self, location: ChunkLocation) -> ChunkLocation:
        """Return the same chunk in the newest version that is known."""
        known = await self._locations.for_read(location.index)
        return known if known is not None and known.handle == location.handle else location

    async def _call(
        self,
        source: int,
        target: PreallocatedChunk,
        message: WriteChunk | SyncChunk,
        *payload: Buffer,
    ) -> object:
        """Send a request to the new chunk's replicas. If it fails, other servers are used next.

        `source` is the chunk that is copied.
        """
        servers = self._shared.servers
        try:
            for replica in target.replicas:
                if servers.has_failed(replica.server):  # perhaps as the data was read from it
                    await probe(self._shared, source, replica)
            answer = await self._send(target, message, payload)
        except Failure as failure:
            for server in await self._to_blame(target, failure):
                servers.failed_write(server, silent=failure.code in SILENT)
            raise
        for replica in target.replicas:
            servers.took_write(replica.server)
        return answer

    async def _send(
        self, target: PreallocatedChunk, message: WriteChunk | SyncChunk, payload: Sequence[Buffer]
    ) -> object:
        shared = self._shared
        if isinstance(message, WriteChunk) and message.create and message.sync:  # all of the copy
            [data] = payload
            if self._may_fan_out and small_copies.can_fan_out(shared, target, len(data)):
                return await small_copies.fan_out(shared, target, message, data)
        received = await shared.pool.call(
            target.replicas[0].address,
            message,
            payload,
            timeout_s=shared.limits.slow_timeout_s,
            silence_s=shared.limits.data_timeout_s,
        )
        return received.message

    async def _to_blame(self, target: PreallocatedChunk, failure: Failure) -> tuple[int, ...]:
        """Return the servers that the failure names. If it names none, probe for silent ones."""
        named = tuple(r.server for r in target.replicas if r.address == failure.detail)
        if named or failure.code not in SILENT:
            return named
        silent = await find_silent(self._shared, target.handle, target.replicas)
        return silent or (target.replicas[0].server,)
