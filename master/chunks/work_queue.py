"""The one queue for the leader's work on chunks: what goes first, how much at once, and backoff.

An owner (`WorkQueue.owner`) adds keys, each under a kind. When a key's turn comes, the queue calls
the owner, which looks at the present state and answers with a `Start`, with `BUSY`, or with None if
nothing is left to do. So the queue holds no plans that could become obsolete.

- Kinds are served in their order, and the keys of a kind in the order of their arrival. A repair
  may overtake those that are `Blocked`.
- An owner's key is in the queue once: it waits, runs, or is delayed.
- Resync, repair and work on packs each have limits of their own, in total and for each server.
  Work that a client awaits has none.
- Work on packs does not start while endangered or under-replicated work waits for a slot.
- Nothing starts without Raft's lease, or during a recovery.
- Resyncs are never dropped. Other keys are dropped beyond a bound, and their owners have to find
  them again. The same holds for a new leader, since the queue is in memory.
"""

import enum
import heapq
import logging
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from itertools import chain, count, islice
from math import inf
from typing import Any, Final

import trio

from dfs.config import MasterLimits
from dfs.errors import Failure
from dfs.messages.cluster import QueuedWork
from dfs.runtime import Env
from dfs.tasks import backoff
from master.chunks.repair_limits import RepairLimits

log = logging.getLogger(__name__)


IDLE_S = 0.25  # seconds until the lease is checked again, and busy keys get another turn
TURNS_AT_ONCE = 64  # before other tasks run
BUSY_PACK_KEYS = 16  # busy keys that later work on packs may overtake
DELAYED_TIMES = 16  # an owner's keys of one kind in backoff, as a multiple of `repair_queue`


class WorkKind(enum.IntEnum):
    """The kinds of work, the most urgent first. Those of repair equal their `RepairClass`.

    The rebuilding of a piece takes the kind of repair that fits its pack.
    """

    AWAITED = -1  # a resync for which a client waits
    RESYNC = 0
    ENDANGERED = 1
    UNDER_REPLICATED = 2
    DRAINING = 3
    MISPLACED = 4
    REBALANCING = 5
    SURPLUS = 6
    UNPACKING = 7
    PACKING = 8
    REWRITING = 9

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", "-")

    @property
    def group(self) -> Group:
        if self <= WorkKind.RESYNC:
            return Group.RESYNC if self is WorkKind.RESYNC else Group.AWAITED
        return Group.REPAIR if self <= WorkKind.SURPLUS else Group.PACKS


class Group(enum.Enum):
    """Kinds that share their limits."""

    AWAITED = 1
    RESYNC = 2
    REPAIR = 3
    PACKS = 4


@dataclass(frozen=True, slots=True)
class Start:
    """The answer that there is work. Beyond a limit it counts as `BUSY`, and `run` is not called.

    If `run` raises a Failure, the key gets another turn after a backoff. Otherwise it leaves the
    queue, unless its owner has called `schedule` or `back_off` meanwhile.
    """

    servers: tuple[int, ...]  # those that it loads; a repair without any is not a copy
    run: Callable[[], Awaitable[object]]
    size_bytes: int = 0  # what it will store on the first of them
    kind: WorkKind | None = None  # its present kind, if that is another one of the same group


class Busy(enum.Enum):
    """The answer that the servers are at their limit. The key keeps its place."""

    BUSY = 1


@dataclass(frozen=True, slots=True)
class Blocked:
    """The answer that a copy needs a slot on one of these sources, and on one of these targets.

    The key keeps its place, and gets no turn until then.
    """

    sources: frozenset[int]
    targets: frozenset[int]


BUSY: Final = Busy.BUSY
Answer = Start | Busy | Blocked | None


class _State(enum.Enum):
    WAITING = 1
    RUNNING = 2
    DELAYED = 3
    BACKOFF = 4  # delayed after a failure


@dataclass(slots=True, eq=False)
class _Item:
    owner: Owner[Any]
    key: Hashable
    kind: WorkKind
    state: _State | None = None  # None: it is not in the queue
    active: bool = False  # it has its turn, or runs
    then: tuple[WorkKind, _State, float] | None = None  # kind, state and delay after that
    timer: int = 0  # the number of its valid timer
    failures: int = 0
    avoid: tuple[int, ...] = ()
    blocked: Blocked | None = None

    def is_blocked(self, full: frozenset[int]) -> bool:
        """`full`: the servers without a slot."""
        blocked = self.blocked
        return blocked is not None and (blocked.sources <= full or blocked.targets <= full)


