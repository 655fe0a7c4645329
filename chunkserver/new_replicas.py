"""Handles `CreateChunks`: creates, fills and syncs the replicas of several small files together.

One by one, each would need its own messages, and about eight seeks (`disk._group_commit`).

Invariants:
- No existing replica is changed. So a message that arrives late cannot undo a later write, and its
  chain need not have the order of each chunk's own chain.
- The request never waits for a chunk's turn, so two chains in opposite order cannot deadlock.
- A replica is at rest only after all later links have theirs. If this server stops before, or a
  link fails, the chunk is resynced as after an interrupted write.
- Progress is reported only while this disk works, or the next link reports some. So the client
  notices a dead server anywhere in the chain as soon as it would notice a dead first one.

After any failure the client repeats each write as a `WriteChunk`, which finds the server at fault.
"""

from __future__ import annotations

from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from chunkserver import chain
from chunkserver.disk._group_commit import GroupCommit, NewReplica
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Part, Store
from chunkserver.fence import Fence
from dfs.chunk.checksums import verify
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import Done
from dfs.messages.new_chunks import CHUNKS_MAX, CreateChunks
from dfs.rpc import Pool, Request
from dfs.rpc.calls import Call
from dfs.runtime import Clock

_REPORT_S = 0.1  # well below the client's `write_batches.SILENCE_S`


class _Progress:
    """Sends progress reports for one request, while the disk or link that it waits for advances."""

    def __init__(self, clock: Clock, request: Request) -> None:
        self._clock = clock
        self._request = request
        self._awaited: DataDir | Call | None = None

    def waits_for(self, awaited: DataDir | Call | None) -> None:
        self._awaited = awaited

    async def report(self) -> None:
        while True:
            since = self._clock.monotonic()
            await self._clock.sleep(_REPORT_S)
            if self._has_advanced(since):
                self._request.is_at_work()

    def _has_advanced(self, since: float) -> bool:
        awaited = self._awaited
        if isinstance(awaited, DataDir):
            return not awaited.health.is_stalled
        return awaited is not None and awaited.moved_at > max(since, awaited.begun)


