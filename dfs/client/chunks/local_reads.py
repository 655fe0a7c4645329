"""Reads replicas of chunkservers on this machine from their files, without asking for each read.

A chunkserver returns the path of a replica's file. What is read there is verified as usual.
Whatever cannot be read that way is requested from the server: blocks that do not match because they
are just being written, are damaged or are holes, and all that is beyond the file's end. The client
never waits for a disk. If data is not in the page cache, it asks the server to load it, unless that
server is slow at present.

A server may move a replica, and then the old file stays as it was. So a file counts only as long as
nobody changes the chunk: it belongs to one `ChunkLocation`, which is asked for again when another
client has changed the file, and it is given up with each change that this client makes. Asking pays
only after some reads or for a large one, so a chunk that is read and written in small pieces by
turns is read through its server. A file is also asked for again after half an hour, so that its
server learns that the chunk is in use. An encrypted one is asked for again within seconds, since
its key may be withdrawn. Packed chunks have no such file.
"""

from __future__ import annotations

import json
import logging
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import trio

from dfs.client.chunks.servers import Servers
from dfs.client.masters.sessions import Sessions
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import FindReplica, LoadBlocks, ReplicaFile
from dfs.messages.metadata import ChunkLocation, Replica
from dfs.net.rpc import Pool
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.encrypted_file import EncryptedFile
from dfs.runtime import Env, File
from dfs.runtime.disk_errors import is_shortage
from dfs.runtime.lock import Lock

if TYPE_CHECKING:
    from dfs.client.chunks.locations import ChunkLocations

log = logging.getLogger(__name__)

READS_BEFORE = 3  # reads of a chunk through its server before its file is asked for
LARGE_BYTES = 512 << 10  # a read of this size is worth asking for the file at once
ASK_AGAIN_S = 1800.0
ASK_FOR_KEY_S = 10.0
_ENTRY_BYTES = 8


class LocalReplica:
    """A replica's file, open for reading."""

    def __init__(self, file: File, about: ReplicaFile, server: Replica) -> None:
        self._stored, self.server = file, server
        self._file = EncryptedFile(file, lambda: about.key) if about.key else file
        self._table_offset, self._data_offset = about.table_offset, about.data_offset
        # From there on loading is useless: the file ends, or its file system lacks RWF_NOWAIT.
        self.loads_below = CHUNK_BYTES

    def read(self, offset: int, length_bytes: int) -> memoryview | None:
        """Return that range, or None unless all of it is in the page cache and verified."""
        first, stop = offset // BLOCK_BYTES, -(-(offset + length_bytes) // BLOCK_BYTES)
        start = first * BLOCK_BYTES
        try:
            if stop - first > 1 and not self.has(offset + length_bytes - 1):
                return None
            expected = bytearray((stop - first) * _ENTRY_BYTES)
            data = memoryview(bytearray((stop - first) * BLOCK_BYTES))
            self._file.pread_cached(memoryview(expected), self._table_offset + first * _ENTRY_BYTES)
            got = self._file.pread_cached(data, self._data_offset + start)
        except OSError as error:
            log.info("a replica's file cannot be read here: %s", error)
            return None
        if got is None or start + got < offset + length_bytes:
            return None
        if piece_checksums(data[:got], start) != expected:
            return None
        return data[offset - start : offset - start + length_bytes]

    def has(self, offset: int) -> bool:
        """Whether that byte is in the page cache.

        The kernel reads files ahead from their start. So the last byte of a range is the last to
        come, and without it there is no use in copying the others.
        """
        try:
            byte = memoryview(bytearray(1))
            return bool(self._stored.pread_cached(byte, self._data_offset + offset))
        except OSError:  # the server will find out what is wrong
            return False

    def close(self) -> None:
        self._file.close()


