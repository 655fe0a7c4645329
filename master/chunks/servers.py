"""Tracks which chunkservers are alive, and how much space they have.

This answers their registrations and heartbeats, and sends them orders over the connection that they
keep to the leader. Liveness, space and the notes on replicas are in the leader's memory. The
registry of addresses and the replica sets are in the replicated state. A server is alive while its
heartbeats arrive. These have their own event loop on the server, so a slow disk does not look like
a dead server. But they are refused once the server's main loop has stood still for `_FROZEN_S`.
`master.chunks.reports` checks what servers report of their replicas, and `master.health` judges
their hardware.
"""

import errno
import logging
import math
from array import array
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import trio

from dfs.admin.formatting import counted, too_few_machines
from dfs.caches.lru import LruCache
from dfs.caches.recent import Recent
from dfs.errors import FREEING, FREEING_S, Code, Failure
from dfs.messages.chunks import FenceSession
from dfs.messages.classes import Storage
from dfs.messages.cluster import (
    AcceptDisk,
    CountMissingDisks,
    Deleted,
    DeleteReplicas,
    DiskReport,
    Emptying,
    Heartbeat,
    MissingDisks,
    Refusal,
    Registered,
    RegisterServer,
    ReportSuspicions,
    ServerMode,
    ServerStatus,
    Setup,
    Suspicion,
    TellEpochs,
)
from dfs.messages.common import Done
from dfs.messages.health import ServerVerdict
from dfs.net.rpc import Connection, Handlers, Request
from dfs.net.rpc.codec import Message
from dfs.net.rpc.key_report import GetKeys
from dfs.rules.levels import Release
from dfs.rules.namespace.tables import Tables
from dfs.runtime.pools import FileSystemSizes
from master.callbacks import required
from master.chunks import copysets, disk_epochs, placement
from master.chunks.conditions import Condition
from master.chunks.machines import Machines
from master.chunks.missing_replicas import MissingReplicas
from master.chunks.replica_notes import ReplicaNotes
from master.refusals import Refusals
from master.shared import Shared
from master.state import queries
from master.state.chunks import registry
from master.state.commands import AdjustCounts, NoteEpochs, SetServer
from master.state.records import Mode
from master.state.recovery import recovering

log = logging.getLogger(__name__)

FREE_LEAST = 0.1  # the low watermark: this share of the cluster's capacity is free
CALLBACK_TIMEOUT_S = 2.0
FENCE_AGAIN_S = 0.25  # seconds until a server is asked again that could not be asked
STALLED_S = 1.0  # a server without progress for so many seconds gets no new chunks
_FROZEN_S = 15.0
_COMPLAINT_S, _COMPLAINTS_MAX = 5.0, 4  # for how long, and how many, `dfs status` shows
UNGROUPED_MAX = copysets.SMALL_CLUSTER
REFUSED_S = 10.0  # a refused server is named by `dfs status` for so long; it tries every second
TWIN_S = 0.5  # seconds for a server to show that it still runs, when another registers in its place
ANSWERS_MAX = 4096  # early reports that are remembered of each server; others are asked again
_NO_STORAGE = Storage()


