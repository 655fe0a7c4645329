"""The twin of the C in `chunkserver/lanes`. It uses only what was published, never the store.

The event loop runs after a thread has found its sources, and again after it has read them.
`tests/chunkserver/lanes` compares its answers with those of the C.
"""

import copy
import math
from operator import add

import trio

from chunkserver.disk.block_table import BlockTable
from chunkserver.disk.blocks import Blocks
from chunkserver.lanes.engine import Counts, Kind
from chunkserver.packs.reader import Item
from chunkserver.packs.stored_ranges import StoredRange, _Range
from dfs.errors import Code, Failure
from dfs.messages.batched_reads import ChunkRanges, RangeData, ReadChunks
from dfs.net.rpc import codec, frame
from tests.simulation.lane import Frame, TwinLane

READ_MAX_BYTES = 1 << 20
PERMITS = 4093


def require(value):
    if not value:
        raise Failure(Code.UNAVAILABLE, "Python gets this request")
    return value


class _QuietBlocks(Blocks):
    def _found_damaged(self, block, why):
        return Failure(Code.CORRUPT, why)


class TwinEngine:
    """An `Engine`. A test may replace `pause`, to hold threads in the middle of their reads."""

    def __init__(self, env):
        self.clock = env.clock
        self.sources = {}
        self.used = {}
        self.pause = trio.lowlevel.checkpoint

    def open_lane(self, stream, received):
        return TwinServerLane(self, stream, received)

    def publish_file(self, file):
        duplicate = copy.copy(file.file)
        table = BlockTable(duplicate, file.checksums)
        blocks = _QuietBlocks(duplicate, table, file.length_bytes, "")
        self.sources[Kind.FILE, file.handle] = file.version, blocks

    def publish_pack(self, pack):
        self.sources[Kind.PACK, pack.body.pack] = pack

    def publish_recipe(self, at, recipe):
        self.sources[Kind.RECIPE, recipe.handle] = at, recipe

    def revoke(self, kind, number):
        self.sources.pop((kind, number), None)

    def take_used(self):
        used, self.used = self.used, {}
        return list(used)


class Reading:
    """`ranges.c`, with the sources that it holds. Raises Failure where that returns false."""

    def __init__(self, engine):
        self._engine = engine
        self._held = {}

    def _hold(self, *name):
        if name not in self._held:
            self._held[name] = require(self._engine.sources.get(name))
        return self._held[name]

    def release(self):
        engine = self._engine
        engine.used |= {number: None for kind, number in self._held if kind is not Kind.PACK}
        require(all(engine.sources.get(name) is held for name, held in self._held.items()))

    async def replica(self, read):
        version, blocks = self._hold(Kind.FILE, read.handle)
        require(version == read.version and read.offset < blocks.length_bytes)
        await self._engine.pause()
        data, checksums = require(blocks.read(read.offset, read.length_bytes, cached=True))
        return StoredRange(RangeData(read.offset, len(data), checksums), [data])

    async def packed(self, read, takes_digests):
        at, recipe = self._hold(Kind.RECIPE, read.handle)
        require(at == read.recipe and read.offset < recipe.shape.length_bytes)
        await self._engine.pause()
        wanted = _Range(recipe, read, takes_digests)
        return wanted.stored({key: self._item(*key) for key in require(wanted.keys)})

    def _item(self, pack, number):
        body, index, cipher, valid_until = self._hold(Kind.PACK, pack)
        require(self._engine.clock.monotonic() < valid_until)
        at = index.position(number)
        length = index.offsets[at + 1] - index.offsets[at]
        piece, within = divmod(index.offsets[at], body.piece_bytes)
        require(piece < len(body.handles) and within + length <= body.piece_bytes)
        _, blocks = self._hold(Kind.FILE, body.handles[piece])
        [item] = index.split(at, at + 1, require(blocks.read_unverified(within, length)))
        return Item(cipher, number, item)


class TwinServerLane(TwinLane):
    """`module.c`."""

    def __init__(self, engine, stream, received):
        super().__init__(stream, received)
        self.thread = self
        self._engine = engine
        self._until = -math.inf
        self._needs_permits = True
        self._permits = {}
        self._counts = Counts()
        self.is_held = False  # by a disk, beyond the lane's end

    def admit(self, until, *, needs_permits):
        self._until, self._needs_permits = until, needs_permits

    def permit(self, handle, version, recipe):
        self._permits[handle % PERMITS] = handle, version, recipe

    def drop_permits(self):
        self._permits = {}

    def take_counts(self):
        counts, self._counts = self._counts, Counts()
        return counts

    def lingers(self):
        return self.is_held

    def _check_permission(self, read):
        require(self._engine.clock.boottime() < self._until)
        chunk = read.handle, read.version, read.recipe
        require(self._permits.get(read.handle % PERMITS) == chunk or not self._needs_permits)

    async def take(self, offered):
        try:
            about, buffers = await self._read(*_parse(offered))
        except Failure, OSError:
            return False
        payload = b"".join(buffers)
        kind = "packed_bytes" if about.items else "replica_bytes"
        counts = Counts(reads=1, sent_bytes=len(payload), **{kind: about.length_bytes})
        self._counts = Counts(*map(add, self._counts, counts))
        self.send(Frame(frame.Kind.REPLY, offered.id, codec.encode(ChunkRanges((about,))), payload))
        return True

    async def _read(self, read, takes_digests):
        self._check_permission(read)
        reading = Reading(self._engine)
        found = await (
            reading.packed(read, takes_digests) if read.recipe else reading.replica(read)
        )
        await self._engine.pause()
        reading.release()
        self._check_permission(read)  # again
        return found


def _parse(offered):
    require(offered.kind is frame.Kind.REQUEST and offered.id and not offered.payload)
    message = codec.decode_as(ReadChunks, offered.header)
    require(len(message.reads) == 1 and not message.ahead)
    [read] = message.reads
    require(read.offset >= 0 and 0 < read.length_bytes <= READ_MAX_BYTES)
    return read, message.takes_digests
