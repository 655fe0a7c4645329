"""The write side of one open file: what happens to data after `write` has returned.

Written data waits in the `DirtyBuffer`, and goes out in packets within a window. `CommitWrite`
makes it part of the file once it is on its replicas: at a flush, or after `limits.write_behind_s`.
When the client's budget of dirty bytes is used up, writers wait.

A commit covers only writes that are on their replicas with all earlier ones. So a client that dies
leaves a prefix of its writes behind (C4). Times alone may be committed earlier (`_commit_times`).

An error of a packet, a commit or a sync is counted (`WriteErrors`), and the data is gone then, as
with a local file system. To a hard client (`Shared.hard`) it is no error that servers are
unavailable: the data waits here, and so do flushes and syncs. A mount's data also waits like that
for space (`FileSpace`).
"""

import errno
import logging
import math
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import AbstractContextManager, asynccontextmanager, suppress
from functools import cached_property, partial

import trio

from dfs.client.chunks import whole_blocks
from dfs.client.chunks.carried_write import CarriedWrite
from dfs.client.chunks.fan_out import FanOut, Series
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.packet import Packet
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.data_versions import History
from dfs.client.file.deferred_size import DeferredSize
from dfs.client.file.dirty import PIECE_OVERHEAD_BYTES, DirtyBuffer, Piece, Uncommitted
from dfs.client.file.space import FileSpace
from dfs.client.replay.journal import Write
from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.chunks import RUNS_MAX, Clearing
from dfs.messages.common import ROOT, Credentials
from dfs.messages.metadata import ChunkLocation
from dfs.messages.operations import CommitWrite, SetContents
from dfs.net.rpc.calls import copy_of
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

CLEARED_AT_ONCE = 256  # blocks: 16 MiB that a chain may have to write
CACHED_PACKETS = 8  # of one message: the pages of a small transaction
_FILLING_MAX = 4  # parts of divided messages in flight, each with the old bytes of its blocks


