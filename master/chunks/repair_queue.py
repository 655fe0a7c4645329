"""The repair queue: the number of chunks in each class, and the chunks found so far.

The numbers come from the replica sets, which are few however many chunks there are. The chunks are
found by a walk through all of them, some at a time, from a cursor. Those that can be repaired enter
the bounded queue of their class. Dropping an entry is harmless: the next walk finds the chunk
again, or the pass over the replica notes does (`repair`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from dfs.chunk.redundancy import Redundancy
from dfs.config import MasterLimits
from dfs.layout import CHUNK_BYTES
from master.chunks.fleet import Fleet
from master.chunks.missing_replicas import Holders
from master.chunks.repair_plan import Needs, RepairClass, classify, is_unreadable, plan
from master.state import queries
from master.state.records import Chunk
from master.tables import Tables

SetKey = tuple[Redundancy, tuple[int, ...]]  # with sorted servers


@dataclass(slots=True)
class Assessment:
    """All replica sets, classified at one moment."""

    counts: dict[RepairClass, int] = field(default_factory=dict)
    actionable: dict[SetKey, RepairClass] = field(default_factory=dict)
    possible: int = 0  # chunks that can be repaired now
    unreadable: int = 0
    sourceless: int = 0  # chunks that can be read from failed disks alone


def judge(assessment: Assessment, holders: Holders, chunks: int, fleet: Fleet) -> None:
    """Add that many chunks with this replica set. `fleet` excludes copies in progress.

    Chunks with absent members are found by their notes, not by their set.
    """
    redundancy, servers = holders.redundancy, holders.servers
    needs = Needs(redundancy, servers, CHUNK_BYTES, missing=holders.absent)
    kind = classify(needs, fleet)
    if is_unreadable(needs, fleet):
        if any(s in fleet and fleet[s].alive for s in holders.readable):
            kind = RepairClass.ENDANGERED
            assessment.sourceless += chunks
        else:
            assessment.unreadable += chunks
    if kind is None or not chunks:
        return
    assessment.counts[kind] = assessment.counts.get(kind, 0) + chunks
    if plan(needs, fleet, copies_per_server=1) is not None:
        assessment.possible += chunks
        if not holders.absent:
            assessment.actionable[redundancy, servers] = kind


class RepairQueue:
    """The chunks that were found, by class, and the walk that finds them."""

    def __init__(self, tables: Tables, limit: int) -> None:
        self._tables, self._limit = tables, limit
        self._waiting: dict[RepairClass, deque[int]] = {kind: deque() for kind in RepairClass}
        # its present class; its entries in other classes are outdated
        self._queued: dict[int, RepairClass] = {}
        self._cursor = 0

    def __len__(self) -> int:
        return len(self._queued)

    def add(self, kind: RepairClass, handle: int) -> bool:
        """Queue the chunk. Returns False if it is queued in that class, or the queue is full."""
        waiting = self._waiting[kind]
        if self._queued.get(handle, kind + 1) <= kind or len(waiting) >= self._limit:
            return False
        waiting.append(handle)
        self._queued[handle] = kind
        return True

    def pop(self, kind: RepairClass) -> int | None:
        """Take the chunk of that class that has waited longest."""
        waiting = self._waiting[kind]
        while waiting:
            handle = waiting.popleft()
            if self._queued.get(handle) == kind:
                del self._queued[handle]
                return handle
        return None

    def put_back(self, kind: RepairClass, handle: int) -> None:
        """Return a chunk that cannot be repaired just now to the queue."""
        if handle not in self._queued:
            self._waiting[kind].appendleft(handle)
            self._queued[handle] = kind

    def walk(self, limit: int, visit: Callable[[Chunk], None]) -> bool:
        """Visit the next `limit` chunks. Returns whether the walk has ended and starts over."""
        page = queries.chunks_after(self._tables, self._cursor, limit)
        for chunk in page:
            visit(chunk)
        ended = len(page) < limit
        self._cursor = 0 if ended else page[-1].handle
        return ended


def set_key(chunk: Chunk) -> SetKey:
    return chunk.redundancy, tuple(sorted(chunk.servers))


@dataclass(slots=True)
class BackoffEntry:
    until: float  # boottime
    kind: RepairClass  # the backoff does not hold for more urgent classes
    failures: int = 0
    avoid: tuple[int, ...] = ()  # servers that failed to take it
    awaits_resync: bool = False  # it waits for a resync


class Backoff:
    """The chunks that are in backoff: repair skips them for a while."""

    def __init__(self, limits: MasterLimits) -> None:
        self._limits = limits
        self._rests: dict[int, BackoffEntry] = {}
        self._many = 4 * limits.repair_queue

    def rests(self, handle: int, kind: RepairClass, now: float) -> bool:
        rest = self._rests.get(handle)
        return rest is not None and rest.until > now and kind >= rest.kind

    def avoided(self, handle: int) -> tuple[int, ...]:
        rest = self._rests.get(handle)
        return () if rest is None else rest.avoid

    def pause(self, handle: int, kind: RepairClass, now: float, for_s: float) -> None:
        """Skip the chunk until then, without counting a failure."""
        self._rest(handle, kind, now).until = now + for_s

    def until_resynced(self, handle: int, kind: RepairClass, now: float, for_s: float) -> None:
        """Skip the chunk until its replicas change, or until that time at the latest."""
        rest = self._rest(handle, kind, now)
        rest.until, rest.awaits_resync = now + for_s, True

    def changed(self, handle: int, now: float) -> None:
        """End a pause begun by `until_resynced`."""
        rest = self._rests.get(handle)
        if rest is not None and rest.awaits_resync:
            rest.until = now

    def failed(self, handle: int, kind: RepairClass, now: float, avoid: int | None = None) -> None:
        """Skip the chunk for a time that doubles. `avoid`: the servers that failed to take it."""
        limits, rest = self._limits, self._rest(handle, kind, now)
        hurried = kind == RepairClass.ENDANGERED
        first_s = limits.repair_interval_s if hurried else limits.repair_retry_s
        doubled = first_s * 2.0 ** min(rest.failures, 20)
        rest.until = now + min(limits.repair_retry_max_s, doubled)
        rest.failures += 1
        if avoid is not None:
            rest.avoid = (*rest.avoid[-2:], avoid)

    def end(self, now: float) -> None:
        """Retry all chunks, since a server is back. The backoff goes on doubling if they fail."""
        for rest in self._rests.values():
            rest.until = min(rest.until, now)

    def forget(self, handle: int) -> None:
        """Remove a chunk that needs no repair any more."""
        self._rests.pop(handle, None)

    def _rest(self, handle: int, kind: RepairClass, now: float) -> BackoffEntry:
        if len(self._rests) >= self._many:
            self._rests = {h: r for h, r in self._rests.items() if r.until > now}
            self._many = max(4 * self._limits.repair_queue, 2 * len(self._rests))
        rest = self._rests.setdefault(handle, BackoffEntry(now, kind))
        rest.kind, rest.awaits_resync = kind, False
        return rest


@dataclass(slots=True)
class PendingMove:
    servers: tuple[int, ...]
    until: float  # boottime
    hurried: bool
    stranded: bool = False  # no server can take it just now


class PendingMoves:
    """Single chunks that have to leave servers which are not drained as a whole.

    An entry expires after a while. Its caller repeats it if it still holds.
    """

    def __init__(self, limits: MasterLimits) -> None:
        self._limits = limits
        self._noted: dict[int, PendingMove] = {}

    def __len__(self) -> int:
        return len(self._noted)

    def note(self, handle: int, servers: tuple[int, ...], now: float, *, hurried: bool) -> bool:
        """Add a chunk. Returns False if there are too many."""
        if len(self._noted) >= self._limits.repair_queue and handle not in self._noted:
            self._noted = {h: d for h, d in self._noted.items() if d.until > now}
            if len(self._noted) >= self._limits.repair_queue:
                return False
        until = now + self._limits.repair_retry_max_s
        stranded = handle in self._noted and self._noted[handle].stranded
        self._noted[handle] = PendingMove(servers, until, hurried, stranded)
        return True

    def cancel_moves(self, server: int) -> None:
        """Cancel the moves off that server, except for urgent ones."""
        kept = {h: d for h, d in self._noted.items() if d.hurried or d.servers != (server,)}
        self._noted = kept

    def strand(self, handle: int, *, stranded: bool) -> None:
        """Record whether the last attempt found a server for the chunk."""
        if handle in self._noted:
            self._noted[handle].stranded = stranded

    def stranded(self) -> int:
        """The number of chunks that no server can take; 0 while others can move."""
        stranded = sum(departure.stranded for departure in self._noted.values())
        return stranded if stranded == len(self._noted) else 0

    def chunks(self) -> list[int]:
        """The chunks that have to move."""
        return list(self._noted)

    def of(self, handle: int, now: float) -> tuple[int, ...]:
        """The servers that the chunk has to leave."""
        noted = self._noted.get(handle)
        return noted.servers if noted is not None and noted.until > now else ()

    def is_urgent(self, handle: int, now: float) -> bool:
        """Whether the chunk has to leave them at once."""
        noted = self._noted.get(handle)
        return noted is not None and noted.until > now and noted.hurried

    def forget(self, handle: int) -> None:
        """Remove a chunk that has moved, or is deleted."""
        self._noted.pop(handle, None)