class NewReplicas:
    """The handler of `CreateChunks` on one chunkserver."""

    def __init__(self, limits: ChunkserverLimits, store: Store, pool: Pool, fence: Fence) -> None:
        self._limits = limits
        self._store = store
        self._pool = pool
        self._fence = fence
        self._env = store.env
        self._commits = {disk: GroupCommit(store.env, disk) for disk in store.directories}

    def handle(self, request: Request) -> Coroutine[Any, Any, Done]:
        message: CreateChunks = request.message
        _check(message, len(request.payload), self._limits.max_chain)
        parts = self._verified_parts(message, request.payload)
        self._fence.enter(message.session, request.connection)
        return self._admitted(request, parts)

    def _verified_parts(self, message: CreateChunks, payload: memoryview) -> list[Part]:
        parts = []
        for chunk in message.chunks:
            data, payload = payload[: chunk.length_bytes], payload[chunk.length_bytes :]
            try:
                verify(data, 0, chunk.checksums, f"packet for chunk {chunk.handle:x}")
            except Failure:
                self._store.meter.damaged_packets += 1
                raise
            parts.append(Part(0, data, chunk.checksums))
        return parts

    async def _admitted(self, request: Request, parts: list[Part]) -> Done:
        progress = _Progress(self._env.clock, request)
        try:
            async with trio.open_nursery() as nursery:
                nursery.cancel_scope.shield = True
                nursery.start_soon(progress.report)
                try:
                    await self._create_on_chain(request, parts, progress)
                    return Done()
                except Failure as error:
                    failure = error  # raised outside of the nursery, so that it is in no group
                finally:
                    nursery.cancel_scope.cancel()
        finally:
            self._fence.leave(request.message.session)
        raise failure

    async def _create_on_chain(
        self, request: Request, parts: list[Part], progress: _Progress
    ) -> None:
        message: CreateChunks = request.message
        directory = self._store.place(*(chunk.handle for chunk in message.chunks))
        directory.must_not_be_stuck()
        arrived = self._env.clock.monotonic()
        progress.waits_for(directory)
        syncs = await self._create_here(directory, message, parts)
        if message.chain:
            progress.waits_for(None)  # connecting may never succeed
            try:
                # The fence and snapshots have not waited for a request at a stuck disk.
                directory.must_not_be_stuck(since=arrived)
                await self._forward(message, request.payload, progress)
            except Failure as failure:
                self._note_differences(message, failure.detail)
                raise
            progress.waits_for(directory)
        if not directory.lane.is_fast:
            await self._end_syncs_together(directory, syncs)
        for replica, number in syncs.items():
            await self._store.rest_after_sync(replica, number)

    async def _end_syncs_together(self, directory: DataDir, syncs: dict[Replica, int]) -> None:
        """Save a trip to a thread for each replica. `rest_after_sync` sees to what is left."""
        store = self._store

        def end_syncs(replicas: list[Replica]) -> None:
            for replica in replicas:
                replica.end_sync(syncs[replica], clean=True)

        with store.turns.enter_idle(replica.handle for replica in syncs) as idle:
            opened = [store.find(handle).replica for handle in idle if store.has(handle)]
            with suppress(Failure):  # the data is durable, and the disk has noted its error
                ours = [replica for replica in syncs if replica in opened]
                await directory.run(partial(end_syncs, ours))

    async def _create_here(
        self, directory: DataDir, message: CreateChunks, parts: list[Part]
    ) -> dict[Replica, int]:
        """Create all replicas or none. Returns each with the number of its sync."""
        store = self._store
        if not directory.vouched:
            raise Failure(Code.UNAVAILABLE, f"no leading master has confirmed {directory.path} yet")
        wanted = [
            NewReplica(chunk.handle, chunk.version, part)
            for chunk, part in zip(message.chunks, parts, strict=True)
        ]
        with store.turns.enter_idle(new.handle for new in wanted) as idle:
            if len(idle) < len(wanted) or any(map(store.has, idle)):
                raise Failure(Code.STALE_VERSION, "one of the new chunks has a replica already")
            syncs = await self._commits[directory].create(wanted)
            for replica in syncs:
                store.add_created(directory, replica)
        store.client_bytes += sum(len(part.data) for part in parts)
        return syncs

    async def _forward(
        self, message: CreateChunks, payload: memoryview, progress: _Progress
    ) -> None:
        link = message.chain[0]
        forwarded = CreateChunks(message.chunks, message.chain[1:])
        silence_s = chain.link_silence_s(
            len(message.chain), self._limits.downstream_timeout_s, self._limits.hop_margin_s
        )
        try:
            await self._pool.call(
                link,
                forwarded,
                (payload,),
                timeout_s=silence_s,
                silence_s=silence_s,
                on_begun=progress.waits_for,
            )
        except Failure as error:
            raise chain.blame(error, link) from None

    def _note_differences(self, message: CreateChunks, address: str) -> None:
        for chunk in message.chunks:
            if self._store.version_of(chunk.handle) == chunk.version:
                self._store.may_differ(self._store.find(chunk.handle), address)


def _check(message: CreateChunks, payload_bytes: int, max_chain: int) -> None:
    """Raise Failure BAD_MESSAGE for a message that no client would send."""
    lengths = [chunk.length_bytes for chunk in message.chunks]
    handles = {chunk.handle for chunk in message.chunks}
    if not 0 < len(handles) == len(lengths) <= CHUNKS_MAX:
        raise Failure(Code.BAD_MESSAGE, f"a message creates 1 to {CHUNKS_MAX} different chunks")
    if min(handles) < 1 or any(chunk.version < 1 for chunk in message.chunks):
        raise Failure(Code.BAD_MESSAGE, "handles and versions of chunks are positive")
    if min(lengths) < 1 or max(lengths) > CHUNK_BYTES or sum(lengths) != payload_bytes:
        raise Failure(Code.BAD_MESSAGE, f"{payload_bytes} bytes do not make up chunks of {lengths}")
    if len(message.chain) >= max_chain:
        raise Failure(Code.BAD_MESSAGE, f"a chain of {len(message.chain) + 1}, {max_chain} at most")
