"""Answers requests about snapshots, and takes and removes the scheduled ones.

One snapshot is taken at a time, in a task of the leadership. So a request can be repeated, and an
operator can go away, without harm.

Clients cache a snapshot's rows and the list of snapshots under leases. They invalidate the list
before it changes, and a snapshot's rows before it is removed: its chunks may be deleted afterwards.
"""

import errno
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from itertools import count, islice

import trio
from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.layout import NAME_MAX_BYTES
from dfs.messages.alerts import DismissAlert
from dfs.messages.common import Done
from dfs.messages.snapshots import (
    BEFORE_REWIND,
    ON_ALERT,
    CreateSnapshot,
    Creating,
    ListSnapshots,
    RemoveSnapshot,
    Schedule,
    SetAccess,
    SetSchedule,
    Snapshot,
    Snapshots,
)
from dfs.messages.trash import Eviction
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.records import NUMBER_END
from dfs.rules.namespace.shared_settings import name_at
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock
from master.callbacks import required
from master.clients.disk_space import DiskSpace
from master.history.snapshots import diff, holdings
from master.history.snapshots.changes import needs_snapshot
from master.history.snapshots.retention import OCCASIONS_NS, Retention
from master.history.snapshots.scheduling import Timetable
from master.history.snapshots.taking import Taking, busy
from master.history.trash import Trash
from master.leases.committing import accepted, commit
from master.leases.leases import Leases
from master.shared import Shared
from master.state import snapshots
from master.state.activity import alerts
from master.state.commands import (
    DropSnapshot,
    ProtectSnapshot,
    ShowSnapshot,
    SkipSnapshot,
    SweepPast,
    TakeSnapshot,
)
from master.state.mirror import records as mirror
from master.state.mirror.commands import Marked, PutMark
from master.state.recovery import recovering
from master.state.snapshots import occasions
from master.state.volumes import shards

log = logging.getLogger(__name__)

PAGE = 1000  # snapshots in an answer
ANSWER_S = 0.5  # seconds until a request gets the reply that its snapshot is not finished
LOOK_S = 5.0
RETRY_S = 60.0  # until a scheduled snapshot that has failed is tried again
JOBS_MAX = 64  # snapshots that are asked for, or whose outcome nobody has fetched
VOLUME_GAP_S = 10.0  # between the snapshots that one volume asks for; each pauses all writers
_VOLUME_JOBS_MAX = 4  # unfinished ones of all volumes
_OF_VOLUMES_MAX = 1000  # snapshots that all volumes together have asked for
_OF_ONE_VOLUME_MAX = 64  # a credential can claim to be any number of people
_OF_PEOPLE_MAX = 4000  # snapshots before the rewinds of all clients with the cluster key


@dataclass(slots=True)
class _Job:
    """A snapshot that somebody has asked for."""

    taking: Taking
    done: trio.Event = field(default_factory=trio.Event)
    outcome: Snapshot | Failure | None = None
    volume: int = 0  # of the credential that has asked


