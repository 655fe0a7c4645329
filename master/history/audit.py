"""Answers requests about the audit trail, and moves its records from the queue into files.

For that the leader opens a session like any client. A file is durable before the queue forgets its
records. A new leader finds a file that the last one has left, and goes on behind it. So a failover
neither drops a record nor doubles one.
"""

import math
from collections.abc import Callable

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.files.audit.files import TrailFiles
from dfs.messages.audit import (
    AuditMoved,
    AuditSettings,
    AuditStatus,
    GetAudit,
    RecordEvents,
)
from dfs.messages.common import Done
from dfs.net.rpc import Handlers, Request
from master.leases.leases import Leases
from master.own_client import open_own_client
from master.periodic import LeaderJob
from master.shared import Shared
from master.state.activity import audit
from master.state.files import name_index
from master.state.mirror.records import is_mirror

FILE_RECORDS, FILE_BYTES = 10_000, 8 << 20
PAGE_RECORDS, PAGE_BYTES = 5000, 512 << 10
LOOK_S, IDLE_S, AGAIN_S = 1.0, 60.0, 10.0
MOVE_EVERY_S, EXPIRE_EVERY_S = 600.0, 86_400.0
PATIENCE_S = 5.0


class AuditService:
    """The handlers of the trail, and the task that writes its files."""

    def __init__(self, shared: Shared, leases: Leases, want_index: Callable[[], None]) -> None:
        self._shared, self._leases, self._want_index = shared, leases, want_index
        self._env, self._tables = shared.env, shared.tables
        self._is_asked = False
        self._moved_at, self._expired_at = self._env.clock.monotonic(), -math.inf
        self.job = LeaderJob(
            shared.env, "audit-files", self._move_if_due, self._interval_s, retry_s=AGAIN_S
        )

    def handlers(self) -> Handlers:
        return {AuditSettings: self._set, RecordEvents: self._record, GetAudit: self._get}

    def status(self) -> AuditStatus:
        return replace(audit.status_of(self._tables), problem=self.job.problem)

    def has_moved(self, last: int) -> bool:
        """Whether the queue has no record up to that one that can move. If not, they move soon."""
        if self.status().moved >= last or is_mirror(self._tables):
            return True
        self._is_asked = True
        self.job.wake()
        return False

    async def _set(self, request: Request) -> AuditStatus:
        if request.message.is_on:
            self._want_index()
            while not name_index.is_whole(self._tables):
                await self._env.clock.sleep(0.05)
                self._leases.check_leading()
                request.is_at_work()
        await self._leases.propose(request.message)
        self._expired_at = -math.inf
        self.job.wake()
        return self.status()

    async def _record(self, request: Request) -> Done:
        if audit.stored(self._tables).settings.is_on:
            await self._leases.propose(request.message)
        return Done()

    def _get(self, request: Request) -> AuditStatus:
        asked: GetAudit = request.message
        if asked.moves:
            self._is_asked = True
            self.job.wake()
        if asked.after is None:
            return self.status()
        lines = audit.lines_after(self._tables, asked.after, PAGE_RECORDS, PAGE_BYTES)
        return replace(self.status(), lines=tuple(lines))

    def _interval_s(self) -> float:
        return LOOK_S if self.status().trail else IDLE_S

    async def _move_if_due(self) -> None:
        if self._is_due():
            await self._move()

    def _is_due(self) -> bool:
        status, now = self.status(), self._env.clock.monotonic()
        waiting = status.last - status.moved
        is_late = self._is_asked or bool(self.job.problem) or now >= self._moved_at + MOVE_EVERY_S
        expires = status.moved > status.expired and now >= self._expired_at + EXPIRE_EVERY_S
        is_due = waiting >= FILE_RECORDS or (waiting > 0 and is_late) or expires
        return is_due and self._shared.raft.may_read() and not is_mirror(self._tables)

    async def _move(self) -> None:
        clock = self._env.clock
        self._is_asked, end = False, self.status().last
        async with open_own_client(self._shared, "audit trail", PATIENCE_S) as client:
            files = TrailFiles(client)
            while (status := self.status()).moved < end:
                lines = audit.lines_after(self._tables, status.moved, FILE_RECORDS, FILE_BYTES)
                written = await files.write(status.trail, status.digest, lines)
                await self._leases.propose(AuditMoved(written.head.last, written.digest))
                if self.status().moved == status.moved:
                    raise Failure(Code.DISK, "a file of the trail does not fit to the queue")
            self._moved_at = clock.monotonic()
            if clock.monotonic() >= self._expired_at + EXPIRE_EVERY_S:
                await self._expire(files)
                self._expired_at = clock.monotonic()

    async def _expire(self, files: TrailFiles) -> None:
        status, entries = self.status(), await files.entries()
        before_ns = self._shared.retention_ns() - status.settings.keep_days * 86_400 * 10**9
        own = [one for one in entries if one.trail == status.trail]
        kept = min(
            (one.first for one in own if one.mtime_ns >= before_ns), default=status.moved + 1
        )
        if old := [one for one in own if one.first < kept]:
            await self._leases.propose(AuditMoved(expired=kept - 1))
        others = (one for one in entries if one.trail != status.trail and one.mtime_ns < before_ns)
        await files.remove([*old, *others])
