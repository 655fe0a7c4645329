"""Ends expired sessions, and frees files that have no name and are not open.

An orphan is removed only if every session has reported its open files, none has it open, and this
has been so for `reap_interval_s`. The answer to a create may still be in flight for that long. Once
the removal has begun nobody may open the file any more. `master.chunks.deletions` then deletes the
replicas of its chunks.

Each pass does a bounded amount of work (`reap_batch`). The next one follows at once if there is
more.
"""

import logging
import math
import struct
from collections.abc import Iterable
from itertools import islice

import trio

from dfs.errors import Code, Failure
from dfs.rules.namespace.queries import find_inode
from master.clients.abandoned_quotas import AbandonedQuotas
from master.clients.remains import RemainsKeeper
from master.clients.removed_files import RemovedFiles
from master.leases.dry_run import dry_run
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.shared import Shared
from master.state import queries
from master.state.commands import ReapOrphans
from master.state.mirror.records import is_landing
from master.state.recovery import recovering
from master.state.snapshots.past import is_named

log = logging.getLogger(__name__)

# Batches of orphans that are watched at a time; as many can be removed in one interval.
WATCHED_BATCHES = 8

# Seconds until an unreadable orphan is tried again; the state may be repaired (`dfs fsck
# --repair`).
UNREADABLE_RETRY_S = 600.0
AWAITED_S = 30.0  # for so long `until_reaped` waits without progress
CLOSED_WITHIN_NS = 2 * 10**9  # a removed file counts as open until its data is written out


