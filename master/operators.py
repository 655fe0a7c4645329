"""Answers operators. Every master has `Operators`; only the leader has `Maintenance`.

Any master reports its status as far as it knows. Only the leader knows which chunkservers are
alive. Changes of the group of masters go through Raft. Modes of servers and disks are replicated
state. The parts of `master.chunks` know what needs repair.
"""

import logging
from collections.abc import Callable

import msgspec

from dfs.daemon.setup_report import setup_of
from dfs.errors import Code, Failure, ignoring
from dfs.layout import CHUNK_BYTES
from dfs.messages.alerts import Alert
from dfs.messages.audit import AuditStatus
from dfs.messages.classes import PackStatus
from dfs.messages.cluster import (
    AddMaster,
    ClusterStatus,
    ClusterTime,
    CreateSnapshot,
    GetClusterStatus,
    GetMasters,
    GetRepairStatus,
    GetStateDigest,
    History,
    MasterDisk,
    Masters,
    MasterStatus,
    RemoveMaster,
    RemoveServer,
    RepairClass,
    RepairStatus,
    ServerMode,
    ServerRepair,
    ServerStatus,
    SetServerMode,
    TransferLeadership,
)
from dfs.messages.common import Done, Refused
from dfs.messages.erasure import ErasureStatus
from dfs.messages.kms import GatewayKeys
from dfs.messages.mirror import MirrorStatus
from dfs.messages.search import SearchStatus
from dfs.net.rpc import Handlers, Request
from dfs.rules.levels import FLOOR, OURS
from dfs.rules.namespace import gateway_notes
from master.backup.space import lacking_bytes
from master.callbacks import required
from master.chunks import margins, repair_plan
from master.chunks.deletions import Deletions
from master.chunks.durability import Estimator
from master.chunks.fleet import Fleet
from master.chunks.missing_replicas import MissingReplicas
from master.chunks.repair import Repair
from master.chunks.repair_plan import used_fraction
from master.chunks.repair_queue import Assessment
from master.chunks.resync import Resync
from master.chunks.servers import FREE_LEAST, Chunkservers, statuses
from master.chunks.work_queue import WorkKind
from master.history.mass_changes.scopes import open_alerts
from master.history.snapshots import scheduling
from master.history.snapshots.fallbacks import fallbacks
from master.history.snapshots.summary import summary
from master.mirror.site import status_of
from master.shards.status import shard_status
from master.shared import Shared
from master.state import clock_jumps, queries, recovery, snapshots
from master.state.commands import SetMode, StrikeServer
from master.state.level import level_of

log = logging.getLogger(__name__)

NS = 1_000_000_000
Kind = repair_plan.RepairClass


