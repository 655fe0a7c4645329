"""Handles requests of clients and other links: chain writes, reads and inspection.

Before it first waits, a handler checks the message and queues for the chunk's turn, so requests run
in the order of arrival (`disk.chunk_queues`). The rest runs in a shielded task: a packet that has
arrived is applied on every link, even if its sender is gone. `writes.chain` checks versions and
finds the failed link; `disk.store` accesses the files.

A write that is not forwarded needs no task if its chunk is idle and its disk is fast. It is applied
within one step of the event loop, so nothing can come between its checks and its effect.
"""

import logging
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any

import trio

from chunkserver.disk.background_sync import Streams
from chunkserver.disk.changes import Part
from chunkserver.disk.chunk_queues import Turn
from chunkserver.disk.deferred_size import End
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import pack_bitmap
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from chunkserver.disk.syncs import fits_one_trip
from chunkserver.writes import chain
from chunkserver.writes.chain import ChainRequest
from chunkserver.writes.chain_waits import WaitingRequests
from chunkserver.writes.fence import Fence
from chunkserver.writes.new_replicas import NewReplicas
from chunkserver.writes.next_links import NextLinks
from dfs.caches.recent import Recent
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.messages.chunks import (
    ChunkChanged,
    ChunkData,
    ClearBlocks,
    CutChunk,
    DataMap,
    GetDataMap,
    InspectReplica,
    ReadChunk,
    ReplicaInfo,
    ReplicaState,
    SyncChunk,
    WriteChunk,
)
from dfs.messages.common import Done
from dfs.messages.health import NAMED_MAX
from dfs.messages.new_chunks import CreateChunks
from dfs.net.rpc import Handlers, Pool, Reply, Request
from dfs.net.rpc.buffers import BufferPool
from dfs.rules.chunk.checksums import verify
from dfs.runtime import Buffer, Env

log = logging.getLogger(__name__)


_SLOW_WRITE_S = 0.2  # a reason for the leader to test the link
_SLOW_PEERS_S, _REWRITTEN_S = 2.0, 30.0  # for how long these are reported
REPORTS_PER_TIMEOUT = 4  # progress reports for a waiting request within its sender's timeout