class Reaper:
    """Removes expired sessions and orphans."""

    def __init__(
        self, shared: Shared, sessions: LiveSessions, leases: Leases, remains: RemainsKeeper
    ) -> None:
        self._remains = remains
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._sessions, self._leases, self._limits = sessions, leases, shared.limits
        self._wake = trio.Event()
        self._closed_since: dict[int, float] = {}  # orphan -> boottime
        self._reaping: frozenset[int] = frozenset()
        # orphan with an unreadable row -> boottime of the next attempt
        self._unreadable: dict[int, float] = {}
        self.released_at = -math.inf  # when files with chunks were last freed (monotonic)
        self._abandoned_quotas = AbandonedQuotas(shared)
        self.removed_files: RemovedFiles  # the leadership sets it

    def wake(self) -> None:
        """Look for work now."""
        self._wake.set()

    def is_reaping(self, inode: int) -> bool:
        """Whether the inode is being removed, and must not be opened any more."""
        return inode in self._reaping and not is_named(self._tables, inode)  # again, at a mirror

    def releases_chunks(self) -> bool:
        """Whether files with chunks are about to be freed, or may be."""
        limit, now_ns = self._limits.reap_batch, self._raft.clock.now_ns()
        closed, still_open = self._orphans(limit)
        try:
            if len(closed) == limit or self._have_chunks(closed):
                return True
            rows = (find_inode(self._tables, number) for number in still_open[-limit:])
            return any(
                row and row.extents and abs(now_ns - row.ctime_ns) < CLOSED_WITHIN_NS
                for row in rows
            )
        except Failure, struct.error:  # `_leave_unreadable` takes that orphan out
            return True

    def _have_chunks(self, inodes: Iterable[int]) -> bool:
        try:
            return any((row := find_inode(self._tables, one)) and row.extents for one in inodes)
        except Failure, struct.error:  # `_leave_unreadable` takes that orphan out
            return True

    async def until_reaped(self) -> None:
        """Wait until the orphans that are closed now are gone, or until that stalls."""
        clock = self._env.clock
        limit = WATCHED_BATCHES * self._limits.reap_batch
        awaited, _ = self._orphans(limit)
        give_up_at = clock.monotonic() + AWAITED_S
        while awaited and clock.monotonic() < give_up_at:
            await clock.sleep(self._limits.reap_interval_s / 2)
            left, _ = self._orphans(limit)
            if len(awaited) < limit:  # so all others are newer
                left = sorted(frozenset(awaited).intersection(left))
            if left != awaited:
                give_up_at = clock.monotonic() + AWAITED_S
            awaited = left

    async def run(self) -> None:
        """Work until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                while self._raft.may_read() and await self._pass(nursery):
                    # A pass may do nothing but read, and other tasks wait.
                    await trio.lowlevel.checkpoint()
                await self._rest()

    async def _rest(self) -> None:
        clock, expiry_s = self._env.clock, self._sessions.next_expiry(self._now())
        idle_s = min(clock.about(self._limits.reap_interval_s), expiry_s + 0.01)
        await clock.wait(self._wake, max(idle_s, 0.01))
        self._wake = trio.Event()

    async def _pass(self, nursery: trio.Nursery) -> bool:
        """Do one round of all duties. Returns whether there is more to do."""
        try:
            self._expire_sessions()
            self._leases.note_silent()
            is_whole = recovering(self._tables) is None and not is_landing(self._tables)
            if is_whole:
                self._abandoned_quotas.look(nursery)
            return is_whole and await self._reap(nursery)
        except Failure as error:
            log.info("%s: housekeeping postponed: %s", self._env.name, error)
            return False

    def _expire_sessions(self) -> None:
        for session in self._sessions.expired(self._now()):
            if self._leases.end_session(session, is_silent=True):
                text = "session %#x ended: not heard of for its time to live"
                log.warning(text, session, extra={"session": f"{session:x}"})

    async def _reap(self, nursery: trio.Nursery) -> bool:
        if not self._sessions.all_registered():
            return False
        batch = self._limits.reap_batch
        closed, still_open = self._orphans(WATCHED_BATCHES * batch)
        self.removed_files.protect_open(nursery, still_open)
        now = self._now()
        self._closed_since = {i: self._closed_since.get(i, now) for i in closed}
        ripe_before = now - self._limits.reap_interval_s
        ripe = (i for i, since in self._closed_since.items() if since <= ripe_before)
        due = tuple(islice(ripe, batch))
        # Inodes that one command did not finish are due again, so they stay closed to everybody.
        self._reaping = frozenset(due)
        if not due:
            return False
        try:
            async with self.removed_files.ending_writes(due):
                # One may have been restored, opened and removed again meanwhile.
                due = tuple(inode for inode in due if not self._is_open(inode))
                has_chunks = self._have_chunks(due)
                await self._leases.propose(ReapOrphans(due, batch))
                if has_chunks:
                    self.released_at = self._env.clock.monotonic()
                self._leases.enter_removed(due)
        except Failure as failure:
            if failure.code is not Code.DISK:
                raise
            return self._leave_unreadable(due)
        return True

    def _leave_unreadable(self, due: Iterable[int]) -> bool:
        """Skip the orphans that need a row which this master cannot read.

        The other orphans do not wait for them. Returns whether there were any such orphans.
        """
        again_at, left = self._now() + UNREADABLE_RETRY_S, 0
        for number in due:
            command = ReapOrphans((number,), self._limits.reap_batch)
            try:
                dry_run(self._tables, command, self._raft.clock.now_ns())
            except Failure as failure:
                text = "%s: inode %d cannot be removed, for the state cannot be read: %s"
                log.error(text, self._env.name, number, failure.message)
                self._unreadable[number] = again_at
                left += 1
        return left > 0

    def _orphans(self, limit: int) -> tuple[list[int], list[int]]:
        """The first orphans that no session has open, up to the limit, and the open ones met."""
        found: list[int] = []
        still_open: list[int] = []
        now, until = self._now(), self._unreadable
        after = 0
        while len(found) < limit and (page := queries.orphans(self._tables, limit, after)):
            for inode in page:
                if self._is_open(inode):
                    still_open.append(inode)
                elif until.get(inode, 0) <= now:
                    found.append(inode)
            after = page[-1]
        return found[:limit], still_open

    def _is_open(self, inode: int) -> bool:
        return self._sessions.is_open(inode) or self._remains.keeps(inode)

    def _now(self) -> float:
        return self._leases.lease_clock.now()
