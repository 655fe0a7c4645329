"""Forgets lost names when their time is over, and earlier if the trash is too large or in the way.

    too many names                   any names go
    too many bytes of small files    small files go
    the masters' disks are full      any names go, twice as many at each look
    the chunkservers are nearly full files go whose chunks nothing else refers to

Each time those go first that would have ended next, of the user who has most. If the trash has too
little to give, scheduled snapshots go (`master.snapshots.surplus`). While either can free room, a
full cluster is only busy: clients are asked to wait (OVERLOADED) and get no ENOSPC.
"""

from __future__ import annotations

import heapq
import logging
import math
import struct
from collections import Counter, deque
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import NamedTuple

import trio

from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.cluster import ServerMode
from dfs.messages.common import Refused
from dfs.namespace.queries import find_inode
from dfs.namespace.records import Extent, range_of
from dfs.namespace.tables import EXTENTS
from master.chunks.servers import Chunkservers
from master.clients.room import Room
from master.leases.leases import Leases
from master.shared import Shared
from master.state import name_ages, queries, snapshots, trash, trash_shares
from master.state.commands import ForgetLost
from master.state.past import Past
from master.state.recovery import recovering
from master.state.trash import Lost
from master.state.trash_shares import Load

log = logging.getLogger(__name__)

NAMES_MAX = 1_000_000
CONTENTS_MOST = 0.25  # share of `contents_bytes` that the trash may have
FREE_LEAST = 0.1  # share of the cluster's room; below it the trash gives way
FREED_LEAST = 0.01  # share of it that is freed at least for a writer who waits
AT_ONCE = 256  # names that are forgotten together
EXTENTS_SEEN = 64  # of a longer file, these stand for all
LOOK_S = 5.0
SHORT_S = 60.0  # room has to be short for so long, unless a writer waits
DELETED_S = 15.0  # until deleted replicas show as free room, after their grace


class Measure(NamedTuple):
    """What there is too much of: the bytes of one load, or else names."""

    load: Load | None
    gain: Callable[[Lost], int]  # how much of it goes with a record; 0: the record stays


