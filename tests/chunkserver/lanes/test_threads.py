"""The C without a server: permissions, slow peers, and fuzzers that compare it with its twin."""

import math
import os
import socket
from contextlib import ExitStack, closing
from random import Random

import pytest
import trio
from msgspec.structs import replace

from chunkserver.disk.format import DATA_OFFSET
from chunkserver.lanes._native import Sources
from chunkserver.lanes.compiled import CompiledEngine
from chunkserver.lanes.engine import Counts, Kind, OpenFile
from chunkserver.packs.reader import OpenPack
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.net.rpc import codec, frame
from dfs.rules.chunk.bodies import Index
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.recipes import Part, Recipe, Shape
from dfs.rules.chunk.segments import Cipher
from dfs.runtime.network import send_all
from dfs.runtime.real import RealEnv
from dfs.runtime.real.network import RealStream
from tests.simulation.lane import Frame, pop_frame
from tests.simulation.server_lane import PERMITS, TwinEngine
from tests.support.server_lanes import (
    MIB,
    PACK_KEY,
    SALT,
    NewPack,
    descriptors_of,
    item_of,
    recipe_of,
    sample,
)
from tests.waiting import pause

FUZZ_SEEDS = int(os.environ.get("DFS_FUZZ_SEEDS", "300"))
AT = 1, 999  # of the recipe
REPLICA, PACKED = ReadChunk(7, 1, 100, 4096), ReadChunk(8, 1, 100, 4096, AT)
DATA = sample(300_000)
EDGES = 0, 1, -1, BLOCK_BYTES, len(DATA), MIB, MIB + 1, 2**32, 2**63, 2**64 - 1


def request_for(read, **options):
    message = ReadChunks((read,), **{"takes_digests": True, **options})
    return Frame(frame.Kind.REQUEST, 5, codec.encode(message))


class Pair:
    """A real thread and its twin, which get the same calls."""

    def __init__(self, directory, stack):
        self.env, self._directory, self._stack = RealEnv("cs"), directory, stack
        self.engines = CompiledEngine(), TwinEngine(self.env)
        ends = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self.peer, stream = (stack.enter_context(closing(RealStream(end, ""))) for end in ends)
        self.lane, self._twin = (engine.open_lane(stream, b"") for engine in self.engines)
        stack.callback(self.lane.close)
        self.lane.thread.start()
        self.threads = self.lane.thread, self._twin
        self.files = {}
        self._buffer = memoryview(bytearray(MIB))

    def both(self, method, *arguments, **options):
        targets = self.engines if hasattr(TwinEngine, method) else self.threads
        return [getattr(one, method)(*arguments, **options) for one in targets]

    def put_file(self, handle, data):
        if handle not in self.files:
            file = self.env.disk.open(f"{self._directory}/{handle}", write=True, create=True)
            self.files[handle] = self._stack.enter_context(closing(file))
        self.files[handle].pwrite([data], DATA_OFFSET)
        checksums = piece_checksums(data, 0)
        self.both("publish_file", OpenFile(handle, 1, self.files[handle], len(data), checksums))

    def put_pack(self, pack):
        body, data = pack.finish()
        for number, handle in enumerate(body.handles[: body.k]):
            self.put_file(handle, data[number * body.piece_bytes :])
        self.pack = OpenPack(body, Index(body.pack, data), pack.cipher, math.inf)
        self.both("publish_pack", self.pack)

    async def of_thread(self, request):
        """Return the answer, or None if Python has got the request."""
        await send_all(self.peer, [request.encode()])
        return await self.outcome(request)

    async def outcome(self, request):
        ready = []

        async def wait(stream):
            await stream.wait_readable()
            ready.append(stream)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait, self.peer)
            nursery.start_soon(wait, self.lane)
        [stream], data = ready, bytearray()
        while not (found := pop_frame(data)):
            await stream.wait_readable()
            data += self._buffer[: stream.recv_nowait(self._buffer) or 0]
        if stream is self.peer:
            return found._replace(header=codec.decode(found.header))
        assert found == request
        return None

    async def of_twin(self, request):
        if not await self._twin.take(request):
            return None
        found = self._twin._to_peer.receive_nowait()
        return found._replace(header=codec.decode(found.header))

    async def answers(self, request, *, may_pass=False):
        """Whether the thread answers. `may_pass`: it may leave to Python what the twin takes."""
        if isinstance(request, ReadChunk):
            request = request_for(request)
        for file in self.files.values():
            file.load(DATA_OFFSET, 2 * MIB)
        answer = await self.of_thread(request)
        is_alike = (may_pass and answer is None) or answer == await self.of_twin(request)
        assert is_alike, request
        return answer is not None


