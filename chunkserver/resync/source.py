"""The source's part of a resync: it makes the other replicas of a chunk equal to its own.

It carries out the leader's `SettleChunk` (`dfs.messages.chunks` describes the protocol). First it
fences its own replica and all others. Then it gets blocks from them that are damaged or doubtful
here. It sends each of the others the blocks that it lacks, and lets it serve again. Its own replica
is the last to serve. While it waits for other servers it does not hold the chunk's turn, since the
fence keeps all clients away. A chunk has only one resync at a time. After an error the replicas
stay fenced, and the leader repeats the request with a higher version.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial

import trio

from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import pack_bitmap
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from chunkserver.resync.compare import (
    BlockRepair,
    Table,
    block_repairs,
    furthest_end,
    missing,
    runs,
)
from chunkserver.resync.member import ResyncMember, describe
from chunkserver.resync.peers import Peers
from dfs.config import Chunkserver
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import (
    EndSettling,
    FenceReplica,
    ReadFenced,
    ReplicaState,
    ReplicaTable,
    SettleBlocks,
)
from dfs.messages.cluster import SettleChunk, Settled
from dfs.net.rpc import Pool, Request
from dfs.rules.chunk.checksums import checksum, pack_checksums, verify
from dfs.runtime import Env

log = logging.getLogger(__name__)


class ResyncSource:
    """Resyncs the chunks for which this server, with that `address`, is the source."""

    def __init__(
        self,
        env: Env,
        config: Chunkserver,
        store: Store,
        member: ResyncMember,
        pool: Pool,
        address: str,
    ) -> None:
        self._env, self._limits = env, config.limits
        self._store, self._member, self._address = store, member, address
        self._peers = Peers(pool, config.limits.downstream_timeout_s)
        self._in_progress: dict[int, trio.Lock] = {}

    async def handle(self, request: Request) -> Settled:
        """Handle `SettleChunk`."""
        message: SettleChunk = request.message
        lock = self._in_progress.setdefault(message.handle, trio.Lock())
        try:
            with self._peers.working_on(self._env.clock, request):
                async with lock:
                    return await self._resync(message, request.is_at_work)
        finally:
            if not lock.locked():
                self._in_progress.pop(message.handle, None)

    async def _resync(self, message: SettleChunk, on_sent: Callable[[], None]) -> Settled:
        entry = self._store.find(message.handle)
        if entry.version == message.version and entry.state is ReplicaState.SETTLED:
            return await self._result(entry, 0)  # a repeated request: the first answer was lost
        key_digest = await self._fence_self(entry, message.version)
        peers = await _all_of(
            [partial(self._fence, message, key_digest, at) for at in message.chain]
        )
        await self._repair(entry, message.version, peers)
        own = await self._own_table(entry)
        if (end := furthest_end(own, peers)) != own.end:
            async with self._store.turns.enter(entry.handle):
                self._must_be_fenced(entry, message.version)
                await self._store.change(entry, lambda r: r.take_end(end), waits=True)
            own = replace(own, end=end)
        equalize = partial(self._equalize, entry, message.version, own, on_sent)
        copied = await _all_of([partial(equalize, peer) for peer in peers])
        async with self._store.turns.enter(entry.handle):
            self._must_be_fenced(entry, message.version)
            await self._store.change(entry, lambda r: r.serve(own.generation), waits=True)
        return await self._result(entry, sum(copied))

    async def _result(self, entry: ReplicaEntry, copied_bytes: int) -> Settled:
        async with self._store.turns.enter(entry.handle):
            work = partial(_outcome, copied_bytes)
            return await self._store.run(entry, work)

    # -- fences

    async def _fence_self(self, entry: ReplicaEntry, version: int) -> bytes:
        """Returns the digest of the replica's key."""
        if entry.state is ReplicaState.JOINING:
            text = f"{self._address}: chunk {entry.handle:x} is not complete here: no source"
            raise Failure(Code.NO_REPLICA, text, detail=self._address)
        table: ReplicaTable = (
            await self._member.fence(entry.handle, version, joining=False)
        ).message
        return table.key_digest

    def _must_be_fenced(self, entry: ReplicaEntry, version: int) -> None:
        if entry.version != version:
            text = f"{self._address}: chunk {entry.handle:x} went on to version {entry.version}"
            raise Failure(Code.STALE_VERSION, text, detail=self._address)

    async def _fence(self, message: SettleChunk, key_digest: bytes, address: str) -> Table:
        joining = address in message.joining
        asked = FenceReplica(message.handle, message.version, joining, key_digest)
        return await self._peers.fenced(address, asked)

    # -- this replica first

    async def _own_table(self, entry: ReplicaEntry) -> Table:
        async with self._store.turns.enter(entry.handle):
            reply = await self._store.run(entry, describe)
        return Table.of(self._address, reply.message, b"".join(reply.payload))

    async def _repair(self, entry: ReplicaEntry, version: int, peers: Sequence[Table]) -> None:
        """Get blocks from other replicas that are not good here.

        If none has a block, it stays damaged.
        """
        for repair in block_repairs(await self._own_table(entry), peers):
            for address in repair.addresses:
                if await self._taken(entry, version, repair, address):
                    break

    async def _taken(
        self, entry: ReplicaEntry, version: int, repair: BlockRepair, address: str
    ) -> bool:
        offset = repair.block * BLOCK_BYTES
        asked = ReadFenced(entry.handle, version, offset, repair.length_bytes)
        about = f"block {repair.block} of chunk {entry.handle:x} from {address}"
        try:
            answer, data = await self._peers.ask(address, asked)
            if len(data) != repair.length_bytes:
                raise Failure(Code.CORRUPT, f"{about}: {len(data)} bytes", detail=address)
            verify(data, offset, answer.checksums, about)
        except Failure as error:
            log.warning("%s: not repaired: %s", self._env.name, error)
            return False
        async with self._store.turns.enter(entry.handle):
            self._must_be_fenced(entry, version)
            await self._store.overwrite(entry, offset, memoryview(data), answer.checksums)
        return True

    # -- then the others

    async def _equalize(
        self,
        entry: ReplicaEntry,
        version: int,
        own: Table,
        on_sent: Callable[[], None],
        peer: Table,
    ) -> int:
        """Send a peer the blocks that it lacks, and let it serve.

        Returns the number of bytes sent.
        """
        if peer.state == ReplicaState.SETTLED:  # an earlier attempt has succeeded there
            if not peer.is_like(own):
                text = f"chunk {entry.handle:x} serves version {version} at {peer.address} already"
                raise Failure(Code.STALE_VERSION, text, detail=peer.address)
            return 0
        blocks, copied = missing(own, peer), 0
        for offset, length in runs(blocks, own.length_bytes, self._limits.settle_packet_bytes):
            await self._send(entry, version, own, peer.address, offset, length)
            copied += length
            on_sent()
        await self._peers.ask(peer.address, *_ending(entry.handle, version, own))
        return copied

    async def _send(
        self, entry: ReplicaEntry, version: int, own: Table, address: str, offset: int, length: int
    ) -> None:
        async with self._store.turns.enter(entry.handle):
            self._must_be_fenced(entry, version)
            # The data is verified first, so that damage is never copied. The next attempt repairs
            # it.
            work = partial(_read, offset, length)
            data, packed = await self._store.run(entry, work, waits=True)
        message = SettleBlocks(entry.handle, version, offset, packed, own.length_bytes)
        self._store.repair_bytes += length
        await self._peers.ask(address, message, data)