class WriteBack:
    """Writes out one file's dirty data."""

    def __init__(
        self,
        shared: Shared,
        inode: int,
        locations: ChunkLocations,
        history: History,
        on_committed: Callable[[], None] = lambda: None,
        on_lost: Callable[[], None] = lambda: None,
        on_sent: Callable[[Packet], None] = lambda _: None,
    ) -> None:
        self._shared = shared
        self.inode = inode
        self._locations = locations
        self._history, self._on_committed = history, on_committed
        self._on_lost, self._on_sent = on_lost, on_sent
        self._unsynced, self._errors = history.unsynced, history.errors
        self.session = shared.sessions.current
        self._dirty = DirtyBuffer(shared.grid)
        self.space = FileSpace(shared, self._dirty)
        self._uncommitted = Uncommitted(self.space.oldest_open)
        self._journaled: deque[Write] = deque()  # those that no commit covers yet
        self.committing = Lock()  # by a commit, or by what must not run beside one
        self._committing_end: int | None = None  # of the file with the commit in progress, if any
        self._deferred_size = DeferredSize(shared, inode, locations, history)
        self._sends_end = False  # whether the next packet carries the file's end
        self._progress = Broadcast()  # notified whenever a packet is finished
        self._pausing = Lock()  # held while writers wait
        self._resumed = Broadcast()  # notified whenever it is released
        self._time_committed = 0  # number of the newest write of which the masters know the time
        self._last_copied: int | None = None  # a chunk's index, since the latest sync began
        self._is_aging = False  # a task waits to flush what nobody else does
        self.caller: Credentials = ROOT  # of what is not committed; root only if all writers are
        # Since the masters knew all: where the writes end, and how many bytes they had.
        self._end = self._written_bytes = 0
        self.mtime_ns = self.written_ns = 0
        # While a small file moves to chunks: how many errors there were. The masters keep its bytes
        # until the commit.
        self._moving: int | None = None
        self._may_batch = True  # nothing was sent yet, and nobody has waited for data
        self._is_batched = False  # the first packet is with `WriteBatches`; later ones wait for it
        self._abandoned = self._is_left = False
        # Writes about to be put here; not 0: the file is not a small one any more.
        self.expected = 0

    # -- what the file asks

    @property
    def is_clean(self) -> bool:
        """Whether the masters and the replicas know everything."""
        return not (self._dirty or self._uncommitted) and self._committing_end is None

    @property
    def is_paused(self) -> bool:
        """Whether writers have to wait: see `paused`."""
        return self._pausing.locked()

    @property
    def has_deferred_size(self) -> bool:
        """Whether the masters would ask a chunk for the file's end if this client died."""
        return self._deferred_size.is_noted

    @property
    def is_recoverable(self) -> bool:
        """Whether the masters would find all writes by a deferred size if this client died."""
        return not self._dirty and self._deferred_size.may_send_end()

    @property
    def end(self) -> int:
        """Where the writes end that are not part of the file yet; 0 for none."""
        return 0 if self.is_clean else self._end

    def new_bytes(self, size_bytes: int) -> int:
        """Return how many bytes were written behind that size and are not committed."""
        return max(0, min(self.end - size_bytes, self._written_bytes))

    @property
    def pending_bytes(self) -> int:
        """How many bytes have been written since the masters knew all."""
        return 0 if self.is_clean else self._written_bytes

    def overlay(self, start: int, stop: int) -> list[Piece]:
        """Return data that is not yet on its replicas, to be laid over theirs."""
        return self._dirty.overlay(start, stop)

    def move(self, *, has_bytes: bool) -> None:
        """The bytes of a small file move to chunks, with the first data that is put next."""
        self._moving = self._errors.count if has_bytes else None

    async def put(self, slot: int, start: int, data: Buffer, caller: Credentials) -> None:
        """Take data lying within one slot of the grid. Waits for the budget."""
        budget, charge = self._shared.dirty_budget, len(data) + PIECE_OVERHEAD_BYTES
        if not budget.try_take(charge):
            await budget.take(charge)
        while self._pausing.locked():  # without holding budget that the flush may need
            budget.give_back(charge)
            await self._resumed.wait()
            await budget.take(charge)
        self._take(slot, start, data, caller)

    def put_at_once(self, slot: int, start: int, data: Buffer, caller: Credentials) -> bool:
        """Like `put`, but False if that would have to wait."""
        charge = len(data) + PIECE_OVERHEAD_BYTES
        if self._pausing.locked() or not self._shared.dirty_budget.try_take(charge):
            return False
        self._take(slot, start, data, caller)
        return True

    def _take(self, slot: int, start: int, data: Buffer, caller: Credentials) -> None:
        budget, charge = self._shared.dirty_budget, len(data) + PIECE_OVERHEAD_BYTES
        if self._abandoned and self.session.journal is not None:
            budget.give_back(charge)
            return  # the caller sees that the file is lost
        budget.taken_bytes -= charge  # it was an estimate
        self.put_answered(((slot, start, data),), caller, self._shared.leases.now_ns())

    def put_answered(
        self, parts: Iterable[tuple[int, int, Buffer]], caller: Credentials, written_ns: int
    ) -> None:
        """Take data for which the budget has room, while not paused. Each part is as for `put`."""
        budget = self._shared.dirty_budget
        self._begin_change(caller)
        for slot, start, data in parts:
            budget.taken_bytes += self._dirty.put(slot, start, data)
            self._end = max(self._end, start + len(data))
            self._written_bytes += len(data)
        self.mtime_ns = self.written_ns = written_ns
        if not self.space.is_refusable:
            self.space.accepted = self._dirty.writes
        if 2 * budget.taken_bytes > budget.limit_bytes and not self._is_bound_for_batch():
            self._dirty.make_all_due()
        self._pump()
        if not self._is_aging:
            self._is_aging = True
            self._shared.nursery.start_soon(self._age)

    def note_whole(self, write: Write) -> None:
        """All parts of a write that is in the journal have been put."""
        write.last_part = self._dirty.writes
        self._journaled.append(write)

    def _cover(self, below: int, *, is_durable: bool = False) -> None:
        """The writes below that number are part of the file once the queue is committed (J6).

        `is_durable`: they are so already, by a deferred size.
        """
        journal, commits = self.session.journal, self.session.commits
        if journal is not None and not self._abandoned:
            while self._journaled and self._journaled[0].last_part < below:
                journal.cover(self._journaled.popleft(), 0 if is_durable else commits.added)
            journal.trim(commits.done)

    async def until_stored(self) -> None:
        """Return when all data is on its replicas, or has failed. Raises while it lacks space."""
        with self.space.until_refused():
            await self._drain()

    async def write_through(self, put: Callable[[], Awaitable[None]], write: Write) -> None:
        """Have `put` put the write, and wait for the replicas (J16). Raises ENOSPC and EDQUOT.

        No other write may be put meanwhile.
        """
        if self._moving is not None:  # a refusal would undo the move, and the writes since
            await self._commit()
        old_end = max(self.end, self._locations.committed_bytes)
        await self.space.try_refusable(self._dirty.writes + 1, put, self._drain)
        if self.space.refusal is not None and not self._abandoned:
            self._end = min(self._end, old_end)
            self._uncommitted.truncate(old_end)
            if write in self._journaled and self.session.journal is not None:
                self._journaled.remove(write)
                self.session.journal.drop(write)
            raise copy_of(self.space.refusal)

    def _is_bound_for_batch(self) -> bool:
        """If so, sending a part of the file early would cost its disks more than all of it."""
        return self._may_batch and self._shared.write_batches.expects(self._end)

    def _begin_change(self, caller: Credentials) -> None:
        if self.is_clean:
            self.caller, self._end, self._written_bytes = caller, 0, 0
        elif caller.uid:
            self.caller = caller

    async def _age(self) -> None:
        while not self.is_clean or self._deferred_size.is_noted:
            await self._shared.env.clock.sleep(self._shared.limits.write_behind_s)
            while self._is_batched:  # a flush would cut short the batches of other files
                await self._progress.wait()
            await self.flush()
        self._is_aging = False

    def send_all(self) -> None:
        """Let everything go out now, without waiting for it."""
        self._dirty.make_all_due()
        self._pump()

    async def until_batch_is_over(self) -> None:
        """Send everything. If it joins a batch, wait for that without hurrying it."""
        self.send_all()
        while self._is_batched:
            await self._progress.wait()

    async def flush(self) -> None:
        """Return when all that is written now is on its replicas and committed, or has failed."""
        if not self.is_clean:
            await self._drain()
            await self._commit()
        if self._journaled and self.is_clean:  # they have needed no commit, or have failed
            self._cover(self._dirty.oldest())
        if self._deferred_size.is_noted:
            await self._void_note()
        self._release_quota()

    def _release_quota(self) -> None:
        """Give back the quota reservation, once no data is in flight."""
        if self.is_clean and not (self._pausing.locked() or self.expected or self._is_left):
            self._shared.quotas.release(self.inode)

    def removal(self) -> AbstractContextManager[None]:
        """See `FileSpace.removal`. What it loses is reported like any write error."""
        return self.space.removal(self._failed)

    def leave(self) -> None:
        """The file is closed. Opening it again makes another `WriteBack`, which reserves quota."""
        self._is_left = True
        self._cover(self._dirty.oldest())
        # The callbacks refer to the file. Only the garbage collector could free such a cycle.
        self._on_committed = self._on_lost = lambda: None
        self._on_sent = lambda _: None

    async def sync(self, chunks: Collection[int] = (), *, times: bool = True) -> None:
        """As `flush`, and durable. Also syncs these `chunks`, which other clients may have written.

        A chunk with one message to go needs only one round trip. If the message also carries the
        file's end, nothing has to be committed now. Otherwise the caller waits for the masters'
        commit; without `times` only if data depends on it.
        """
        self._may_batch = False
        self._last_copied = None
        is_often = self._deferred_size.begin_sync()
        if self.is_clean and not (chunks or self._unsynced):  # as with every small file
            await self._commit(open_ended=is_often)
            return
        covers = self._unsynced.acknowledged
        is_one = self._dirty.mark_syncs(covers, RUNS_MAX) and self._moving is None
        sends_end = self._sends_end = is_one and self._deferred_size.may_send_end()
        self.send_all()
        if times and not sends_end and self._changes_only_times():
            await self._commit_times(open_ended=is_often)
        await self._drain()
        not_copied = (index for index in chunks if index != self._last_copied)
        due = dict.fromkeys([*not_copied, *self._unsynced.chunks()])
        if sends_end and not due and self._deferred_size.may_send_end():
            self._cover(self._dirty.oldest(), is_durable=True)
            return
        if not due:
            await self._commit(open_ended=is_often)
            return
        following = iter(due)

        async def sync_some() -> None:
            for index in following:
                await self._sync_chunk(index)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(self._commit, open_ended=is_often))
            for _ in range(min(len(due), self._shared.limits.max_in_flight)):
                nursery.start_soon(sync_some)

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Hold back writers during the body, in which nothing is dirty. Raises ENOSPC, EDQUOT."""
        try:
            async with self._pausing:
                if self._dirty:
                    await self.until_stored()
                await self.flush()
                yield
        finally:
            self._resumed.notify_all()
            self._release_quota()

    async def clear(
        self, start: int, stop: int, clearing: Clearing, end: int, caller: Credentials
    ) -> None:
        """Clear the blocks [start, stop) of the file, which is as long as `end` at least then.

        Only while paused.
        """
        is_done = False
        self._begin_change(caller)
        try:
            for index in range(start // BLOCKS_PER_CHUNK, -(-stop // BLOCKS_PER_CHUNK)):
                first = max(start - index * BLOCKS_PER_CHUNK, 0)
                last = min(stop - index * BLOCKS_PER_CHUNK, BLOCKS_PER_CHUNK)
                for at in range(first, last, CLEARED_AT_ONCE):
                    count = min(last - at, CLEARED_AT_ONCE)
                    location = await self._writer.clear(index, at, count, clearing)
                    if location is not None:
                        self._unsynced.written(location)
            is_done = True
        finally:  # a part of it has changed the file, too
            self.mtime_ns = self.written_ns = self._shared.leases.now_ns()
            self._uncommitted.put_back(end if is_done else 0)
            await self._commit()

    async def finish_truncations(self, old_end: int, size_bytes: int) -> None:
        """The file has another size now: see `ChunkWriter.finish_truncate`."""
        if size_bytes // CHUNK_BYTES > old_end // CHUNK_BYTES:
            await self._writer.finish_truncate(old_end)
        await self._writer.finish_truncate(size_bytes)

    def abandon(self, failure: Failure) -> None:
        """The file is lost: drop what was not sent. Without a journal, report `failure`."""
        self._abandoned = True
        if not self.is_clean:
            self._failed(failure)
        self._shared.dirty_budget.give_back(self._dirty.discard_unsent())
        self._uncommitted.clear()
        self._writer.stop(failure)

    def truncated(
        self, size_bytes: int, extents: Mapping[bytes, bytes | None] | None = None
    ) -> None:
        """The file was truncated, while paused. `extents`: see `ChunkLocations.truncated`."""
        self._end = min(self._end, size_bytes)
        self._uncommitted.truncate(size_bytes)
        self._locations.truncated(size_bytes, extents)

    # -- sending

    def _pump(self) -> None:
        """Send due packets as far as the window allows."""
        limits, dirty = self._shared.limits, self._dirty
        while (
            dirty.due
            and not self._is_batched
            and dirty.in_flight_bytes < limits.write_window_bytes
            and dirty.in_flight_messages < limits.max_in_flight
        ):
            messages = dirty.next_messages(RUNS_MAX)
            if not messages:
                return
            self._is_batched = self._may_batch and self._joins_batch(messages)
            if not self._is_batched:
                self._may_batch = False
            for message in messages:
                if self._sends_end and message[0].sync:
                    self._deferred_size.attach_end(message)
                self._sends_end = False
                self._count_in_flight(message, 1)
                is_scattered = len(message) > whole_blocks.FILLED_MAX
                send = self._send_scattered if is_scattered else self._send
                self._shared.nursery.start_soon(send, message)

    def _joins_batch(self, messages: list[list[Packet]]) -> bool:
        """Whether this is all data of a file without chunks, and a batch takes it."""
        packet = messages[0][0]
        is_whole_file = packet.start == 0 and packet.stop == self._end
        if not is_whole_file or not self._shared.leases.owns(self.inode):
            return False
        has_chunks = self._shared.leases.count_extents(self.inode) != 0
        return not has_chunks and self._shared.write_batches.offer(packet)

    async def _send_scattered(self, message: list[Packet]) -> None:
        """Send many packets. If they fill many borrowed blocks, that takes several messages.

        This bounds the memory for old bytes, and lets reads, transfers and syncs overlap.
        """
        borrowed = await self._locations.probably_borrowed(message[0].index)
        parts = whole_blocks.divided(message, borrowed) if borrowed else [message]
        if len(parts) == 1:
            await self._send(message)
            return
        for packet in message:  # the file's end must not count while any part may be lost
            packet.note = packet.end_bytes = 0
        self._dirty.divided(len(parts))
        self._shared.meter.in_flight_packets += len(parts) - 1
        for part in parts:
            self._shared.nursery.start_soon(self._send_part, part)

    @cached_property
    def _filling(self) -> trio.Semaphore:
        return trio.Semaphore(_FILLING_MAX)

    async def _send_part(self, part: list[Packet]) -> None:
        async with self._filling:
            await self._send(part)

    async def _send(self, message: list[Packet]) -> None:
        write = self._write_with_end if message[0].note else self._writer.write
        try:
            location = await self._write_in_batch(message[0]) if self._is_batched else None
            location = location or await self.space.write(write, message)
        except Failure as failure:
            self._dirty.finished(message)
            self._failed(failure, is_refusal=self.space.is_lacking(failure))
        else:
            self._dirty.finished(message)
            self._acknowledge(message, location)
        self._is_batched = self._may_batch = False
        self._count_in_flight(message, -1)
        self._shared.dirty_budget.give_back(sum(packet.charge_bytes for packet in message))
        self._pump()
        self._progress.notify_all()

    async def _write_in_batch(self, packet: Packet) -> ChunkLocation | None:
        """Write and sync the file's first packet. None: it has to be sent by itself."""
        location = None
        await self._shared.places.until_refilled()
        with suppress(Failure):  # the `ChunkWriter` tries again, and decides what a failure means
            location = None if self._abandoned else await self._locations.allocate_first()
        if location is None or not self._may_batch:
            return None

        def is_allowed() -> bool:
            is_owner = self._shared.leases.valid() and not self._abandoned
            return is_owner and self._locations.is_current(location)

        if not await self._shared.write_batches.write(location, packet, is_allowed):
            return None
        packet.sync = True
        self._locations.changed(location, blocks=math.ceil(packet.length_bytes / BLOCK_BYTES))
        return location

    async def _write_with_end(self, *message: Packet) -> ChunkLocation:
        """Send the message to all replicas at once if that is possible, else down the chain."""
        series, location = Series(message[0].note, self._errors.count), None
        if self._deferred_size.is_noted_as(series.note) and not self.committing.locked():
            async with self.committing:  # a commit would void the note
                location = await self._fan_out.write(message, series)
        if location is None:
            location = await self._writer.write(*message)
            self._fan_out.chain_took(location, series)
        return location

    @cached_property
    def _writer(self) -> ChunkWriter:
        """Most files never need one. It has the file's session, or `abandon` has stopped it."""
        return ChunkWriter(
            self._shared, self._locations, self._report_truncations, self._copied, self._carrying
        )

    @cached_property
    def _fan_out(self) -> FanOut:
        return FanOut(self._shared, self._locations, self._writer, self.session)

    def _count_in_flight(self, message: list[Packet], change: int) -> None:
        self._shared.meter.in_flight_packets += change
        self._shared.meter.in_flight_bytes += change * sum(p.length_bytes for p in message)

    def _acknowledge(self, message: list[Packet], location: ChunkLocation) -> None:
        last = message[-1]
        if last.sync:
            self._synced(last.index, last.sync_covers, location)
        else:
            self._unsynced.written(location)
        if not self._abandoned:  # else others may have changed the file since
            self._deferred_size.sent(last)
            for packet in message:
                self._uncommitted.add(packet.oldest, packet.stop, packet.newest)
            for packet in message[-CACHED_PACKETS:]:
                self._on_sent(packet)

    def _synced(self, index: int, covers: int, location: ChunkLocation | None) -> None:
        if not self._unsynced.synced(index, covers, location):
            text = (
                f"inode {self.inode}: all servers of chunk {index} lost power before what was"
                " written to it was synced: some of it may be lost"
            )
            log.error("%s: %s", self._shared.env.name, text)
            self._failed(Failure(Code.DISK, text, errno=errno.EIO))

    def _copied(self, source: ChunkLocation) -> None:
        """A copy is durable, with all that it borrows, so it counts as a sync.

        It lacks what its source had lost.
        """
        self._last_copied = source.index
        self._synced(source.index, self._unsynced.acknowledged, source)

    def _failed(self, failure: Failure, *, is_refusal: bool = False) -> None:
        if is_refusal:
            self._errors.note_refusal()
        elif not (self._abandoned and self.session.journal):
            self._shared.meter.write_errors += 1
            if self._history.closed_at is not None:
                self._shared.note_lost()
            self._errors.add(failure)
        self._end = max(self._dirty.end(), self._uncommitted.end(), self._committing_end or 0)
        self._on_lost()

    async def _drain(self) -> None:
        """Return when everything written before is on its replicas, or has failed."""
        mark = self._dirty.writes
        self._may_batch = False
        if self._is_batched:
            self._shared.write_batches.send_now()
        self.send_all()
        while self._dirty.oldest() <= mark:
            await self._progress.wait()

    async def _sync_chunk(self, index: int) -> None:
        covers = self._unsynced.acknowledged
        try:
            location = await self._writer.sync(index)
        except Failure as failure:
            if failure.code is Code.ERRNO and failure.errno == errno.ENOENT:
                self._synced(index, covers, None)  # the file is no more
            elif not (self._abandoned and self.session.journal):  # else a replay syncs it
                self._errors.add(failure)  # and the chunk stays unsynced
        else:
            self._synced(index, covers, location)

    # -- committing

    @asynccontextmanager
    async def _carrying(self, packet: Packet) -> AsyncIterator[CarriedWrite | None]:
        """Offer a message's only packet to the copy of its chunk, which then commits it, too."""
        if not self._may_be_carried(packet):
            yield None
            return
        async with self.committing:  # or the commit would undo times that are set meanwhile
            version = self._history.version
            write = CarriedWrite(packet, self.caller, self.mtime_ns, self.written_ns)
            yield write
            if write.location is not None:
                self._history.version = None if version is None else version + 1
                self._locations.committed_bytes = max(self._locations.committed_bytes, packet.stop)
                self._time_committed = packet.newest
                packet.sync = True
                self._on_committed()

    def _may_be_carried(self, packet: Packet) -> bool:
        row = self._shared.leases.attributes(self.inode)
        if row is None:
            return False
        if row.quota and packet.stop > row.size_bytes:
            return False  # only a commit that is answered here spends the reservation
        is_only_write = self._dirty.has_one_message and not self._uncommitted
        return (
            is_only_write
            and packet.length_bytes < BLOCK_BYTES
            and self._moving is None
            and not (self.committing.locked() or self._deferred_size.is_noted)
        )

    def _changes_only_times(self) -> bool:
        """Whether all that the masters lack is when the file was written."""
        return (
            bool(self._dirty)
            and not (self._abandoned or self.committing.locked())
            and self._moving is None
            and self._end <= self._locations.committed_bytes
            and self._shared.leases.owns(self.inode)
            and self._locations.are_full(self._dirty.chunks())
        )

    async def _commit_times(self, *, open_ended: bool) -> None:
        """Commit the times of writes while their data is still in flight to the replicas.

        So an fsync waits for both at once. Nobody sees the new times early: another client gets the
        file only from this one, which writes it out before. If this client dies in between, the
        file has its size, old or new bytes, and the times of the write. No fsync had returned, and
        a local file system may leave the same after a crash.
        """
        async with self.committing:
            open_ended = open_ended and self._deferred_size.may_note()
            newest = self._dirty.writes
            operation = CommitWrite(
                inode=self.inode,
                end_bytes=self._end,
                caller=self.caller,
                mtime_ns=self.mtime_ns,
                written_ns=self.written_ns,
                open_ended=open_ended,
            )
            self._deferred_size.committing(has_all=True)
            try:
                await self.make_part(operation)
            except Failure as failure:  # the commit that follows the data tries again
                log.debug("%s: times not committed: %s", self._shared.env.name, failure.message)
                return
            self._time_committed = newest
            if open_ended:
                self._deferred_size.committed(self._locations.committed_bytes)
        self._shared.sessions.commits.send_now()

    async def make_part(
        self,
        operation: CommitWrite | SetContents,
        taken: Callable[[], None] = lambda: None,
    ) -> None:
        """What was written becomes part of the file, which then has the next version.

        `taken` is called when that is so, be it durable at the masters or not.

        Whoever has written to it owns it until then, so nobody else changes its data meanwhile. In
        a later session that is not so any more: others may have, and this would undo it.
        """
        version = self._history.version
        if await self._shared.local.perform(operation, session=self.session) is None:
            perform = partial(self._shared.sessions.perform, operation, session=self.session)
            await self._shared.quotas.patiently(perform)
            self._shared.quotas.used_up(self.inode)
        self._history.version = None if version is None else version + 1
        taken()
        if self._shared.sync:
            await self._shared.commit()

    def make_part_at_once(self, operation: SetContents) -> bool:
        """Like `make_part`, but False if that would have to wait."""
        shared = self._shared
        if shared.sync or not shared.local.set_contents_at_once(operation, self.session):
            return False
        if self._history.version is not None:
            self._history.version += 1
        return True

    async def _commit(self, *, open_ended: bool = False) -> None:
        """Make what is on its replicas part of the file.

        `open_ended`: from then on its size is deferred, if that is possible.
        """
        async with self.committing:
            below = self.space.oldest_open()
            end = self._uncommitted.take(0 if self._locations.has_news else self._time_committed)
            if end is None:
                self._cover(below)
                self._deferred_size.known(has_all=not self._uncommitted)
                return
            self._committing_end = end
            self._deferred_size.committing(has_all=not self._uncommitted)
            try:
                if not await self._has_moved():
                    self._committing_end = 0
                    last = self.space.refusal or self._errors.newest()  # this is lost as well
                    self._failed(last, is_refusal=last is self.space.refusal)
                    return
                if self._abandoned:
                    return
                report, own = self._locations.report(), self._locations.taken
                open_ended = open_ended and self._deferred_size.may_note()
                written, blocks = report
                operation = CommitWrite(
                    inode=self.inode,
                    end_bytes=end,
                    caller=self.caller,
                    mtime_ns=self.mtime_ns,
                    cuts=(),
                    written=written,
                    written_ns=self.written_ns,
                    blocks=blocks,
                    open_ended=open_ended,
                    taken=own,
                )

                def taken() -> None:
                    self._cover(below)
                    self._on_committed()
                    self._locations.reported(report)
                    self._locations.taken_reported(own)

                await self._shared.patiently(partial(self.make_part, operation, taken))
            except Failure as failure:
                self._committing_end = 0
                if failure.retryable:
                    self._uncommitted.put_back(end)
                else:
                    self._locations.forget_taken()
                    if not (self._dirty or self._uncommitted):  # else another commit follows
                        self._locations.forget_written()
                self._failed(failure)
            except BaseException:
                self._uncommitted.put_back(end)
                raise
            else:
                self._moving = None
                size = max(self._locations.committed_bytes, end)
                self._locations.committed_bytes = size
                if open_ended:
                    self._deferred_size.committed(size)
            finally:
                self._committing_end = None

    async def _void_note(self) -> None:
        """Void the note of a deferred size that was never used."""
        async with self.committing:
            if self.is_clean and (nothing := self._deferred_size.void(is_closed=self._is_left)):
                with suppress(Failure):  # the masters will ask the chunk in vain
                    await self.make_part(nothing)

    async def _report_truncations(self) -> None:
        """Commit which truncations are done. Writes behind a truncation point wait for this.

        Otherwise this session could be lost with the report. The next owner would find the
        truncation pending, and replicas ignore a second one of the same generation. So what was
        written behind that point, and never committed, would appear in the file.
        """
        async with self.committing:
            truncations = self._locations.truncations_done
            if truncations and self._moving is None:
                await self.make_part(
                    CommitWrite(
                        inode=self.inode,
                        end_bytes=0,
                        caller=self.caller,
                        mtime_ns=self.mtime_ns or None,
                        cuts=truncations,
                        written=(),
                        written_ns=self.written_ns or None,
                    )
                )
                # `commit` would also raise the loss of changes that have nothing to do with this.
                await self._shared.sessions.commits.drained()
                self._locations.truncations_reported(truncations)

    async def _has_moved(self) -> bool:
        """Whether the chunks have all bytes of a small file that is moving, and durably.

        They were durable at the masters. If the move fails, the masters' bytes stay the file.
        """
        if self._moving is None:
            return True
        if self._unsynced:
            await self._sync_chunk(0)
        return self._moving == self._errors.count
