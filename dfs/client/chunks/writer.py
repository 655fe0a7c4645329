"""Sends writes and syncs along a chunk's chain of replicas, and recovers from failures.

A request goes to the first replica, which forwards it. If a link fails, the master takes it out of
the chunk's replica set (`DropReplicas`), which raises the version. The request is then repeated
under the new version; writing the same bytes twice is harmless. What cannot be repaired fails with
EIO after `limits.retry_for_s`. A hard client does not count the time in which servers are
unavailable (`Shared.hard`).

How a failed link is distinguished from a slow one:
- A primary that goes on acknowledging requests is slow, not dead (`silence_s` in
  `dfs.net.rpc.calls`). When it is silent, the client probes every server of the chain before it
  drops one.
- A lost connection is dialled once more. A sync is not repeated there: the server may have lost its
  page cache in a restart, and would then have nothing to sync.
- A sync that failed at a disk stays an error, though a later one succeeds: the disk may have lost
  the data that the first one was about. A new version of the chunk ends that, because its replicas
  have been made equal.
- A replica may not serve a new version yet. The client waits the whole timeout for the first such
  version, and a part of it for later ones, so that it does not undo what repair has just done.
- A server with a full disk leaves the set only while two replicas remain. Otherwise the masters
  replace it, and where no server has space the writer gets ENOSPC.

A change of blocks that an overlay borrows is always synced (`first_writes`).
"""

import errno
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, NamedTuple

import trio

from dfs.client.chunks import whole_blocks
from dfs.client.chunks.carried_write import Carrying
from dfs.client.chunks.copy_on_write import FULL_FOR_S, Copies
from dfs.client.chunks.first_writes import PIECE_BYTES, Change, FirstWrites, split_block
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.packet import Packet, fields_of
from dfs.client.chunks.probes import SILENT, find_silent, probe
from dfs.client.chunks.reader import ChunkReader
from dfs.client.shared import Shared
from dfs.errors import FREEING, FREEING_S, THROTTLED, Code, Failure, no_space, os_failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import (
    ChunkChanged,
    ClearBlocks,
    Clearing,
    CutChunk,
    SyncChunk,
    WriteChunk,
)
from dfs.messages.metadata import ChunkLocation
from dfs.net.rpc.codec import Message
from dfs.net.rpc.retry import Backoff, retry
from dfs.rules.chunk import bitmaps, tokens
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.key_errors import key_problem
from dfs.runtime.lock import Lock
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

STALE_AGAIN = 0.125  # of the timeout, for versions after the first that does not come to serve
REPAIR_AGAIN_S = 1.0  # in a long outage, for each chunk
KEPT_WHEN_FULL = 2  # replicas that must remain when one leaves for lack of space

SHORTAGE_GAP_S = 6.0  # a lack of space is over once no attempt has met it for so long
_LINK_FAILED = (*SILENT, Code.DISK, Code.UNAUTHENTICATED)
_NOT_NOW = (Code.UNAVAILABLE, Code.OVERLOADED)
_SERVER_DOWN = (Code.CHAIN_BROKEN, Code.UNAUTHENTICATED)  # though not `retryable`

Send = Callable[[ChunkLocation], Awaitable[None]]


async def _nothing(_: ChunkLocation) -> None:
    return None


class _Shortage(NamedTuple):
    """The latest wait for space."""

    chunk: int  # its index
    since: float
    seen_at: float


@dataclass(slots=True, eq=False)
class _Request:
    """One request about a chunk, with what its attempts have met so far."""

    index: int  # of the chunk
    backoff: Backoff
    send: Send = _nothing
    allocates: bool = False  # a chunk where there is none
    changes: bool = False  # the chunk's data: a chunk that other files share is copied first
    syncs: bool = False
    describe: Callable[[], Change] | None = None  # what it changes; asked only for an overlay
    change: Change | None = None
    packet: Packet | None = None  # if that is all that it writes
    carried_to: ChunkLocation | None = None  # the copy that was made with that packet in it
    has_tried_copy: bool = False
    taken: int = 0  # borrowed blocks that the latest attempt changes
    location: ChunkLocation | None = None  # of the latest attempt; None while masters are asked
    tried_at: float = 0.0  # when the latest attempt began
    full_since: float = math.inf  # when it first found no space
    redialled: bool = False
    timeouts: int = 0
    mismatches: int = 0
    stale_first: float | None = None  # when a replica first did not serve the version, any version
    stale_version: int = -1  # the version that was last not served, and since when
    stale_since: float = 0.0
    disk_error: Failure | None = None  # the latest; the repair that follows raises the version
    full: dict[int, None] = field(default_factory=dict)  # servers that had no space for a copy
    # By server and version of the chunk: why it could not sync.
    unsynced: dict[tuple[int, int], Failure] = field(default_factory=dict)


