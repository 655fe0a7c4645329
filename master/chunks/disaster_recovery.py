"""Updates the chunk map from the chunkservers' replicas during a recovery.

A state that was loaded from a dump, or from one surviving master, may be older than the data
(`master.state.recovery` explains this). During a recovery:

    names and attributes   can be read
    file data              can be read once every registered chunkserver has reported all its
                           replicas. Before that, the map might lead to an outdated replica
    changes                wait (UNAVAILABLE, which clients repeat)
    other work             does not happen: the map is not reliable yet, so nothing is reaped,
                           deleted, repaired or resynced

Reports of chunkservers are not checked against the map. They go to `report`, which decides by the
replica:

    version above the map's     the chunk gets this version, with the servers that have it
    the version just taken      this server is added to the set
    unknown handle              kept: it belongs to a file or chunk that was made after the loaded
                                state
    JOINING                     ignored: it was never a complete replica
    of an overlay               its map is brought up to date (`overlay_recovery`)
    of a pack, or unpacked      see `master.packs.search`, for which reads wait, too

An operator checks the result (`dfs meta recovered`), and ends the recovery. Then all servers
register again, and are checked as usual. The reports are known only to this leader, while the new
versions are replicated. So a new leader has to ask again, but loses nothing.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, Protocol

import trio

from dfs.errors import LEADS, Code, Failure, quoted
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import (
    DiskState,
    ReplicaReport,
    ReportAnswer,
    ReportReplicas,
    ServerMode,
)
from dfs.messages.metadata import GetChunks, Submit, SubmitDone
from dfs.messages.recovery import GetRecovery, RecoveryStatus
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.chunk.handles import FILES_END, HandleSet, is_of_pack
from dfs.rules.namespace import extents
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import key
from master import tables as names
from master.chunks.overlay_recovery import WrittenOverlays
from master.chunks.servers import Chunkservers
from master.shared import Shared
from master.state import queries
from master.state.commands import Adoption, AdoptReplicas, CloseEnd, EndRecovery
from master.state.files import deferred_sizes
from master.state.records import Base, Chunk
from master.state.recovery import recovering
from master.state.snapshots import damage

log = logging.getLogger(__name__)

ADOPTIONS_PER_COMMAND = 1024
MISSING_SHOWN = 100
_SCANNED_AT_ONCE = 1024  # chunks that are read before other tasks run
STATUS_S = 5.0  # for so long a status waits for the search for packs

Handles = HandleSet


@dataclass(slots=True)
class Tally:
    """Figures of one chunkserver's report on one connection."""

    connection: Connection
    complete: bool = False
    replicas: int = 0
    unknown: int = 0
    unknown_bytes: int = 0
    behind: int = 0  # replicas with a lower version than the chunk's


@dataclass(slots=True)
class Learned:
    """The reports of all chunkservers to this leader, summed up."""

    tallies: dict[int, Tally] = field(default_factory=dict)  # server -> its figures
    found: Handles = field(default_factory=Handles)  # chunks of which a replica was reported
    adopted: Handles = field(default_factory=Handles)  # chunks that have got a new version


class PackSearch(Protocol):
    """What a recovery needs of `master.packs.search`, which has the meanings."""

    is_on: bool
    problem: str
    incomplete: int

    @property
    def is_settled(self) -> bool: ...

    def is_readable(self, chunk: Chunk) -> bool: ...

    def waits_for(self) -> str: ...

    async def report(self, message: ReportReplicas) -> None: ...

    async def until_settled(self, timeout_s: float) -> None: ...

    async def finish(self) -> None: ...