class Operators:
    """The handlers that every master has.

    `chunkservers` returns the leader's view, or None on other masters. `level_awaits`: see
    `Upgrade`.
    """

    def __init__(
        self,
        shared: Shared,
        chunkservers: Callable[[], Chunkservers | None],
        level_awaits: Callable[[], tuple[str, ...]],
        pack_status: Callable[[], PackStatus | None] = lambda: None,
        services: Callable[[], tuple[AuditStatus | None, SearchStatus | None]] = lambda: (
            None,
            None,
        ),
        blocked_volumes: Callable[[], int] = int,
        gateway_keys: Callable[[], tuple[GatewayKeys, ...]] = tuple,
    ) -> None:
        self._gateway_keys = gateway_keys
        self._services = services
        self.erasures: Callable[[], ErasureStatus | None] = lambda: None
        self.rescue_folders: Callable[[], tuple[str, ...]] = tuple
        self._blocked_volumes = blocked_volumes
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._cluster, self._limits = shared.config.cluster, shared.limits
        self._data_dir, self._store = shared.config.data_dir, shared.store
        self._keyring, self._meter = shared.endpoint.keyring, shared.meter
        self._chunkservers, self._level_awaits = chunkservers, level_awaits
        self._shared, self._pack_status = shared, pack_status

    def handlers(self) -> Handlers:
        return {
            GetClusterStatus: self._status,
            GetStateDigest: self._digest,
            AddMaster: self._add_master,
            RemoveMaster: self._remove_master,
            TransferLeadership: self._transfer,
            CreateSnapshot: self._snapshot,
        }

    def _status(self, request: Request) -> ClusterStatus:
        raft, counts = self._raft, queries.counts(self._tables)
        heard, state = self._chunkservers(), recovery.recovering(self._tables)
        encryption = self._env.disk.encryption(self._data_dir)
        alive = heard.alive() if heard is not None else []
        missing_replicas = heard.missing_replicas if heard is not None else MissingReplicas()
        lacks = missing_replicas.lacks(
            queries.replica_sets(self._tables), [live.id for live in alive]
        )
        level, (audit, search) = level_of(self._tables), self._services()
        return ClusterStatus(
            cluster=self._cluster,
            master=raft.id,
            leader=raft.leader_id(),
            leader_address=raft.leader_address(),
            term=raft.term,
            commit_index=raft.commit_index,
            applied_index=raft.applied_index,
            masters=self._masters(),
            servers=self._servers(heard),
            sessions=counts.sessions,
            inodes=counts.inodes,
            chunks=counts.chunks,
            under_replicated=lacks.lacking,
            endangered=lacks.endangered,
            unreadable=lacks.unreadable
            + (margins.count_damaged(self._tables, heard) if heard else 0),
            copies=self._limits.chunk_replicas,
            gathering=heard is not None and heard.gathering(),
            recovering="" if state is None else state.source,
            encrypted=encryption.disk,
            swap_encrypted=encryption.swap,
            release=OURS,
            level=level,
            level_awaits=self._level_awaits(),
            history=self._history(request) if level >= FLOOR else None,
            started_ns=raft.started_ns,
            born_ns=self._born_ns(),
            setup=setup_of(self._keyring, raft.loopback),
            disk=self._disk(),
            time=self._time(),
            refused=(*raft.clones.recent(), *(heard.refusals.recent() if heard else ())),
            min_copies=self._limits.min_replicas,
            max_sessions=self._limits.max_sessions,
            lacks_lease=raft.is_leader() and not raft.may_read(),
            packs=self._pack_status(),
            mirror=self._mirror(),
            audit=audit,
            search=search,
            erasures=self.erasures(),
            blocked_volumes=self._blocked_volumes(),
            gateway_keys=self._gateway_keys(),
            fits_bytes=heard.space()[1] if heard else None,
            spare_machines=margins.spare_machines(self._tables, heard, self._limits.chunk_replicas)
            if heard
            else None,
            shard=shard_status(self._shared),
            gateway_notes=gateway_notes.read(self._tables),
            rescue_folders=() if request.connection.credential else self.rescue_folders(),
        )

    def _servers(self, heard: Chunkservers | None) -> tuple[ServerStatus, ...]:
        if heard is None:
            return statuses(self._tables, (), {})
        frozen = heard.frozen()
        return tuple(
            msgspec.structs.replace(one, stalled_disks=frozen[one.id].stalled_disks)
            if one.id in frozen
            else one
            for one in statuses(self._tables, heard.alive(), heard.problems())
        )

    def _mirror(self) -> MirrorStatus | None:
        with ignoring(Code.DISK):  # the record is damaged, and the rest of the status is of use
            status = status_of(self._shared)
            return status if status.site.role or status.link else None
        return None

    def _born_ns(self) -> int:
        try:
            return queries.born_ns(self._tables)
        except Failure:  # the root's record is damaged, and the rest of the status is still of use
            return 0

    def _history(self, request: Request) -> History:
        tables, now_ns = self._tables, self._raft.clock.now_ns()
        try:
            found = summary(tables, now_ns)
            alerts = open_alerts(tables, with_paths=request.connection.credential is None)
            late_s = scheduling.late_s(tables, now_ns, self._limits.clock_doubt_s)
            last_good = self._last_good(alerts)
        except Failure as failure:  # a record is damaged, and the rest of the status is of use
            return History(0, 0.0, 0, 0.0, 0, failure.message)
        problem = self._meter.schedule_problem if self._raft.is_leader() else ""
        return msgspec.structs.replace(
            found, late_s=late_s, problem=problem, alerts=alerts, last_good=last_good
        )

    def _last_good(self, alerts: tuple[Alert, ...]) -> tuple[bytes, ...]:
        """Return the snapshots that alerts protect, and the fallbacks, if space is short."""
        servers = self._chunkservers()
        total, free = (0, 0) if servers is None else servers.space()
        if free >= FREE_LEAST * total:
            return ()
        kept = fallbacks(snapshots.up_to(self._tables), self._shared.retention_ns())
        names = (*(one.protected_name for one in alerts), *(one.name for one in kept))
        return tuple(dict.fromkeys(filter(None, names)))

    def _time(self) -> ClusterTime:
        clock_ns = self._raft.clock.now_ns()
        leapt_ns, left_ns = clock_jumps.doubted(self._tables, clock_ns, self._limits.clock_doubt_s)
        ahead_ns = max(0, clock_jumps.time_of(self._tables) - clock_ns)
        return ClusterTime(clock_ns, ahead_ns / NS, leapt_ns / NS, left_ns / NS)

    def _disk(self) -> MasterDisk:
        """The same measures as in `master.clients.disk_space` and `master.backup.dumps`."""
        store, limits = self._store, self._limits
        try:
            space = self._env.disk.space(self._data_dir)
            free_bytes, lacks_inodes = space.free_bytes, space.lacks_inodes
            dump_lacks_bytes = lacking_bytes(
                self._env.disk,
                self._data_dir,
                state_bytes=store.used_bytes(),
                reserve_bytes=limits.snapshot_reserve_bytes,
            )
        except OSError:  # the directory is gone, or its disk fails
            free_bytes, dump_lacks_bytes = 0, limits.snapshot_reserve_bytes
            lacks_inodes = False
        return MasterDisk(
            self._data_dir,
            min(free_bytes, store.left_bytes()) + store.spare_bytes(),
            limits.names_reserve_bytes,
            is_map_full=store.left_bytes() < free_bytes,
            dump_lacks_bytes=dump_lacks_bytes if limits.snapshot_interval_s else 0,
            stalled_s=store.stalled_s(self._env),
            sync_s=store.recent_flush_s,
            lacks_inodes=lacks_inodes,
        )

    def _masters(self) -> tuple[MasterStatus, ...]:
        raft = self._raft
        return tuple(self._master(id, address) for id, address in sorted(raft.members().items()))

    def _master(self, id: int, address: str) -> MasterStatus:
        raft, release = self._raft, self._raft.release_of(id)
        version = "" if release is None else release.version
        return MasterStatus(
            id=id,
            address=address,
            state=raft.state_of(id),
            reachable=raft.is_reachable(id),
            version=version,
            clock_ahead_s=raft.clock.ahead_s(id),
            suspect=raft.health.suspects.get(id, ""),
        )

    def _digest(self, request: Request) -> ClusterStatus:
        digest = queries.state_digest(self._tables)
        return msgspec.structs.replace(self._status(request), state_digest=digest)

    async def _add_master(self, request: Request) -> Done:
        message: AddMaster = request.message
        await self._raft.add_master(message.id, message.address)
        log.info("%s: master %d at %s is a member", self._env.name, message.id, message.address)
        return Done()

    async def _remove_master(self, request: Request) -> Done:
        message: RemoveMaster = request.message
        await self._raft.remove_master(message.id)
        log.info("%s: master %d removed", self._env.name, message.id)
        return Done()

    async def _transfer(self, request: Request) -> Done:
        message: TransferLeadership = request.message
        await self._raft.transfer(message.id)
        return Done()

    async def _snapshot(self, request: Request) -> Done:
        await self._raft.create_snapshot()
        return Done()