@dataclass(slots=True)
class LiveServer:
    """One chunkserver that has registered with this leader."""

    id: int
    address: str
    zone: str
    connection: Connection
    disks: tuple[DiskReport, ...]
    heard_at: float  # boottime
    release: Release
    stalled_s: float = 0.0  # for how long no disk has been able to take a new chunk
    low_at: float = -math.inf  # when a heartbeat last found it below the low watermark
    recent: int = 0
    reported: bool = False  # whether its full report is complete
    # Chunks that it has reported in any way, until the report is complete.
    seen: array[int] = field(default_factory=lambda: array("Q"))
    expected: int = 0  # number of chunks that should be in it, at most: some may leave meanwhile
    # Whether this leader can connect to it: see `master.chunks.reachability`.
    found: bool = False  # by the last test
    failures: int = 0  # of tests in a row
    test_at: float = 0.0  # monotonic
    problem: str = ""  # why it counts as dead though it sends heartbeats
    unreached: str = ""  # why the last few tests have failed
    # From its reports.
    setup: Setup | None = None
    clock_ahead_s: float = 0.0
    faults: int = 0  # replicas that it has reported on failed disks
    machine: str = ""  # "": one of its own
    listed: int = 0  # number of chunks in the pages of its full report
    # Until that is complete: see `master.chunks.early_reports`.
    answers_from: float = math.inf  # boottime from which it can be asked about single chunks
    answered: LruCache[int, bool] = field(
        default_factory=lambda: LruCache(most_entries=ANSWERS_MAX)
    )
    condition: Condition = field(default_factory=Condition)

    def has_reported(self, handle: int) -> bool:
        """Whether the notes say all that the server knows of its replica of this chunk."""
        return self.reported or self.answered.get(handle) is not None

    @property
    def storage(self) -> Storage:
        return (self.setup and self.setup.storage) or _NO_STORAGE

    def bucket_problem(self, name: str) -> str:
        return self.storage.bucket_problem(name)

    @property
    def pack_free_bytes(self) -> int:
        """Packs may also use the space that servers reserve for compaction."""
        return sum(d.free_bytes + d.pack_reserve_bytes for d in self._in_use())

    @property
    def is_slow(self) -> bool:
        """Whether it is avoided."""
        if self.condition.suspect:
            return True
        slow = [
            disk.slow_sync_s or disk.path in self.condition.suspect_disks
            for disk in self._in_use()
            if disk.free_bytes
        ]
        return bool(slow) and all(slow)

    @property
    def is_low(self) -> bool:
        return self.free_bytes < FREE_LEAST * self.total_bytes

    def take_heartbeat(self, message: Heartbeat, now: float) -> None:
        self.disks, self.stalled_s, self.setup = message.disks, message.stalled_s, message.setup
        self.low_at = now if self.is_low else self.low_at
        self.condition.take(message.evidence, now)
        self.condition.is_frozen = False
        if message.evidence and message.stalled_s >= STALLED_S:
            taking = [disk.path for disk in self._in_use() if disk.free_bytes]
            stalls_s = (disk.stalled_s for disk in message.evidence.disks if disk.path in taking)
            self.stalled_s = max(message.evidence.loop_stalled_s, min(stalls_s, default=0.0))
            self.condition.is_frozen = message.evidence.loop_stalled_s >= _FROZEN_S

    @property
    def free_bytes(self) -> int:
        return sum(d.free_bytes for d in self._in_use())

    @property
    def total_bytes(self) -> int:
        return sum(d.total_bytes for d in self._in_use())

    def _in_use(self) -> list[DiskReport]:
        """The disks that get new replicas: no drained ones, unless there are no others."""
        healthy = [d for d in self.disks if d.healthy]
        return [d for d in healthy if not d.emptying] or healthy

    def keeps_clear(self, disk: DiskReport) -> bool:
        """Whether the server knows that the disk is drained, and has others for new replicas."""
        return bool(disk.emptying) and disk not in self._in_use()

    def must_be_relieved(self, disk: DiskReport) -> bool:
        """Whether other servers have to take the replicas of this drained disk.

        A server moves them to its other disks if these have space.
        """
        return disk.emptying == Emptying.ELSEWHERE


async def _nothing(_: int) -> None:
    return None


