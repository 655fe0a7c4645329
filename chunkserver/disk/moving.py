"""Moves replicas between the disks of this server: off drained ones, and to even them out.

The leader announces which disks operators drain (`drain`). This server then moves their replicas by
itself, and no chunk's set changes. If its other disks cannot take all of them, it reports that
(`Emptying.ELSEWHERE`), and the leader has other servers take the rest.

While no disk is drained, replicas move from the fullest disk to the emptiest one, if their used
fractions differ by more than `even_band`. That goes on until they differ by half as much. No move
makes its target fuller than its source, so no replica moves back and forth.

Replicas that clients keep changing also leave a disk that the leader finds suspect (`relieve`).

A move of one replica:

    1. An empty copy is made on the other disk, where nobody sees it (`incoming`).
    2. Blocks that differ are copied, some at a time, each time in the chunk's turn. Clients go on
       in between, so this is repeated until little differs. Then the copy is synced.
    3. In one turn, the last differing blocks are copied, the copy is made durable, the old file is
       deleted, and the copy is renamed into place. From then on all requests get the copy.

A replica is left alone while it is not SETTLED, has damaged blocks, or has an older replica
beside it. The next round tries again. If anything changes the replica otherwise (it is deleted, or
gets another version), the copy is dropped. A stop at any moment leaves one valid replica, and
`incoming` describes how it is found.

What was written before a sync began is durable on the copy before the old file goes. So a client's
sync that is in progress during step 3 keeps its guarantee.
"""

import logging
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import trio

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import block_bits, block_count
from chunkserver.disk.incoming import IncomingReplicas
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, runs_in
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import Emptying
from dfs.runtime import Env
from dfs.tasks.parallel import for_each

log = logging.getLogger(__name__)

_AT_ONCE = 4  # replicas moved at a time from one disk, since small ones mostly wait for syncs
_BLOCKS_AT_A_TIME = 16  # read while clients of the chunk wait
_PIECES_IN_TURN = 8  # copied at most while clients wait for the end of a move
_ROUNDS = 8  # after which a replica that is written all the time is left for later
_PAUSE_S = 10.0  # until replicas are looked at again that could not be moved


@dataclass(frozen=True, slots=True)
class Piece:
    """Consecutive blocks to be copied. `length_bytes` is that of the whole replica."""

    length_bytes: int
    offset: int
    data: memoryview
    checksums: bytes
    holes: int  # bitmap


@dataclass(frozen=True, slots=True)
class Move:
    """A replica that is moving from one disk to another."""

    entry: ReplicaEntry
    source: DataDir
    target: DataDir
    arrivals: IncomingReplicas  # of the target
    copy: Replica


