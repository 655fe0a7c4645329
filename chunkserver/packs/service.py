"""Puts a chunkserver's parts for packs together, and answers the requests that need them.

A request that names a recipe is answered from the packs, whichever servers have them. The leader's
jobs run as long as their requests do, and end with them. A server runs one job that builds a body
and one verification at a time, which bounds its memory.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from chunkserver.disk.format import pack_bitmap
from chunkserver.disk.store import Store
from chunkserver.packs import labels, rewriting, verifying
from chunkserver.packs.access import BodyAccess
from chunkserver.packs.busy import BusyChunks
from chunkserver.packs.measuring import measure_items
from chunkserver.packs.packing import PackJob
from chunkserver.packs.reader import Ask, PackReader, Parts
from chunkserver.packs.sources import Sources
from chunkserver.packs.storage import LABEL, PackStorage
from chunkserver.packs.stored import StoredBodies
from chunkserver.packs.stored_ranges import StoredReader
from chunkserver.resync.copy import Copier
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.messages.chunks import (
    ChunkData,
    DataMap,
    EndSettling,
    FindReplica,
    GetDataMap,
    ReadChunk,
    ReadTable,
    ReplicaState,
    ReplicaTable,
    WriteChunk,
)
from dfs.messages.classes import Storage
from dfs.messages.cluster import FetchReplica, Registered
from dfs.messages.common import Done
from dfs.messages.disk_usage import MeasureItems
from dfs.messages.metadata import Replica
from dfs.messages.packs import (
    CheckBody,
    CheckItems,
    CheckRecipes,
    DeleteBodies,
    InspectStorage,
    Labels,
    ListBodies,
    NewBody,
    PackChunks,
    Packed,
    ReadContents,
    ReadLabels,
    RebuildPiece,
    RewritePack,
    UnpackChunk,
    Verified,
    VerifyBodies,
)
from dfs.net.rpc import Handlers, Pool, Reply, Request
from dfs.net.rpc.service import Handler, at_work
from dfs.rules.chunk.checksums import checksum, piece_checksums
from dfs.rules.chunk.handles import CUT_GENERATION, UNPACKED_GENERATION
from dfs.runtime import Env

JOB_CACHE_BYTES, AHEAD_BYTES = 16 << 20, 256 << 10


class PackService:
    """`pool` is for packs alone. `ask` sends a request to the leader."""

    def __init__(
        self, env: Env, config: Chunkserver, store: Store, pool: Pool, address: str, ask: Ask
    ) -> None:
        self._env, self._config, self._limits = env, config, config.limits
        self._store, self._pool, self._address = store, pool, address
        self.storage = PackStorage(env, config)
        self.access = BodyAccess(env, config, pool, self.storage)
        self._parts = Parts(env, ask, self.access, self.storage)
        self._bodies = StoredBodies(store, address)
        self.reader = StoredReader(self._parts, config.limits.pack_cache_bytes, self._bodies)
        self.storage.on_key_removed = self.reader.cache.clear
        self.busy = BusyChunks(env, config.limits.busy_hour_s, ask)
        self._building, self._verifying = trio.Semaphore(1), trio.Semaphore(1)
        self.read_bytes = 0  # of packed chunks, for clients
        self.on_inspected: Callable[[], None] = lambda: None

    def registered(self, answer: Registered) -> None:
        """A leader has accepted this server. It may have been founded from an old dump."""
        self.storage.born_ns = answer.born_ns
        self.reader.cache.clear()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.storage.run)
            nursery.start_soon(self.busy.run)
            for job in self.storage.wrapped_keys.jobs:
                nursery.start_soon(job.run)

    # -- requests of clients and other servers

    def around(self, handlers: Handlers) -> Handlers:
        """Return all handlers of the server, given those for replicas."""
        found = {**handlers, **self._bodies.handlers()}
        for kind in (ReadChunk, ReadTable, GetDataMap):
            found[kind] = partial(self._either, handlers[kind])
        for message in (WriteChunk, FindReplica):
            found[message] = partial(self._noted, handlers[message])
        return found

    def _noted(self, handler: Handler, request: Request) -> Any:
        self.busy.note(request)
        return handler(request)

    def _either(self, handler: Handler, request: Request) -> Any:
        self.busy.note(request)
        if request.message.recipe is None:
            return handler(request)
        return self._at_work(self._from_packs, request)

    async def _from_packs(self, request: Request) -> Reply | DataMap:
        message = request.message
        recipe = await self.reader.recipe(message.handle, message.recipe)
        length, blocks, checksums = recipe.shape
        if isinstance(message, GetDataMap):
            return DataMap(pack_bitmap(blocks), length, is_durable=True)
        if isinstance(message, ReadTable):
            table = ReplicaTable(0, length, ReplicaState.SETTLED)
            return Reply(table, (checksums,) if checksums else ())
        most = self._config.rpc.max_payload_bytes
        if message.offset < 0 or not 0 <= message.length_bytes <= most:
            raise Failure(Code.BAD_MESSAGE, f"a read has {most} bytes at most")
        data = await self.reader.read(recipe, message.offset, message.length_bytes)
        self.count_read(len(data))
        return Reply(ChunkData(piece_checksums(data, message.offset)), (data,) if len(data) else ())

    def count_read(self, length_bytes: int) -> None:
        self.read_bytes += length_bytes
        self._store.client_bytes += length_bytes

    def _at_work[T](
        self, handler: Callable[[Request], Awaitable[T]], request: Request
    ) -> Awaitable[T]:
        return at_work(self._env.clock, request, handler(request))

    # -- orders of the leader

    def orders(self, copier: Copier) -> Handlers:
        handlers: dict[type, Callable[[Request], Awaitable[Any]]] = {
            PackChunks: self._pack,
            RewritePack: self._rewrite,
            VerifyBodies: self._verify,
            RebuildPiece: self._rebuild,
            UnpackChunk: partial(self._unpack, copier),
            InspectStorage: self._inspect,
            DeleteBodies: self._delete,
            ListBodies: lambda request: labels.list_bodies(self.storage, request.message),
            ReadLabels: self._labels,
            ReadContents: lambda request: labels.contents(self.access, request.message),
            CheckBody: lambda request: verifying.check_body(self.access, request.message.place),
            ReadTable: self._from_packs,
            MeasureItems: lambda r: measure_items(self.access, self._sources()[1], r.message),
            CheckItems: lambda request: verifying.check_items(self._parts, request.message),
            CheckRecipes: lambda r: verifying.check_recipes(self._sources()[1], r.message),
        }
        return {kind: partial(self._at_work, handler) for kind, handler in handlers.items()}

    def _sources(self) -> tuple[Sources, PackReader]:
        reader = PackReader(self._parts, JOB_CACHE_BYTES, AHEAD_BYTES)
        return Sources(self._limits, self._pool, reader, self._address), reader

    async def _pack(self, request: Request) -> Packed:
        async with self._building:
            return await PackJob(self._parts, request.message, *self._sources()).run()

    async def _rewrite(self, request: Request) -> NewBody:
        async with self._building:
            return await rewriting.rewrite(self._parts, request.message)

    async def _verify(self, request: Request) -> Verified:
        order: VerifyBodies = request.message
        async with self._verifying:
            reader = PackReader(self._parts, JOB_CACHE_BYTES, AHEAD_BYTES, order.places)
            return await verifying.verify(self.access, order, self._sources()[0], reader)

    async def _rebuild(self, request: Request) -> Done:
        written = await rewriting.rebuild(self._parts, request.message, self._address)
        self._store.repair_bytes += written
        return Done()

    async def _unpack(self, copier: Copier, request: Request) -> Done:
        """Make a replica by repair's copy, with this server's own reader as the source."""
        order: UnpackChunk = request.message
        shape = (await self.reader.recipe(order.handle, order.recipe)).shape
        source = (self._address,)
        fetch = FetchReplica(order.handle, order.version, source, 0, order.recipe, order.key_digest)
        await copier.handle(Request(fetch, request.payload, request.connection))
        generation = CUT_GENERATION if order.is_cut else UNPACKED_GENERATION
        digest = checksum(shape.checksums)
        end = EndSettling(order.handle, order.version, generation, shape.length_bytes, digest)
        await self._pool.call(
            self._address,
            end,
            timeout_s=self._limits.pack_timeout_s,
            silence_s=self._limits.pack_timeout_s,
        )
        # A power cut must not make it a JOINING replica again: there is no other to complete it.
        async with self._store.turns.enter(order.handle):
            entry = self._store.find(order.handle)
            await self._store.change(entry, lambda r: r.sync_header(), waits=True)
        return Done()

    async def _labels(self, request: Request) -> Labels:
        if request.message.bucket:
            return await labels.in_bucket(self.storage, request.message)
        me = Replica(self._config.id, self._address)
        return await labels.on_disks(self._store, self.access, me, request.message)

    async def _inspect(self, request: Request) -> Storage:
        await self.storage.load()
        await self.storage.probe(request.message.bucket, writes=True)
        self.on_inspected()
        return self.storage.report()

    async def _delete(self, request: Request) -> Done:
        order: DeleteBodies = request.message
        bucket = self.storage.bucket(order.bucket)
        for number in order.numbers:
            await bucket.delete(self.storage.object_name(number) + LABEL)
            await bucket.delete(self.storage.object_name(number))
        return Done()
