"""Tells callers whether their requests wait for a busy disk, or for one that hangs.

- While a request's disk completes anything, its caller gets progress reports. So a queue of any
  length slows callers down, and fails none.
- A disk that completes nothing causes silence, and callers time out as with a dead server.
- Once it is stuck, further requests for it are refused at once. They would hold memory and slots of
  their connections, which requests for the other disks need.
- A writer drops a replica that does not come to serve its version. So while a resync takes long,
  its source tells writers to wait instead. The leader sees to members that fail the resync.
"""

import itertools
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.store import Store
from dfs.errors import Code, Failure
from dfs.messages import chunks, cluster, packs
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.new_chunks import CreateChunks
from dfs.messages.snapshots import SyncFrozen
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.service import Handler
from dfs.runtime import Env

_LONG_RESYNC_S = 1.0
_CHANGES = (chunks.WriteChunk, chunks.ClearBlocks, chunks.CutChunk)
_UNCHAINED = (  # their callers know a timeout, and no broken chain
    chunks.LoadBlocks,
    chunks.ReadTables,
    packs.DescribeReplicas,
    packs.ReadBody,
    packs.WriteBody,
)
_REFUSED = (
    *_CHANGES,
    chunks.SyncChunk,
    chunks.GetDataMap,
    chunks.ReadTable,
    chunks.FenceReplica,
    chunks.SettleBlocks,
    chunks.EndSettling,
    chunks.ReadFenced,
    cluster.SettleChunk,
    cluster.FetchReplica,
    cluster.FenceFresh,
    *_UNCHAINED,
)
# Reads may be answered from memory, so `data_path` refuses them. Batches go to other disks.
_TRACKED = (
    *_REFUSED,
    chunks.ReadChunk,
    ReadChunks,
    CreateChunks,
    SyncFrozen,
    cluster.DeleteReplicas,
)


@dataclass(slots=True)
class _Pending:
    request: Request
    arrived_at: float
    reported_at: float = -math.inf


class DiskRequests:
    """The requests in progress on one server.

    `is_forwarding` says whether a change of a chunk is on its way to the next link.
    """

    def __init__(self, env: Env, store: Store, is_forwarding: Callable[[int], bool]) -> None:
        self._clock, self._store, self._is_forwarding = env.clock, store, is_forwarding
        self._pending: dict[int, _Pending] = {}
        self._numbers = itertools.count()
        self._has_stuck_disk = False
        self._long_resyncs: dict[int, Request] = {}  # by chunk

    def around(self, handlers: Handlers) -> Handlers:
        """Return the same handlers, with those that use disks being watched."""
        return {
            kind: partial(self._answer, handler) if kind in _TRACKED else handler
            for kind, handler in handlers.items()
        }

    def look(self) -> None:
        """Send progress reports. Called after each look at the disks."""
        self._has_stuck_disk = any(d.health.is_stuck for d in self._store.directories)
        for pending in self._pending.values():
            if self._is_long_resync(pending):
                self._long_resyncs[pending.request.message.handle] = pending.request
            lanes = (disk.lane for disk in self._disks_of(pending.request.message))
            progress = [lane.progress_at for lane in lanes if lane.busy_since is not None]
            if progress and min(progress) > max(pending.arrived_at, pending.reported_at):
                pending.reported_at = self._clock.monotonic()
                pending.request.is_at_work()

    def is_stuck(self, request: Request) -> bool:
        """Whether a change waits for a stuck disk, and will reach no other server any more."""
        message = request.message
        if any(map(self._is_forwarding, _handles(message))):
            return False
        return any(disk.health.is_stuck for disk in self._disks_of(message))

    def count_stuck(self, session: int) -> int:
        """Return how many changes of a session are stuck."""
        requests = (pending.request for pending in self._pending.values())
        changes = (r for r in requests if isinstance(r.message, (*_CHANGES, CreateChunks)))
        return sum(r.message.session == session and self.is_stuck(r) for r in changes)

    def _answer(self, handler: Handler, request: Request) -> Any:
        if self._has_stuck_disk and isinstance(request.message, _REFUSED):
            self._refuse_if_stuck(request.message)
        if self._long_resyncs and isinstance(request.message, (*_CHANGES, chunks.SyncChunk)):
            self._postpone_if_resynced(request.message.handle, request.message.version)
        result = handler(request)
        return self._tracked(request, result) if hasattr(result, "__await__") else result

    def _is_long_resync(self, pending: _Pending) -> bool:
        is_resync = isinstance(pending.request.message, cluster.SettleChunk)
        return is_resync and self._clock.monotonic() - pending.arrived_at > _LONG_RESYNC_S

    def _postpone_if_resynced(self, handle: int, version: int) -> None:
        resync = self._long_resyncs.get(handle)
        if resync is not None and resync.message.version == version:
            raise Failure(Code.OVERLOADED, f"chunk {handle:x} is being resynced")

    def _refuse_if_stuck(self, message: Any) -> None:
        """A copy may replace an idle replica on a hung disk, since another disk takes it."""
        is_copy = isinstance(message, cluster.FetchReplica) or (
            isinstance(message, chunks.FenceReplica) and message.joining
        )
        replaces = is_copy and not self._store.turns.busy(message.handle)
        for disk in self._disks_of(message):
            if isinstance(message, _UNCHAINED):
                disk.must_not_hang()
            elif not (replaces and disk.health.is_hung):
                disk.must_not_be_stuck()

    async def _tracked(self, request: Request, work: Awaitable[Any]) -> Any:
        number = next(self._numbers)
        self._pending[number] = _Pending(request, self._clock.monotonic())
        try:
            return await work
        finally:
            del self._pending[number]
            if isinstance(request.message, cluster.SettleChunk):
                self._long_resyncs.pop(request.message.handle, None)

    def _disks_of(self, message: Any) -> list[DataDir]:
        if isinstance(message, SyncFrozen):
            return [disk for disk in self._store.directories if not disk.health.is_stuck]
        return [disk for disk in map(self._store.disk_of, _handles(message)) if disk is not None]


def _handles(message: Any) -> list[int]:
    if isinstance(message, ReadChunks):
        return [read.handle for read in message.reads]
    if isinstance(message, packs.DescribeReplicas | cluster.DeleteReplicas):
        return [handle for handle, _ in message.replicas]
    if isinstance(message, CreateChunks | chunks.ReadTables):
        return [chunk.handle for chunk in message.chunks]
    return [message.handle]
