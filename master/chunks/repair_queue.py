"""Finds the work of repair: the number of chunks in each class, and the chunks themselves.

The numbers come from the replica sets, which are few however many chunks there are. The chunks are
found by a walk through all of them, some at a time. So `work_queue` may drop one: the next walk
finds it again, or the pass over the replica notes does (`repair`).

`is_repairable_set` alone decides what is repair's business, and `is_repairable` for a chunk.
"""

from dataclasses import dataclass, field

from dfs.config import MasterLimits
from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace.tables import Tables
from master.chunks.fleet import Fleet
from master.chunks.missing_replicas import Holders
from master.chunks.repair_plan import Needs, RepairClass, classify, is_unreadable, plan
from master.state import queries
from master.state.records import Chunk

SetKey = tuple[Redundancy, tuple[int, ...]]  # with sorted servers


def is_repairable_set(redundancy: Redundancy, servers: tuple[int, ...]) -> bool:
    """Whether repair looks after the chunks with this replica set."""
    return bool(servers) and not redundancy.is_piece


def is_repairable(chunk: Chunk) -> bool:
    """Whether repair looks after this chunk."""
    return chunk.packing is None and is_repairable_set(chunk.redundancy, chunk.servers)


@dataclass(slots=True)
class Assessment:
    """All replica sets, classified at one moment."""

    counts: dict[RepairClass, int] = field(default_factory=dict)
    actionable: dict[SetKey, RepairClass] = field(default_factory=dict)
    possible: int = 0  # chunks that can be repaired now
    unreadable: int = 0
    sourceless: int = 0  # chunks that can be read from failed disks alone


def is_sound(holders: Holders, copies: int, fleet: Fleet) -> bool:
    """Whether chunks with this replica set need nothing, if new ones get so many copies."""
    if holders.absent or holders.redundancy != holders.redundancy.raised(copies):
        return False
    needs = Needs(holders.redundancy, holders.servers, CHUNK_BYTES)
    return classify(needs, fleet) is None and not is_unreadable(needs, fleet)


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


class ChunkWalk:
    """A walk through all chunks, a page at a time, which starts over at its end."""

    def __init__(self, tables: Tables) -> None:
        self._tables, self._cursor = tables, 0

    def next_page(self, limit: int) -> tuple[Chunk, ...]:
        """The next `limit` chunks; fewer at the end."""
        page = queries.chunks_after(self._tables, self._cursor, limit)
        self._cursor = 0 if len(page) < limit else page[-1].handle
        return page


def set_key(chunk: Chunk) -> SetKey:
    return chunk.redundancy, tuple(sorted(chunk.servers))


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
