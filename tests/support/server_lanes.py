"""One chunkserver, real or simulated, with packs that a test makes, and a client on a lane."""

import errno
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cache
from hashlib import sha256
from pathlib import Path
from random import Random

import pytest
import trio

from dfs.client.chunks.batched_reads import _decode
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import RangeData, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.messages.metadata import Replica
from dfs.messages.packs import Body, LocatePacks, Place, Places, Trailer, WriteBody
from dfs.net.rpc import Endpoint, Identity, connect
from dfs.rules.chunk import segments
from dfs.rules.chunk.bodies import NO_KEY, BodyBuilder
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.handles import BODY, PIECE
from dfs.rules.chunk.recipes import Part, Recipe, Shape
from dfs.runtime import linux
from tests.chunkserver import cluster
from tests.chunkserver.cluster import PATIENCE_S

PACK_KEY, SALT = b"k" * 32, b"s" * 16
MIB = 1 << 20
TRIES = 40  # until a read finds its data cached


@cache
def sample(length_bytes, seed=0):
    """Its first half compresses, and its second does not."""
    random = Random(seed)
    text = random.randbytes(length_bytes // 4).hex().encode()
    return text + random.randbytes(length_bytes - len(text))


def skip_without_cached_reads(directory):
    (directory / "probe").write_bytes(b"x")
    with (directory / "probe").open("rb") as file:
        try:
            linux.pread_nowait(file.fileno(), memoryview(bytearray(1)), 0)
        except OSError as error:
            if error.errno == errno.EOPNOTSUPP:
                pytest.skip("not on ext4, or another file system with RWF_NOWAIT")


def descriptors_of(path):
    """Count those of this process, also if the file is deleted."""
    count = 0
    for link in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            count += str(link.readlink()).removesuffix(" (deleted)") == path
    return count


def item_of(data, frame_bytes):
    compressor = segments.zstd.ZstdCompressor(1)
    if not frame_bytes:
        return segments.compress(data, compressor)
    pieces = [data[at : at + frame_bytes] for at in range(0, len(data), frame_bytes)]
    return segments.compress_frames(pieces, compressor)


class NewPack:
    """Its items have odd numbers, as after a compaction. With `k`, it lacks only its parity."""

    def __init__(self, number, key=b"", *, frame_bytes=20_000, k=1):
        self.number, self._frame_bytes, self._k = number, frame_bytes, k
        self.cipher = segments.Cipher(key, SALT)
        self._builder = BodyBuilder(number, segments.key_digest(key) if key else NO_KEY, SALT)

    def add(self, item):
        number = self._builder.next_item + 1
        self._builder.add(number, self.cipher.encrypt(number, item))
        return self.number, number

    def add_segment(self, data):
        return Part(sha256(data).digest(), len(data), *self.add(item_of(data, self._frame_bytes)))

    def finish(self):
        """Return the `Body` and its bytes."""
        data, k = bytes(self._builder.finish(Trailer(0, ()))), self._k
        pieces = tuple(PIECE | 100 * self.number + at for at in range(k + 1))
        handles = pieces if k > 1 else (BODY | self.number,)
        return Body(self.number, self.number, len(data), k, int(k > 1), (), handles), data


def recipe_of(handle, data, packs):
    """Deal the segments out to the packs. Blocks of zeros become holes."""
    blocks = [data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES)]
    bitmap = sum(any(block) << at for at, block in enumerate(blocks))
    cut = segments.cut(b"".join(filter(any, blocks)))
    parts = [packs[at % len(packs)].add_segment(one.data) for at, one in enumerate(cut)]
    return Recipe(handle, Shape(len(data), bitmap, piece_checksums(data, 0)), parts)


