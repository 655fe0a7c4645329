"""Purges lost names when they expire, and evicts history if it is too large or space is low.

    too many names                   any names go
    too many bytes of small files    small files go
    the masters' disks are low       any names go, twice as many at each look; and snapshots
    the chunkservers are low         files go whose chunks nothing else refers to; and snapshots

This is the one policy for low space. It begins at a low watermark, before any writer has to wait,
and evicts up to a high one. The oldest history goes first: what was lost before the oldest snapshot
that may be evicted (`master.history.snapshots.retention`), then that snapshot, and so on. So a
removed file that snapshots have, too, goes right after the last of them. Space that is on its way
counts as free: evicted chunks until they are deleted, and dead items of packs.

Volumes are blocked a little above the low watermark (`master.access.space`). So both watermarks
rise by that much when their guard asks for room, and eviction then begins at once.

Among names, those go first that would have ended next, of the user who has most. The credentials of
a volume count as one user, whose newest records go first. Every eviction is logged, and recorded
for `dfs status`. While history can free space, or the space of removed data is on its way, a full
cluster is only busy: clients are asked to wait (OVERLOADED) and get no ENOSPC. Only for such a
writer do a mirror's marks go (`shortage`).
"""

import heapq
import logging
import math
import struct
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

import trio

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.cluster import ServerMode
from dfs.messages.common import Refused
from dfs.messages.trash import Eviction
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Extent, key2, range_of
from dfs.rules.namespace.tables import EXTENTS
from master.callbacks import required
from master.chunks.deletions import DELETED_S, grace_s_of
from master.chunks.servers import FREE_LEAST, Chunkservers, LiveServer
from master.clients.disk_space import DiskSpace
from master.history.trash_by_age import TrashByAge
from master.leases.leases import Leases
from master.periodic import polling
from master.shared import Shared
from master.state import queries, snapshots, trash
from master.state.chunks.references import freed_blocks
from master.state.commands import EvictLost, ForgetLost
from master.state.recovery import recovering
from master.state.snapshots.past import Past
from master.state.trash import Lost, expiry, name_ages, records, trash_usage, trees
from master.state.trash.trash_usage import Load

log = logging.getLogger(__name__)

NAMES_MAX = 1_000_000
CONTENTS_MOST = 0.25  # share of `contents_bytes` that the trash may have
# The high watermark is so much above `FREE_LEAST`. Volumes are blocked up to there.
FREED_LEAST = 0.01
# The masters' watermark, as a factor of the reserve at which writers wait. Volumes stop at 1.1.
_MASTERS_MARGIN = 1.15
AT_ONCE = 256  # names that are purged together
EXTENTS_SEEN = 64  # of a longer file, these stand for all
LOOK_S = 5.0
SHORT_S = 60.0  # seconds for which space has to be low, unless a writer waits
_BEGUN_S = 1.0  # an eviction may be noted so long before it is committed


class Measure(NamedTuple):
    """What there is too much of: the bytes of one load, or else names."""

    load: Load | None
    gain: Callable[[Lost], int]  # how much of it goes with a record; 0: the record stays
    reason: Eviction = Eviction.TOO_MANY_NAMES


class _Pending(NamedTuple):
    """The estimated space of one eviction, which the chunkservers do not report as free yet."""

    size_bytes: float
    until: float


class _Batch(NamedTuple):
    """Records of one user."""

    victims: dict[bytes, None]
    postponed: list[bytes]  # parts of trees, which end later than their places in the order say
    gain: int
    last: bytes  # the last place that was looked at; b"" for none