class ReplicaMover:
    """The task that empties this server's drained disks, and evens out the others."""

    def __init__(self, env: Env, limits: ChunkserverLimits, store: Store) -> None:
        self._env, self._limits, self._store = env, limits, store
        self._drained = trio.Event()  # set while a disk is drained
        self._moving: dict[int, None] = {}
        self._in_flight_bytes = 0  # of replicas that move to even out the disks

    def drain(self, paths: Collection[str]) -> None:
        """Set which disks are drained, as the leader announces. The others are in service."""
        for directory in self._store.directories:
            if directory.path not in paths:
                directory.emptying = Emptying.UNTOLD
            elif not directory.emptying:
                log.info("%s: %s is drained", self._env.name, directory.path)
                directory.emptying = Emptying.BESIDE
        if any(d.emptying for d in self._store.directories):
            self._drained.set()
        elif self._drained.is_set():
            self._drained = trio.Event()

    async def run(self) -> None:
        """Empty drained disks and even out the others, until cancelled."""
        while True:
            while not await self._env.clock.wait(self._drained, self._env.clock.about(_PAUSE_S)):
                await self._store.isolation.run(self._even_out)
            for directory in self._store.directories:
                if directory.emptying and directory.replicas:
                    await self._store.isolation.run(partial(self._empty, directory))
            await self._env.clock.sleep(_PAUSE_S)

    async def relieve(self, handles: Collection[int]) -> None:
        """Move those of these replicas to sound disks that are on suspect ones."""
        await for_each(filter(self._store.has, handles), self._relieve_one, at_once=_AT_ONCE)

    async def _relieve_one(self, handle: int) -> None:
        entry = self._store.find(handle)
        target = self._target(entry)
        if entry.directory.health.is_suspect and target and not target.health.is_suspect:
            await self._try_move(entry, entry.directory, target)

    async def _even_out(self) -> None:
        """Move replicas off each disk that is much fuller than another, the fullest first."""
        for source in sorted(self._store.directories, key=lambda d: -d.used_fraction()):
            if (
                source.writable
                and not source.health.is_stuck
                and source.replicas
                and self._emptier(source, 0, self._limits.even_band)
            ):
                log.debug("%s: %s is much fuller than another disk", self._env.name, source.path)
                waiting = self._quiet_first(source)
                async with trio.open_nursery() as nursery:
                    for _ in range(_AT_ONCE):
                        nursery.start_soon(self._move_some, waiting, source)

    def _emptier(self, source: DataDir, length_bytes: int, band: float) -> DataDir | None:
        """The emptiest disk, if it is emptier by `band`, and not fuller after such a move."""
        fit = [d for d in self._fit(length_bytes) if not d.slow_sync_s]
        target = min(fit, key=DataDir.used_fraction, default=None)
        if target is None or source.used_fraction() - target.used_fraction() <= band:
            return None
        moved_bytes = length_bytes + self._in_flight_bytes
        is_useful = target.used_fraction(moved_bytes) <= source.used_fraction(-moved_bytes)
        return target if is_useful else None

    async def _move_some(self, waiting: Iterator[ReplicaEntry], source: DataDir) -> None:
        band = self._limits.even_band / 2
        for entry in waiting:
            if self._drained.is_set() or self._emptier(source, 0, band) is None:
                return
            length_bytes = entry.length_bytes
            target = self._emptier(source, length_bytes, band)
            if target is not None:
                self._in_flight_bytes += length_bytes
                try:
                    await self._try_move(entry, source, target)
                    await self._measure(source)
                finally:
                    self._in_flight_bytes -= length_bytes
            await trio.lowlevel.checkpoint()

    async def _measure(self, directory: DataDir) -> None:
        with suppress(Failure):  # the disk's health shows it
            await directory.run(directory.measure, waits=True)

    async def _try_move(self, entry: ReplicaEntry, source: DataDir, target: DataDir) -> None:
        if entry.handle in self._moving:
            return
        self._moving[entry.handle] = None
        try:
            if self._is_movable(entry, source):
                await self._move(entry, source, target)
        except Failure as error:
            text = "%s: replica %x stays on %s for now: %s"
            log.warning(text, self._env.name, entry.handle, source.path, error.message)
        finally:
            del self._moving[entry.handle]

    def _quiet_first(self, source: DataDir) -> Iterator[ReplicaEntry]:
        """The replicas of a disk; first those that nobody writes to."""
        entries = self._store.on(source, -1)
        return iter(sorted(entries, key=lambda entry: self._store.syncs.is_changing(entry.handle)))

    async def _empty(self, source: DataDir) -> None:
        """Move what can be moved now."""
        waiting, left = self._quiet_first(source), list[ReplicaEntry]()
        async with trio.open_nursery() as nursery:
            for _ in range(_AT_ONCE):
                nursery.start_soon(self._move_all, waiting, source, left)
        if source.emptying:
            is_left = any(
                self._target(e) is None or self._store.damage.blocks(e.handle) for e in left
            )
            is_left = is_left or source.health.is_stuck
            source.emptying = Emptying.ELSEWHERE if is_left else Emptying.BESIDE

    async def _move_all(
        self, waiting: Iterator[ReplicaEntry], source: DataDir, left: list[ReplicaEntry]
    ) -> None:
        """Move one after another. `left` gets those that other servers have to take."""
        for entry in waiting:
            if not source.emptying or not source.writable or source.health.is_stuck:
                return
            target = self._target(entry)
            if target is None:
                left.append(entry)
                source.emptying = Emptying.ELSEWHERE
            elif self._store.damage.blocks(entry.handle):
                left.append(entry)  # it is probably repaired before this round is over
            else:
                await self._try_move(entry, source, target)
            await trio.lowlevel.checkpoint()

    def _is_movable(self, entry: ReplicaEntry, source: DataDir) -> bool:
        handle, store = entry.handle, self._store
        return (
            store.has(handle)
            and store.find(handle) is entry
            and entry.directory is source
            and source.writable
            and not source.health.is_stuck
            and source.vouched
            and entry.state is ReplicaState.SETTLED
            and not store.damage.blocks(handle)
            and not store.has_spares(handle)
        )

    def _target(self, entry: ReplicaEntry) -> DataDir | None:
        return max(self._fit(entry.length_bytes), key=DataDir.worth, default=None)

    def _fit(self, length_bytes: int) -> list[DataDir]:
        """The disks to which a replica of that length may move."""
        in_service = (d for d in self._store.directories if d.vouched and not d.emptying)
        return [d for d in in_service if d.has_space_for(length_bytes) and not d.health.is_stalled]

    # -- one replica

    async def _move(self, entry: ReplicaEntry, source: DataDir, target: DataDir) -> None:
        """Raises Failure if a disk refuses, or a block is damaged."""
        arrivals = IncomingReplicas(self._env, target)
        async with self._store.turns.enter(entry.handle):
            key_digest = await self._store.key_digest(self._store.find(entry.handle))
        begin = partial(arrivals.begin, entry.handle, entry.version, entry.generation, key_digest)
        copy = await target.run(begin, waits=True)
        move = Move(entry, source, target, arrivals, copy)
        taken_over = False
        try:
            for _ in range(_ROUNDS):
                if not await self._catch_up(move):
                    break
                if copy.length_bytes > _BLOCKS_AT_A_TIME * BLOCK_BYTES:
                    await target.run(copy.sync, waits=True)  # so that the last sync is short
                taken_over = await self._take_over(move)
                if taken_over:
                    break
        finally:
            if not taken_over:
                copy.close()
                with trio.CancelScope(shield=True):
                    await self._drop(move)

    async def _catch_up(self, move: Move) -> bool:
        """Copy all blocks that differ, while clients go on. Returns False if the replica must not
        be moved any more."""
        after = 0
        while True:
            began = self._env.clock.monotonic()
            # A slow disk is waited for here, and not while clients of the chunk wait.
            at, size = after * BLOCK_BYTES, _BLOCKS_AT_A_TIME * BLOCK_BYTES
            await self._store.warm(move.entry, at, size)
            async with self._store.turns.enter(move.entry.handle):
                if not self._is_movable(move.entry, move.source):
                    return False
                piece = await self._next(move, after)
            if piece is None:
                return True
            await self._put(move, piece)
            after = block_count(piece.offset + len(piece.data))
            expected_s = len(piece.data) * _AT_ONCE / self._limits.drain_bytes_per_s
            took_s = self._env.clock.monotonic() - began
            await self._env.clock.sleep(max(0.0, expected_s - took_s))

    async def _next(self, move: Move, after: int = 0) -> Piece | None:
        work = partial(_next_piece, move.copy, after)
        return await self._store.run(move.entry, work, waits=True)

    async def _put(self, move: Move, piece: Piece) -> None:
        self._store.repair_bytes += len(piece.data)
        await move.target.run(partial(_put, move.target, move.copy, piece), waits=True)

    async def _take_over(self, move: Move) -> bool:
        """Let the copy replace the replica, unless too much has changed since it was made."""
        async with self._turn_with_target(move):
            if not self._is_movable(move.entry, move.source):
                return False
            for _ in range(_PIECES_IN_TURN):
                piece = await self._next(move)
                if piece is None:
                    break
                await self._put(move, piece)
            else:
                return False
            with trio.CancelScope(shield=True):
                try:
                    await self._replace(move)
                except Failure:
                    await self._drop(move)  # before the replica changes again
                    # A failed disk keeps what looks like the replica.
                    move.target.is_behind |= not move.target.writable
                    raise
            return True

    @asynccontextmanager
    async def _turn_with_target(self, move: Move) -> AsyncIterator[None]:
        """If the target hangs in this turn, the chunk is stuck as if its own disk did."""
        handle, source, target = move.entry.handle, move.source.health, move.target.health
        async with self._store.turns.enter(handle):
            self._store.moving_to[handle] = move.target
            stuck_at = target.stuck_at
            try:
                yield
            finally:
                del self._store.moving_to[handle]
                if target.stuck_at > stuck_at:
                    source.stuck_at = target.stuck_at

    async def _replace(self, move: Move) -> None:
        """Raises Failure while the old file still counts."""
        entry, handle = move.entry, move.entry.handle
        end = await self._store.run(entry, lambda replica: replica.deferred_size)
        take_over = partial(move.copy.take_over, entry.version, entry.generation, end)
        await move.target.run(take_over, waits=True)
        try:
            await move.source.run(partial(move.source.remove_durably, handle), waits=True)
        except Failure:
            if await move.source.run(partial(move.source.exists, handle), waits=True):
                raise
            move.source.is_behind = True  # the file may come back if the machine restarts
        try:
            await move.target.run(partial(move.arrivals.admit, handle), waits=True)
        except Failure as error:
            # The copy is the only replica. It can be read, and the next start finds it.
            text = "%s: replica %x has no place on its new disk yet: %s"
            log.error(text, self._env.name, handle, error.message)
        self._store.moved(entry, move.target, move.copy)
        names = self._env.name, handle, move.source.path, move.target.path
        log.debug("%s: replica %x has moved from %s to %s", *names)

    async def _drop(self, move: Move) -> None:
        if not move.target.writable:
            return  # the next start drops it
        try:
            await move.target.run(partial(move.arrivals.drop, move.entry.handle), waits=True)
        except Failure as error:
            text = "%s: a copy of replica %x stays in %s/arriving: %s"
            names = self._env.name, move.entry.handle, move.target.path
            log.warning(text, *names, error.message)


def _next_piece(copy: Replica, after: int, replica: Replica) -> Piece | None:
    """The next differing blocks from `after` on. Raises Failure CORRUPT for damaged ones."""
    blocks, length = replica.blocks, replica.length_bytes
    differing = blocks.differing(copy.blocks) >> after << after
    if not differing:
        is_longer = copy.length_bytes > length
        return Piece(length, length, memoryview(b""), b"", 0) if is_longer else None
    first, stop = next(runs_in(differing))
    stop = min(stop, first + _BLOCKS_AT_A_TIME)
    offset = first * BLOCK_BYTES
    data, checksums = blocks.read_verified(offset, (stop - first) * BLOCK_BYTES)
    holes = block_bits(first, stop) & ~blocks.written
    return Piece(length, offset, data, checksums, holes)


def _put(directory: DataDir, copy: Replica, piece: Piece) -> None:
    copy.shrink(piece.length_bytes)
    if not len(piece.data):
        return
    more = piece.offset + len(piece.data) - copy.length_bytes
    if more > 0:
        directory.take(min(more, len(piece.data)))
    copy.write(piece.offset, piece.data, piece.checksums)
    for first, stop in runs_in(piece.holes):
        copy.punch(first, stop)