class Maintenance:
    """The leader's handlers for `dfs node`, `dfs disk`, and the repair lines of `dfs status`."""

    def __init__(
        self,
        shared: Shared,
        chunkservers: Chunkservers,
        resync: Resync,
        repair: Repair,
        deletions: Deletions,
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._chunkservers = shared.limits, chunkservers
        self._resync, self._repair, self._deletions = resync, repair, deletions
        self.durability = Estimator(shared, chunkservers, resync.queue.repair_limits)
        # Raises if packs need the server.
        self.check_drain: Callable[[int], None] = required(lambda _: None)

    def handlers(self) -> Handlers:
        return {
            SetServerMode: self._set_mode,
            RemoveServer: self._remove,
            GetRepairStatus: lambda _: self.repair_status(),
            GetMasters: self._masters,
        }

    def _masters(self, request: Request) -> Masters:
        addresses = tuple(address for _, address in sorted(self._raft.members().items()))
        peer = request.connection.peer
        drained = self._chunkservers.drained(peer.id) if peer.role == "chunkserver" else ()
        if not (wanted := request.message.zone):
            return Masters(addresses, drained, level=level_of(self._tables))
        in_zone = tuple(id for id, _, zone in queries.servers(self._tables) if zone == wanted)
        return Masters(addresses, drained, servers_in_zone=in_zone)

    # -- modes

    async def _set_mode(self, request: Request) -> Done:
        message: SetServerMode = request.message
        self._check(message)
        until_ns = 0
        if message.seconds > 0 and message.mode != ServerMode.IN_SERVICE:
            until_ns = self._raft.clock.now_ns() + int(message.seconds * NS)
        await self._propose(SetMode(message.server, message.disk, message.mode, until_ns))
        log.info(
            "%s: chunkserver %d %s is %s",
            self._env.name,
            message.server,
            message.disk,
            ServerMode(message.mode).name.lower(),
        )
        self._repair.wake()
        return Done()

    def _check(self, message: SetServerMode) -> None:
        if queries.server_entry(self._tables, message.server) is None:
            raise Failure(Code.CONFIG, f"there is no chunkserver {message.server}")
        if message.mode not in tuple(ServerMode) or not 0 <= message.seconds < 1e9:
            raise Failure(Code.CONFIG, f"mode {message.mode} for {message.seconds} s is impossible")
        if not message.disk:
            if message.mode == ServerMode.DRAINING:
                self.check_drain(message.server)
            return
        if message.mode == ServerMode.MAINTENANCE:
            raise Failure(Code.CONFIG, "maintenance is of a whole server")
        if (message.server, message.disk) in queries.modes(self._tables):
            return
        live = self._chunkservers.find(message.server)
        disks = [d.path for d in live.disks] if live is not None else []
        if message.disk not in disks:
            text = f"chunkserver {message.server} has no disk {message.disk!r} just now"
            raise Failure(Code.CONFIG, f"{text}; it has {', '.join(disks) or 'none, it is away'}")

    async def _remove(self, request: Request) -> Done:
        message: RemoveServer = request.message
        server = message.server
        if queries.server_entry(self._tables, server) is None:
            raise Failure(Code.CONFIG, f"there is no chunkserver {server}")
        if self._chunkservers.connected(server) is not None:
            text = f"chunkserver {server} is alive: stop it first"
            raise Failure(Code.CONFIG, text)
        chunks = queries.held(self._tables).get(server, 0)
        if chunks:
            text = f"{chunks} chunks have a replica on chunkserver {server}: drain it first"
            raise Failure(Code.CONFIG, text)
        await self._propose(StrikeServer(server))
        self._chunkservers.forget(server)
        log.info("%s: chunkserver %d is removed from the registry", self._env.name, server)
        return Done()

    async def _propose(self, command: object) -> None:
        answer = await self._raft.propose(command)
        if isinstance(answer, Refused):
            raise Failure(Code.CONFIG, answer.message)

    # -- status

    def repair_status(self) -> RepairStatus:
        """Return how much there is to repair, and the present rate."""
        fleet, throttle = self._repair.views(), self._repair.throttle
        now = self._env.clock.boottime()
        classes = self._classes(fleet)
        return RepairStatus(
            classes,
            self._servers(),
            bytes_per_s=throttle.rate(now),
            cap_bytes_per_s=throttle.allowed(),
            eta_s=throttle.eta_s(now, sum(c.bytes for c in classes)),
            copied_bytes=throttle.copied_bytes + self._resync.copied_bytes,
            unreadable=self._repair.assessment.unreadable,
            stuck=self._why_stuck(fleet),
            queue=tuple(
                q for q in self._resync.queue.status() if q.waiting or q.running or q.backoff
            ),
            client_bytes=throttle.client_bytes,
            durability=self.durability.current(),
        )

    def _why_stuck(self, fleet: Fleet) -> str:
        if self._repair.running:
            return ""
        stranded = self._repair.stranded() + self._repair.stranded_pieces
        return why_stuck(self._repair.assessment, fleet, stranded)

    def _classes(self, fleet: Fleet) -> tuple[RepairClass, ...]:
        resync, resyncing_now = self._resync.counts()
        deletions = self._deletions.waiting
        return (
            RepairClass("settling", resync, resyncing_now, 0),
            *(self._class(kind, fleet) for kind in Kind),
            RepairClass("deletions", deletions, 0, 0),
        )

    def _class(self, kind: Kind, fleet: Fleet) -> RepairClass:
        running = self._resync.queue.running(WorkKind(kind))
        unseen_bytes = CHUNK_BYTES if kind == Kind.REBALANCING else self._mean_replica_bytes()
        mean = self._repair.mean_size_bytes(default=unseen_bytes)
        chunks = self._repair.assessment.counts.get(kind, 0) + self._repair.pieces[WorkKind(kind)]
        if kind == Kind.REBALANCING:
            chunks = max(running, excess_bytes(fleet, self._limits.rebalance_band) // mean)
        elif kind == Kind.DRAINING:
            chunks += self._repair.leaving()
        size = 0 if kind == Kind.SURPLUS else chunks * mean
        return RepairClass(kind.label, chunks, running, size)

    def _mean_replica_bytes(self) -> int:
        disks = [d for live in self._chunkservers.alive() for d in live.disks if d.held_bytes]
        replicas = sum(disk.replicas for disk in disks)
        held_bytes = sum(disk.held_bytes or 0 for disk in disks)
        return max(1, min(CHUNK_BYTES, held_bytes // replicas)) if replicas else CHUNK_BYTES

    def _servers(self) -> tuple[ServerRepair, ...]:
        modes, found = self._chunkservers.modes(), []
        # Not from the last assessment of repair, which pauses during a recovery.
        held, now_ns = queries.held(self._tables), self._raft.clock.now_ns()
        for server, _, _ in queries.servers(self._tables):
            dead_s = self._chunkservers.dead_for_s(server)
            mode = modes.pop((server, ""), None)
            if mode is None and dead_s == 0:
                continue
            kind = ServerMode.IN_SERVICE if mode is None else mode.mode
            left_s = (mode.until_ns - now_ns) / NS if mode is not None and mode.until_ns else 0.0
            grace_s = max(0.0, self._limits.repair_grace_s - dead_s) if dead_s else 0.0
            count = held.get(server, 0)
            found.append(ServerRepair(server, "", kind, count, left_s, dead_s, grace_s))
        for (server, disk), mode in modes.items():
            found.append(self._disk(server, disk, mode.mode, held.get(server, 0)))
        return tuple(found)

    def _disk(self, server: int, path: str, mode: int, held: int) -> ServerRepair:
        """`held`: replicas on the whole server. If it has none, neither has the disk."""
        live = self._chunkservers.find(server)
        for disk in live.disks if live is not None else ():
            if disk.path == path:
                return ServerRepair(server, path, mode, disk.replicas)
        return ServerRepair(server, path, mode, held, unseen=held > 0)


def why_stuck(assessment: Assessment, fleet: Fleet, stranded: int = 0) -> str:
    """Return why no waiting chunk can be repaired, or "" if some can.

    `stranded`: the number of chunks that should leave a server or disk but have no destination.
    """
    sourceless, waiting = assessment.sourceless, sum(assessment.counts.values())
    if assessment.possible or not (waiting or stranded):
        return ""
    if waiting and waiting == sourceless:
        chunks = "1 chunk is" if waiting == 1 else f"{waiting} chunks are"
        text = f"{chunks} on failed disks alone, from which nothing is copied"
        return f"{text}: start servers that have other copies, or try those disks with a new start"
    takers = sum(view.takes and view.free_bytes > CHUNK_BYTES for view in fleet.values())
    rule = ", and a machine gets one copy" * any(view.machine for view in fleet.values())
    short = [view for view in fleet.values() if view.ready and view.free_bytes <= CHUNK_BYTES]
    if without_inodes := sum(view.lacks_inodes for view in short):
        rule += f"; free inodes are missing on {without_inodes}"
    if full := len(short) - without_inodes:
        rule += f"; repair needs {CHUNK_BYTES >> 20} MiB free, and that is missing on {full}"
    count = waiting or stranded
    chunks, them = ("1 chunk waits", "it") if count == 1 else (f"{count} chunks wait", "them")
    return (
        f"{chunks}, and no further chunkserver can take {them}:"
        f" {takers} of {len(fleet)} take new replicas{rule}"
    )


def excess_bytes(fleet: Fleet, band: float) -> int:
    """Estimate how many bytes must move until the use of all servers is within the band."""
    views = [v for v in fleet.values() if v.ready and v.total_bytes]
    used = [used_fraction(v) for v in views]
    if len(views) < 2 or max(used) - min(used) <= band:
        return 0
    total = sum(v.total_bytes for v in views)
    mean = sum(used_fraction(v) * v.total_bytes for v in views) / total
    excess = [(u - mean - band / 2) * v.total_bytes for u, v in zip(used, views, strict=True)]
    return int(sum(e for e in excess if e > 0))
