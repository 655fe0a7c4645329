"""Deletes replicas that no chunk needs any more, after a grace period.

The replicated state has a note with the time for each such replica (`deletions`). The replica stays
for `deletion_grace_s`, and as long as its chunk lacks replicas: its server may join the chunk
again, and then the replica only has to be updated. The grace period also gives a master that was
cut off, and still relies on the replica, time to notice that it does not lead. Then a leader with a
valid lease orders the server to delete replicas, in batches of `reap_batch`, and removes the notes.
If a server is nearly full the grace is only `deletion_grace_full_s`, so that deleting files frees
space soon. After a recovery, bodies and pieces wait for the end of the search for packs.

The times in the notes come from the wall clocks of leaders. These may be wrong, and may be set. If
this leader's clock was set forward since it began to lead, the difference does not count. For a
note with a time in the future, the grace begins when this leader first sees it.

A cursor goes through the notes of each server, so a pass costs only what it looks at. After a
complete walk without due notes, it pauses until the oldest one is due.
"""

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

import trio

from dfs.config import MasterLimits
from dfs.errors import Failure
from master.chunks.servers import Chunkservers, LiveServer
from master.shared import Shared
from master.state import queries
from master.state.commands import ForgetDeletions
from master.state.packs import leftovers
from master.state.recovery import recovering

log = logging.getLogger(__name__)

NS = 1_000_000_000
KEPT_AGAIN_S = 30.0  # seconds until a server is asked again to delete a replica that it has kept
ANY_VERSION = (1 << 63) - 1  # for a chunk that no longer exists
AHEAD_MAX = 4096  # notes from the future that are remembered; others wait until some expire
DELETED_S = 15.0  # at most, until deleted replicas show as free space, after their grace
REPORTED_BEATS = 2  # heartbeats until a server has reported the space of deleted replicas
NOTES_SEEN = 1024  # to find out whether space is on its way


@dataclass(slots=True)
class Walk:
    """The progress of the walk through one server's notes."""

    after: int = 0  # the last handle seen
    seen: int = 0
    kept: int = 0  # number of replicas that the server did not delete
    oldest_ns: int = 0  # time of the oldest note that is not due yet; 0: none
    rest_from: float = 0.0  # boottime
    rest_until: float = 0.0  # boottime
    counted: int = 0  # number of notes in the last complete walk