class LocalReplicas:
    """The files that one client has open, and the servers that run on other machines."""

    def __init__(
        self, env: Env, pool: Pool, sessions: Sessions, servers: Servers, limits: ClientLimits
    ) -> None:
        self._env, self._pool, self._sessions, self._limits = env, pool, sessions, limits
        self._servers = servers
        self._boot = 0
        self._elsewhere: dict[str, None] = {}  # addresses
        self._open: OrderedDict[LocalReplica, float] = OrderedDict()  # until when each is used

    @property
    def usable(self) -> bool:
        """Whether servers may be asked."""
        if self._sessions.credential is not None:
            return False
        return self._limits.local_replicas > 0

    @property
    def open_count(self) -> int:
        return len(self._open)

    def may_have(self, location: ChunkLocation) -> bool:
        """Whether a replica of the chunk may be on this machine, for all that is known."""
        return self.usable and any(one.address not in self._elsewhere for one in location.replicas)

    def is_slow(self, replica: Replica) -> bool:
        return self._servers.is_slow(replica.server)

    async def find(
        self, location: ChunkLocation, on_ask: Callable[[Replica], None] = lambda _: None
    ) -> LocalReplica | None:
        """Open the file of a replica that is on this machine. `on_ask` gets each server first."""
        self._boot = self._boot or self._env.disk.boot()
        in_zone = self._servers.nearby()
        for replica in sorted(location.replicas, key=lambda one: one.server not in in_zone):
            is_near = replica.address and replica.address not in self._elsewhere
            if is_near and not (self._servers.has_failed(replica.server) or self.is_slow(replica)):
                on_ask(replica)
                found = await self._ask(replica, location)
                if found is not None:
                    return found
        return None

    async def _ask(self, replica: Replica, location: ChunkLocation) -> LocalReplica | None:
        question = FindReplica(location.handle, location.version, self._boot)
        timeout_s = self._limits.read_timeout_s
        try:
            answer = await self._pool.call(replica.address, question, timeout_s=timeout_s)
        except Failure as failure:
            self._failed(replica, failure)
            return None
        about: ReplicaFile = answer.message
        try:
            if about.path and await self._look_up(about):
                return self._opened(about, replica)
        except trio.TooSlowError:
            self._failed(replica, Failure(Code.TIMEOUT, f"{about.directory} does not answer"))
            return None
        except (OSError, ValueError) as error:
            log.info("replicas of %s cannot be read directly: %s", replica.address, error)
            if isinstance(error, OSError) and is_shortage(error):
                return None
        self._elsewhere[replica.address] = None
        return None

    async def load(self, replica: LocalReplica, request: LoadBlocks) -> None:
        """Have the server bring a range into the page cache. If it cannot, close the file."""
        try:
            await self._pool.call(
                replica.server.address, request, timeout_s=self._limits.read_timeout_s
            )
        except Failure as failure:
            self._failed(replica.server, failure)
            self.close(replica)

    def _failed(self, replica: Replica, failure: Failure) -> None:
        """Other servers are asked first from now on, so that no read waits for this one twice."""
        log.info("the replica at %s is not read directly: %s", replica.address, failure.message)
        if failure.code not in (Code.STALE_VERSION, Code.OVERLOADED):
            self._servers.failed(replica.server)

    async def _look_up(self, about: ReplicaFile) -> bool:
        """Like `_is_here`, in a thread. Afterwards the file can be opened without its disk."""

        def look_up() -> bool:
            return self._is_here(about) and self._env.disk.exists(about.path)

        with self._env.clock.fail_after(self._limits.read_timeout_s):
            return await self._env.run_abandonable(look_up, about.directory)

    def _is_here(self, about: ReplicaFile) -> bool:
        """Whether this process sees the server's own directory there, not one of a container."""
        content = self._env.disk.read_file(f"{about.directory}/identity.json")
        return json.loads(content).get("directory") == about.identity != ""

    def _opened(self, about: ReplicaFile, server: Replica) -> LocalReplica:
        made = LocalReplica(self._env.disk.open(about.path), about, server)
        self._open[made] = self._env.clock.monotonic() + (
            ASK_FOR_KEY_S if about.key else ASK_AGAIN_S
        )
        while len(self._open) > self._limits.local_replicas:
            self.close(next(iter(self._open)))
        return made

    def is_open(self, replica: LocalReplica) -> bool:
        """Whether the file was not closed in favour of others, and is not too old."""
        until_s = self._open.get(replica)
        if until_s is None or until_s < self._env.clock.monotonic():
            return False
        self._open.move_to_end(replica)
        return True

    def close(self, replica: LocalReplica) -> None:
        """Close the file. May be repeated."""
        if replica in self._open:
            del self._open[replica]
            replica.close()


