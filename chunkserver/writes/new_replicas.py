"""Handles `CreateChunks`: creates, fills and syncs the replicas of several small files together.

One by one, each would need its own messages, and about eight seeks
(`chunkserver.disk.group_commit`).

Invariants:
- No existing replica is changed. So a message that arrives late cannot undo a later write, and its
  chain need not have the order of each chunk's own chain.
- The request never waits for a chunk's turn, so two chains in opposite order cannot deadlock.
- A replica is at rest only after all later links have theirs. If this server stops before, or a
  link fails, the chunk is resynced as after an interrupted write.
- It waits for the next link as a write does: within its window, and while that reports progress.

After any failure the client repeats each write as a `WriteChunk`, which finds the server at fault.
"""

from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from chunkserver.disk.changes import Part
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.format import new_header
from chunkserver.disk.group_commit import GroupCommit, NewReplica
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from chunkserver.writes import chain
from chunkserver.writes.fence import Fence
from chunkserver.writes.next_links import NextLinks
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import Done
from dfs.messages.new_chunks import CHUNKS_MAX, CreateChunks
from dfs.net.rpc import Pool, Request
from dfs.net.rpc.service import at_work
from dfs.rules.chunk.checksums import verify


class NewReplicas:
    """The handler of `CreateChunks` on one chunkserver."""

    def __init__(
        self,
        limits: ChunkserverLimits,
        store: Store,
        pool: Pool,
        fence: Fence,
        links: NextLinks,
    ) -> None:
        self._links = links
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
        try:
            with trio.CancelScope(shield=True):
                await self._create_on_chain(request, parts)
        finally:
            self._fence.leave(request.message.session)
        return Done()

    async def _create_on_chain(self, request: Request, parts: list[Part]) -> None:
        message: CreateChunks = request.message
        directory = self._store.place(*(chunk.handle for chunk in message.chunks))
        directory.must_not_be_stuck()
        arrived = self._env.clock.monotonic()
        syncs = await self._create_here(directory, message, parts)
        if message.chain:
            try:
                await at_work(self._env.clock, request, self._forward(request, directory, arrived))
            except Failure as failure:
                self._note_differences(message, failure.detail)
                raise
        if not directory.lane.is_fast:
            await self._end_syncs_together(directory, syncs)
        for replica, number in syncs.items():
            await self._store.syncs.rest_after_sync(replica, number)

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
            NewReplica(new_header(chunk.handle, chunk.version, key_digest=chunk.key_digest), part)
            for chunk, part in zip(message.chunks, parts, strict=True)
        ]
        with store.turns.enter_idle(chunk.handle for chunk in message.chunks) as idle:
            if len(idle) < len(wanted) or any(map(store.has, idle)):
                raise Failure(Code.STALE_VERSION, "one of the new chunks has a replica already")
            syncs = await self._commits[directory].create(wanted)
            for replica in syncs:
                store.add_created(directory, replica)
        store.client_bytes += sum(len(part.data) for part in parts)
        return syncs

    async def _forward(self, request: Request, directory: DataDir, arrived: float) -> None:
        message: CreateChunks = request.message
        window = self._links.window(message.chain)
        queued_at = self._env.clock.monotonic()
        await window.enter(len(request.payload))
        try:
            # The fence and snapshots have not waited for a request at a stuck disk.
            directory.must_not_be_stuck(since=arrived)
            await self._call_next_link(message, request.payload, queued_at)
        finally:
            window.leave(len(request.payload))

    async def _call_next_link(
        self, message: CreateChunks, payload: memoryview, queued_at: float
    ) -> None:
        link = message.chain[0]
        forwarded = CreateChunks(message.chunks, message.chain[1:])
        silence_s = chain.link_silence_s(
            len(message.chain), self._limits.downstream_timeout_s, self._limits.hop_margin_s
        )
        try:
            self._links.must_not_have_failed(link, since=queued_at)
            await self._pool.call(
                link, forwarded, (payload,), timeout_s=silence_s, silence_s=silence_s
            )
        except Failure as error:
            if error.code is Code.UNAVAILABLE:  # such a refusal may concern only new replicas
                raise chain.blame(error, link) from None
            raise self._links.blame(error, link, self._env.clock.monotonic()) from None
        self._links.broken_at.pop(link, None)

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