class TrashLimits:
    """The task that empties the trash, in one leadership. Times are monotonic."""

    def __init__(self, shared: Shared, leases: Leases, chunkservers: Chunkservers) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._room = shared.limits, Room(shared)
        self._leases, self._chunkservers = leases, chunkservers
        self._short_since = math.inf  # the chunkservers have been nearly full since then
        self._asked_at = -math.inf  # when a writer has last found no room on them
        self._room_until = self._names_until = -math.inf  # when all that was freed shows
        self._freed: deque[tuple[float, int]] = deque()  # bytes, and when they show; one a look
        self._names_wanted = 0  # at the last look, to make room on the masters
        self._rests_until = -math.inf  # a search for chunks has found too few
        self.spent_at = -math.inf  # when the trash last had less to give than was needed
        self._is_spent = False  # whether that still holds
        self.snapshots_give_way: Callable[[], bool] = lambda: False

    # -- questions

    def lacks_room(self) -> bool:
        """Whether the chunkservers or the masters' disks are nearly full."""
        total, free = self._chunkservers.space()
        return not self._room.has_for_names() or free < FREE_LEAST * total

    def makes_room(self) -> bool:
        """Whether full chunkservers get room soon. It is asked for a writer who has found none.

        Nothing goes for a few full disks in a cluster with room: the trash may be on other disks.
        """
        if not self.lacks_room():
            return self._now() < self._room_until
        self._asked_at = self._now()
        if self.snapshots_give_way():
            self._room_until = self._shown_at()
        has_chunks = next(trash_shares.shares(self._tables, Load.CHUNKS), None) is not None
        return has_chunks or self._now() < self._room_until

    def makes_room_for_names(self) -> bool:
        """Whether full masters get room soon."""
        if trash.count(self._tables) or self.snapshots_give_way():
            self._names_until = self._now() + 2 * LOOK_S
        return self._now() < self._names_until

    def is_spent(self) -> bool:
        """Whether room is needed that the trash cannot give."""
        return self._is_spent and (self.lacks_room() or self._is_asked())

    def _now(self) -> float:
        return self._env.clock.monotonic()

    def _shown_at(self) -> float:
        """When chunks that are dropped now show as free room."""
        return self._now() + self._limits.deletion_grace_s + DELETED_S

    # -- the task

    async def run(self) -> None:
        """Look at the trash again and again, until cancelled."""
        while True:
            await self._env.clock.sleep(LOOK_S)
            await self._try(self._forget_due)
            await self._try(self._keep_limits)
            await self._try(self._relieve_masters)
            await self._try(self._relieve_chunkservers)

    async def _try(self, step: Callable[[], Awaitable[None]]) -> None:
        """Do one step. An unreadable record ends neither the other steps nor this master."""
        try:
            if self._raft.may_read() and recovering(self._tables) is None:
                await step()
        except (Failure, struct.error) as error:
            log.info("%s: the trash is not emptied yet: %s", self._env.name, error)

    async def _forget_due(self) -> None:
        now_ns, before = self._raft.clock.now_ns(), tuple[bytes, ...]()
        while True:
            due = trash.ending(self._tables, now_ns, AT_ONCE)
            if due and due == before:  # a damaged entry leads to no record, and stays
                return
            before = due
            if not due and not name_ages.due(self._tables, now_ns, 1):
                return
            if isinstance(await self._leases.propose(ForgetLost(due)), Refused):
                return

    async def _keep_limits(self) -> None:
        await self._take(Measure(None, self._as_name), trash.count(self._tables) - NAMES_MAX)
        if self._limits.contents_bytes:  # otherwise no small files are added
            held = sum(self._amounts(Load.CONTENTS).values())
            excess = held - CONTENTS_MOST * self._limits.contents_bytes
            await self._take(Measure(Load.CONTENTS, _load_bytes), excess)

    async def _relieve_masters(self) -> None:
        """Forget more names at each look, since nobody knows how much room a name takes."""
        if self._room.has_for_names():
            self._names_wanted = 0
            return
        is_first = not self._names_wanted
        self._names_wanted = min(2 * self._names_wanted or AT_ONCE, NAMES_MAX)
        forgotten = await self._take(Measure(None, self._as_name), self._names_wanted)
        if forgotten:
            self._names_until = self._now() + 2 * LOOK_S
        if forgotten < self._names_wanted and not is_first:
            self.spent_at, self._is_spent = self._now(), True

    async def _relieve_chunkservers(self) -> None:
        began, need = self._now(), self._missing_bytes()
        if need > 0 and began < self._rests_until and not self._is_asked():
            return
        self._is_spent = self._is_spent and self._names_wanted > 0
        if need <= 0:
            return
        freed = await self._take(Measure(Load.CHUNKS, self._own_bytes), need)
        if not freed and self._is_last_resort():
            freed = await self._take(Measure(Load.CHUNKS, _load_bytes), need)
        if freed:
            self._room_until = self._shown_at()
            self._freed.append((self._room_until, freed))
        if freed < need:
            self.spent_at, self._is_spent = began, True
            self._rests_until = self._now() + SHORT_S

    def _is_last_resort(self) -> bool:
        """Whether a writer would get ENOSPC next.

        Then files with shared chunks go, too: they may share them only with each other.
        """
        is_coming = self.snapshots_give_way() or self._now() < self._room_until
        return self._is_asked() and not is_coming

    # -- how much room the chunkservers need

    def _missing_bytes(self) -> float:
        """How much has to be freed now, beyond what is being deleted already."""
        now, (total, free) = self._now(), self._chunkservers.space()
        missing = FREE_LEAST * total - free
        self._short_since = min(self._short_since, now) if missing > 0 else math.inf
        while self._freed and self._freed[0][0] <= now:
            self._freed.popleft()
        if self._is_asked():
            missing = max(missing, FREED_LEAST * total, 1)
        elif now < self._short_since + SHORT_S or self._awaits_servers():
            return 0
        return missing - sum(freed for _, freed in self._freed)

    def _is_asked(self) -> bool:
        return self._now() < self._asked_at + 2 * LOOK_S

    def _awaits_servers(self) -> bool:
        """Whether a server is away that is expected back. It may have the missing room."""
        servers, modes = self._chunkservers, self._chunkservers.modes()
        away = [id for id, _, _ in queries.servers(self._tables) if servers.find(id) is None]
        tended = [id for (id, _), one in modes.items() if one.mode == ServerMode.MAINTENANCE]
        grace_s = self._limits.repair_grace_s
        return any(id in tended or servers.dead_for_s(id) < grace_s for id in away)

    # -- what a record frees

    def _as_name(self, lost: Lost) -> int:
        """A directory stays as long as there are names that it has lost."""
        return int(not trash.holds_names(self._tables, lost.inode))

    def _own_bytes(self, lost: Lost) -> int:
        """The bytes in chunks that only this file has, if only the trash has the file."""
        try:
            return self._bytes_only_of(lost.inode)
        except (Failure, struct.error):  # an unreadable row must not hold up the other files
            return 0

    def _bytes_only_of(self, file: int) -> int:
        inode = find_inode(self._tables, file)
        if inode is None or inode.nlink:
            return 0
        rows = islice(self._tables.scan(EXTENTS, *range_of(file)), EXTENTS_SEEN)
        extents = [Extent.decode(value) for _, value in rows]
        frontier = Past(self._tables, snapshots.catalog(self._tables)).frontier_of(file)
        own = (one for one in extents if one.handle >= frontier and self._is_alone(one.handle))
        blocks = sum(max(1, one.blocks) for one in own)
        return blocks * BLOCK_BYTES * inode.extents // max(1, len(extents))

    def _is_alone(self, handle: int) -> bool:
        chunk = queries.readable_chunk(self._tables, handle)
        return chunk is not None and chunk.references == 1

    # -- choosing

    def _amounts(self, load: Load | None) -> Counter[int]:
        """How many bytes of that load each user has; None: how many names."""
        amounts = Counter[int]()
        for one in Load if load is None else (load,):
            for uid, share in trash_shares.shares(self._tables, one):
                amounts[uid] += share.names if load is None else share.load_bytes
        return amounts

    async def _take(self, measure: Measure, need: float) -> int:
        """Forget records of whoever has most until the need is met. Returns their gain."""
        if need <= 0:
            return 0
        users = sorted((-amount, uid, b"") for uid, amount in self._amounts(measure.load).items())
        freed = 0
        while users and freed < need:
            negative, uid, after = heapq.heappop(users)
            # Going a little below the next user keeps the batches large.
            lead = -negative + (users[0][0] if users else 0) - negative // 16
            batch, gain, after = self._batch(measure, uid, after, min(need - freed, max(1, lead)))
            if after:
                heapq.heappush(users, (negative + gain, uid, after))
            if batch:
                await self._leases.propose(ForgetLost(tuple(batch)))
            freed += gain
            await trio.lowlevel.checkpoint()
        return freed

    def _batch(
        self, measure: Measure, uid: int, after: bytes, need: float
    ) -> tuple[dict[bytes, None], int, bytes]:
        """Choose among a user's next records. Returns them, their gain, and the last place seen."""
        loads = Load if measure.load is None else (measure.load,)
        batch, gained, last = dict[bytes, None](), 0, b""
        for place, at in islice(trash_shares.of_user(self._tables, loads, uid, after), AT_ONCE):
            if gained >= need or len(batch) >= AT_ONCE:
                break
            last, lost = place, trash.find(self._tables, at)
            if lost is not None and at not in batch and (gain := measure.gain(lost)):
                batch[at], gained = None, gained + gain
                if measure.load == Load.CHUNKS:  # they go only with the file's last name
                    batch |= dict.fromkeys(trash.records_of(self._tables, lost.inode, AT_ONCE))
        return batch, gained, last


def _load_bytes(lost: Lost) -> int:
    return lost.load_bytes