@dataclass(slots=True)
class _Chunk:
    """How one chunk is read, since `changes` of the file."""

    location: ChunkLocation
    changes: int
    reads: int = 0
    replica: LocalReplica | None = None
    is_asked: bool = False
    asking: Lock = field(default_factory=Lock)
    server: Replica | None = None  # the last one that was asked for the file

    def note_server(self, server: Replica) -> None:
        self.server = server


class LocalChunks:
    """The chunks of one file that are read from files on this machine."""

    def __init__(self, local: LocalReplicas, locations: ChunkLocations) -> None:
        self._local, self._locations = local, locations
        self._chunks: dict[int, _Chunk] = {}

    async def read(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> memoryview | None:
        """Return that range of the chunk, or None if its servers have to be asked."""
        data = self.read_at_once(location, offset, length_bytes)
        return await self.load_and_read(location, offset, length_bytes) if data is None else data

    async def load_and_read(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> memoryview | None:
        """Like `read`, after `read_at_once` has failed."""
        if await self.load(location, offset, length_bytes):
            return self.read_at_once(location, offset, length_bytes)
        return None

    def may_wait(self, location: ChunkLocation, length_bytes: int) -> bool:
        """Whether `load` will probably ask a server."""
        chunk = self._chunks.get(location.index)
        if chunk is None or not self._is_valid(chunk, location):
            return location.recipe is None and length_bytes >= LARGE_BYTES
        if chunk.is_asked:
            return chunk.replica is not None
        return chunk.reads >= READS_BEFORE or length_bytes >= LARGE_BYTES

    def server_of(self, location: ChunkLocation) -> Replica | None:
        """The server for which `load` waits."""
        chunk = self._chunks.get(location.index)
        return None if chunk is None else chunk.server

    def read_at_once(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> memoryview | None:
        """Like `read`, but None as well if that would have to wait."""
        chunk = self._chunks.get(location.index)
        if chunk is None or chunk.replica is None or not self._is_valid(chunk, location):
            return None
        return chunk.replica.read(offset, length_bytes)

    async def load(self, location: ChunkLocation, offset: int, length_bytes: int) -> bool:
        """Have that range brought into the page cache. False if the chunk has no file here."""
        replica = await self._replica(location, length_bytes)
        last = offset + length_bytes - 1
        if replica is not None and last < replica.loads_below and not replica.has(last):
            if self._local.is_slow(replica.server):
                return False
            request = LoadBlocks(location.handle, location.version, offset, length_bytes)
            await self._local.load(replica, request)
            if self._local.is_open(replica) and not replica.has(last):
                replica.loads_below = min(offset, replica.loads_below)
        return replica is not None

    async def _replica(self, location: ChunkLocation, length_bytes: int) -> LocalReplica | None:
        """Return the chunk's file for a read of that length. Asks for it once that pays."""
        if not self._local.usable or location.recipe is not None:
            self._invalidate(location.index)
            return None
        chunk = self._chunks.get(location.index)
        if chunk is None or not self._is_valid(chunk, location):
            self._invalidate(location.index)
            chunk = self._chunks[location.index] = _Chunk(location, self._locations.changes)
        chunk.reads += 1
        async with chunk.asking:
            if not chunk.is_asked and (chunk.reads > READS_BEFORE or length_bytes >= LARGE_BYTES):
                chunk.replica = await self._local.find(location, chunk.note_server)
                chunk.is_asked = bool(chunk.replica) or not any(
                    map(self._local.is_slow, location.replicas)
                )
        if self._chunks.get(location.index) is chunk and self._is_valid(chunk, location):
            return chunk.replica
        if chunk.replica is not None:
            self._local.close(chunk.replica)  # the chunk has changed meanwhile
        return None

    def _is_valid(self, chunk: _Chunk, location: ChunkLocation) -> bool:
        if chunk.location is not location or chunk.changes != self._locations.changes:
            return False
        return chunk.replica is None or self._local.is_open(chunk.replica)

    def _invalidate(self, index: int) -> None:
        chunk = self._chunks.pop(index, None)
        if chunk is not None and chunk.replica is not None:
            self._local.close(chunk.replica)

    def invalidate(self) -> None:
        """Close all files."""
        for index in list(self._chunks):
            self._invalidate(index)