class Owner[K: Hashable]:
    """One part's keys in the queue. Its methods may also be called in a turn, and by a job."""

    def __init__(self, queue: WorkQueue, turn: Callable[[WorkKind, K], Answer]) -> None:
        self._queue, self._turn = queue, turn
        self._items: dict[K, _Item] = {}
        self._counts: Counter[tuple[WorkKind, _State]] = Counter()
        self._unqueued: dict[WorkKind, int] = {}

    def __contains__(self, key: K) -> bool:
        return key in self._items

    def count(self, kind: WorkKind) -> int:
        """The number of keys of that kind that wait, run or are delayed."""
        return sum(self._counts[kind, state] for state in _State)

    def waiting(self) -> int:
        """The number of keys that wait for their turn, without delayed ones."""
        return sum(self._counts[kind, _State.WAITING] for kind in WorkKind)

    def add(self, kind: WorkKind, key: K) -> bool:
        """Queue the key. Returns False if that changes nothing, or if the kind's queue is full.

        A more urgent kind raises the priority of a queued key, and ends its backoff.
        """
        item = self._items.get(key) or _Item(self, key, kind)
        is_known = item.active or (item.state is not None and item.kind <= kind)
        if is_known or self._queue.is_full(kind):
            return False
        self._queue._place(item, kind, _State.WAITING)
        return True

    def schedule(self, kind: WorkKind, key: K, after_s: float = 0.0) -> None:
        """Give the key another turn after that time, even if it runs or is in backoff now.

        A turn that is already due is not postponed.
        """
        item = self._items.get(key) or _Item(self, key, kind)
        self._queue._plan(item, kind, _State.DELAYED if after_s > 0 else _State.WAITING, after_s)

    def back_off(
        self,
        key: K,
        *,
        kind: WorkKind | None = None,
        at_most_s: float = inf,
        failed: bool = True,
        avoid: int | None = None,
    ) -> None:
        """Delay a queued key for a time that doubles with each failure.

        `kind`: its present kind, if that has changed. `avoid`: the server to blame (`avoided`).
        """
        item = self._items[key]
        kind = item.kind if kind is None else kind
        delay_s = min(at_most_s, self._queue.backoff_s(kind, item.failures + 1))
        item.failures += failed
        if avoid is not None:
            item.avoid = (*item.avoid[-2:], avoid)
        self._queue._plan(item, kind, _State.BACKOFF, delay_s)

    def forget_failures(self, key: K) -> None:
        """Begin the key's backoff anew. A key that leaves the queue needs no such call."""
        if item := self._items.get(key):
            item.failures, item.avoid = 0, ()

    def failures(self, key: K) -> int:
        """How often the key has failed."""
        return self._items[key].failures if key in self._items else 0

    def avoided(self, key: K) -> tuple[int, ...]:
        """The servers that were blamed for the key's last three failures."""
        return self._items[key].avoid if key in self._items else ()

    def resume(self, which: Callable[[K], bool]) -> None:
        """End the delays of these keys. Their backoff goes on doubling if they fail again."""
        for key, item in list(self._items.items()):
            if item.state in (_State.DELAYED, _State.BACKOFF) and which(key):
                self._queue._place(item, item.kind, _State.WAITING)

    def report(self, kind: WorkKind, unqueued: int) -> None:
        """Set how much more work of that kind is known than is queued. It counts as waiting."""
        self._unqueued[kind] = max(0, unqueued)