class LaneClient:
    """A connection to that `ChunkServer`."""

    def __init__(self, server, connection):
        self._server, self.connection = server, connection

    @property
    def lane_reads(self):
        self._server.metrics.count_lane_reads()
        return self._server.store.meter.lane_reads

    async def ask(self, read, *, takes_digests=True):
        request = ReadChunks((read,), takes_digests=takes_digests)
        received = await self.connection.call(request, timeout_s=PATIENCE_S)
        return received.message.results[0], bytes(received.payload)

    async def read(self, read):
        """Return the verified bytes, or the code with which the server has refused."""
        try:
            about, payload = await self.ask(read)
        except Failure as failure:
            return failure.code
        if not isinstance(about, RangeData):
            return Code(about.code)
        try:
            fetched = _decode("the lane", read, about, memoryview(payload))
        except Failure as failure:
            raise AssertionError(failure.message) from None
        return bytes(fetched.data[read.offset - fetched.offset :][: read.length_bytes])

    async def by_thread(self, read, **options):
        """Repeat a read until a thread answers it, and return that answer."""
        for _ in range(TRIES):
            before = self.lane_reads
            answer = await self.ask(read, **options)
            if self.lane_reads > before:
                return answer
        raise AssertionError(f"no thread answers {read}")

    async def by_python(self, read):
        """Repeat a read, of which a thread must answer none. Returns as `read`."""
        before = self.lane_reads
        result, *others = {await self.read(read) for _ in range(8)}
        assert self.lane_reads == before
        assert not others
        return result


@dataclass
class _Leader(cluster.Leader):
    places: dict = field(default_factory=dict)

    def handlers(self):
        return {**super().handlers(), LocatePacks: self._locate}

    def _locate(self, request):
        return Places(tuple(filter(None, map(self.places.get, request.message.packs))))


class Rig:
    def __init__(self, site, leader, server, nursery):
        self.site, self.leader, self.server, self.nursery = site, leader, server, nursery
        self.env, self.address = site.env("cs"), site.address("cs")
        self.store, self.packs = server.store, server.metrics.packs
        self.engine = server._lane_engine
        self.key_file = f"{server._config.keys_dir}/one.key"
        self.client = cluster.TestClient(site.env("client"), nursery)

    async def dial(self, *, is_lane=True, encrypts=False):
        rpc = replace(cluster.PATIENT_RPC, encrypt_loopback=encrypts)
        endpoint = Endpoint(self.site.env("client"), cluster.KEY, Identity("client", 0, ""), rpc)
        open_lane = (lambda *_: None) if is_lane else None
        connection = await connect(endpoint, self.address, self.nursery, _open_lane=open_lane)
        return LaneClient(self.server, connection)

    async def write(self, handle, data, offset=0):
        """Returns a read of that data."""
        for at in range(0, len(data), MIB):
            await self.client.write((self.address,), handle, offset + at, data[at : at + MIB])
        return ReadChunk(handle, 1, offset, len(data))

    async def pack(self, handle, data, *packs):
        """Returns a read of that data."""
        return await self.store_recipe(recipe_of(handle, data, packs), *packs)

    async def store_recipe(self, recipe, *packs):
        at = packs[0].add(segments.compress(recipe.encode()))
        for pack in packs:
            await self._store_body(*pack.finish())
        return ReadChunk(recipe.handle, 1, 0, recipe.shape.length_bytes, at)

    async def _store_body(self, body, data):
        for number, handle in enumerate(body.handles[: body.k]):
            piece = data[number * body.piece_bytes :][: body.piece_bytes] + bytes(200)
            message = WriteBody(handle, 0, piece_checksums(piece, 0), True)
            await self.client.pool.call(self.address, message, (piece,), timeout_s=PATIENCE_S)
        replicas = ((Replica(1, self.address),),) * len(body.handles)
        self.leader.places[body.pack] = Place(body, replicas)


@asynccontextmanager
async def rig_on(site, rpc=cluster.PATIENT_RPC, **limits):
    env, master, root = site.env("cs"), site.address("master"), site.directory("cs")
    limits = {"rest_after_s": 3600.0, **limits}
    config = cluster.chunkserver_config(1, site.address("cs"), (f"{root}/disk",), master, **limits)
    config = replace(config, keys_dir=f"{root}/keys", rpc=rpc)
    env.disk.make_directory(config.keys_dir)
    env.disk.write_file(f"{config.keys_dir}/one.key", PACK_KEY.hex().encode())
    async with trio.open_nursery() as nursery:
        leader = _Leader(heartbeat_s=1.0 if site.world else 0.2)
        await cluster.start_leader(nursery, site.env("master"), master, leader)
        async with cluster.running(env, config) as server:
            while not (leader.heartbeats and server.metrics.control.registered):
                await leader.until_heard()
            yield Rig(site, leader, server, nursery)
        nursery.cancel_scope.cancel()