class SnapshotService:
    """The snapshots of one leadership. `taking` is a factory of `Taking`."""

    def __init__(
        self, shared: Shared, leases: Leases, trash: Trash, taking: Callable[[], Taking]
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._leases, self._taking = shared.limits, leases, taking
        self.turn = Lock()  # held while a snapshot is taken, or a mirror's round lands
        self._jobs: dict[int, _Job] = {}  # by token
        self._changed = Broadcast()  # of schedules and snapshots
        self._retention, self._disk_space = Retention(shared, trash.limits), DiskSpace(shared)
        self._trash_limits, self._retention_ns = trash.limits, shared.retention_ns
        trash.limits.snapshots_can_free_space = self.can_free_space
        trash.limits.staying_snapshots = self._retention.staying
        trash.limits.oldest_snapshot = self._retention.evictable
        trash.limits.evict_snapshot = self._evict
        self._asked, self._to_take = trio.open_memory_channel[CreateSnapshot](JOBS_MAX)
        self._retry_at = 0.0  # monotonic
        self._alert_retry_at = 0.0
        self._volume_turns = LruCache[int, float](most_entries=_OF_VOLUMES_MAX)  # monotonic
        # By session and uid: when that person has last begun a rewind, and its target's time.
        self.rewinding = LruCache[tuple[int, int], tuple[int, int]](most_entries=_OF_VOLUMES_MAX)
        self.on_look: Callable[[], None] = lambda: None  # at least every `LOOK_S`
        self._timetable, self._meter = Timetable(shared), shared.meter
        self._meter.schedule_problem = ""
        self.on_change: Callable[[], None] = lambda: None  # an unscheduled one is shown, or removed
        self.on_frozen: Callable[[], None] = required(lambda: None)  # a snapshot is shown

    def handlers(self) -> Handlers:
        return {
            CreateSnapshot: self._create,
            ListSnapshots: self._list,
            RemoveSnapshot: self._remove,
            SetSchedule: self._set_schedule,
            SetAccess: self._set_access,
            **diff.handlers(self._tables),
        }

    # -- requests

    async def _create(self, request: Request) -> Creating:
        message: CreateSnapshot = request.message
        if not 0 < message.token < NUMBER_END:
            raise busy(f"{message.token} is no token")
        job = self._jobs.get(message.token)
        if job is None:
            for record in islice(snapshots.up_to(self._tables), JOBS_MAX):
                if record.shown and record.token == message.token:  # by an earlier leader
                    return Creating("done", record.to_message(self._tables))
            credential = request.connection.credential
            volume = credential.volume if credential else 0
            if volume and not self._is_turn_of(volume):
                await self._env.clock.sleep(ANSWER_S)
                return Creating("waiting for another snapshot")
            job = self._begin(message, volume)
        await self._env.clock.wait(job.done, ANSWER_S)
        if isinstance(job.outcome, Failure):
            self._jobs.pop(message.token, None)
            raise job.outcome
        return Creating(job.taking.step, job.outcome, job.taking.silent, job.taking.unended)

    def _is_turn_of(self, volume: int) -> bool:
        running = sum(1 for job in self._jobs.values() if job.volume and job.outcome is None)
        turn_at = self._volume_turns.get(volume) or -math.inf
        return running < _VOLUME_JOBS_MAX and self._env.clock.monotonic() >= turn_at

    def _must_allow_rewind(self, volume: int, person: int) -> None:
        """At a limit of all people the rewind is refused, since it must not displace another's."""
        mirror.must_be_writable(self._tables)
        occasional, kept = self._retention.occasional(), Counter[int]()
        for occasion, records in occasional.items():
            kept[occasion.volume] += len(records)
        own = occasional.get(occasions.Occasion(BEFORE_REWIND, volume, person), ())
        is_full = kept[volume] >= (_OF_ONE_VOLUME_MAX if volume else _OF_PEOPLE_MAX)
        is_full |= bool(volume) and kept.total() - kept[0] >= _OF_VOLUMES_MAX
        if is_full and len(own) < occasions.limit_of(volume):
            raise busy("there are too many snapshots of rewinds; an operator can remove old ones")
        if volume:
            self._must_have_space()

    def _must_have_space(self) -> None:
        if not self._disk_space.has_for_names():
            raise busy("the masters' disks are nearly full")

    def _begin(self, message: CreateSnapshot, volume: int) -> _Job:
        self._must_be_possible()
        if message.rewinds_to is not None:
            self._must_allow_rewind(volume, message.person)
        if len(self._jobs) >= JOBS_MAX:
            self._jobs = {token: job for token, job in self._jobs.items() if job.outcome is None}
        if len(self._jobs) >= JOBS_MAX:
            raise busy(f"{JOBS_MAX} others are asked for already")
        job = self._jobs[message.token] = _Job(self._taking(), volume=volume)
        self._volume_turns.put(volume, math.inf)
        self._asked.send_nowait(message)
        return job

    def _must_be_possible(self) -> None:
        if recovering(self._tables) is not None:
            text = "snapshots wait for the end of the recovery: see `dfs meta recovered`"
            raise Failure(Code.ERRNO, text, errno=errno.EBUSY)

    def _list(self, request: Request) -> Snapshots:
        message: ListSnapshots = request.message
        newest = message.before - 1 if 0 < message.before < NUMBER_END else NUMBER_END - 1
        found = [
            record.to_message(self._tables) for record in islice(self._shown(newest), PAGE + 1)
        ]
        deleting = sum(1 for _ in snapshots.deleting(self._tables))
        return Snapshots(
            snapshots=tuple(found[:PAGE]),
            ends=len(found) <= PAGE,
            schedules=self._timetable.schedules(),
            root_only=snapshots.catalog(self._tables).root_only,
            going=deleting,
        )

    def _shown(self, newest: int = NUMBER_END - 1) -> Iterator[snapshots.Record]:
        return (record for record in snapshots.up_to(self._tables, newest) if record.shown)

    async def _remove(self, request: Request) -> Done:
        message: RemoveSnapshot = request.message
        await self.remove(message.number)
        return Done()

    async def _set_schedule(self, request: Request) -> Done:
        self._must_be_possible()
        await commit(self._leases, request.message)
        self._changed.notify_all()
        return Done()

    async def _set_access(self, request: Request) -> Done:
        self._must_be_possible()
        await self.set_access(root_only=request.message.root_only)
        return Done()

    # -- changes

    async def remove(self, number: int) -> None:
        record = snapshots.by_number(self._tables, number)
        if record is not None and record.shown:
            await self._drop(record)

    async def set_access(self, *, root_only: bool) -> None:
        await self._change_list(SetAccess(root_only))

    async def take_mark(self, marked: Marked) -> snapshots.Record:
        """Take a snapshot for a mirror. It waits for a silent client as a schedule does."""
        async with self.turn:
            await self._drop_hidden()
            command = TakeSnapshot(b"", 0, 0, self._raft.lineage)
            snapshot = await self._taking().run(command, self._limits.session_ttl_s)
            await commit(self._leases, PutMark(snapshot.number, marked))
            record = snapshots.by_number(self._tables, snapshot.number)
        assert record is not None, "only its taker removes a new mark"
        return record

    async def freeze(self) -> None:
        """Freeze all present chunks, by a snapshot that is never shown."""
        self._must_be_possible()
        async with self.turn:
            await self._drop_hidden()
            command = TakeSnapshot(b"", 0, 0, self._raft.lineage)
            await self._taking().run(command, self._limits.hand_over_s)
            await self._drop_hidden()
        self._changed.notify_all()

    async def name_mark(self, mark: snapshots.Record, name: bytes) -> None:
        """Make an ordinary snapshot of a mark, unless it is one, or its slot is taken by now."""
        with ignoring(errno.EEXIST, errno.ENOSPC):
            await self._change_list(ShowSnapshot(mark.number, self._unused(name)))
        self.on_change()

    async def take_once(self, name: bytes, token: int, taken_ns: int) -> int:
        """Take the snapshot with that token, unless it is there. Returns its number."""
        for record in islice(snapshots.up_to(self._tables), JOBS_MAX):
            if record.shown and record.token == token:
                return record.number
        command = TakeSnapshot(self._unused(name), 0, token, 0, taken_ns)
        return (await self._take(self._taking(), command, self._limits.hand_over_s)).number

    async def _take(self, taking: Taking, command: TakeSnapshot, patience_s: float) -> Snapshot:
        async with self.turn:
            await self._drop_hidden()
            name = self._name_for(command)
            self._check_name(name)
            command = replace(command, name=name, lineage=self._raft.lineage)
            snapshot = await taking.run(command, patience_s)
            await self._change_list(ShowSnapshot(snapshot.number))
        log.info("%s: snapshot %r is taken", self._env.name, name.decode(errors="replace"))
        if taking.unended:
            text = "%s: the new snapshot may lack a dead client's last appends to inodes %s"
            log.warning(text, self._env.name, ", ".join(map(str, taking.unended)))
        self._changed.notify_all()
        if not command.every_s:
            self.on_change()
        self.on_frozen()
        return snapshot

    def _name_for(self, command: TakeSnapshot) -> bytes:
        if not command.occasion:
            return command.name or self._unused(self.name_for_now())
        name = command.occasion.encode() + b"-" + self.name_for_now()
        if shard := shards.own(self._tables):  # equal names in two shards mean one snapshot (S9)
            name += b"-shard%d" % shard
        return self._unused(command.name) if command.name else self._next_of(name)

    def _next_of(self, stem: bytes) -> bytes:
        """Number the snapshots of one minute. An undo must not reach a later one by its name."""
        recent = islice(snapshots.up_to(self._tables), JOBS_MAX)
        last = next((one.name for one in recent if one.name.startswith(stem)), b"")
        number = last.removeprefix(stem + b"-")
        return self._unused(stem, first=int(number) + 1 if number.isdigit() else 1)

    def _check_name(self, name: bytes) -> None:
        if snapshots.by_name(self._tables, name) is not None:
            text = f"snapshot {quoted(name)} exists already: choose another name, or remove it"
            raise Failure(Code.ERRNO, text, errno=errno.EEXIST)
        snapshots.check_new(self._tables, name)

    def name_for_now(self) -> bytes:
        return name_at(self._raft.clock.now_ns())

    def _scheduled_name(self, schedule: Schedule) -> bytes:
        """Shards name a snapshot after the time when it was last due, however late each is (S9)."""
        if not shards.is_one_of_several(self._tables):
            return b""
        now_ns = self._raft.clock.now_ns()
        return self._unused(
            name_at(now_ns - (now_ns - schedule.due_ns) % (schedule.every_s * 10**9))
        )

    def _unused(self, stem: bytes, first: int = 1) -> bytes:
        """Return that name, with a number after it if it is taken."""
        suffixes = (b"-%d" % number if number > 1 else b"" for number in count(first))
        names = (stem[: NAME_MAX_BYTES - len(suffix)] + suffix for suffix in suffixes)
        return next(name for name in names if snapshots.by_name(self._tables, name) is None)

    async def _drop_hidden(self) -> None:
        """Drop the hidden snapshot of a failed attempt. That can only be the newest one."""
        while (record := next(snapshots.up_to(self._tables), None)) and not record.shown:
            if mirror.is_marked(self._tables, record.number):
                return
            await commit(self._leases, DropSnapshot(record.number))

    async def _change_list(
        self, command: object, slot: int = 0, only_if: Callable[[], bool] = lambda: True
    ) -> bool:
        """Commit a command once no client caches the list of snapshots, nor rows of that slot.

        A silent client makes that take long, so `only_if` is asked afterwards. Returns its answer.
        """
        leases = self._leases
        leases.occupy((snapshot_inodes.SNAPSHOTS,))
        leases.closed_slots[slot] += 1

        def reopen() -> None:
            leases.closed_slots[slot] -= 1
            leases.release((snapshot_inodes.SNAPSHOTS,))

        try:
            await leases.until_reported()
            await leases.clear([snapshot_inodes.SNAPSHOTS, *leases.table.in_slot(slot)])
            leases.check_leading()
            waiter = self._raft.submit(command) if only_if() else None
        except BaseException:
            reopen()
            raise
        if waiter is None:
            reopen()
            return False
        waiter.on_done = reopen  # not earlier, even if this task is cancelled
        accepted(await waiter.wait())
        return True

    async def _drop(
        self,
        record: snapshots.Record,
        reason: Eviction | None = None,
        only_if: Callable[[], bool] = lambda: True,
    ) -> bool:
        command = DropSnapshot(record.number, reason or 0)
        if not await self._change_list(command, record.slot, only_if):
            return False
        about = self._env.name, record.name.decode(errors="replace")
        if reason is None:
            log.info("%s: snapshot %r is removed", *about)
        else:
            log.warning("%s: snapshot %r is removed early: %s", *about, reason.text)
        self._changed.notify_all()
        if not record.every_s:
            self.on_change()
        return True

    async def _evict(self, record: snapshots.Record, reason: Eviction) -> int:
        """Remove a snapshot for lack of space. Returns the bytes of the chunks that this frees."""
        await self._sweep_all()  # while that fails, a removal frees nothing
        size_bytes = await holdings.own_bytes(self._tables, record)
        if not await self._drop(record, reason, only_if=lambda: self._retention.may_evict(record)):
            return 0  # an alert or a rewind has protected it meanwhile
        await self._sweep_all()  # only then is it known what the others hold
        self._trash_limits.note_evicted(size_bytes)
        return size_bytes

    async def _sweep_all(self) -> None:
        while await self._sweep():
            pass

    async def _sweep(self) -> bool:
        """Hand on or drop some rows of a removed snapshot. Returns whether there was one."""
        is_deleting = next(snapshots.deleting(self._tables), 0) > 0
        if is_deleting:
            await commit(self._leases, SweepPast(self._limits.reap_batch))
        return is_deleting

    # -- the tasks

    async def run(self) -> None:
        """Take what is asked for or due, and remove what is old, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._take_asked)
            nursery.start_soon(self._repeat, self._take_due, LOOK_S)
            await self._repeat(self._tidy, LOOK_S)

    async def _take_asked(self) -> None:
        async for message in self._to_take:
            job = self._jobs[message.token]
            try:
                job.outcome = await self._take_for(job, message)
            except Failure as failure:
                job.outcome = failure
            self._volume_turns.put(job.volume, self._env.clock.monotonic() + VOLUME_GAP_S)
            job.done.set()

    async def _take_for(self, job: _Job, message: CreateSnapshot) -> Snapshot:
        """A volume's request ends no silent client's session: it waits as a schedule does."""
        command = TakeSnapshot(message.name, 0, message.token)
        if message.rewinds_to is not None:
            about = {"volume": job.volume, "person": message.person}
            command = replace(command, occasion=BEFORE_REWIND, **about)
        if message.rewinds_to:
            await commit(self._leases, ProtectSnapshot(message.rewinds_to, job.volume))
        patience_s = self._limits.session_ttl_s if job.volume else self._limits.hand_over_s
        taken = await self._take(job.taking, command, patience_s)
        if message.rewinds_to and (target := snapshots.by_number(self._tables, message.rewinds_to)):
            self.rewinding.put((message.session, message.person), (taken.taken_ns, target.taken_ns))
        return taken

    def wake(self) -> None:
        """An alert was raised or dismissed, or marks are to be swept."""
        self._changed.notify_all()

    async def _take_for_alerts(self) -> None:
        """Take the snapshot that an alert lacks, even if an earlier leader has raised it."""
        is_wanted = any(not alert.taken for alert in alerts.listed(self._tables))
        if not is_wanted or self._env.clock.monotonic() < self._alert_retry_at:
            return
        try:
            self._must_have_space()
            command = TakeSnapshot(b"", 0, 0, occasion=ON_ALERT)
            await self._take(self._taking(), command, self._limits.session_ttl_s)
        except Failure:
            self._alert_retry_at = self._env.clock.monotonic() + RETRY_S
            raise

    async def _repeat(self, step: Callable[[], Awaitable[bool]], pause_s: float) -> None:
        """Take steps as long as they find work, and then look again after a while."""
        await self._env.clock.sleep(pause_s)  # chunkservers have reported their free space by then
        while True:
            changed = self._changed.next()
            try:
                while self._raft.may_read() and recovering(self._tables) is None and await step():
                    pass
            except Failure as failure:
                log.info("%s: snapshots wait: %s", self._env.name, failure.message)
            await self._env.clock.wait(changed, pause_s)

    async def _take_due(self) -> bool:
        """Take a scheduled snapshot. It waits for a silent client until its session expires."""
        await self._take_for_alerts()
        due = self._timetable.due()
        if not due:
            self._meter.schedule_problem = ""
        if not due or self._env.clock.monotonic() < self._retry_at:
            return False
        first = min(due, key=lambda one: one.due_ns)
        command = TakeSnapshot(self._scheduled_name(first), first.every_s, 0)
        try:
            if first.if_changed and not await needs_snapshot(self._tables):
                await commit(self._leases, SkipSnapshot(first.every_s))
            else:
                self._must_have_space()
                await self._take(self._taking(), command, self._limits.session_ttl_s)
            self._timetable.taken(command.every_s)
        except Failure as failure:
            self._leases.check_leading()
            self._meter.schedule_problem = failure.message
            self._retry_at = self._env.clock.monotonic() + RETRY_S
            log.warning("%s: a schedule is late: %s", self._env.name, failure.message)
        return True

    async def _tidy(self) -> bool:
        """Do one step of removing. Returns whether there may be more."""
        self.on_look()
        for alert in alerts.listed(self._tables):
            if self._retention_ns() - alert.began_ns > OCCASIONS_NS:
                await commit(self._leases, DismissAlert(alert.number))
        if not snapshots.catalog(self._tables).last:
            return False
        if await self._sweep():
            return True
        if not self.turn.locked():
            async with self.turn:
                await self._drop_hidden()
        if (surplus := self._retention.next()) is not None:
            await self._drop(surplus, only_if=lambda: self._retention.next() == surplus)
        elif (thinned := self._retention.to_thin()) is not None:
            await self._evict(thinned, Eviction.CHUNKSERVERS_FULL)
        return surplus is not None

    def note_evicted(self) -> None:
        """Marks go for lack of space. Nothing else does until it is known what that has freed."""
        self._retention.note_evicted()

    def thins(self) -> bool:
        """See `Retention.thins`."""
        return self._retention.thins()

    def can_free_space(self, reason: Eviction) -> bool:
        """Whether a snapshot is being removed, or a mark or snapshot can go for that space."""
        is_deleting = next(snapshots.deleting(self._tables), 0) > 0
        has_marks = bool(mirror.marks(self._tables))
        return is_deleting or has_marks or self._retention.evictable(reason) is not None