def with_pair(scenario):
    def test(tmp_path):
        async def main():
            with ExitStack() as stack:
                pair, pack = Pair(tmp_path, stack), NewPack(1, PACK_KEY)
                pair.put_file(REPLICA.handle, DATA)
                pair.both("publish_recipe", AT, recipe_of(PACKED.handle, DATA, [pack]))
                pair.put_pack(pack)
                assert not await pair.answers(REPLICA)
                pair.both("admit", math.inf, needs_permits=False)
                await scenario(pair)

        trio.run(main)

    return test


@with_pair
async def test_a_permit_is_for_one_chunk_until_the_deadline(pair):
    for read in (REPLICA, PACKED):
        handle, version, recipe = read.handle, read.version, read.recipe
        pair.both("admit", pair.env.clock.boottime() + 3600, needs_permits=True)
        others = [(handle, version, at) for at in (None, (0, 0), (1, 0), (0, 999)) if at != recipe]
        for other in (*others, (handle + PERMITS, version, recipe), (handle, 2, recipe)):
            pair.both("permit", *other)
            assert not await pair.answers(read)
        pair.both("permit", handle, version, recipe)
        assert await pair.answers(read)
        pair.both("drop_permits")
        assert not await pair.answers(read)
        pair.both("permit", handle, version, recipe)
        pair.both("admit", pair.env.clock.boottime(), needs_permits=True)
        assert not await pair.answers(read)


@with_pair
async def test_reads_are_counted_once(pair):
    for _ in range(2):
        for read in (REPLICA, PACKED, REPLICA):
            assert await pair.answers(read)
        real, twin = (Counts(*one)._replace(seconds=0) for one in pair.both("take_counts"))
        assert real == twin == Counts(3, real.sent_bytes, 8192, 4096)
        assert list(map(list, pair.both("take_used"))) == 2 * [[7, 8, *pair.pack.body.handles]]


@with_pair
async def test_python_gets_what_is_expired_damaged_or_revoked(pair):
    for change in ({"valid_until": pair.env.clock.monotonic()}, {"cipher": Cipher(b"other", SALT)}):
        pair.both("publish_pack", pair.pack._replace(**change))
        assert not await pair.answers(PACKED)
    pair.both("publish_pack", pair.pack)
    assert await pair.answers(PACKED)
    pair.both("revoke", Kind.FILE, *pair.pack.body.handles)
    assert not await pair.answers(PACKED)

    pair.files[7].pwrite([b"rot"], DATA_OFFSET + BLOCK_BYTES + 5000)
    for offset in (BLOCK_BYTES - 1, BLOCK_BYTES + 1, 2 * BLOCK_BYTES - 1):
        assert not await pair.answers(replace(REPLICA, offset=offset))
    pair.files[7].truncate(DATA_OFFSET + BLOCK_BYTES - 1)
    assert not await pair.answers(ReadChunk(7, 1, 0, BLOCK_BYTES))


@with_pair
async def test_no_answer_has_bytes_from_after_a_revocation(pair):
    """Revocations come at varying moments of a read. Any timing must pass."""
    data, request = sample(MIB), request_for(ReadChunk(9, 1, 0, MIB))
    pair.put_file(9, data)
    engine, file = pair.engines[0], pair.files[9]
    source = OpenFile(9, 1, file, MIB, piece_checksums(data, 0))
    for step in range(200):
        await send_all(pair.peer, [request.encode()])
        pause(step % 20 * 10e-6)
        engine.revoke(Kind.FILE, 9)
        file.pwrite([b"wrong"], DATA_OFFSET + MIB - 5)
        answer = await pair.outcome(request)
        assert answer is None or answer.payload[-5:] == data[-5:]
        file.pwrite([data[-5:]], DATA_OFFSET + MIB - 5)
        engine.publish_file(source)


@with_pair
async def test_a_peer_that_takes_nothing_holds_no_source(pair):
    pair.put_file(9, sample(MIB))
    await send_all(pair.peer, [request_for(ReadChunk(9, 1, 0, MIB)).encode()])
    await pair.peer.wait_readable()
    assert descriptors_of(pair.files[9]._path) == 2
    pair.both("revoke", Kind.FILE, 9)
    assert descriptors_of(pair.files[9]._path) == 1
    assert Counts(*pair.lane.thread.take_counts()).reads == 1


@with_pair
async def test_python_gets_a_read_of_too_many_frames_packs_or_bytes(pair):
    for packs, parts, item_bytes in ((1, 129, 10), (33, 33, 10), (1, 9, 200_000)):
        for number in range(1, packs + 1):
            pack = NewPack(number)
            pack.add(bytes(item_bytes))
            pair.put_pack(pack)
        listed = [Part(bytes(32), 1, 1 + at % packs, 1) for at in range(parts)]
        pair.both("publish_recipe", AT, Recipe(8, Shape(parts, 1, bytes(8)), listed))
        assert await pair.answers(ReadChunk(8, 1, 0, parts - 2, AT))
        assert not await pair.answers(ReadChunk(8, 1, 0, parts, AT), may_pass=True)