class ChunkWriter:
    """Changes and syncs one file's chunks."""

    def __init__(
        self,
        shared: Shared,
        locations: ChunkLocations,
        report_cuts: Callable[[], Awaitable[None]] | None = None,
        on_copied: Callable[[ChunkLocation], None] = lambda _: None,
        carrying: Carrying = lambda _: nullcontext(),
    ) -> None:
        """`report_cuts` has the masters commit finished truncations. Writes need it."""
        self._shared, self._locations = shared, locations
        self._report_truncations = report_cuts
        self._carrying = carrying
        self._recovering, self._truncating, self._copying = Lock(), Lock(), Lock()
        self._session = shared.sessions.current  # only this one has a right to write
        self._copies = partial(Copies, shared, locations, self._session, on_copied)
        self._stopped: Failure | None = None
        self._attempts: dict[trio.CancelScope, ChunkLocation] = {}
        self._changing = Counter[int]()  # by chunk: the changes in progress
        self._hopeless: dict[int, float] = {}  # by chunk: until when the masters cannot help
        self._shortage: _Shortage | None = None

    @cached_property
    def _first_writes(self) -> FirstWrites:
        return FirstWrites(ChunkReader(self._shared, self._locations), self._shared)

    def stop(self, reason: Failure) -> None:
        """Make no further attempts: what is being written fails with `reason`."""
        self._stopped = reason

    async def write(self, first: Packet, *others: Packet) -> ChunkLocation:
        """Return once every replica has these packets of one chunk, durably with `first.sync`.

        Returns the location that was written to. Raises Failure: ENOSPC, or EIO.
        """
        packets = (first, *others)
        what = fields_of(packets)
        payload = [buffer for packet in packets for buffer in packet.buffers]

        async def send(location: ChunkLocation) -> None:
            fields, buffers = what, payload
            if request.taken and request.change is not None:
                # The file's end must not count before the commit that the taken blocks need.
                fields = what | {"sync": True, "note": 0, "end_bytes": 0}
                if old := self._old_blocks_that_fit(location, request.change, payload):
                    ranges, buffers = whole_blocks.widened(packets, old)
                    fields |= ranges
                else:
                    await self._send_old_bytes(location, request.change)
            message = WriteChunk(**self._about(location), **fields)
            self.changed(location, await self._call(location, message, buffers))

        def describe() -> Change:
            change = Change(first.index, 0, 0)
            for packet in packets:
                stop = packet.chunk_offset + packet.length_bytes
                change.touched |= bitmaps.touched(packet.chunk_offset, stop)
                change.replaced |= bitmaps.covered(packet.chunk_offset, stop)
            return change

        request = _Request(first.index, self._shared.backoff(), send, True, True, first.sync)
        request.describe = describe
        request.packet = None if others else first
        location = await self._carry_out(request)
        assert location is not None, "a packet's chunk is allocated"
        return location

    async def clear(
        self, index: int, first: int, count: int, clearing: Clearing
    ) -> ChunkLocation | None:
        """Clear blocks of a chunk on every replica. Returns as `sync`."""

        async def send(location: ChunkLocation) -> None:
            if request.taken and request.change is not None:
                await self._send_old_bytes(location, request.change)
            about = self._about(location)
            message = ClearBlocks(**about, first=first, count=count, clearing=clearing)
            answer = await self._call(location, message)
            if request.taken:
                await self._call(location, _sync_of(location))
            self.changed(location, answer, clears=True)

        blocks = bitmaps.span(first, first + count)
        allocates, replaced = clearing is not Clearing.HOLE, clearing is not Clearing.ROOM
        request = _Request(index, self._shared.backoff(), send, allocates, changes=True)
        request.describe = partial(Change, index, blocks, blocks * replaced)
        return await self._carry_out(request)

    def changed(
        self, location: ChunkLocation, answer: ChunkChanged, *, clears: bool = False
    ) -> None:
        """All replicas have taken a change, and this is the primary's answer."""
        borrowed = 0
        if location.bases:  # other requests may have taken blocks since this one was sent
            known = self._locations.known(location.index)
            newest = known if known and known.handle == location.handle else location
            borrowed = self._first_writes.untouched(newest)
        self._locations.changed(location, answer.blocks + borrowed, clears=clears)

    async def sync(self, index: int) -> ChunkLocation | None:
        """Make everything acknowledged of a chunk durable on every replica. Raises Failure.

        Returns the chunk's location then, None for a hole.
        """

        async def send(location: ChunkLocation) -> None:
            if not self._locations.is_fresh(location):  # a chunk never written has no replicas
                await self._call(location, _sync_of(location))

        return await self._carry_out(_Request(index, self._shared.backoff(), send, syncs=True))

    async def finish_truncate(self, size_bytes: int) -> None:
        """Truncate the replicas of the chunk in which the file now ends, if possible now.

        Until then, a client with an older map could still write to them. What it writes
        beyond the new end would be mistaken for truncated data.
        """
        index, within = divmod(size_bytes, CHUNK_BYTES)
        if not within:
            return
        try:
            await self._carry_out(_Request(index, self._shared.backoff()))  # truncates first
        except Failure as failure:
            # The truncation stays pending at the masters. Readers and writers allow for it.
            about = self._locations.about(index)
            log.warning("%s: not truncated to %d bytes: %s", about, within, failure.message)

    async def _carry_out(self, request: _Request) -> ChunkLocation | None:
        """Return the location that took the request; None for a hole, where nothing was sent."""
        self._changing[request.index] += request.changes
        try:
            location = await retry(partial(self._try, request), partial(self._recover, request))
            if location is not None:
                _check_syncs(location, request)
                if request.taken:
                    self._locations.took(location, request.taken)
            return location
        finally:
            self._end_change(request)
            request.send = _nothing  # they refer to each other, which would keep the data alive
            self._shared.stalls.over(request)
            self._hopeless.pop(request.index, None)
            if request.change is not None:
                self._first_writes.release(request.change)

    def _end_change(self, request: _Request) -> None:
        """If the chunk is still fresh after its last change, they have all failed."""
        self._changing[request.index] -= request.changes
        if not self._changing[request.index]:
            del self._changing[request.index]
            if request.changes:
                self._locations.disown(request.index)

    async def _try(self, request: _Request) -> ChunkLocation | None:
        while True:
            request.location, request.taken = None, 0
            request.tried_at = self._shared.env.clock.monotonic()
            self._must_go_on()
            location = await self._locate(request)
            if location is None or location.recipe is not None:  # a packed chunk is durable
                return location
            if location is request.carried_to:
                return location
            if location.bases and request.describe is not None:
                change = request.change = request.change or request.describe()
                if not await self._first_writes.prepare(location, change):
                    continue
                request.taken = change.taken(location)
                request.syncs |= bool(request.taken)
            request.location = location
            if await self._attempt(location, request):
                return location

    async def _locate(self, request: _Request) -> ChunkLocation | None:
        """Return the chunk's location. If the request changes it, it is the file's own by then."""
        find = self._locations.for_write if request.allocates else self._locations.for_read
        while True:
            location = await find(request.index)
            if location is not None and self._needs_token(location, request):
                await self._locations.refetch(location)
                location = await find(request.index)
                if location is not None and _lacks_token(location, request):
                    raise os_failure(errno.EACCES, f"inode {self._locations.inode}")
            if location is None or not request.changes:
                return location
            has_leftovers = self._locations.may_have_leftovers(location)
            if has_leftovers and not (request.allocates or location.bases):
                return None  # it is a hole already, and a new chunk would need free space
            if not (location.shared or has_leftovers):
                if self._locations.truncations_done and self._report_truncations is not None:
                    await self._report_truncations()
                return location
            await self._until_valid()
            async with self._copying:
                self._must_go_on()
                if self._locations.is_current(location) and not await self._copy(location, request):
                    await request.backoff.wait()
            if request.carried_to is not None:
                return request.carried_to

    async def _copy(self, location: ChunkLocation, request: _Request) -> bool:
        """Try once to replace a chunk by a copy; whether that succeeded."""
        # The chain may work where a server refuses this client.
        copies = self._copies(may_fan_out=not request.has_tried_copy)
        request.has_tried_copy = True
        async with self._carrying(request.packet) if request.packet else nullcontext() as write:
            succeeded = await copies.replace(
                location, is_last=request.backoff.is_over, full=request.full, write=write
            )
        request.carried_to = write.location if write else None
        return succeeded

    def _needs_token(self, location: ChunkLocation, request: _Request) -> bool:
        writes = request.changes or location.cut_bytes is not None
        if writes and tokens.needs_renewal(location.token, self._shared.leases.now_ns):
            return True
        return _lacks_token(location, request)

    async def _until_valid(self) -> None:
        """Wait while others may own the file. Raises UNAVAILABLE."""
        if not self._shared.leases.valid():
            await self._shared.in_time(self._shared.leases.until_valid)

    def _must_go_on(self) -> None:
        if self._stopped is not None:
            raise self._stopped

    async def _attempt(self, location: ChunkLocation, request: _Request) -> bool:
        """Try once. False: the location has to be looked up again first."""
        with trio.CancelScope() as scope:
            self._attempts[scope] = location
            try:
                await self._until_valid()
                self._must_go_on()
                await self._probe_suspects(location)
                is_writable = not location.shared and not tokens.is_read_only(location.token)
                if location.cut_bytes is not None and is_writable:
                    location = await self._truncate(location, request.change)
                    if request.changes:
                        return False  # the masters have to know of the truncation first
                await request.send(location)
            finally:
                del self._attempts[scope]
        if scope.cancelled_caught:
            return False  # cancelled: the location was replaced meanwhile
        for replica in location.replicas:
            self._shared.servers.took_write(replica.server)
        return True

    def _old_blocks_that_fit(
        self, location: ChunkLocation, change: Change, payload: Sequence[Buffer]
    ) -> dict[int, Buffer]:
        """Return the borrowed blocks that a write changes in part, if its message has room."""
        kept = change.kept(location)
        most_bytes = sum(map(len, payload)) + kept.bit_count() * BLOCK_BYTES
        if most_bytes > self._shared.rpc.max_payload_bytes:
            return {}
        return {block: data for block, data in change.old.items() if kept >> block & 1}

    async def _send_old_bytes(self, location: ChunkLocation, change: Change) -> None:
        """Copy the borrowed blocks to the overlay of which the change leaves some bytes."""
        for offset, length in bitmaps.pieces(change.kept(location), PIECE_BYTES):
            blocks = change.old_bytes(offset, length)
            checksums = b"".join(piece_checksums(block, 0) for block in blocks)
            message = WriteChunk(**self._about(location), offset=offset, checksums=checksums)
            await self._call(location, message, blocks)

    def _about(self, location: ChunkLocation) -> dict[str, Any]:
        """Return the fields that all messages have that change a chunk."""
        return {
            "handle": location.handle,
            "version": location.version,
            "generation": location.generation,
            "chain": _chain(location)[1:],
            "create": self._locations.is_fresh(location),
            "session": self._session.number,
            "token": location.token,
            "key_digest": location.key_digest,
        }

    async def _call(
        self, location: ChunkLocation, message: Message, payload: Sequence[Buffer] = ()
    ) -> Any:
        """Return the primary's answer. Raises CHAIN_BROKEN, TIMEOUT and the like."""
        limits = self._shared.limits
        received = await self._shared.pool.call(
            location.replicas[0].address,
            message,
            payload,
            timeout_s=limits.slow_timeout_s,
            silence_s=limits.data_timeout_s,
        )
        return received.message

    async def _probe_suspects(self, location: ChunkLocation) -> None:
        """Probe servers that have just left another write unanswered, before waiting for them.

        So one dead server costs one timeout, not one for each chunk that it has a replica of.
        """
        for replica in location.replicas:
            if self._shared.servers.is_suspect(replica.server) and replica.address:
                await probe(self._shared, location.handle, replica)

    async def _truncate(self, location: ChunkLocation, change: Change | None) -> ChunkLocation:
        """Carry out a pending truncation.

        Inside a borrowed block it stays pending until a `change` brings that block's bytes. Only
        such a request is sure to own the file: a late copy would undo the next owner's writes.
        """
        async with self._truncating:
            # The truncation must be in the log first. Else a crash could leave the file at its old
            # length, with something else at its end.
            location = await self._locations.committed(location)
            self._must_go_on()
            if location.cut_bytes is None or location.shared:
                return location
            message = CutChunk(**self._about(location), length_bytes=location.cut_bytes)
            # The replicas answer once it is durable, so the masters may then mark it as done.
            await self._call(location, message)
            if not split_block(location):
                return self._locations.truncation_done(location)
            block, within = divmod(location.cut_bytes, BLOCK_BYTES)
            if change is None or block not in change.old:
                return location
            rest, about = memoryview(change.old[block])[:within], self._about(location)
            where: dict[str, Any] = {"offset": block * BLOCK_BYTES, "sync": True}
            copy = WriteChunk(**about, **where, checksums=piece_checksums(rest, 0))
            answer = await self._call(location, copy, (rest,))
            location = self._locations.truncation_done(location)
            self.changed(location, answer, clears=True)
            return location

    # -- recovery

    async def _recover(self, request: _Request, failure: Failure) -> None:
        """Return when another attempt makes sense; raise a Failure when none does."""
        location, clock = request.location, self._shared.env.clock
        failed_at = clock.monotonic()
        try:
            if location is None:
                raise failure  # a master's answer
            repaired = await self._repair_in_turn(location, failure, request)
        except Failure as last:
            is_full = last is failure and last.errno == errno.ENOSPC
            if is_full or last.detail == FREEING:
                since = self._note_shortage(request.index, failed_at)
                request.full_since = min(request.full_since, since)
                is_late = clock.monotonic() > request.full_since + FREEING_S
                # If either answer has taken long, the refusal is out of date.
                may_pass = not is_full or clock.monotonic() > request.tried_at + FULL_FOR_S
                goes_on = may_pass and not (is_late or request.backoff.is_over)
            else:
                goes_on = self._keeps_waiting(last, request)
            if not goes_on:
                self._shortage = None
                if location is not None and request.changes:
                    await self._resync(location)
                if last.detail == FREEING:
                    raise no_space(last) from None
                raise
            repaired = False
        if not repaired:
            await request.backoff.wait()

    def _note_shortage(self, index: int, now: float) -> float:
        """Return since when the chunk's writes have been waiting for space, one after another.

        They share one time limit (J18). Or a writer would live on what others remove, and crawl.
        """
        last = self._shortage
        is_same = last is not None and last.chunk == index and now < last.seen_at + SHORTAGE_GAP_S
        self._shortage = _Shortage(index, last.since if last and is_same else now, now)
        return self._shortage.since

    def _keeps_waiting(
        self, failure: Failure, request: _Request, location: ChunkLocation | None = None
    ) -> bool:
        """Whether a hard client goes on waiting, because a server is down and has refused nothing.

        Every client waits like that for a rate limit, which must not lose an answered write.
        The request then gets its whole time again, and the log reports the outage.
        """
        is_patient = self._shared.hard or failure.detail == THROTTLED
        waits = is_patient and (request.syncs or request.changes)
        is_down = failure.retryable or failure.code in _SERVER_DOWN or key_problem(failure)
        if not (waits and is_down) or self._stopped is not None:
            return False
        request.backoff.extend()
        servers = () if location is None else _to_blame(location, failure)
        at = [r.address for r in location.replicas if r.server in servers] if location else []
        is_at_masters = request.location is None
        waited_s = self._shared.env.clock.monotonic() - request.tried_at if is_at_masters else 0.0
        self._shared.stalls.failed(request, failure, at, waited_s)
        return True

    async def _repair_in_turn(
        self, location: ChunkLocation, failure: Failure, request: _Request
    ) -> bool:
        """As `_repair`, unless another request has repaired the location by now."""
        if failure.code is Code.NO_SESSION:  # no master may say so: a leader died while ending it
            self._shared.sessions.lose(self._session)
        if failure.code is Code.DISK:
            request.disk_error = failure
        if failure.code is Code.DISK and request.syncs and not key_problem(failure):
            for server in _to_blame(location, failure):
                request.unsynced[server, location.version] = failure
        self._must_go_on()
        # A version that has changed during a long wait for free space is no reason to give up.
        is_new = failure.code is Code.STALE_VERSION and request.stale_version != location.version
        if (
            not self._keeps_waiting(failure, request, location)
            and request.backoff.is_over
            and not is_new
        ):
            raise self._gave_up(location, failure, request)
        async with self._recovering:
            if not self._locations.is_current(location):
                return True
            self.note_failure(location, failure)
            clock, index = self._shared.env.clock, location.index
            if clock.monotonic() < self._hopeless.get(index, 0.0):
                return False  # in a long outage packets do not each ask the masters
            repaired = await self._repair(location, failure, request)
            if not repaired and self._shared.stalls.is_long:
                self._hopeless[index] = clock.monotonic() + REPAIR_AGAIN_S
            if not self._locations.is_current(location):
                self._cancel_attempts(location)
            return repaired

    def note_failure(self, location: ChunkLocation, failure: Failure) -> None:
        """Count and log an attempt that has failed."""
        self._shared.meter.failed_writes += 1
        log.log(
            logging.DEBUG if self._shared.stalls.is_long else logging.WARNING,
            "%s (%x version %d): %s",
            self._locations.about(location.index),
            location.handle,
            location.version,
            failure.message,
            extra=self._locations.extra(location, code=failure.code.name),
        )

    def _cancel_attempts(self, old: ChunkLocation) -> None:
        """End the attempts along the old chain: they would wait too long for its dead link."""
        for scope, location in self._attempts.items():
            if location.handle == old.handle and location.version == old.version:
                scope.cancel()

    async def _repair(self, location: ChunkLocation, failure: Failure, request: _Request) -> bool:
        """Do something about the failure; whether to try again at once."""
        if failure.code in _NOT_NOW:
            return False
        if failure.code in (Code.STALE_VERSION, Code.NO_REPLICA):
            return await self._repair_stale(location, failure, request)
        if failure.code is Code.CORRUPT:
            request.mismatches += 1
            return request.mismatches > 1 and await self._drop(location, failure)
        if failure.code not in _LINK_FAILED:
            raise failure
        if failure.code is Code.CONNECTION_LOST and not request.redialled:
            request.redialled = True
            if not request.syncs:
                return True
        if failure.code is Code.TIMEOUT:
            return await self._repair_silence(location, failure, request)
        return await self._drop(location, failure)

    async def _repair_silence(
        self, location: ChunkLocation, failure: Failure, request: _Request
    ) -> bool:
        """Find out which server is silent: the primary may have waited for another link itself."""
        silent = await find_silent(self._shared, location.handle, location.replicas)
        request.timeouts += 1
        if not silent and request.timeouts == 1:
            return False
        return await self._drop(location, failure, silent)

    async def _repair_stale(
        self, location: ChunkLocation, failure: Failure, request: _Request
    ) -> bool:
        """Look for a newer location. Drop a replica that does not come to serve this version."""
        if await self._locations.refetch(location):
            return True
        now = self._shared.env.clock.monotonic()
        if request.stale_first is None:
            request.stale_first = now
        if request.stale_version != location.version:  # the wait for this version begins
            request.stale_version, request.stale_since = location.version, now
        wait_s = self._shared.limits.data_timeout_s
        if now - request.stale_first >= wait_s:
            wait_s *= STALE_AGAIN
        if failure.code is Code.NO_REPLICA or now - request.stale_since >= wait_s:
            return await self._drop(location, failure)
        return False

    async def _drop(
        self, location: ChunkLocation, failure: Failure, failed: tuple[int, ...] = ()
    ) -> bool:
        """Have `failed` servers taken out of the set, by default those that the failure names."""
        failed = failed or _to_blame(location, failure)
        for server in failed:
            self._shared.servers.failed_write(server, silent=failure.code in SILENT)
        full = failure.code is Code.DISK and failure.errno == errno.ENOSPC
        if full and len(location.replicas) - len(failed) < KEPT_WHEN_FULL:
            return await self._move_away(location, failure, failed)
        self._shared.meter.dropped_replicas += len(failed)
        return await self._locations.drop(location, failed)

    async def _move_away(
        self, location: ChunkLocation, failure: Failure, full: tuple[int, ...]
    ) -> bool:
        """Wait until another replica has replaced a full one. Raises the failure if none can."""
        try:
            await self._locations.move_away(location, full)
        except Failure as refusal:
            if refusal.detail == FREEING:
                raise
            if self._shared.hard and refusal.retryable:  # no master has refused it
                return False
            raise failure from refusal
        return await self._locations.refetch(location)

    async def _resync(self, location: ChunkLocation) -> None:
        """Have the replicas resynced after a change that only some may have taken.

        Nobody else reads the file before. Otherwise some clients would read, and cache, what
        others do not.
        """
        if self._stopped is not None:
            return
        with self._shared.env.clock.move_on_after(self._shared.limits.data_timeout_s):
            try:
                await self._locations.drop(location, ())
            except Failure as failure:
                log.debug("chunk %x is not resynced: %s", location.handle, failure.message)

    def _gave_up(self, location: ChunkLocation, last: Failure, request: _Request) -> Failure:
        """Return the request's error. A stale version after a disk error is only its effect.

        If it has spent a part of its time waiting for space, that is the cause: accepted data is
        then tried again.
        """
        cause = last
        if last.code is Code.STALE_VERSION and request.disk_error is not None:
            cause = request.disk_error
        text = (
            f"inode {self._locations.inode}: chunk {location.index} could not be written for"
            f" {self._shared.limits.retry_for_s:.0f} s: {cause.message}"
        )
        if cause.errno == errno.ENOSPC or request.full_since < math.inf:
            return Failure(Code.DISK, text, errno=errno.ENOSPC)
        return Failure(last.code, text, errno=errno.EIO)


