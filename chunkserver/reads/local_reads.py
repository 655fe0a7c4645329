"""Gives clients on the same machine the path of a replica's file, so that they read it directly.

A client verifies what it reads, and asks this server if that fails. It asks for the file again
after each change of the chunk (`dfs.client.chunks.local_reads`). It reads only what is in the page
cache, and asks this server to bring the rest there. For an encrypted replica it gets the key of
that chunk alone, whose bytes it may read anyway. Credentials cannot ask.
"""

from collections.abc import Awaitable

from chunkserver.disk.encryption import replica_key
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import DATA_OFFSET, TABLE_OFFSET
from chunkserver.disk.store import Store
from chunkserver.writes import chain
from dfs.errors import Code, Failure
from dfs.messages.chunks import FindReplica, LoadBlocks, ReplicaFile
from dfs.messages.common import Done
from dfs.net.rpc import Handlers, Request
from dfs.runtime import Env


class LocalReads:
    """The handlers of `FindReplica` and `LoadBlocks`."""

    def __init__(self, env: Env, store: Store) -> None:
        self._boot, self._store = env.disk.boot(), store

    def handlers(self) -> Handlers:
        return {FindReplica: self._find, LoadBlocks: self._load}

    def _find(self, request: Request) -> ReplicaFile | Awaitable[ReplicaFile]:
        message: FindReplica = request.message
        if message.boot != self._boot:
            return ReplicaFile()
        replica = self._readable(message).replica
        if replica is None:
            return self._file_after_opening(message)
        return self._file(message, replica.key_digest)

    async def _file_after_opening(self, message: FindReplica) -> ReplicaFile:
        """The client reads no header, so this server checks it against the index first."""
        async with self._store.turns.enter(message.handle):
            key_digest = await self._store.key_digest(self._readable(message))
        return self._file(message, key_digest)

    def _file(self, message: FindReplica, key_digest: bytes) -> ReplicaFile:
        directory = self._readable(message).directory
        path = directory.replica_path(message.handle)
        key = replica_key(directory.keys, key_digest, message.handle)
        return ReplicaFile(directory.path, directory.identity, path, TABLE_OFFSET, DATA_OFFSET, key)

    async def _load(self, request: Request) -> Done:
        message: LoadBlocks = request.message
        if message.offset < 0 or message.length_bytes < 0:
            raise Failure(Code.BAD_MESSAGE, "a range of a chunk has no negative bounds")
        async with self._store.turns.enter(message.handle):
            entry = self._readable(message)
            await self._store.run(entry, lambda r: r.blocks.warm_table(), waits=True)
        await self._store.warm(entry, message.offset, message.length_bytes)
        return Done()

    def _readable(self, message: FindReplica | LoadBlocks) -> ReplicaEntry:
        entry = self._store.find(message.handle)
        chain.check_version(entry, message.version)
        entry.directory.must_be_readable()
        return entry