class WorkQueue:
    """The queue of one leadership. `may_work` says whether the chunk map can be relied on."""

    def __init__(self, env: Env, limits: MasterLimits, may_work: Callable[[], bool]) -> None:
        self._env, self._limits, self.may_work = env, limits, may_work
        self.repair_limits = RepairLimits(limits)
        self._owners: list[Owner[Any]] = []
        self._waiting = {kind: OrderedDict[_Item, None]() for kind in WorkKind}
        self._running: dict[Group, dict[_Item, Start]] = {group: {} for group in Group}
        self._timers: list[tuple[float, int, _Item]] = []  # a heap, by boottime
        self._numbers = count(1)
        self._busy_until: dict[WorkKind, float] = {}  # unless a job ends or a key is added
        self._wake = trio.Event()

    def owner[K: Hashable](self, turn: Callable[[WorkKind, K], Answer]) -> Owner[K]:
        """Register a part. `turn` must not block. A Failure that it raises means backoff."""
        self._owners.append(Owner(self, turn))
        return self._owners[-1]

    def resume(self) -> None:
        """End all delays except those of resyncs, since a server is back or has a new mode."""
        for item in chain.from_iterable(self._waiting.values()):
            item.blocked = None
        for _, number, item in list(self._timers):
            if item.timer == number and item.kind > WorkKind.RESYNC:
                self._place(item, item.kind, _State.WAITING)

    # -- load and status

    def load(self, group: Group) -> Counter[int]:
        """The group's running jobs, by server."""
        return Counter(s for start in self._running[group].values() for s in start.servers)

    def coming_bytes(self) -> Counter[int]:
        """The bytes that running jobs will store, by server."""
        coming: Counter[int] = Counter()
        for group in (Group.REPAIR, Group.PACKS):
            for start in self._running[group].values():
                coming.update(dict.fromkeys(start.servers[:1], start.size_bytes))
        return coming

    def has_slot(self, kind: WorkKind, servers: tuple[int, ...] = ()) -> bool:
        """Whether the limits allow another job of that kind on these servers."""
        limits, group = self._limits, kind.group
        if group is Group.REPAIR:
            return self._has_repair_slot(kind, servers)
        total, per_server = {
            Group.AWAITED: (inf, inf),
            Group.RESYNC: (limits.settles_at_once, limits.settles_per_server),
            Group.PACKS: (limits.pack_jobs_at_once, 1),
        }[group]
        running = self._running[group].values()
        if len(running) >= total:
            return False
        return all(sum(s in start.servers for start in running) < per_server for s in servers)

    def _has_repair_slot(self, kind: WorkKind, servers: tuple[int, ...]) -> bool:
        limits, running = self.repair_limits, self._running[Group.REPAIR].values()
        if len(running) >= limits.changes_at_once():
            return False
        copies = limits.copies_at_once()
        if kind is WorkKind.REBALANCING:
            copies = min(copies, self._limits.rebalance_copies_at_once)
        elif not servers:
            return True
        if sum(bool(start.servers) for start in running) >= copies:
            return False
        return self._full_servers().isdisjoint(servers)

    def _full_servers(self) -> frozenset[int]:
        """Those that have no slot for another copy."""
        load, most = self.load(Group.REPAIR), self.repair_limits.copies_on
        return frozenset(server for server, copies in load.items() if copies >= most(server))

    def waiting(self, group: Group) -> int:
        """The number of the group's keys that wait for their turn, without delayed ones."""
        return sum(len(keys) for kind, keys in self._waiting.items() if kind.group is group)

    def running(self, kind: WorkKind) -> int:
        """The number of running jobs of that kind."""
        return sum(item.kind is kind for item in self._running[kind.group])

    def is_full(self, kind: WorkKind) -> bool:
        """Whether further keys of that kind are refused."""
        return kind > WorkKind.RESYNC and len(self._waiting[kind]) >= self._limits.repair_queue

    def status(self) -> tuple[QueuedWork, ...]:
        """The numbers for every kind, the most urgent first."""
        counts = sum((owner._counts for owner in self._owners), Counter[Any]())
        return tuple(
            QueuedWork(
                kind.label,
                counts[kind, _State.WAITING]
                + counts[kind, _State.DELAYED]
                + sum(owner._unqueued.get(kind, 0) for owner in self._owners),
                counts[kind, _State.RUNNING],
                counts[kind, _State.BACKOFF],
            )
            for kind in WorkKind
        )

    def backoff_s(self, kind: WorkKind, failures: int) -> float:
        """The delay after that many failures in a row."""
        limits = self._limits
        first_s, most_s = limits.repair_retry_s, limits.repair_retry_max_s
        if kind <= WorkKind.RESYNC:
            first_s, most_s = limits.settle_retry_s, limits.settle_retry_max_s
        elif kind is WorkKind.ENDANGERED:
            first_s = limits.repair_interval_s
        return backoff.delay_s(failures, first_s=first_s, most_s=most_s)

    # -- the states of a key

    def _plan(self, item: _Item, kind: WorkKind, state: _State, delay_s: float) -> None:
        """Set the key's next turn. One that is due stays so, and can only become more urgent."""
        if item.active:
            if item.then is not None and item.then[1] is _State.WAITING:
                kind, state = min(kind, item.then[0]), _State.WAITING
            item.then = kind, state, delay_s
        elif item.state is not _State.WAITING:
            self._place(item, kind, state, delay_s)
        elif kind < item.kind and not self.is_full(kind):
            self._place(item, kind, _State.WAITING)

    def _place(self, item: _Item, kind: WorkKind, state: _State | None, delay_s: float = 0) -> None:
        """Move the key to that state, or drop it if there are too many."""
        owner = item.owner
        if item.state is not None:
            owner._counts[item.kind, item.state] -= 1
            self._waiting[item.kind].pop(item, None)
        if state is _State.WAITING:
            state = None if self.is_full(kind) else state
        elif state in (_State.DELAYED, _State.BACKOFF) and kind > WorkKind.RESYNC:
            is_over = owner._counts[kind, state] >= DELAYED_TIMES * self._limits.repair_queue
            state = None if is_over else state
        item.kind, item.state, item.timer, item.blocked = kind, state, 0, None
        if state is None:
            owner._items.pop(item.key, None)
            return
        owner._items[item.key] = item
        owner._counts[kind, state] += 1
        if state is _State.WAITING:
            self._waiting[kind][item] = None
            self._busy_until.pop(kind, None)
        elif state is not _State.RUNNING:
            item.timer = next(self._numbers)
            heapq.heappush(self._timers, (self._now() + delay_s, item.timer, item))
        self._wake.set()

    def _end_turn(self, item: _Item) -> None:
        then, item.then, item.active = item.then, None, False
        self._place(item, *(then or (item.kind, None, 0.0)))

    def _failed(self, item: _Item, error: Failure) -> None:
        text = "%s: work on chunks (%s) failed, and will be retried: %s"
        log.info(text, self._env.name, item.kind.label, error.message)
        item.owner.back_off(item.key)

    # -- the loop

    async def run(self) -> None:
        """Start jobs until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                if self.may_work() and not self._start_due(nursery):
                    await trio.lowlevel.checkpoint()
                    continue
                self._wake = trio.Event()
                await self._env.clock.wait(self._wake, self._pause_s())

    def _pause_s(self) -> float:
        if not self._timers or not self.may_work():
            return IDLE_S if self._timers or any(self._waiting.values()) else inf
        return max(0.001, min(IDLE_S, self._timers[0][0] - self._now()))

    def _start_due(self, nursery: trio.Nursery) -> bool:
        """Give keys their turns. Returns False if there are more to give at once."""
        now, turns = self._now(), 0
        while self._timers and self._timers[0][0] <= now:
            _, number, item = heapq.heappop(self._timers)
            if item.timer == number:
                self._place(item, item.kind, _State.WAITING)
        for kind, waiting in self._waiting.items():
            busy, most_busy = 0, BUSY_PACK_KEYS if kind.group is Group.PACKS else 1
            while waiting and self._may_start(kind, now):
                due = self._next_key(kind, busy)
                if due is not None and self._give_turn(nursery, due):
                    turns += 1
                else:
                    busy += 1
                if busy and busy >= min(most_busy, len(waiting)):
                    self._busy_until[kind] = now + IDLE_S
                if turns >= TURNS_AT_ONCE:
                    return False
        # A turn may have added keys of a more urgent kind.
        return not any(keys and self._may_start(kind, now) for kind, keys in self._waiting.items())

    def _next_key(self, kind: WorkKind, busy: int) -> _Item | None:
        """The key whose turn it is, after so many busy ones."""
        waiting = self._waiting[kind]
        if kind.group is not Group.REPAIR:
            return next(islice(waiting, busy, None))
        full, first = self._full_servers(), islice(waiting, self.repair_limits.changes_at_once())
        return next((item for item in first if not item.is_blocked(full)), None)

    def _may_start(self, kind: WorkKind, now: float) -> bool:
        at_risk = self._waiting[WorkKind.ENDANGERED] or self._waiting[WorkKind.UNDER_REPLICATED]
        if at_risk and kind.group is Group.PACKS:
            return False
        return self._busy_until.get(kind, now) <= now and self.has_slot(kind)

    def _give_turn(self, nursery: trio.Nursery, item: _Item) -> bool:
        """Ask the key's owner. Returns False if the key has kept its place, and is not blocked."""
        item.active, answer = True, None
        try:
            answer = item.owner._turn(item.kind, item.key)
        except Failure as error:
            self._failed(item, error)
        if isinstance(answer, Start):
            kind = item.kind if answer.kind is None else answer.kind
            if self.has_slot(kind, answer.servers):
                self._place(item, kind, _State.RUNNING)
                self._running[kind.group][item] = answer
                nursery.start_soon(self._work, item, answer)
                return True
        if answer is None:
            self._end_turn(item)
            return True
        item.active, item.then = False, None
        item.blocked = answer if isinstance(answer, Blocked) else None
        return item.is_blocked(self._full_servers())

    async def _work(self, item: _Item, start: Start) -> None:
        group = item.kind.group
        try:
            await start.run()
        except Failure as error:
            self._failed(item, error)
        finally:
            del self._running[group][item]
            self._end_turn(item)
        self._busy_until = {k: t for k, t in self._busy_until.items() if k.group is not group}
        self._wake.set()

    def _now(self) -> float:
        return self._env.clock.boottime()