def test_a_source_must_be_consistent():
    sources = Sources()
    for publish, arguments in (
        (sources.publish_file, (7, 1, -1, 0, BLOCK_BYTES + 1, bytes(8))),
        (sources.publish_pack, (1, 0.0, 0, b"", b"", bytes(4), b"", b"")),
        (sources.publish_pack, (1, 0.0, 1, b"", bytes(2), bytes(4), bytes(8), b"")),
        (sources.publish_pack, (1, 0.0, 1, b"", b"", bytes(4), b"", b"short key")),
        (sources.publish_recipe, (8, AT, 1, b"", bytes(8), b"")),
    ):
        with pytest.raises(ValueError, match="do not fit"):
            publish(*arguments)
    with pytest.raises(OSError, match="Bad file"):
        sources.publish_file(7, 1, -1, 0, 0, b"")


def mutated(random, data, within):
    at = random.randrange(min(within, len(data)))
    changes = data[at + 1 :], b"", random.randbytes(1) + data[at + 1 :], data[at:] + b"\0"
    return data[:at] + random.choices(changes, weights=(1, 1, 6, 1))[0]


def some_range(random, read, chunk_bytes):
    length = random.randint(1, random.choice((100, BLOCK_BYTES, chunk_bytes)))
    return replace(read, offset=random.randrange(chunk_bytes), length_bytes=length)


@with_pair
async def test_fuzzed_requests(pair):
    for seed in range(FUZZ_SEEDS):
        random = Random(seed)
        read = some_range(random, random.choice((REPLICA, PACKED)), len(DATA))
        request = request_for(read, takes_digests=random.random() < 0.7)
        assert await pair.answers(request), seed
        field = random.choice(("handle", "version", "offset", "length_bytes"))
        edge = random.choice(EDGES)
        unusual = (
            request_for(replace(read, **{field: edge})),
            request_for(replace(read, recipe=random.choice(((edge, AT[1]), (AT[0], edge))))),
            request_for(read, ahead=True),
            request._replace(header=codec.encode(ReadChunks((read, read)))),
            request._replace(kind=random.choice(list(frame.Kind))),
            request._replace(id=0),
            request._replace(payload=b"x"),
        )
        await pair.answers(random.choices(unusual, (6, 2, 1, 1, 1, 1, 1))[0], may_pass=True)
        broken = request._replace(header=mutated(random, request.header, within=100))
        await pair.answers(broken, may_pass=True)


@with_pair
async def test_fuzzed_items_recipes_and_indexes(pair):
    """Malformed items have valid checksums, as if a faulty server had packed them."""
    answered = 0
    for seed in range(FUZZ_SEEDS):
        random = Random(seed)
        fault = random.choice(("none", "item", "item", "number", "length", "index", "disk"))
        pack, parts = NewPack(1, random.choice((b"", PACK_KEY)), k=random.choice((1, 1, 2))), []
        for _ in range(random.randint(1, 4)):
            data = random.randbytes(random.randint(1, 3000))
            item = item_of(data, random.choice((0, 300, 1000)))
            item = mutated(random, item, within=40) if fault == "item" else item
            parts.append(Part(random.randbytes(32), len(data), *pack.add(item)))
        hole = random.choice((0, 1, 7, 8, 1023))
        data_bytes = sum(part.length_bytes for part in parts)
        shape = Shape(hole * BLOCK_BYTES + data_bytes, 1 << hole, random.randbytes(8 * hole + 8))
        if field := {"number": "item", "length": "length_bytes"}.get(fault):
            parts[0] = parts[0]._replace(**{field: random.choice((0, 3, 2**16 - 1, 2**32 - 1))})
        pair.both("publish_recipe", AT, Recipe(8, shape, parts))
        pair.put_pack(pack)
        if fault == "index":
            pair.pack.items.offsets[random.randrange(2)] = random.getrandbits(random.randint(1, 32))
            pair.both("publish_pack", pair.pack)
        if fault == "disk":
            pair.files[pair.pack.body.handles[0]].pwrite([b"rot"], DATA_OFFSET + 20)
        read = some_range(random, PACKED, data_bytes)
        read = replace(read, offset=max(0, read.offset + hole * BLOCK_BYTES - 100))
        if fault == "length":  # Python publishes no such recipe; the thread only has to survive
            await pair.of_thread(request_for(read))
        else:
            answered += await pair.answers(read, may_pass=fault != "none")
    assert answered > FUZZ_SEEDS // 10