class Chunkservers:
    """All chunkservers, as the leader sees them."""

    def __init__(self, shared: Shared) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._cluster, self._limits = shared.config.cluster, shared.limits
        self._live: dict[int, LiveServer] = {}
        self._awaited_since = self._now()  # boottime
        self.refusals = Refusals(shared.env.clock, REFUSED_S)
        self.machines = Machines(shared)
        self.notes = ReplicaNotes()
        self.missing_replicas = MissingReplicas(self.machines.count)  # the notes, by replica set
        self.read_last: tuple[int, ...] = ()  # servers with any suspect part, for clients
        self.longest_silence_s = 0.0  # longest time between two heartbeats of a server
        # Whether the trash can free any space.
        self.frees_space: Callable[[], bool] = required(lambda: False)
        # Gets the server, and the bytes that it has moved for clients.
        self.on_heartbeat: Callable[[int, int], None] = required(lambda *_: None)
        # Called when a server that was silent sends heartbeats again without registering.
        self.on_returned: Callable[[int], None] = required(lambda _: None)
        # Raises a chunk's version, so that it is not read before its resync.
        self.retire_version: Callable[[int], Awaitable[None]] = required(_nothing)

    def handlers(self) -> Handlers:
        return {
            RegisterServer: self._register,
            Heartbeat: self._heartbeat,
            TellEpochs: self._note_epochs,
            CountMissingDisks: self._count_missing,
            AcceptDisk: self._accept_disk,
        }

    def register_anew(self) -> None:
        """Have all servers register and report again, because the chunk map has changed."""
        self._live = {}
        self._awaited_since = self._now()

    # -- questions and orders from the rest of the leader

    def alive(self) -> list[LiveServer]:
        """The live servers, in the order of ids."""
        now = self._now()
        live = [s for s in self._live.values() if self._is_alive(s, now)]
        return sorted(live, key=lambda s: s.id)

    def heard(self) -> list[LiveServer]:
        """The servers that send heartbeats, including those that this leader cannot reach."""
        known = (live for _, live in sorted(self._live.items()))
        return [live for live in known if live.problem or not live.connection.closed.is_set()]

    def problems(self) -> dict[int, str]:
        """Why servers that send heartbeats count as dead."""
        return {id: live.problem for id, live in self._live.items() if live.problem}

    def frozen(self) -> dict[int, Condition]:
        """The servers whose last heartbeat said that their event loop had stopped."""
        return {id: live.condition for id, live in self._live.items() if live.condition.is_frozen}

    def note_unreached(self, servers: Iterable[int], host: str) -> None:
        """A client on that host says that it cannot reach these servers."""
        for condition in (live.condition for live in map(self.connected, servers) if live):
            condition.unreached_by = condition.unreached_by or Recent(
                self._env.clock, seconds=_COMPLAINT_S, most=_COMPLAINTS_MAX
            )
            condition.unreached_by.note(host)

    def place(self, count: int, avoid: tuple[int, ...]) -> tuple[tuple[int, ...], ...]:
        """Choose the servers for `count` new chunks. Raises Failure: OVERLOADED, or ENOSPC."""
        self._let_servers_return()
        alive, unwanted, spared = self.alive(), frozenset(avoid), self.spared()
        takers = _takers_of_copysets(alive, unwanted | spared)
        return tuple(self._place_one(alive, takers, unwanted, spared) for _ in range(count))

    def _let_servers_return(self) -> None:
        """Raise OVERLOADED while a new leader still waits for registered servers.

        A chunk that is placed earlier would permanently have fewer replicas.
        """
        if not self.may_return():
            return
        alive, known = len(self.alive()), len(queries.servers(self._tables))
        wanted = min(self.machines.registered(), self._limits.chunk_replicas)
        if len(by_machine(self.alive())) < wanted:
            text = f"{alive} of {known} chunkservers have registered with the new leader"
            raise Failure(Code.OVERLOADED, text)

    def gathering(self) -> bool:
        """Whether some registered servers are missing, but may just be late."""
        return self.may_return() and len(self.alive()) < len(queries.servers(self._tables))

    def awaits_reports(self) -> bool:
        """Like `gathering`, until all are `ready`. Repair uses none before."""
        return self.gathering() or (self.may_return() and not all(map(self._tells, self.alive())))

    def modes(self) -> dict[tuple[int, str], Mode]:
        """The modes that operators have set and that still hold, by (server, disk or "")."""
        return queries.active_modes(self._tables, self._raft.clock.now_ns())

    def spared(self) -> frozenset[int]:
        """The servers that get nothing new because an operator has set a mode for them or one of
        their disks.

        A failed disk gets nothing anyway, so it does not affect its server. Nor does a drained one
        that its server keeps clear.
        """
        return frozenset(s for s, disk in self.modes() if not disk or self._may_get(s, disk))

    def _may_get(self, server: int, disk: str) -> bool:
        """Whether the server may put a new replica on that disk."""
        live = self._live.get(server)
        return live is not None and any(
            d.path == disk and d.healthy and not live.keeps_clear(d) for d in live.disks
        )

    def drained(self, server: int) -> tuple[str, ...]:
        """The server's disks that an operator drains."""
        drained = [place for place, m in self.modes().items() if m.mode == ServerMode.DRAINING]
        return tuple(disk for s, disk in drained if s == server and disk)

    def space(self, margin_bytes: int = 0) -> tuple[int, int]:
        """(total, free) bytes of user data, with replication taken into account.

        Data directories on one file system get equal shares of it. The margin is left free on each.
        """
        alive, copies = by_machine(self.alive()), self._limits.chunk_replicas
        fewest = min(self._limits.min_replicas, copies)
        machines = [[disk for live in machine for disk in live._in_use()] for machine in alive]
        users = Counter(d.file_system for disks in machines for d in disks if d.file_system)

        def capacity(size: Callable[[DiskReport], int]) -> int:
            shares = [sum(size(d) // users.get(d.file_system, 1) for d in on) for on in machines]
            return placement.capacity(shares, copies, fewest)

        sizes = FileSystemSizes([disk for disks in machines for disk in disks])
        total = capacity(sizes.total_bytes)
        free = capacity(lambda disk: max(0, disk.free_bytes - margin_bytes))
        return max(total, free), free

    def find(self, server: int) -> LiveServer | None:
        """The server, if it is alive, else None."""
        live = self._live.get(server)
        return live if live is not None and self._is_alive(live, self._now()) else None

    def registration(self, server: int) -> LiveServer | None:
        """The server's last registration with this leader: a new object each time."""
        return self._live.get(server)

    def connected(self, server: int) -> LiveServer | None:
        """The server if it can get orders: it is connected, and its last heartbeat is not overdue.

        A killed server is noticed at once, one that is cut off within `server_silence_s`.
        """
        live = self._live.get(server)
        if live is None or live.connection.closed.is_set() or self._is_silent(live):
            return None
        return live

    def ready(self, server: int) -> LiveServer | None:
        """The server if it is connected, and has reported its replicas or can be asked for each."""
        live = self.connected(server)
        return live if live is not None and self._tells(live) else None

    def _tells(self, live: LiveServer) -> bool:
        return live.reported or live.answers_from <= self._now()

    def dead_for_s(self, server: int) -> float:
        """For how many seconds the server has been dead; 0 if it is alive, or this leader is too
        new."""
        live = self._live.get(server)
        heard_at = self._awaited_since if live is None else live.heard_at
        return max(0.0, self._now() - heard_at - self._limits.server_timeout_s)

    def forget(self, server: int) -> None:
        """Remove a server that was deleted from the registry."""
        self._live.pop(server, None)
        self.machines.forget(server)

    def may_return(self) -> bool:
        """Whether this leadership is so new that missing servers may just be late."""
        return self._now() - self._awaited_since < self._limits.servers_return_s

    async def order(self, server: int, message: Message, *, timeout_s: float) -> Any:
        """Send an order to a server over the connection that it keeps. Returns the answer. Raises
        Failure.

        The leader gives up when the server says nothing of the work for `timeout_s`, or when its
        heartbeats stop. The work itself may take long.
        """
        live = self._live.get(server)
        if live is None or live.connection.closed.is_set():
            text = f"chunkserver {server} is not connected"
            raise Failure(Code.CONNECTION_LOST, text)
        failure = Failure(Code.TIMEOUT, f"chunkserver {server} is silent")
        answer = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_when_silent, live, nursery.cancel_scope)
            try:
                received = await live.connection.call(
                    message, timeout_s=timeout_s, silence_s=timeout_s
                )
                answer = received.message
            except Failure as error:
                failure = error
            nursery.cancel_scope.cancel()
        if answer is None:
            raise failure
        return answer

    async def _cancel_when_silent(self, live: LiveServer, scope: trio.CancelScope) -> None:
        while not self._is_silent(live):
            await self._env.clock.sleep(self._limits.server_silence_s / 4)
        scope.cancel()

    async def fence(self, session: int) -> None:
        """Return when no server takes writes from that session any more. Raises Failure.

        Where a write has reached only some replicas, none serves a reader until they are equal.
        """
        failed: list[Suspicion] = []

        async def fence_one(server: int) -> None:
            answer = await self.fence_at(server, FenceSession(session))
            if isinstance(answer, ReportSuspicions):
                failed.extend(answer.suspicions)

        async with trio.open_nursery() as nursery:
            for server, _, _ in queries.servers(self._tables):
                nursery.start_soon(fence_one, server)
        for one in failed:
            chunk = queries.chunk_by_handle(self._tables, one.handle)
            if chunk is not None and chunk.version == one.version:
                await self.retire_version(one.handle)

    async def fence_at(self, server: int, order: Message) -> object:
        """Return the server's answer, or None when it has been silent for so long that it refuses
        all writes."""
        while not self.dead_for_s(server):
            try:
                if self.connected(server) is not None:
                    return await self.order(server, order, timeout_s=CALLBACK_TIMEOUT_S)
            except Failure as error:
                log.info("chunkserver %d has not fenced a writer yet: %s", server, error.message)
            await self._env.clock.sleep(FENCE_AGAIN_S)
        return None

    async def delete_replicas(
        self, server: int, replicas: tuple[tuple[int, int], ...]
    ) -> tuple[int, ...] | None:
        """Have a server delete replicas, each up to a version. Returns those that it has kept.

        None if it does not answer. The answer also brings its free space up to date.
        """
        try:
            order = DeleteReplicas(replicas)
            answer: Deleted = await self.order(server, order, timeout_s=CALLBACK_TIMEOUT_S)
        except Failure as error:
            log.warning(
                "chunkserver %d did not delete %d replicas: %s", server, len(replicas), error
            )
            return None
        if answer.disks and (live := self._live.get(server)):
            live.disks = answer.disks
        return answer.kept

    # -- handlers

    async def _register(self, request: Request) -> Registered:
        message: RegisterServer = request.message
        await self._admit(message, request.connection)
        entry = SetServer(message.server, message.address, message.zone, message.machine)
        await self.machines.enter(entry)
        if message.top_handle >= queries.next_handle(self._tables):
            # An old dump was loaded: new chunks must not get the handles of these.
            await self._raft.propose(AdjustCounts(next_handle=message.top_handle + 1))
        known = queries.epochs(self._tables, message.server)
        if absent := disk_epochs.raised(known, message):
            await self._raft.propose(NoteEpochs(message.server, absent))
        if new := tuple((d, epoch) for d, epoch in message.epochs if d not in known):
            with suppress(Failure):  # their records may be damaged; the server reports them again
                await self._raft.propose(NoteEpochs(message.server, new))
        old = self._live.get(message.server)
        if old is not None and old.connection is not request.connection:
            old.connection.close()  # if that process still runs, it comes again, and is refused
        self._live[message.server] = LiveServer(
            message.server,
            message.address,
            message.zone,
            request.connection,
            message.disks,
            self._now(),
            message.release,
            setup=message.setup,
            machine=message.machine,
            condition=old.condition if old and old.release == message.release else Condition(),
        )
        if old is not None and self._is_silent(old):
            self._note_outage(old)
        self.notes.drop_server(message.server)  # the old notes may be wrong by now
        log.info(
            "%s: chunkserver %d registered at %s", self._env.name, message.server, message.address
        )
        born_ns = queries.born_ns(self._tables)
        copies = tuple((d, known[d]) for d, epoch in message.epochs if epoch < known.get(d, 0))
        return Registered(self._limits.heartbeat_s, self._raft.lineage, born_ns, copies)

    def _count_missing(self, request: Request) -> MissingDisks:
        message: CountMissingDisks = request.message
        known = queries.epochs(self._tables, message.server)
        return MissingDisks(disk_epochs.count_missing(known, message.present))

    async def _accept_disk(self, request: Request) -> Done:
        message: AcceptDisk = request.message
        await self.order(message.server, message, timeout_s=self._limits.settle_timeout_s)
        return Done()

    async def _note_epochs(self, request: Request) -> Done:
        message: TellEpochs = request.message
        self.registered(message.server)
        if message.epochs:
            await self._raft.propose(NoteEpochs(message.server, message.epochs))
        return Done()

    def _heartbeat(self, request: Request) -> ServerVerdict | Done:
        message: Heartbeat = request.message
        live, now = self.registered(message.server), self._now()
        _refuse_hidden(live, live.address)
        live.take_heartbeat(message, now)
        if live.condition.is_frozen:
            raise Failure(Code.UNAVAILABLE, f"chunkserver {live.id} has stopped working")
        self.longest_silence_s = max(self.longest_silence_s, now - live.heard_at)
        was_silent, live.heard_at = self._is_silent(live), now
        if was_silent:
            self._note_outage(live)
            self.on_returned(live.id)
        if message.wall_ns:
            live.clock_ahead_s = (message.wall_ns - self._raft.clock.now_ns()) / 1e9
        self.on_heartbeat(live.id, message.client_bytes)
        live.recent = 0  # the reported space already includes recent chunks
        return live.condition.answer(is_avoided=live.is_slow)

    # -- inside

    def _note_outage(self, live: LiveServer) -> None:
        is_counted = live.condition.is_loop_stalled
        if not is_counted and (live.id, "") not in self.modes():  # as in a maintenance
            live.condition.outages.ended_at.append(self._now())

    async def _admit(self, message: RegisterServer, connection: Connection) -> None:
        """Raise Failure CONFIG if that server may not register."""
        old = self._live.get(message.server)
        try:
            self._refuse_other_cluster(message)
            if old is not None and old.connection is not connection:
                await self._refuse_twin(old, message.address)
        except Failure as failure:
            refusal = Refusal("chunkserver", message.server, message.address, failure.message)
            self.refusals.note(refusal)
            raise
        self.refusals.forget(message.server, message.address)
        if old is not None:
            _refuse_hidden(old, message.address)

    def _refuse_other_cluster(self, message: RegisterServer) -> None:
        if message.cluster != self._cluster:
            text = f"chunkserver {message.server} belongs to cluster {message.cluster!r}"
            raise Failure(Code.CONFIG, f"{text}, this is {self._cluster!r}")
        if message.lineage > self._raft.lineage:
            text = f"chunkserver {message.server} belongs to the group of masters that replaced"
            text += f" the one of {self._env.name}: stop this master, its state is out of date"
            raise Failure(Code.CONFIG, f"{text} (docs/operate/backup.md)")
        if message.born_ns not in (0, queries.born_ns(self._tables)):
            text = (
                f"chunkserver {message.server} has data of another cluster {self._cluster!r}, which"
            )
            text += " this one would delete: were its masters started on empty disks? Load a dump"
            raise Failure(Code.CONFIG, f"{text} (docs/operate/backup.md)")
        is_ahead = message.top_handle >= queries.next_handle(self._tables)
        if is_ahead and recovering(self._tables) is None:
            text = (
                f"chunkserver {message.server} has chunks that {self._env.name} never gave out, and"
            )
            text += " would delete: its state is an old copy"
            raise Failure(Code.CONFIG, f"{text} (docs/operate/backup.md)")

    async def _refuse_twin(self, old: LiveServer, address: str) -> None:
        """Raise Failure CONFIG if the process that has registered with that id still runs."""
        if not self._is_alive(old, self._now()) or old.connection.closed.is_set():
            return
        text = f"id {old.id} is in use by the live chunkserver at {old.address}"
        if old.address != address:
            text += f": set another `id` in the configuration of the one at {address}"
            raise Failure(Code.CONFIG, f"{text}, and restart it")
        if not self._is_silent(old) and await _answers(old.connection):
            text += ", and a second process registers with that id and address"
            raise Failure(Code.CONFIG, f"{text}: stop the clone, or give it its own of both")

    def registered(self, server: int) -> LiveServer:
        live = self._live.get(server)
        if live is None:
            raise Failure(Code.UNAVAILABLE, f"chunkserver {server} must register first")
        return live

    def _now(self) -> float:
        return self._env.clock.boottime()

    def _is_silent(self, live: LiveServer) -> bool:
        return self._now() - live.heard_at > self._limits.server_silence_s

    def _is_alive(self, server: LiveServer, now: float) -> bool:
        return now - server.heard_at <= self._limits.server_timeout_s

    def _place_one(
        self,
        alive: list[LiveServer],
        takers: list[LiveServer],
        avoid: frozenset[int],
        spared: frozenset[int],
    ) -> tuple[int, ...]:
        """Choose a copyset of `takers`, unless all servers can keep the copies further apart."""
        copies = self._limits.chunk_replicas
        drawn = self.group(takers, copies, len(_plain(alive))) if takers else []
        chosen = tuple(server.id for server in drawn)
        zones = {server.zone for server in alive}
        apart = len({self._live[server].zone for server in chosen})
        if len(chosen) < copies or apart < min(copies, len(zones)):
            chosen = self._place_among(alive, avoid, spared)
        for server in chosen:
            self._live[server].recent += 1
        return chosen

    def group(
        self, alive: list[LiveServer], copies: int = 3, cluster_size: int = 0
    ) -> list[LiveServer]:
        """A random copyset among these servers, which are all by default. May be empty."""
        return copysets.draw(alive, copies, cluster_size or len(alive), self._env.random)

    def _place_among(
        self, alive: list[LiveServer], avoid: frozenset[int], spared: frozenset[int]
    ) -> tuple[int, ...]:
        candidates, jitters = self._rated(_fit(alive))
        chosen = self._choose(candidates, jitters, avoid | spared)
        if len(chosen) < self._limits.min_replicas:
            # The client's list of servers to avoid may be outdated. Such a server is better than
            # none.
            for left_out in (spared, ()):
                chosen += placement.choose(candidates, len(candidates), left_out, jitters)
            machines = by_machine(self._live[server] for server in chosen)
            chosen = tuple(first.id for first, *_ in machines[: self._limits.min_replicas])
        if len(chosen) < self._limits.min_replicas:
            names = [self.machines.name_of(id) for id, _, _ in queries.servers(self._tables)]
            if text := too_few_machines(names, self._limits.min_replicas):
                raise Failure(Code.OVERLOADED, text)  # not final: mounts must keep their data
            failure = _too_few(alive, len(chosen), self._limits.min_replicas)
            if failure.errno == errno.ENOSPC and self.frees_space():
                raise Failure(
                    Code.OVERLOADED, f"{failure.message}; the trash frees space", detail=FREEING
                )
            raise failure
        return chosen

    def relieved(self) -> set[int]:
        """The servers that were nearly full while a writer may have waited, and no longer are."""
        since = self._now() - FREEING_S
        return {live.id for live in self.alive() if live.low_at > since and not live.is_low}

    def can_place_without(self, full: tuple[int, ...]) -> bool:
        """Whether enough other servers have space for a new chunk."""
        others = [server for server in _fit(self.alive()) if server.id not in full]
        return len(by_machine(others)) >= self._limits.min_replicas

    def _choose(
        self, found: list[placement.Candidate], jitters: list[float], avoid: frozenset[int]
    ) -> tuple[int, ...]:
        return placement.choose(found, self._limits.chunk_replicas, avoid, jitters)

    def _rated(self, servers: list[LiveServer]) -> tuple[list[placement.Candidate], list[float]]:
        """The servers as `placement.choose` takes them, with a random number for each."""
        found = [
            placement.Candidate(
                s.id, s.zone, s.free_bytes, s.recent, s.is_slow, bool(s.storage.tier), s.machine
            )
            for s in servers
        ]
        return found, [self._env.random.random() for _ in found]


def by_machine(servers: Iterable[LiveServer]) -> list[list[LiveServer]]:
    """The servers of each machine, in the same order."""
    found: dict[str | int, list[LiveServer]] = {}
    for server in servers:
        found.setdefault(server.machine or server.id, []).append(server)
    return list(found.values())


def _plain(alive: list[LiveServer]) -> list[LiveServer]:
    """Those without a tier, if there are any."""
    return [server for server in alive if not server.storage.tier] or alive


def _takers_of_copysets(alive: list[LiveServer], unwanted: frozenset[int]) -> list[LiveServer]:
    """The servers among which a copyset is drawn; none in a small cluster."""
    plain = _plain(alive)
    if len(plain) <= UNGROUPED_MAX:
        return []
    return [server for server in _fit(plain) if server.id not in unwanted and not server.is_slow]


def _fit(servers: Iterable[LiveServer]) -> list[LiveServer]:
    """Those that can take new chunks."""
    return [s for s in servers if s.free_bytes > 0 and s.stalled_s < STALLED_S]


async def _answers(connection: Connection) -> bool:
    """Whether a process is at the other end. It need not know the question."""
    try:
        await connection.call(GetKeys(), timeout_s=TWIN_S)
    except Failure as failure:
        return failure.code is Code.BAD_MESSAGE
    return True


def _refuse_hidden(live: LiveServer, address: str) -> None:
    """Raise Failure(CONFIG) if this leader cannot reach the server at that address."""
    if live.problem and live.address == address:
        text = f"chunkserver {live.id} cannot be reached at {address}, where it registers"
        text += f": {live.problem}; see to its firewall, or set `advertise` in its configuration"
        raise Failure(Code.CONFIG, text)


def _too_few(servers: list[LiveServer], chosen: int, needed: int) -> Failure:
    """The error for too few servers.

    If enough servers are alive but full, space is missing (ENOSPC). Otherwise servers are missing,
    or their disks stall, and the client should wait.
    """
    alive = len(by_machine(servers))
    with_space = len(by_machine(s for s in servers if s.free_bytes > 0))
    what = "machine" if alive < len(servers) else "chunkserver"
    text = f"a chunk needs {counted(needed, what)}, {chosen} can take it ({alive} alive)"
    if alive >= needed and with_space < needed:
        return Failure(Code.DISK, text, errno=errno.ENOSPC)
    remedy = f"start or add a {what}" if alive < needed else "`dfs disk list` shows their disks"
    return Failure(Code.OVERLOADED, f"{text}: {remedy}")


def statuses(
    tables: Tables, alive: Iterable[LiveServer], problems: Mapping[int, str]
) -> tuple[ServerStatus, ...]:
    """The status of every registered server.

    Those that are not in `alive` are dead. `problems` has the reason for some of them.
    """
    known = {server.id: server for server in alive}
    return tuple(
        _status(tables, server, address, zone, known.get(server), problems.get(server, ""))
        for server, address, zone in queries.servers(tables)
    )


def _status(
    tables: Tables, server: int, address: str, zone: str, live: LiveServer | None, problem: str
) -> ServerStatus:
    if live is None:
        machine = registry.machine_of(tables, server)
        return ServerStatus(server, address, zone, False, (), 0, problem=problem, machine=machine)
    replicas, condition = sum(d.replicas for d in live.disks), live.condition
    working = [disk.path for disk in live.disks if disk.healthy]
    evidence = condition.evidence.disks if condition.evidence else ()
    return ServerStatus(
        id=server,
        address=address,
        zone=zone,
        alive=True,
        disks=live.disks,
        replicas=replicas,
        version=live.release.version,
        problem="",
        setup=live.setup,
        stalled_s=max((live.stalled_s, *(d.stalled_s for d in evidence if d.path in working))),
        clock_ahead_s=live.clock_ahead_s,
        unreached=live.unreached,
        machine=live.machine,
        suspect=condition.suspect,
        suspect_disks=tuple(condition.suspect_disks.items()),
        stalled_disks=tuple(path for path in condition.stalled_disks if path in working),
        unreached_by=condition.unreached_by.all() if condition.unreached_by else (),
    )