class Recovery:
    """The recovery, as one leader sees it."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, search: PackSearch) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._chunkservers = chunkservers
        self.search = search
        self._learned = Learned()
        self.overlays = WrittenOverlays(shared)
        # An earlier leader may have taken a version from only some of the servers that have it.
        state = recovering(self._tables)
        self._is_resumed = state is not None and state.adopted > 0

    def handlers(self) -> Handlers:
        return {GetRecovery: self._get}

    def in_progress(self) -> bool:
        """Whether a recovery is in progress, so that the chunk map is not reliable."""
        return recovering(self._tables) is not None

    # -- requests that have to wait

    def guarding(self, handlers: Handlers) -> Handlers:
        """The same handlers, but those that need a reliable chunk map refuse requests
        until it is."""
        guarded = dict(handlers)
        for change in (Submit, SubmitDone):
            guarded[change] = partial(self._guarded, handlers[change], self._check_changes)
        guarded[GetChunks] = partial(self._guarded, handlers[GetChunks], self._check_data)
        return guarded

    def _guarded(
        self, handler: Callable[[Request], Any], check: Callable[[], None], request: Request
    ) -> Any:
        if self.in_progress():
            check()
        return handler(request)

    def _check_changes(self) -> None:
        text = "the cluster recovers; nothing can be changed until `dfs meta recovered` ends it"
        raise Failure(Code.UNAVAILABLE, text, detail=LEADS)

    def _check_data(self) -> None:
        for server in self._unreported():
            text = f"the cluster recovers; chunkserver {server} has not reported what it has"
            raise Failure(Code.UNAVAILABLE, text, detail=LEADS)
        if not self.search.is_settled:
            why = self.search.problem or "it looks for packs"
            raise Failure(Code.UNAVAILABLE, f"the cluster recovers; {why}", detail=LEADS)
        if not self.overlays.is_done:
            self.overlays.begin()
            text = "the cluster recovers; the maps of overlays are being updated"
            raise Failure(Code.UNAVAILABLE, text, detail=LEADS)

    def _unreported(self) -> list[int]:
        tallies = self._learned.tallies
        return [s for s in self._awaited() if s not in tallies or not tallies[s].complete]

    def _awaited(self) -> list[int]:
        """The servers whose replicas matter. A drained one counts only if it has reported some."""
        modes, held = queries.modes(self._tables), queries.held(self._tables)
        known = [server for server, _, _ in queries.servers(self._tables)]
        drained = [
            s for (s, disk), m in modes.items() if not disk and m.mode == ServerMode.DRAINING
        ]
        return [s for s in known if s not in drained or s in held or s in self._learned.tallies]

    # -- reports of chunkservers

    async def report(self, message: ReportReplicas, connection: Connection) -> ReportAnswer:
        """Learn from a page of a server's report. No replica has to be deleted."""
        tallies = self._learned.tallies
        tally = tallies.get(message.server)
        if tally is None or tally.connection is not connection:
            tally = tallies[message.server] = Tally(connection)
        adoptions: list[Adoption] = []
        for replica in message.replicas:
            adoptions += self._learn(message.server, replica, tally)
        for i in range(0, len(adoptions), ADOPTIONS_PER_COMMAND):
            some = tuple(adoptions[i : i + ADOPTIONS_PER_COMMAND])
            await self._raft.propose(AdoptReplicas(some))
        if message.last and not tally.complete:
            tally.complete = True
            text = "%s: recovery: chunkserver %d has %d replicas, %d unknown, %d behind"
            counts = (tally.replicas, tally.unknown, tally.behind)
            log.info(text, self._env.name, message.server, *counts)
            if not self._unreported():
                self.overlays.begin()
        return ReportAnswer(())

    def _learn(self, server: int, replica: ReplicaReport, tally: Tally) -> list[Adoption]:
        """The changes of the chunk map that follow from one replica."""
        handle, version, learned = replica.handle, replica.version, self._learned
        tally.replicas += 1
        chunk = queries.chunk_by_handle(self._tables, handle)
        if chunk is None and is_of_pack(handle):
            return []
        if chunk is None:
            tally.unknown += 1
            tally.unknown_bytes += replica.length_bytes
            return []
        if replica.state == ReplicaState.JOINING or replica.disk == DiskState.DEAD:
            return []
        if chunk.packing is not None or is_of_pack(handle):
            return []
        self.overlays.note(chunk)
        if version > chunk.version:
            learned.found.add(handle)
            learned.adopted.add(handle)
            return [Adoption(handle, version, server, True)]
        tally.behind += version < chunk.version
        if server in chunk.servers:
            learned.found.add(handle)
        elif version == chunk.version and (self._is_resumed or handle in learned.adopted):
            return [Adoption(handle, version, server, True)]
        return []

    # -- for operators

    async def _get(self, request: Request) -> RecoveryStatus:
        message: GetRecovery = request.message
        if message.finish and self.in_progress():
            await self.search.finish()
            await self.overlays.finish()
            await self._end_lost_sizes()
            await self._raft.propose(EndRecovery())
            log.warning("%s: the recovery is ended by an operator", self._env.name)
            self._learned = Learned()
            self._chunkservers.register_anew()
        return await self._status()

    async def _end_lost_sizes(self) -> None:
        """Keep the committed size of files whose deferred one was in a chunk that is gone.

        They would wait for that chunk for ever, and could not even be deleted.
        """
        tables, unreported = self._tables, frozenset(self._unreported())
        for number in list(deferred_sizes.noted(tables)):
            inode = find_inode(tables, number)
            end = deferred_sizes.end_chunk(inode.size_bytes if inode else 0)
            for _, extent in list(extents.between(tables, number, end, 1)):
                chunk = queries.chunk_by_handle(tables, extent.handle)
                if chunk and self._lacks(chunk) and unreported.isdisjoint(chunk.servers):
                    await self._raft.propose(CloseEnd(number, deferred_sizes.find(tables, number)))

    async def _status(self) -> RecoveryStatus:
        state = recovering(self._tables)
        if state is None:
            problem = self.search.waits_for()
            return RecoveryStatus(False, is_searching=self.search.is_on, search_problem=problem)
        await self.search.until_settled(STATUS_S)
        if not self._unreported():
            await self.overlays.finish()  # they may release bases that are gone
        lacking, is_settled = Handles(), self.search.is_settled
        missing, count, packed = await self._missing(lacking)
        damaged = await self._snapshots_with(lacking) if count else ()
        return RecoveryStatus(
            True,
            state.source,
            state.since_ns,
            state.adopted,
            tuple(map(self._row, self._awaited())),
            queries.counts(self._tables).chunks,
            count,
            tuple(missing),
            damaged,
            packed,
            self.search.incomplete,
            not is_settled,
            self.search.problem,
        )

    async def _snapshots_with(self, handles: Handles) -> tuple[str, ...]:
        found, steps = list[bytes](), damage.having(self._tables, handles.__contains__)
        while page := list(islice(steps, _SCANNED_AT_ONCE)):
            found += filter(None, page)
            await trio.lowlevel.checkpoint()
        return tuple(sorted(map(quoted, found)))

    def _row(self, server: int) -> tuple[int, ...]:
        tally = self._learned.tallies.get(server)
        if tally is None:
            return (server, 0, 0, 0, 0, 0)
        complete = int(tally.complete)
        counts = (tally.replicas, tally.unknown, tally.unknown_bytes, tally.behind)
        return (server, complete, *counts)

    async def _missing(self, lacking: Handles) -> tuple[list[tuple[int, ...]], int, int]:
        """The first chunks without a reported replica, and their number. All go to `lacking`.

        A fresh chunk was never written, so it needs none. An overlay is missing as well if one of
        its bases is, and a packed chunk if a pack or an item is. Also counts the packed chunks.
        """
        first: list[tuple[int, ...]] = []
        count, packed, chunks = 0, 0, self._tables.scan(names.CHUNKS, b"", key(FILES_END))
        while page := list(islice(chunks, _SCANNED_AT_ONCE)):
            for _, value in page:
                chunk = Chunk.decode(value)
                packed += chunk.packing is not None
                if not (self._lacks(chunk) or any(map(self._lacks_base, chunk.bases))):
                    continue
                count += 1
                lacking.add(chunk.handle)
                if len(first) < MISSING_SHOWN:
                    first.append((chunk.inode, chunk.index, chunk.handle))
            await trio.lowlevel.checkpoint()
        return first, count, packed

    def _lacks(self, chunk: Chunk) -> bool:
        if chunk.packing is not None:
            return not self.search.is_readable(chunk)
        return not (chunk.fresh or chunk.handle in self._learned.found)

    def _lacks_base(self, base: Base) -> bool:
        chunk = queries.chunk_by_handle(self._tables, base.handle)
        return chunk is None or self._lacks(chunk)
