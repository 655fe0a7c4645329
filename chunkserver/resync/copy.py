"""Copies a chunk from another server into a new replica, as the leader orders (`FetchReplica`).

The replica is JOINING meanwhile, and serves nobody. A resync later adds what was written in the
meantime, and makes the replica a member of its set. Data from an earlier attempt, or from before
this server left the set, is kept where its checksums match. The copy is throttled, so that clients
of both servers come first. It ends with the request, or with its connection.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.store import Store
from chunkserver.resync.compare import Table, missing, runs
from chunkserver.resync.member import ResyncMember
from chunkserver.resync.peers import Peers
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.messages.chunks import ReadChunk, ReadTable, ReplicaState
from dfs.messages.cluster import DiskState, FetchReplica
from dfs.messages.common import Done
from dfs.net.rpc import Pool, Request
from dfs.rules.chunk.checksums import verify
from dfs.runtime import Env

log = logging.getLogger(__name__)


class Copier:
    """Makes new replicas on this server.

    `busy` has the number of copies in progress for each chunk.
    """

    def __init__(
        self, env: Env, config: Chunkserver, store: Store, member: ResyncMember, pool: Pool
    ) -> None:
        self._env, self._limits = env, config.limits
        self._store, self._member = store, member
        # On a slow link the request and the answer may each wait behind a packet of another copy.
        self._peers = Peers(pool, 2 * config.limits.downstream_timeout_s)
        self.busy: dict[int, int] = {}

    async def handle(self, request: Request) -> Done:
        """Copy from the first source that can serve. Raises the last one's Failure if none can."""
        message: FetchReplica = request.message
        failure = Failure(Code.BAD_MESSAGE, f"chunk {message.handle:x}: no source was named")
        with self._counted(message.handle), self._peers.working_on(self._env.clock, request):
            for source in message.sources:
                try:
                    await self._copy_from(source, request)
                    return Done()
                except Failure as error:
                    failure = error
                    log.warning("%s: copy not made: %s", self._env.name, error)
        raise failure

    @contextmanager
    def _counted(self, handle: int) -> Iterator[None]:
        self.busy[handle] = self.busy.get(handle, 0) + 1
        try:
            yield
        finally:
            self.busy[handle] -= 1
            if not self.busy[handle]:
                del self.busy[handle]

    async def _copy_from(self, source: str, request: Request) -> None:
        message: FetchReplica = request.message
        handle, version = message.handle, message.version
        wanted = await self._peers.table(source, ReadTable(handle, version, message.recipe))
        self._refuse_member(handle, version)
        key_digest = message.key_digest if message.recipe else wanted.key_digest
        reply = await self._member.fence(handle, version, joining=True, key_digest=key_digest)
        mine = Table.of("", reply.message, b"".join(reply.payload))
        entry = self._store.find(handle)
        await self._shorten(message, entry, wanted.length_bytes)
        limit = self._limits.settle_packet_bytes
        for offset, length in runs(missing(wanted, mine), wanted.length_bytes, limit):
            began = self._env.clock.monotonic()
            await self._copy_range(source, message, entry, offset, length)
            request.is_at_work()
            if message.bytes_per_s:
                took_s = self._env.clock.monotonic() - began
                await self._env.clock.sleep(max(0.0, length / message.bytes_per_s - took_s))

    def _refuse_member(self, handle: int, version: int) -> None:
        """Raise Failure if a member of the chunk's set would be replaced by a replica that does not
        serve.

        A replica on a failed disk does not count, and may be replaced.
        """
        if self._store.has(handle):
            entry = self._store.find(handle)
            if (
                entry.directory.state is DiskState.WORKS
                and entry.version >= version
                and entry.state is not ReplicaState.JOINING
            ):
                text = f"chunk {handle:x} has a replica of version {entry.version} here already"
                raise Failure(Code.STALE_VERSION, text)

    async def _shorten(self, message: FetchReplica, entry: ReplicaEntry, length_bytes: int) -> None:
        """Truncate an old replica to the source's length, even if the block there is damaged."""
        if entry.length_bytes > length_bytes:
            async with self._store.turns.enter(message.handle):
                self._must_be_joining(message, entry)
                await self._store.change(entry, lambda r: r.shrink(length_bytes), waits=True)

    def _must_be_joining(self, message: FetchReplica, entry: ReplicaEntry) -> None:
        is_ours = self._store.find(message.handle) is entry  # a first write may have replaced it
        if not is_ours or entry.version != message.version or entry.state != ReplicaState.JOINING:
            text = f"chunk {message.handle:x} went on to version {entry.version} here"
            raise Failure(Code.STALE_VERSION, text)

    async def _copy_range(
        self, source: str, message: FetchReplica, entry: ReplicaEntry, offset: int, length: int
    ) -> None:
        asked = ReadChunk(message.handle, message.version, offset, length, message.recipe)
        answer, data = await self._peers.ask(source, asked)
        verify(data, offset, answer.checksums, f"chunk {message.handle:x} from {source}")
        if not data:
            return  # the chunk was truncated meanwhile; the resync sets its length
        self._store.repair_bytes += len(data)
        async with self._store.turns.enter(message.handle):
            self._must_be_joining(message, entry)
            await self._store.overwrite(entry, offset, memoryview(data), answer.checksums)
