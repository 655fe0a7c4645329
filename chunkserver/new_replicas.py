"""Handles `CreateChunks`: creates, fills and syncs the replicas of several small files together.

One by one, each would need its own messages, a sync of the directory, and two trips to a thread.

Invariants:
- No existing replica is changed. So a message that arrives late cannot undo a later write, and its
  chain need not have the order of each chunk's own chain.
- The request never waits for a chunk's turn, so two chains in opposite order cannot deadlock.
- A replica is at rest only after all later links have theirs. If this server stops before, or a
  link fails, the chunk is resynced as after an interrupted write.

After any failure the client repeats each write as a `WriteChunk`, which finds the server at fault.
"""

from __future__ import annotations

from collections.abc import Coroutine
from functools import partial
from typing import Any

import trio

from chunkserver import chain
from chunkserver.disk import changes
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.deferred_size import NO_END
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


class NewReplicas:
    """The handler of `CreateChunks` on one chunkserver."""

    def __init__(self, limits: ChunkserverLimits, store: Store, pool: Pool, fence: Fence) -> None:
        self._limits = limits
        self._store = store
        self._pool = pool
        self._fence = fence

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
        message: CreateChunks = request.message
        try:
            with trio.CancelScope(shield=True):
                syncs = await self._create_here(message, parts)
                if message.chain:
                    request.is_at_work()
                    await self._forward(message, request.payload)
                for replica, number in syncs.items():
                    await self._store.rest_after_sync(replica, number)
        finally:
            self._fence.leave(message.session)
        return Done()

    async def _create_here(self, message: CreateChunks, parts: list[Part]) -> dict[Replica, int]:
        """Create all replicas or none. Returns each with the number of its sync."""
        store = self._store
        versions = {chunk.handle: chunk.version for chunk in message.chunks}
        directory = store.place(message.chunks[0].handle)
        if not directory.vouched:
            raise Failure(Code.UNAVAILABLE, f"no leading master has confirmed {directory.path} yet")
        with store.turns.enter_idle(versions) as idle:
            if len(idle) < len(versions) or any(map(store.has, versions)):
                raise Failure(Code.STALE_VERSION, "one of the new chunks has a replica already")
            replicas = await directory.run(partial(directory.create_all, versions), waits=True)
            syncs = await directory.run(partial(_fill, directory, replicas, parts), waits=True)
            for replica in replicas:
                store.add_created(directory, replica)
        store.client_bytes += sum(len(part.data) for part in parts)
        return syncs

    async def _forward(self, message: CreateChunks, payload: memoryview) -> None:
        link = message.chain[0]
        forwarded = CreateChunks(message.chunks, message.chain[1:])
        timeout_s = chain.link_silence_s(
            len(message.chain), self._limits.downstream_timeout_s, self._limits.hop_margin_s
        )
        try:
            await self._pool.call(link, forwarded, (payload,), timeout_s=timeout_s)
        except Failure as error:
            failure = chain.blame(error, link)
            for chunk in message.chunks:
                if self._store.version_of(chunk.handle) == chunk.version:
                    self._store.may_differ(self._store.find(chunk.handle), failure.detail)
            raise failure from None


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


def _fill(directory: DataDir, replicas: list[Replica], parts: list[Part]) -> dict[Replica, int]:
    """Write and sync the data. Blocks. After an OSError the replicas are gone."""
    syncs = {}
    try:
        for replica, part in zip(replicas, parts, strict=True):
            changes.write(directory, (part,), NO_END, replica)
            syncs[replica] = replica.begin_sync(clean=True)
        for replica in replicas:
            replica.datasync()
    except OSError:
        directory.discard_new(replicas)
        raise
    return syncs
