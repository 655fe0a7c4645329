"""Answers requests that read several chunks, replicated or packed.

Each read succeeds or fails by itself, with the checks of a single read. If all data is in this
server's page cache, the answer needs neither a task nor a thread. Otherwise the replicas are opened
and loaded together, and neighbours in a pack are fetched together.
"""

from collections.abc import Awaitable, Callable, Sequence

from chunkserver.data_path import DataPath
from chunkserver.disk.entries import TOGETHER
from chunkserver.disk.loading import load_together, open_and_load
from chunkserver.disk.store import Store
from chunkserver.packs.service import PackService
from chunkserver.packs.stored_ranges import StoredRange
from dfs.config import Rpc
from dfs.errors import Code, Failure
from dfs.messages.batched_reads import READS_MAX, ChunkRanges, ChunksUsed, RangeData, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc import Connection, Handlers, Reply, Request
from dfs.net.rpc.problem import Problem, to_problem
from dfs.net.rpc.service import at_work
from dfs.runtime import Buffer, Env

Results = dict[ReadChunk, StoredRange | Failure]


class BatchedReads:
    """The handler of `ReadChunks`."""

    def __init__(
        self, env: Env, rpc: Rpc, store: Store, data_path: DataPath, packs: PackService
    ) -> None:
        self._clock = env.clock
        self._most_bytes = rpc.max_payload_bytes
        self._store = store
        self._data_path = data_path
        self._packs = packs
        # A lane's read has succeeded within the step that admitted it.
        self.on_cached: Callable[[Connection, ReadChunk], None] = lambda *_: None

    def handlers(self) -> Handlers:
        return {ReadChunks: self._read, ChunksUsed: self._used}

    def _used(self, request: Request) -> None:
        for handle in request.message.handles:
            self._packs.busy.note_chunk(handle)

    def _read(self, request: Request) -> Reply | Awaitable[Reply]:
        message: ReadChunks = request.message
        self._check(message.reads)
        results: Results = {}
        for read in message.reads:
            if not message.ahead:
                self._packs.busy.note_chunk(read.handle)
            if (result := self._at_once(read, takes_digests=message.takes_digests)) is not None:
                results[read] = result
        single = _as_of_a_lane(message)
        if len(results) == len(message.reads):
            if single and not isinstance(results[single], Failure):
                self.on_cached(request.connection, single)
            return self._reply(message.reads, results)
        if single and single.recipe is None:
            return self._read_uncached(single)
        return self._read_rest(request, results)

    def _check(self, reads: Sequence[ReadChunk]) -> None:
        is_negative = any(read.offset < 0 or read.length_bytes < 0 for read in reads)
        total_bytes = sum(read.length_bytes for read in reads)
        if is_negative or len(reads) > READS_MAX or total_bytes > self._most_bytes:
            text = f"a request has at most {READS_MAX} reads of {self._most_bytes} bytes in all"
            raise Failure(Code.BAD_MESSAGE, text)

    def _at_once(
        self, read: ReadChunk, *, takes_digests: bool = False
    ) -> StoredRange | Failure | None:
        if read.recipe is not None:
            return self._packs.reader.stored_at_once(read, takes_digests=takes_digests)
        try:
            reply = self._data_path.read_at_once(read)
        except Failure as failure:
            return failure
        return None if reply is None else _range_of(read, reply)

    async def _read_uncached(self, read: ReadChunk) -> Reply:
        """Unlike a batch, this waits without the chunk's turn. So its other reads go on."""
        result: StoredRange | Failure
        try:
            result = _range_of(read, await self._data_path.read_uncached(read))
        except Failure as failure:
            result = failure
        return self._reply((read,), {read: result})

    async def _read_rest(self, request: Request, results: Results) -> Reply:
        reads: tuple[ReadChunk, ...] = request.message.reads
        missing = [read for read in reads if read not in results]
        if packed := [read for read in missing if read.recipe is not None]:
            reading = self._packs.reader.stored(packed, takes_digests=request.message.takes_digests)
            results |= await at_work(self._clock, request, reading)
        replicated = [read for read in missing if read.recipe is None]
        for first in range(0, len(replicated), TOGETHER):
            if first:
                request.is_at_work()
            results |= await self._from_disks(request, replicated[first : first + TOGETHER])
        return self._reply(reads, results)

    async def _from_disks(self, request: Request, reads: Sequence[ReadChunk]) -> Results:
        await open_and_load(self._store, reads)
        results = {read: result for read in reads if (result := self._at_once(read)) is not None}
        cold = [read for read in reads if read not in results]
        if cold:
            request.is_at_work()
        await load_together(self._store, cold)
        for read in cold:
            try:
                results[read] = _range_of(read, await self._data_path.read(read))
            except Failure as failure:
                results[read] = failure
        return results

    def _reply(self, reads: Sequence[ReadChunk], results: Results) -> Reply:
        described: list[RangeData | Problem] = []
        payload: list[Buffer] = []
        for read in reads:
            result = results[read]
            if isinstance(result, Failure):
                described.append(to_problem(result))
                continue
            described.append(result.about)
            payload += result.buffers
            if read.recipe is not None:
                self._packs.count_read(result.about.length_bytes)
        return Reply(ChunkRanges(tuple(described)), payload)


def _as_of_a_lane(message: ReadChunks) -> ReadChunk | None:
    """Return the only read of a request like those of a mount's lanes."""
    is_such = len(message.reads) == 1 and message.takes_digests and not message.ahead
    return message.reads[0] if is_such else None


def _range_of(read: ReadChunk, reply: Reply) -> StoredRange:
    length_bytes = sum(map(len, reply.payload))
    return StoredRange(RangeData(read.offset, length_bytes, reply.message.checksums), reply.payload)