class TrashLimits:
    """The task that empties the trash, in one leadership. Times are monotonic."""

    def __init__(self, shared: Shared, leases: Leases, chunkservers: Chunkservers) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._disk_space = shared.limits, DiskSpace(shared)
        self._leases, self._chunkservers = leases, chunkservers
        self._retention_ns = shared.retention_ns  # so a clock jump empties nothing
        self._low_since_ns = math.inf  # the chunkservers have been below the watermark since then
        self._asked_at = -math.inf  # when a writer has last found no space on them
        self._space_until = self._names_until = -math.inf  # writers wait for space until then
        self._pending: list[_Pending] = []
        self._paused_until = -math.inf  # when an eviction of unknown size shows
        self._names_wanted = 0  # at the last look, to free space on the masters
        self._names_by_age = TrashByAge(self._tables)  # their shortage lasts for several looks
        self._is_room_wanted = False  # for volumes
        self._is_room_promised = False  # so volumes write on, though space is low
        self.spent_at = -math.inf  # when history last could not free enough chunks
        self._is_spent = False  # whether that still holds
        self._are_names_spent = False  # the same for the masters' disks
        self._useless_bytes = -1  # the bytes in the trash when it last could free no chunks at all
        self.snapshots_can_free_space: Callable[[Eviction], bool] = required(lambda _: False)
        self.staying_snapshots: Callable[[], list[snapshots.Record]] = required(list)
        self.oldest_snapshot: Callable[[Eviction], snapshots.Record | None] = required(
            lambda _: None
        )
        # Returns the bytes of chunks that this frees.
        self.evict_snapshot: Callable[[snapshots.Record, Eviction], Awaitable[int]] = required(
            _evict_nothing
        )
        self.releases_chunks: Callable[[], bool] = required(bool)  # of removed files
        self.released_at: Callable[[], float] = required(lambda: -math.inf)  # the last of them
        self.deletions_free_space_on: Callable[[Sequence[LiveServer]], bool] = required(bool)
        self.freeable_bytes: Callable[[], int] = required(int)  # by the compaction of packs
        # Whether the dead bytes of packs have not been counted since that time.
        self.are_packs_uncounted: Callable[[float], bool] = required(lambda _: False)
        self._evicted_at = 0.0
        self.job = polling(shared.env, "trash-limits", self._enforce, lambda: LOOK_S)

    # -- questions

    def lacks_space(self) -> bool:
        """Whether the chunkservers or the masters' disks are nearly full, if only for volumes."""
        return self._is_room_wanted or self._is_low()

    def _is_low(self) -> bool:
        total, free = self._chunkservers.space()
        return not self._disk_space.has_for_names() or free < FREE_LEAST * total

    def frees_space(self) -> bool:
        """Whether full chunkservers get space soon. It is asked for a writer who has found none.

        Nothing goes for a few full disks in a cluster with free space: the trash may be on other
        disks. While volumes write on, the writer may be a credential, which must not widen the
        eviction.
        """
        alive = self._chunkservers.alive()
        low = [live for live in alive if live.free_bytes < FREE_LEAST * live.total_bytes]
        if self._evicts_for_writer() or self._is_on_its_way(low):
            return True
        # What a removed file had in packs shows only in their next count, made while space is low.
        return self.lacks_space() and self.are_packs_uncounted(self.released_at())

    def _evicts_for_writer(self) -> bool:
        """The job is woken for each step, since the writer does not wait for long (J18)."""
        if not self._is_low():
            return self._now() < self._space_until
        if self._is_room_promised:
            return True
        if self._note_shown() or not self._is_asked():
            self.job.wake()
        self._asked_at = self._now()
        if self._awaits_packs() or self.snapshots_can_free_space(Eviction.CHUNKSERVERS_FULL):
            self._space_until = self._shown_at()
        has_chunks = self._amounts(Load.CHUNKS).total() not in (0, self._useless_bytes)
        return has_chunks or self._now() < self._space_until

    def _is_on_its_way(self, servers: Sequence[LiveServer]) -> bool:
        """Whether data is gone whose space these servers do not report yet."""
        is_sweeping = next(snapshots.deleting(self._tables), 0) > 0
        return bool(servers) and (
            is_sweeping or self.releases_chunks() or self.deletions_free_space_on(servers)
        )

    def frees_space_for_volumes(self, is_wanted: bool) -> bool:
        """Note whether volumes need room, until the next call. Returns whether they will get it."""
        self._is_room_wanted = is_wanted and not self._awaits_servers()
        is_spent = self._is_spent or self._now() < self.spent_at + SHORT_S
        # The last eviction may have freed enough. A broken promise is not renewed by an estimate.
        still_holds = self._is_room_promised and not self._missing_for_volumes()
        self._is_room_promised = self._is_room_wanted and (still_holds or not is_spent)
        return self._is_room_promised

    def frees_space_for_names(self) -> bool:
        """Whether full masters get space soon."""
        if trash.count(self._tables) or self.snapshots_can_free_space(Eviction.MASTERS_FULL):
            self._names_until = self._now() + 2 * LOOK_S
        return self._now() < self._names_until

    def shortage(self) -> Eviction | None:
        """Return which space writers lack that the trash and snapshots cannot free, if any."""
        if self._are_names_spent and not self._disk_space.has_for_names():
            return Eviction.MASTERS_FULL
        is_short = self._is_spent and self._is_asked() and not self._awaits_packs()
        return Eviction.CHUNKSERVERS_FULL if is_short else None

    def pending_bytes(self) -> float:
        """Return how much space of evicted chunks is still on its way."""
        now = self._now()
        self._pending = [one for one in self._pending if now < one.until]
        return sum(one.size_bytes for one in self._pending)

    def _awaits_packs(self) -> bool:
        """Whether compaction is about to free space, or may be."""
        return bool(self.freeable_bytes()) or self.are_packs_uncounted(self._evicted_at)

    def note_evicted(self, size_bytes: float | None = None) -> None:
        """Something has gone early. Without a size, nothing else does until the space shows."""
        self._evicted_at, self._space_until = self._now(), self._shown_at()
        if size_bytes is None:
            self._paused_until = self._space_until
        elif size_bytes:
            self._pending.append(_Pending(size_bytes, self._space_until))

    def _now(self) -> float:
        return self._env.clock.monotonic()

    def _shown_at(self) -> float:
        """When chunks that are dropped now show as free space."""
        graces = (grace_s_of(self._limits, one) for one in self._chunkservers.alive())
        return self._now() + min(graces, default=self._limits.deletion_grace_s) + DELETED_S

    def note_emptied(self) -> None:
        """A user has emptied the trash. Writers on a full cluster wait for that space."""
        self._space_until = self._shown_at()

    # -- the task

    async def run(self) -> None:
        """Look at the trash again and again, until cancelled."""
        await self.job.run()

    async def _enforce(self) -> None:
        await self._try(self._purge_due)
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

    async def _purge_due(self) -> None:
        """Go through what is due once. A damaged entry of the index is passed over."""
        now_ns, after = self._retention_ns(), b""
        while page := list(islice(records.by_end(self._tables, now_ns, after), AT_ONCE)):
            after = page[-1][0]
            await self._purge([at for place, at in page if self._stands_at(place, at)])
            await trio.lowlevel.checkpoint()
        while name_ages.due(self._tables, now_ns, 1):
            if isinstance(await self._leases.propose(ForgetLost(())), Refused):
                return

    def _stands_at(self, place: bytes, at: bytes) -> bool:
        """Whether an entry of the index by time is that of a readable record."""
        lost = self._readable(at)
        return lost is not None and place == key2(lost.ends_ns, records.id_of(at))

    def _readable(self, at: bytes) -> Lost | None:
        try:
            return trash.find(self._tables, at)
        except Failure:
            return None

    async def _purge(self, keys: Sequence[bytes]) -> None:
        """Commit `ForgetLost`. A record that needs an unreadable row holds up no other one."""
        try:
            if keys:
                await self._leases.propose(ForgetLost(tuple(keys), now_ns=self._retention_ns()))
        except Failure as failure:
            if failure.code is not Code.DISK:
                raise
            for half in (keys[::2], keys[1::2]) if len(keys) > 1 else ():
                await self._purge(half)

    async def _keep_limits(self) -> None:
        await self._take(Measure(None, _as_one), trash_usage.total(self._tables) - NAMES_MAX)
        if self._limits.contents_bytes:  # otherwise no small files are added
            held = self._amounts(Load.CONTENTS).total()
            excess = held - CONTENTS_MOST * self._limits.contents_bytes
            measure = Measure(Load.CONTENTS, _load_bytes, Eviction.TOO_MANY_SMALL_FILES)
            await self._take(measure, excess)

    async def _relieve_masters(self) -> None:
        """Purge more names at each look, since nobody knows how much space a name takes."""
        if self._disk_space.has_for_names(_MASTERS_MARGIN):
            self._names_wanted, self._are_names_spent = 0, False
            self._names_by_age = TrashByAge(self._tables)
            return
        is_first = not self._names_wanted
        self._names_wanted = min(2 * self._names_wanted or AT_ONCE, NAMES_MAX)
        measure = Measure(None, _as_one, Eviction.MASTERS_FULL)
        forgotten = await self._evict_oldest(measure, self._names_wanted, self._names_by_age)
        if forgotten:
            self._names_until = self._now() + 2 * LOOK_S
        self._are_names_spent = forgotten < self._names_wanted and not is_first

    async def _relieve_chunkservers(self) -> None:
        self._note_shown()
        began, need = self._now(), self._missing_bytes()
        if need <= 0:
            # Volumes stay blocked until the space shows, or an eviction succeeds.
            self._is_spent &= self._is_room_wanted and not self._is_asked()
            return
        is_resting = began < self.spent_at + SHORT_S and not self._is_asked()
        if is_resting or began < self._paused_until or self.are_packs_uncounted(self._evicted_at):
            return
        measure = Measure(Load.CHUNKS, self._own_bytes, Eviction.CHUNKSERVERS_FULL)
        freed = await self._evict_oldest(measure, need, TrashByAge(self._tables))
        if not freed and self._is_last_resort():
            held = self._amounts(Load.CHUNKS).total()
            gain = partial(self._unheld_bytes, self.staying_snapshots())
            freed = await self._take(measure._replace(gain=gain), need)
            self._useless_bytes = -1 if freed else held
        self._is_spent = freed < need
        if self._is_spent:
            self.spent_at = self._now()

    async def _evict_oldest(self, measure: Measure, need: float, by_age: TrashByAge) -> float:
        """Evict names and snapshots by their age until the need is met. Returns their gain."""
        freed = 0.0
        while freed < need:
            snapshot = self.oldest_snapshot(measure.reason)
            if snapshot is None:
                return freed + await self._take(measure, need - freed)
            by_age.begin_round(snapshot.taken_ns)
            freed += await self._take(measure, need - freed, by_age)
            if freed < need:
                by_age.note_exhausted()
                size_bytes = await self.evict_snapshot(snapshot, measure.reason)
                # On the masters' disks, the next look shows what a snapshot has freed.
                freed += size_bytes if measure.load == Load.CHUNKS else need
        return freed

    def _is_last_resort(self) -> bool:
        """Whether a writer would get ENOSPC next.

        Then files with shared chunks go, too: they may share them only with each other.
        """
        is_coming = self.snapshots_can_free_space(Eviction.CHUNKSERVERS_FULL)
        return self._is_asked() and not is_coming and self._now() >= self._space_until

    # -- how much space the chunkservers need

    def _missing_bytes(self) -> float:
        """How much has to be freed now, beyond what is on its way."""
        now_ns, (total, free) = self._retention_ns(), self._chunkservers.space()
        low_bytes, high_bytes = FREE_LEAST * total, (FREE_LEAST + FREED_LEAST) * total
        self._low_since_ns = min(self._low_since_ns, now_ns) if free < low_bytes else math.inf
        coming = self._coming_bytes()
        if self._is_asked():  # the writer's disks are full, whatever the others have
            # An eviction takes seconds to show. With steps of less than a chunk, as on a small
            # cluster, the writer's time would run out while history remains (J18).
            return max(high_bytes - free, FREED_LEAST * total, CHUNK_BYTES) - coming
        if self._is_room_wanted:
            return self._missing_for_volumes()
        is_lasting = now_ns >= self._low_since_ns + SHORT_S * 1e9 and not self._awaits_servers()
        return high_bytes - free - coming if is_lasting and free + coming < low_bytes else 0

    def _missing_for_volumes(self) -> float:
        total, free = self._chunkservers.space()
        below_bytes = (FREE_LEAST + FREED_LEAST) * total - free - self._coming_bytes()
        return below_bytes + FREED_LEAST * total if below_bytes > 0 else 0

    def _coming_bytes(self) -> float:
        return max(self.pending_bytes(), self.freeable_bytes())

    def _note_shown(self) -> bool:
        """End the wait for the last evictions if their space has shown. Returns whether it has."""
        now = self._now()
        is_awaited = self.pending_bytes() or now < self._paused_until
        if not is_awaited or now < self._evicted_at + _BEGUN_S or self._awaits_packs():
            return False
        if self._is_on_its_way(self._chunkservers.alive()):
            return False
        self._pending, self._paused_until, self._space_until = [], now, now
        return True

    def _is_asked(self) -> bool:
        return self._now() < self._asked_at + 2 * LOOK_S

    def _awaits_servers(self) -> bool:
        """Whether a server is away that is expected back. It may have the missing space."""
        servers, modes = self._chunkservers, self._chunkservers.modes()
        away = [id for id, _, _ in queries.servers(self._tables) if servers.find(id) is None]
        tended = [id for (id, _), one in modes.items() if one.mode == ServerMode.MAINTENANCE]
        grace_s = self._limits.repair_grace_s
        return any(id in tended or servers.dead_for_s(id) < grace_s for id in away)

    # -- what a record frees

    def _unheld_bytes(self, staying: list[snapshots.Record], lost: Lost) -> int:
        """The bytes of a file, unless it has a name or a snapshot that stays has its chunks."""
        inode = find_inode(self._tables, lost.inode)
        if inode is None or inode.nlink:
            return 0
        frontier = next((one.frontier for one in staying if one.taken_ns < lost.lost_ns), 0)
        rows = islice(self._tables.scan(EXTENTS, *range_of(lost.inode)), EXTENTS_SEEN)
        return lost.load_bytes * any(Extent.decode(value).handle >= frontier for _, value in rows)

    def _own_bytes(self, lost: Lost) -> int:
        """The bytes in chunks that only this file has, if only the trash has the file."""
        try:
            return self._bytes_only_of(lost.inode)
        except Failure, struct.error:  # an unreadable row must not hold up the other files
            return 0

    def _bytes_only_of(self, file: int) -> int:
        inode = find_inode(self._tables, file)
        if inode is None or inode.nlink:
            return 0
        rows = islice(self._tables.scan(EXTENTS, *range_of(file)), EXTENTS_SEEN)
        extents = [Extent.decode(value) for _, value in rows]
        frontier = Past(self._tables, snapshots.catalog(self._tables)).frontier_of(file)
        blocks = sum(self._freed_blocks(one) for one in extents if one.handle >= frontier)
        return blocks * BLOCK_BYTES * inode.extents // max(1, len(extents))

    def _freed_blocks(self, extent: Extent) -> int:
        chunk = queries.readable_chunk(self._tables, extent.handle)
        return 0 if chunk is None else freed_blocks(self._tables, chunk, extent.blocks)

    # -- choosing

    def _amounts(self, load: Load | None) -> Counter[int]:
        """How many bytes of that load each user has; None: how many names."""
        amounts = Counter[int]()
        for one in Load if load is None else (load,):
            for uid, share in trash_usage.shares(self._tables, one):
                amounts[uid] += share.names if load is None else share.load_bytes
        return amounts

    async def _take(self, measure: Measure, need: float, by_age: TrashByAge | None = None) -> int:
        """Purge records of whoever has most until the need is met. Returns their gain.

        With `by_age` only those of its round go.
        """
        if need <= 0:
            return 0
        users = sorted((-amount, uid, b"") for uid, amount in self._amounts(measure.load).items())
        freed, evicted = 0, Counter[int]()
        while users and freed < need:
            negative, uid, after = heapq.heappop(users)
            # Going a little below the next user keeps the batches large.
            lead = -negative + (users[0][0] if users else 0) - negative // 16
            batch = self._batch(measure, uid, after, min(need - freed, max(1, lead)), by_age)
            if batch.last:
                heapq.heappush(users, (negative + batch.gain, uid, batch.last))
            await self._purge(batch.postponed)
            if batch.victims:
                await self._evict(tuple(batch.victims), measure)
                evicted[uid] += len(batch.victims)
            freed += batch.gain
            await trio.lowlevel.checkpoint()
        if freed and measure.load == Load.CHUNKS:
            self.note_evicted(freed)
        for uid, names in evicted.items():
            text = "%s: %d names that %s has removed left the trash early: %s"
            log.warning(
                text, self._env.name, names, trash_usage.owner_name(uid), measure.reason.text
            )
        return freed

    async def _evict(self, keys: tuple[bytes, ...], measure: Measure) -> None:
        await self._leases.propose(EvictLost(keys, measure.reason, measure.load is None))

    def _batch(
        self, measure: Measure, uid: int, after: bytes, need: float, by_age: TrashByAge | None
    ) -> _Batch:
        """Choose among a user's next records.

        A volume's newest records go whatever their age, so that a flood displaces only itself.
        """
        tables, loads = self._tables, Load if measure.load is None else (measure.load,)
        victims, postponed, gained, last = dict[bytes, None](), list[bytes](), 0, b""
        if measure.load is None and uid >= trash_usage.VOLUME_OWNERS:
            by_age = None  # none of its names waits for a snapshot, and a flood adds more
        of_user = by_age.of_user if by_age else partial(trash_usage.of_user, tables)
        for place, at in islice(of_user(loads, uid, after), AT_ONCE):
            if gained >= need or len(victims) >= AT_ONCE:
                break
            last = place
            lost = self._readable(at)
            if lost is None or at in victims or place != lost.eviction_place(records.id_of(at)):
                continue
            if not lost.volume and trees.kept_until(tables, at, lost) > lost.ends_ns:
                postponed.append(at)
                continue
            is_due = by_age is None or by_age.is_due(lost)
            may_go = (is_due or bool(lost.volume)) and expiry.may_evict(tables, at, lost)
            if may_go and (gain := measure.gain(lost)):
                victims[at], gained = None, gained + gain
                if measure.load == Load.CHUNKS:  # they go only with the file's last name
                    victims |= dict.fromkeys(trash.records_of(tables, lost.inode, AT_ONCE))
            elif by_age and not (is_due and may_go):
                by_age.defer(uid, place, lost)
            elif lost.volume and measure.reason is Eviction.TOO_MANY_NAMES:
                gained += 1  # a directory goes after its names; no older record goes in its place
        return _Batch(victims, postponed, gained, last)


async def _evict_nothing(_record: snapshots.Record, _reason: Eviction) -> int:
    return 0


def _load_bytes(lost: Lost) -> int:
    return lost.load_bytes


def _as_one(_: Lost) -> int:
    return 1