def _lacks_token(location: ChunkLocation, request: _Request) -> bool:
    """Whether the request changes replicas, and the leader has only allowed reading them."""
    return request.changes and not location.shared and tokens.is_read_only(location.token)


def _chain(location: ChunkLocation) -> tuple[str, ...]:
    """Return the addresses to write along. Raises Failure when one is not known."""
    chain = tuple(replica.address for replica in location.replicas)
    if not chain:
        raise Failure(Code.UNAVAILABLE, f"chunk {location.handle:x} has no replica")
    if not all(chain):
        text = f"chunk {location.handle:x}: a replica's server has no known address"
        raise Failure(Code.CHAIN_BROKEN, text)
    return chain


def _sync_of(location: ChunkLocation) -> SyncChunk:
    return SyncChunk(location.handle, location.version, _chain(location)[1:], location.token)


def _check_syncs(location: ChunkLocation, request: _Request) -> None:
    """Raise the disk error that a replica gave to an earlier attempt under the same version."""
    for replica in location.replicas:
        earlier = request.unsynced.get((replica.server, location.version))
        if earlier is not None:
            raise earlier


def _to_blame(location: ChunkLocation, failure: Failure) -> tuple[int, ...]:
    """Return the servers to blame for a failure: those it names, else the primary."""
    unknown = tuple(r.server for r in location.replicas if not r.address)
    named = tuple(r.server for r in location.replicas if r.address == failure.detail)
    return unknown or named or (location.replicas[0].server,)
