"""Carries out one step of a repair: a copy that joins its chunk, or a removal.

For a copy, the target fetches the chunk into a replica that does not count yet. Then it is
committed as a member and resynced, which brings what was written meanwhile. A removal is committed,
and the other members are resynced. Both succeed only once the chunk's new version is served. An
interrupted step leaves a state from which the next plan can start.

A fresh chunk has no data to copy. The target becomes a member without a replica, like the others,
and the first writer creates all replicas. That writer may still have the old set. So the members
are fenced although they have no replicas. Otherwise the old ones would take its data, while the
new ones counted as copies.
"""

import trio

from dfs.errors import Code, Failure, ignoring
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import FenceFresh, FetchReplica
from dfs.messages.common import Refused
from master.chunks.repair_plan import Copy, Remove
from master.chunks.repair_queue import is_repairable
from master.chunks.replica_notes import MISSING, Note
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.shared import Shared
from master.state import queries
from master.state.chunks.replicas import next_version
from master.state.commands import ChangeReplicas, RaiseCopies, ReplicaChange
from master.state.records import Chunk

RAISED_AT_ONCE = 1024  # chunks in one command
JOIN_ATTEMPTS = 4  # a client may change the set at the same moment, more than once


class RepairSteps:
    """Does what `repair_plan` decided."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, resync: Resync) -> None:
        self._raft, self._tables, self._limits = shared.raft, shared.tables, shared.limits
        self._chunkservers, self._notes = chunkservers, chunkservers.notes
        self._resync = resync

    async def copy(self, chunk: Chunk, step: Copy, size_bytes: int, bytes_per_s: int) -> bool:
        """Copy the chunk. Returns whether the target's replica is in sync. Raises Failure."""
        self._notes.begin_copy(step.target, chunk.handle)
        try:
            has_copy = await self._fetched(chunk, step, size_bytes, bytes_per_s)
            return await self._join(chunk.handle, step.target, has_copy=has_copy)
        finally:
            self._notes.end_copy(step.target, chunk.handle)

    async def _fetched(self, chunk: Chunk, step: Copy, size_bytes: int, bytes_per_s: int) -> bool:
        """Have the target fetch the chunk. Returns False if it has no data yet. Raises Failure."""
        sources = tuple(map(self._address, step.sources))
        message = FetchReplica(chunk.handle, chunk.version, sources, bytes_per_s)
        paced_s = 2 * size_bytes / bytes_per_s if bytes_per_s else 0.0
        timeout_s = self._limits.repair_timeout_s + paced_s
        try:
            await self._chunkservers.order(step.target, message, timeout_s=timeout_s)
        except Failure as failure:
            if failure.code is Code.NO_REPLICA and chunk.fresh:
                return False
            raise
        return True

    async def raise_copies(self) -> None:
        """Require as many copies of every chunk as a new one gets. Raises Failure.

        Otherwise chunks from a time with a lower setting would keep their number for ever.
        """
        after, copies = 0, self._limits.chunk_replicas
        while page := queries.chunks_after(self._tables, after, RAISED_AT_ONCE):
            after = page[-1].handle
            ours = filter(is_repairable, page)
            fewer = tuple(c.handle for c in ours if c.redundancy != c.redundancy.raised(copies))
            if fewer:
                await self._raft.propose(RaiseCopies(copies, fewer))
            await trio.lowlevel.checkpoint()

    async def remove(self, chunk: Chunk, step: Remove) -> bool:
        """Remove these members. Returns whether the others serve the chunk. Raises Failure."""
        if await self._catches_up(chunk):  # an earlier step may have ended before its fence
            return False
        staying = tuple(s for s in chunk.servers if s not in step.servers)
        changed = await self._commit(chunk, staying)
        return changed is not None and await self._served(changed)

    async def _join(self, handle: int, target: int, *, has_copy: bool) -> bool:
        for _ in range(JOIN_ATTEMPTS):
            chunk = queries.chunk_by_handle(self._tables, handle)
            if chunk is None or chunk.packing is not None:
                return True  # deleted or packed meanwhile; the copy belongs to no chunk
            if not has_copy and target not in chunk.servers:
                await self._delete_outdated(chunk, target)
            # Noted before it becomes a member, so that it never counts as a complete replica.
            joining = Note(chunk.version, ReplicaState.JOINING)
            self._notes.put(handle, target, joining if has_copy else MISSING)
            servers = chunk.servers if target in chunk.servers else (*chunk.servers, target)
            changed = await self._commit(chunk, servers)
            if changed is not None:
                resynced = await self._served(changed)
                return resynced and target not in self._notes.of(handle)
        raise Failure(Code.UNAVAILABLE, f"chunk {handle:x}: its replica set kept changing")

    async def _delete_outdated(self, chunk: Chunk, target: int) -> None:
        """Delete what the target has from an earlier membership. Raises Failure.

        No copy has marked that replica as JOINING. As a member it would count as complete, and
        could become the source of a resync, without the writes that it has missed.
        """
        if queries.deletion_noted(self._tables, target, chunk.handle) is not None:
            outdated = ((chunk.handle, chunk.version),)
            if await self._chunkservers.delete_replicas(target, outdated) != ():
                text = f"chunk {chunk.handle:x}: chunkserver {target} keeps an outdated replica"
                raise Failure(Code.UNAVAILABLE, text)

    async def _commit(self, chunk: Chunk, servers: tuple[int, ...]) -> Chunk | None:
        """Commit the new set and return the chunk; None if another change came first."""
        change = ReplicaChange(chunk.handle, chunk.version, servers)
        answer = await self._raft.propose(ChangeReplicas((change,)))
        if isinstance(answer, Refused):
            raise Failure(Code(answer.code), answer.message)
        now = queries.chunk_by_handle(self._tables, chunk.handle)
        version = next_version(self._tables, chunk.version)
        if now is None or (now.version, now.servers) != (version, servers):
            return None
        self._resync.changed(now.handle, now.version)
        return now

    async def _served(self, chunk: Chunk) -> bool:
        """Wait until no older version than this one can be written. Raises Failure."""
        await self._resynced(chunk)
        await self._catches_up(chunk)
        return True

    async def _catches_up(self, chunk: Chunk) -> bool:
        """Fence a fresh chunk. Returns whether it had to be resynced instead. Raises Failure."""
        if not chunk.fresh or not await self._is_behind(chunk):
            return False
        self._resync.doubt(chunk.handle, chunk.version)
        await self._resynced(chunk)
        return True

    async def _is_behind(self, chunk: Chunk) -> bool:
        """Fence the members. Returns whether one was written under an older version first."""
        found = dict[int, Note]()
        message, timeout_s = FenceFresh(chunk.handle, chunk.version), self._limits.settle_timeout_s
        for server in filter(self._chunkservers.connected, chunk.servers):
            with ignoring(Code.DISK):  # then it takes no write either
                replica = await self._chunkservers.order(server, message, timeout_s=timeout_s)
                found[server] = Note(replica.version, replica.state, replica.damaged)
                if replica.state != ReplicaState.JOINING and replica.version >= chunk.version:
                    return False
        if all(note.is_no_copy for note in found.values()):
            return False
        for server, note in found.items():
            self._notes.put(chunk.handle, server, note)
        return True

    async def _resynced(self, chunk: Chunk) -> None:
        timeout_s = 2 * self._limits.settle_timeout_s
        if not await self._resync.until_resynced((chunk.handle,), timeout_s):
            text = f"chunk {chunk.handle:x}: version {chunk.version} was not resynced in time"
            raise Failure(Code.TIMEOUT, text)

    def _address(self, server: int) -> str:
        entry = queries.server_entry(self._tables, server)
        return "" if entry is None else entry[0]