class DataPath:
    """The data path of one chunkserver, which is reached at `address`."""

    def __init__(
        self, env: Env, config: Chunkserver, store: Store, pool: Pool, address: str
    ) -> None:
        self.fence = Fence(env, config.limits.unconfirmed_s, config.id)
        self._env, self._limits, self._rpc = env, config.limits, config.rpc
        self._store, self._pool, self._address = store, pool, address
        # Evidence for the leader.
        self.slow_peers = Recent[str](env.clock, seconds=_SLOW_PEERS_S, most=NAMED_MAX)
        self.rewritten = Recent[int](env.clock, seconds=_REWRITTEN_S, most=NAMED_MAX)
        self._links = NextLinks(config.rpc)
        self._last_synced = 0, 0  # the chunk of the last synced write, and `client_bytes` then
        interval_s = config.limits.downstream_timeout_s / REPORTS_PER_TIMEOUT
        self.waiting = WaitingRequests(env, interval_s)
        self.streams = Streams(env, config.limits, store)
        self._new_replicas = NewReplicas(config.limits, store, pool, self.fence, self._links)

    def handlers(self) -> Handlers:
        return {
            WriteChunk: self._write,
            CreateChunks: self._new_replicas.handle,
            ClearBlocks: self._clear,
            GetDataMap: self._map,
            SyncChunk: self._sync,
            CutChunk: self._truncate,
            ReadChunk: self._read,
            InspectReplica: self._inspect,
        }

    # -- down the chain

    def _write(self, request: Request) -> ChunkChanged | Coroutine[Any, Any, ChunkChanged]:
        message: WriteChunk = request.message
        parts = chain.parts_of(message, request.payload, self._limits.max_chain)
        about = f"{self._address}: packet for chunk {message.handle:x}"
        try:
            for part in parts:
                verify(part.data, part.offset, part.checksums, about)
        except Failure as error:
            self._store.meter.damaged_packets += 1
            raise self._named(error) from None
        if not message.create:
            self.rewritten.note(message.handle)
        self.fence.enter(message.session, request.connection)
        try:
            entry = None if message.chain else self._write_at_once(request, parts)
        except BaseException:
            self.fence.leave(message.session)
            raise
        if entry is None:
            turn = self._store.turns.enter(message.handle)
            change = self._write_in_turn(message, request.payload, parts, turn)
            return self._admitted(request, turn, change)
        self.fence.leave(message.session)
        answer = ChunkChanged(_allocated_blocks(entry))
        if message.sync and not self._sync_at_once(entry, len(request.payload)):
            return self._after_sync(message.handle, answer)
        return answer

    def _write_at_once(self, request: Request, parts: list[Part]) -> ReplicaEntry | None:
        """Return the replica that has taken the write; None if the write needs its turn."""
        message, store = request.message, self._store
        if store.turns.busy(message.handle) or not store.has(message.handle):
            return None
        entry = store.find(message.handle)
        if entry.state is not ReplicaState.SETTLED:  # perhaps the fence of a fresh chunk
            return None
        self._check(partial(chain.check_write, entry, message))
        if not store.write_at_once(entry, parts, End(message.note, message.end_bytes)):
            return None
        store.client_bytes += len(request.payload)
        self.streams.written(entry, len(request.payload))
        return entry

    def _sync_at_once(self, entry: ReplicaEntry, written_bytes: int) -> bool:
        is_alone = self._note_synced_write(entry, written_bytes)
        return self._store.syncs.sync_at_once(entry, is_alone=is_alone)

    def _note_synced_write(self, entry: ReplicaEntry, written_bytes: int) -> bool:
        """Returns whether this server has served nothing else since the replica's last one."""
        before, served = self._last_synced, self._store.client_bytes
        self._last_synced = entry.handle, served
        return before == (entry.handle, served - written_bytes)

    async def _after_sync(self, handle: int, answer: ChunkChanged) -> ChunkChanged:
        with trio.CancelScope(shield=True):
            await self._store.syncs.sync(handle)
        return answer

    async def _admitted[T](self, request: Request, turn: Turn, change: Awaitable[T]) -> T:
        self.waiting.begin(turn, request)
        try:
            return await change
        except Failure:
            message = request.message
            self.fence.note_failure(message.session, message.handle, message.version)
            raise
        finally:
            self.waiting.end(turn)
            self.fence.leave(request.message.session)

    async def _write_in_turn(
        self, message: WriteChunk, payload: memoryview, parts: list[Part], turn: Turn
    ) -> ChunkChanged:
        async def apply(entry: ReplicaEntry) -> None:
            self._store.client_bytes += len(payload)
            end = End(message.note, message.end_bytes)
            if message.sync and fits_one_trip(entry, parts):
                is_alone = self._note_synced_write(entry, len(payload))
                await self._store.syncs.write_and_sync(entry, parts, end, is_alone=is_alone)
            else:
                await self._store.write_parts(entry, parts, end)
                self.streams.written(entry, len(payload))

        return await self._change_in_turn(message, (payload,), turn, apply, sync=message.sync)

    def _clear(self, request: Request) -> Coroutine[Any, Any, ChunkChanged]:
        message: ClearBlocks = request.message
        chain.check_blocks(message)
        self.fence.enter(message.session, request.connection)
        turn = self._store.turns.enter(message.handle)

        async def apply(entry: ReplicaEntry) -> None:
            await self._store.clear(entry, message.first, message.count, message.clearing)

        change = self._change_in_turn(message, (), turn, apply, sync=False)
        return self._admitted(request, turn, change)

    async def _change_in_turn(
        self,
        message: WriteChunk | ClearBlocks,
        payload: Sequence[Buffer],
        turn: Turn,
        change: Callable[[ReplicaEntry], Awaitable[None]],
        *,
        sync: bool,
    ) -> ChunkChanged:
        """Change blocks here and down the chain."""
        blocks = 0

        async def admit() -> ReplicaEntry:
            entry = await self._found_or_made(message)
            self._check(partial(chain.check_write, entry, message))
            return entry

        async def apply(entry: ReplicaEntry) -> None:
            nonlocal blocks
            await change(entry)
            blocks = _allocated_blocks(entry)

        await self._in_turn(message, payload, turn, admit, apply, changes=True, sync=sync)
        return ChunkChanged(blocks)

    def _truncate(self, request: Request) -> Coroutine[Any, Any, Done]:
        message: CutChunk = request.message
        self.fence.enter(message.session, request.connection)
        turn = self._store.turns.enter(message.handle)
        return self._admitted(request, turn, self._truncate_in_turn(message, turn))

    async def _truncate_in_turn(self, message: CutChunk, turn: Turn) -> Done:
        async def admit() -> ReplicaEntry:
            entry = await self._found_or_made(message)
            self._check(partial(chain.check_version, entry, message.version))
            return entry

        async def apply(entry: ReplicaEntry) -> None:
            await self._store.truncate(entry, message.generation, message.length_bytes)

        await self._in_turn(message, (), turn, admit, apply, changes=True, sync=False)
        return Done()

    def _sync(self, request: Request) -> Coroutine[Any, Any, Done]:
        message: SyncChunk = request.message
        turn = self._store.turns.enter(message.handle)
        return self._tracked(request, turn, self._sync_in_turn(message, turn))

    async def _tracked[T](self, request: Request, turn: Turn, work: Awaitable[T]) -> T:
        self.waiting.begin(turn, request)
        try:
            return await work
        finally:
            self.waiting.end(turn)

    async def _sync_in_turn(self, message: SyncChunk, turn: Turn) -> Done:
        async def admit() -> ReplicaEntry:
            return self._with_version(message.handle, message.version)

        async def apply(_: ReplicaEntry) -> None: ...

        await self._in_turn(message, (), turn, admit, apply, changes=False, sync=True)
        return Done()

    async def _in_turn(
        self,
        message: ChainRequest,
        payload: Sequence[Buffer],
        turn: Turn,
        admit: Callable[[], Awaitable[ReplicaEntry]],
        apply: Callable[[ReplicaEntry], Awaitable[None]],
        *,
        changes: bool,
        sync: bool,
    ) -> None:
        """Wait for the turn, admit, then apply here and down the chain at the same time."""
        arrived = self._env.clock.monotonic()
        async with turn:
            with trio.CancelScope(shield=True) as scope:
                entry = await admit()
                # The fence and snapshots have not waited for a request at a stuck disk.
                entry.directory.must_not_be_stuck(since=arrived)
                here = _Here(self._store, entry, turn, scope, apply, changes=changes, sync=sync)
                if message.chain:
                    await self._here_and_there(message, payload, here, arrived)
                else:
                    await here.run()
            here.raise_failure()

    async def _here_and_there(
        self, message: ChainRequest, payload: Sequence[Buffer], here: _Here, arrived: float
    ) -> None:
        """Forward the request, apply it here, and only then wait for the next link's answer.

        The window and the connection are acquired during the turn, so that no other request for
        this chunk overtakes. Applying the request ends the turn.
        """
        link, forwarded = chain.for_next_link(message)
        size = sum(len(buffer) for buffer in payload)
        window = self._links.window(message.chain)
        self.waiting.for_link(here.turn, waits=True)
        here.scope.shield = False  # nothing has changed yet, so the request may be cancelled
        await window.enter(size)
        self.waiting.holds_window(here.turn, partial(window.leave, size))
        try:
            self._links.must_not_have_failed(link, since=arrived)
            silence_s = chain.link_silence_s(
                len(message.chain), self._limits.downstream_timeout_s, self._limits.hop_margin_s
            )
            self.waiting.for_link(here.turn, waits=False)  # connecting may never succeed
            # Meanwhile nobody can change the chunk, or resync it without the link.
            patience_s = self._limits.hop_margin_s if link in self._links.broken_at else silence_s
            connection = await self._pool.get_within(link, patience_s)
            self.waiting.for_link(here.turn, waits=True)
            here.scope.shield = True
            with self._pool.doubting(link):
                call = await connection.begin(
                    forwarded, payload, timeout_s=silence_s, silence_s=silence_s
                )
                self.waiting.for_answer(here.turn, call)
                try:
                    await here.run()
                finally:
                    await connection.answer(call)
        except Failure as error:
            here.link_failure = error
        finally:
            self.waiting.for_link(here.turn, waits=False)
            self.waiting.leave_window(here.turn)
        if here.link_failure or self._env.clock.monotonic() - arrived > _SLOW_WRITE_S:
            self.slow_peers.note(link)
        if here.failure is not None and here.changes:
            self._store.may_differ(here.entry, self._address)
        self._judge_link(here, link)

    def _judge_link(self, here: _Here, link: str) -> None:
        """Find the server at fault downstream. Requests that wait for a dead link fail, too."""
        if here.link_failure is None:
            self._links.broken_at.pop(link, None)
            return
        here.link_failure = self._links.blame(here.link_failure, link, self._env.clock.monotonic())
        self._store.meter.broken_links += here.link_failure.code is Code.CHAIN_BROKEN
        log.warning("%s: %s", self._env.name, here.link_failure)
        if here.changes:
            self._store.may_differ(here.entry, here.link_failure.detail)

    # -- reading

    def _read(self, request: Request) -> Reply | Coroutine[Any, Any, Reply]:
        message: ReadChunk = request.message
        if message.offset < 0 or not 0 <= message.length_bytes <= self._rpc.max_payload_bytes:
            most = self._rpc.max_payload_bytes
            raise Failure(Code.BAD_MESSAGE, f"a read has {most} bytes at most")
        entry = self._with_version(message.handle, message.version)
        return self._read_from_cache(message, entry) or self._read_from_disk(message, entry)

    def read_at_once(self, message: ReadChunk) -> Reply | None:
        """Answer a read with a valid range, unless that has to wait."""
        return self._read_from_cache(message, self._with_version(message.handle, message.version))

    async def read(self, message: ReadChunk) -> Reply:
        """Answer a read with a valid range."""
        entry = self._with_version(message.handle, message.version)
        return self._read_from_cache(message, entry) or await self._read_from_disk(message, entry)

    async def read_uncached(self, message: ReadChunk) -> Reply:
        """Answer a read that `read_at_once` has left."""
        entry = self._with_version(message.handle, message.version)
        return await self._read_from_disk(message, entry)

    def _read_from_cache(self, message: ReadChunk, entry: ReplicaEntry) -> Reply | None:
        """Read from the page cache, unless the chunk has other work or the data is not there."""
        replica = entry.replica
        if replica is None or self._store.turns.busy(message.handle):
            return None
        work = partial(_read_cached, message, self._pool.buffers)
        answer = self._store.run_inline(entry, replica, work)
        if answer is None:
            return None
        self._store.client_bytes += len(answer[0])
        return _reply(answer)

    async def _read_from_disk(self, message: ReadChunk, entry: ReplicaEntry) -> Reply:
        """Wait for the disk without the turn, then read from the page cache under it."""
        entry.directory.must_not_be_stuck()
        warmed = await self._store.warm(entry, message.offset, message.length_bytes)
        if warmed:
            reply = self._read_from_cache(
                message, self._with_version(message.handle, message.version)
            )
            if reply is not None:
                return reply
        async with self._store.turns.enter(message.handle):
            entry = self._with_version(message.handle, message.version)
            work = partial(_read, message.offset, message.length_bytes)
            answer = await self._store.run(entry, work, waits=not warmed)
            self._store.client_bytes += len(answer[0])
            return _reply(answer)

    async def _map(self, request: Request) -> DataMap:
        message: GetDataMap = request.message
        async with self._store.turns.enter(message.handle):
            entry = self._with_version(message.handle, message.version)
            return await self._store.run(entry, partial(_data_map, entry))

    async def _inspect(self, request: Request) -> ReplicaInfo | Done:
        message: InspectReplica = request.message
        if message.is_probe:
            if disk := self._store.disk_of(message.handle):
                disk.must_not_hang()
            return Done()
        async with self._store.turns.enter(message.handle):
            entry = self._store.find(message.handle)
            entry.directory.must_be_readable()
            entry.directory.must_not_hang()
            return await self._store.run(entry, _inspect)

    # -- inside

    async def _found_or_made(self, message: WriteChunk | CutChunk | ClearBlocks) -> ReplicaEntry:
        if message.create and self._store.has(message.handle):
            entry = self._store.find(message.handle)
            if entry.state is ReplicaState.JOINING and entry.version <= message.version:
                await self._store.delete(message.handle)  # it has nothing that was acknowledged
        if message.create and not self._store.has(message.handle):
            about = message.handle, message.version, message.generation
            return await self._store.create(*about, key_digest=message.key_digest)
        return self._store.find(message.handle)

    def _with_version(self, handle: int, version: int) -> ReplicaEntry:
        entry = self._store.find(handle)
        if version > entry.version:
            self._store.note_behind(handle)
        self._check(partial(chain.check_version, entry, version))
        return entry

    def _check(self, check: Callable[[], None]) -> None:
        try:
            check()
        except Failure as error:
            raise self._named(error) from None

    def _named(self, error: Failure) -> Failure:
        return Failure(error.code, error.message, errno=error.errno, detail=self._address)


