"""During a recovery, finds the blocks that overlays have stopped borrowing since the dump.

Only an overlay that could be written to when the dump was made is concerned. Its own blocks show
later writes anyway. So its borrowed blocks must show them too, or a file would mix some of its
later writes with old bytes.

A block counts as written if it is not all zeros on every replica that serves. Zeros say nothing,
since holes and zeros are exchanged freely. What only some replicas have was never acknowledged.
"""

import logging
from itertools import islice

import trio

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ReadTable, ReplicaTable
from dfs.net.rpc import Pool
from dfs.net.rpc.calls import Received
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import checksum, unpack_checksums
from dfs.runtime.broadcast import Broadcast
from master.shared import Shared
from master.state import recovery
from master.state.chunks import chunkmap
from master.state.commands import AdoptReplicas
from master.state.records import Chunk

log = logging.getLogger(__name__)

AT_ONCE = 32  # overlays
ANSWER_S = 10.0
AGAIN_S = 1.0

_ZEROS = checksum(bytes(BLOCK_BYTES))


class WrittenOverlays:
    """The overlays whose maps one leader has to compare with their replicas."""

    def __init__(self, shared: Shared) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._noted: dict[int, None] = {}
        self._due: dict[int, None] = {}
        self._changed = Broadcast()

    @property
    def is_done(self) -> bool:
        return not (self._noted or self._due)

    def note(self, chunk: Chunk) -> None:
        """A server has reported a replica of the chunk."""
        if chunk.bases and recovery.was_writable(self._tables, chunk):
            self._noted[chunk.handle] = None

    def begin(self) -> None:
        """Compare the noted ones. Their versions are final, unless another server reports."""
        self._due |= self._noted
        self._noted = {}
        self._changed.notify_all()

    async def finish(self) -> None:
        """Return when all noted ones are compared."""
        self.begin()
        while self._due:
            await self._changed.wait()

    async def run(self, pool: Pool) -> None:
        """Compare what is due, as long as this master leads."""
        while True:
            while not self._due:
                await self._changed.wait()
            handles = list(islice(self._due, AT_ONCE))
            taken: list[tuple[int, bytes]] = []
            async with trio.open_nursery() as nursery:
                for handle in handles:
                    nursery.start_soon(self._compare, pool, handle, taken)
            try:
                if taken:
                    await self._raft.propose(AdoptReplicas((), tuple(sorted(taken))))
            except Failure as failure:
                log.info("%s: maps of overlays not updated: %s", self._env.name, failure.message)
                await self._env.clock.sleep(AGAIN_S)
                continue
            for handle in handles:
                del self._due[handle]
            self._changed.notify_all()

    async def _compare(self, pool: Pool, handle: int, taken: list[tuple[int, bytes]]) -> None:
        chunk = chunkmap.find_chunk(self._tables, handle)
        if chunk is None:
            return
        written, is_known = chunk.borrowed, False
        for server in chunk.servers:
            entry = chunkmap.server_entry(self._tables, server)
            if entry is None:
                continue
            try:
                question = ReadTable(handle, chunk.version)
                written &= _not_zeros(await pool.call(entry[0], question, timeout_s=ANSWER_S))
                is_known = True
            except Failure as failure:
                log.debug("%s: overlay %x: %s", self._env.name, handle, failure.message)
                if failure.code is Code.NO_REPLICA and chunk.fresh:
                    return  # its first write has not reached all servers
        if written and is_known:
            taken.append((handle, bitmaps.encode(written)))


def _not_zeros(received: Received) -> int:
    """Return the blocks in which a replica has any other byte than zero."""
    table: ReplicaTable = received.message
    last, within = divmod(table.length_bytes, BLOCK_BYTES)
    short = checksum(bytes(within))
    entries = enumerate(unpack_checksums(bytes(received.payload)))
    return sum(1 << at for at, entry in entries if entry != (short if at == last else _ZEROS))