def _ending(handle: int, version: int, own: Table) -> tuple[EndSettling, bytes]:
    """Return the message that ends a peer's resync, and its payload."""
    damaged = sorted(own.damaged)
    digest = checksum(pack_checksums(own.entries))
    marks = pack_bitmap(sum(1 << block for block in damaged))
    note, end_bytes = own.end
    ending = EndSettling(
        handle=handle,
        version=version,
        generation=own.generation,
        length_bytes=own.length_bytes,
        digest=digest,
        damaged=marks,
        note=note,
        end_bytes=end_bytes,
    )
    return ending, pack_checksums([own.entries[block] for block in damaged])


def _outcome(copied_bytes: int, replica: Replica) -> Settled:
    blocks = replica.blocks
    note, end_bytes = replica.deferred_size
    return Settled(
        length_bytes=blocks.length_bytes,
        digest=blocks.digest(),
        copied_bytes=copied_bytes,
        damaged=pack_bitmap(blocks.damaged),
        note=note,
        end_bytes=end_bytes,
        blocks=blocks.written.bit_count(),
    )


def _read(offset: int, length_bytes: int, replica: Replica) -> tuple[memoryview, bytes]:
    return replica.blocks.read_verified(offset, length_bytes)


async def _all_of[T](works: Sequence[Callable[[], Awaitable[T]]]) -> Sequence[T]:
    """Run all at the same time and return their results. Raises the first failure, in their order.

    No work is cancelled: if one peer fails, the others are still completed.
    """
    results: dict[int, T] = {}
    failures: dict[int, Failure] = {}

    async def run(number: int, work: Callable[[], Awaitable[T]]) -> None:
        try:
            results[number] = await work()
        except Failure as error:
            failures[number] = error

    async with trio.open_nursery() as nursery:
        for number, work in enumerate(works):
            nursery.start_soon(run, number, work)
    if failures:
        raise failures[min(failures)]
    return [results[number] for number in range(len(works))]