class _Here:
    """The local part of one chain request, with its outcome here and at the next link."""

    def __init__(
        self,
        store: Store,
        entry: ReplicaEntry,
        turn: Turn,
        scope: trio.CancelScope,
        apply: Callable[[ReplicaEntry], Awaitable[None]],
        *,
        changes: bool,
        sync: bool,
    ) -> None:
        self._store, self.entry, self.turn, self.scope = store, entry, turn, scope
        self._apply, self._may_change, self._sync = apply, changes, sync
        self.changes = False  # something has been, or may have been, changed here
        self.failure: Failure | None = None
        self.link_failure: Failure | None = None

    async def run(self) -> None:
        """Apply, end the turn, and sync if that is asked for."""
        self.changes = self._may_change
        try:
            await self._apply(self.entry)
            self.turn.leave()
            if self._sync:
                await self._store.syncs.sync(self.entry.handle)
        except Failure as error:
            self.failure = error
        finally:
            self.turn.leave()

    def raise_failure(self) -> None:
        """Raise this link's own failure, or else that of the next link."""
        failure = self.failure or self.link_failure
        if failure is not None:
            raise failure


def _allocated_blocks(entry: ReplicaEntry) -> int:
    return 0 if entry.replica is None else entry.replica.blocks.written.bit_count()


Answer = tuple[memoryview, bytes]


def _read_cached(read: ReadChunk, buffers: BufferPool, replica: Replica) -> Answer | None:
    return replica.blocks.read(read.offset, read.length_bytes, cached=True, allocate=buffers.lend)


def _read(offset: int, length_bytes: int, replica: Replica) -> Answer:
    answer = replica.blocks.read(offset, length_bytes)
    assert answer is not None  # only cached reads give None
    return answer


def _reply(answer: Answer) -> Reply:
    data, packed = answer
    return Reply(ChunkData(packed), (data,) if len(data) else ())


def _data_map(entry: ReplicaEntry, replica: Replica) -> DataMap:
    disk = entry.directory
    is_durable = not replica.dirty and disk.writable and disk.has_durable_name(entry.handle)
    return DataMap(pack_bitmap(replica.blocks.written), replica.length_bytes, is_durable)


def _inspect(replica: Replica) -> ReplicaInfo:
    return ReplicaInfo(
        replica.handle,
        replica.version,
        replica.generation,
        replica.length_bytes,
        replica.blocks.digest(),
        replica.state,
    )