class Deletions:
    """Has the chunkservers delete replicas."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._chunkservers, self._notes = chunkservers, chunkservers.notes
        self._limits = shared.limits
        self._walks: dict[int, Walk] = {}
        self._walking: dict[int, None] = {}
        self._steps = trio.StrictFIFOLock()
        # (server, handle) of a note from the future -> boottime when it was first seen.
        self._ahead: dict[tuple[int, int], float] = {}
        self._wall_of_boot_ns = self._offset_ns()
        self._deleted_at: dict[int, float] = {}  # by server; boottime

    @property
    def waiting(self) -> int:
        """The number of replicas to be deleted, from the last complete walks."""
        return sum(max(walk.counted, walk.seen) for walk in self._walks.values())

    def free_space_on(self, servers: Sequence[LiveServer]) -> bool:
        """Whether one of these is about to report the space of deleted replicas, or may be.

        Replicas that stay for repair do not count, nor do those that are long overdue.
        """
        since = self._env.clock.boottime() - REPORTED_BEATS * self._limits.heartbeat_s
        if any(self._deleted_at.get(live.id, -inf) > since for live in servers):
            return True
        now_ns, left = self._now_ns(), NOTES_SEEN
        overdue_ns = (self._limits.deletion_grace_s + DELETED_S) * NS
        for live in servers:
            for handle, noted_ns in queries.deletions(self._tables, live.id, left):
                is_recent, left = now_ns - noted_ns < overdue_ns, left - 1
                if not left or (is_recent and not self._is_held(live.id, handle)):
                    return True
        return False

    async def run(self) -> None:
        """Delete replicas regularly, until cancelled. A busy server delays no other."""
        async with trio.open_nursery() as nursery:
            while True:
                for live in self._chunkservers.alive():
                    if live.id not in self._walking and self._is_due(live):
                        self._walking[live.id] = None
                        nursery.start_soon(self._walk, live)
                await self._env.clock.sleep(self._env.clock.about(self._limits.reap_interval_s))

    def _is_due(self, live: LiveServer) -> bool:
        walk = self._walks.setdefault(live.id, Walk())
        rest_until = min(walk.rest_until, walk.rest_from + grace_s_of(self._limits, live))
        return self._env.clock.boottime() >= rest_until

    async def _walk(self, live: LiveServer) -> None:
        try:
            has_more = True
            while has_more:
                async with self._steps:
                    await trio.lowlevel.checkpoint()  # one page for each round of the event loop
                walk = self._walks[live.id]
                has_more = self._may_delete_on(live) and await self._step(live, walk)
        except Failure as error:
            log.info("%s: deletions postponed: %s", self._env.name, error)
        finally:
            del self._walking[live.id]

    def _may_delete_on(self, live: LiveServer) -> bool:
        if recovering(self._tables) is not None:
            return False  # the chunk map is not reliable yet, so nothing is deleted
        is_unsearched = not live.reported and leftovers.held_below(self._tables)
        is_current = self._chunkservers.find(live.id) is live
        return is_current and self._raft.may_read() and not is_unsearched

    async def _step(self, live: LiveServer, walk: Walk) -> bool:
        server, grace_s = live.id, grace_s_of(self._limits, live)
        batch = self._limits.reap_batch
        page = queries.deletions(self._tables, server, batch, walk.after)
        due = self._due(server, page, walk, grace_s)
        if due and not await self._delete(server, due, walk):
            self._walks[server] = Walk(counted=walk.counted)
            return False
        if len(page) == batch:
            walk.after = page[-1][0]
            return True
        now = self._env.clock.boottime()
        rest_until = self._rest_until(walk, grace_s)
        self._walks[server] = Walk(counted=walk.seen, rest_from=now, rest_until=rest_until)
        return False

    async def _delete(self, server: int, due: tuple[int, ...], walk: Walk) -> bool:
        """Have replicas deleted, and remove their notes. Returns False if the server did not
        answer.

        Each is deleted only up to the present version of its chunk. Repair may let the server join
        again while the order is in flight, and that raises the version.
        """
        kept = await self._chunkservers.delete_replicas(
            server, tuple((handle, self._newest(handle)) for handle in due)
        )
        if kept is None:
            return False
        walk.seen += len(kept)
        walk.kept += len(kept)
        if gone := tuple(handle for handle in due if handle not in kept):
            self._deleted_at[server] = self._env.clock.boottime()
            await self._raft.propose(ForgetDeletions(server, gone))
            for handle in gone:
                self._ahead.pop((server, handle), None)
        return True

    def _newest(self, handle: int) -> int:
        chunk = queries.chunk_by_handle(self._tables, handle)
        return ANY_VERSION if chunk is None else chunk.version

    def _due(
        self, server: int, page: tuple[tuple[int, int], ...], walk: Walk, grace_s: float
    ) -> tuple[int, ...]:
        """The replicas whose grace period is over."""
        if len(self._ahead) >= AHEAD_MAX:
            self._forget_taken_back(grace_s)
        due = []
        for handle, noted_ns in page:
            if self._is_held(server, handle):
                walk.seen += 1
            elif self._is_over(server, handle, noted_ns, grace_s):
                due.append(handle)
            else:
                walk.seen += 1
                walk.oldest_ns = min(walk.oldest_ns or noted_ns, noted_ns)
        return tuple(due)

    def _is_held(self, server: int, handle: int) -> bool:
        if self._notes.is_copying(server, handle) or leftovers.is_held(self._tables, handle):
            return True
        return self._may_join_again(handle)

    def _is_over(self, server: int, handle: int, noted_ns: int, grace_s: float) -> bool:
        now, place, now_ns = self._env.clock.boottime(), (server, handle), self._now_ns()
        if noted_ns <= now_ns:
            self._ahead.pop(place, None)
            return noted_ns + int(grace_s * NS) <= now_ns
        if place not in self._ahead and len(self._ahead) < AHEAD_MAX:
            self._ahead[place] = now
        return now - self._ahead.get(place, inf) >= grace_s

    def _forget_taken_back(self, grace_s: float) -> None:
        """Drop the remembered notes that are long past their grace period: they no longer exist."""
        since = self._env.clock.boottime() - 2 * grace_s
        self._ahead = {place: at for place, at in self._ahead.items() if at > since}

    def _now_ns(self) -> int:
        """The wall clock, minus any step forward that it has made since this leader began."""
        passed_ns = int(self._env.clock.boottime() * NS)
        return min(self._raft.clock.now_ns(), self._wall_of_boot_ns + passed_ns)

    def _offset_ns(self) -> int:
        return self._raft.clock.now_ns() - int(self._env.clock.boottime() * NS)

    def _may_join_again(self, handle: int) -> bool:
        """Whether the chunk lacks replicas. Then it is least work to update this one."""
        try:
            chunk = queries.chunk_by_handle(self._tables, handle)
        except Failure:
            return True  # the chunk's row cannot be read, so this may be the last replica
        return chunk is not None and chunk.redundancy.lacks(len(chunk.servers)) > 0

    def _rest_until(self, walk: Walk, grace_s: float) -> float:
        """The boottime until which no note becomes due, neither an old nor a new one.

        It is never longer than a grace period, even if the wall clock is set.
        """
        age_s = max(0.0, (self._now_ns() - walk.oldest_ns) / NS)
        left_s = grace_s - (age_s if walk.oldest_ns else 0.0)
        return self._env.clock.boottime() + max(KEPT_AGAIN_S if walk.kept else 0.0, left_s)


def grace_s_of(limits: MasterLimits, server: LiveServer) -> float:
    """Return for how long a server keeps replicas that are not needed."""
    full = server.free_bytes < limits.nearly_full_fraction * server.total_bytes
    return min(limits.deletion_grace_s, limits.deletion_grace_full_s if full else inf)
