"""Creates and runs the leader's own state and tasks, from its election to its end.

Only the replicated state outlives a leader. A new leader learns everything else from clients and
chunkservers, and keeps it in the parts of one `Leadership`. A master has one or none. The parts
are:

    sessions      which clients are alive, and what they have open
    leases        which rows they may cache, and must invalidate before these change
    locks         which files their programs have locked
    reaper        ends sessions of dead clients, frees orphans that nobody has open
    chunkservers  which are alive, their free space, and which replicas need care
    health        which of their disks and links are slow, hung or unsteady
    work queue    orders and limits the work on chunks
    resync        makes the replicas of a chunk equal
    repair        replaces missing replicas, and balances the use of the servers
    replica audit asks for replicas that a server should have and has not reported
    drain         has repair move all replicas off disks
    deletions     has servers delete replicas that no chunk needs
    packs         packs cold chunks, compacts packs, and rebuilds their pieces
    idleness      gives files that nobody uses the next storage class
    trash         brings lost names back, and purges them in time
    names         lists the names of an inode
    feed          lists what has changed
    audit         moves the records of the audit trail into files
    search        knows which search processes run
    gateway_keys  knows which S3 gateways cannot unwrap their keys
    snapshots     takes and removes them, as asked or scheduled
    alerts        notices mass changes
    access        confines credentials to their volumes
    usage         counts who fills the cluster
    mirror        serves a second site, or follows one
    erasure       takes files and people out of the present and all history
    shards        adds other shards, and lists the junctions that lead to them
    recovery      rebuilds the chunk map after a loss of all masters
    checking      runs `dfs fsck`
    timekeeping   keeps the state's time in step with the clocks
    upgrade       raises the state's level once all nodes know the next one

**It begins** in the step in which Raft applies the first entry of the leader's own term. The state
then has everything that was ever acknowledged. The parts are created from that state at once, so
every request to the leader finds them. A moment later `run` starts their tasks in one nursery.

**It ends** in the step in which Raft stops leading. First Raft answers all callers that wait for a
command. Then `end` cancels the nursery. This cancels requests to chunkservers, closes the
connections that the leader has made, and stops a running check. Connections that others have made
to this master belong to the RPC server and stay open. A chunkserver learns from the answer to its
next heartbeat that it has to find the new leader, and a client from the answer to its next request.
A master that is elected again starts with a new `Leadership`, without any registered server or
session.

**Requests at the beginning and end** (`MasterServer` passes each to the present leadership):

    no leadership                 NOT_LEADER, with the leader's address; or UNAVAILABLE, when this
                                  master is elected and does not know yet what was committed
    the state is still empty      UNAVAILABLE, until it has its level (`master.upgrade`)
    leadership without a lease    UNAVAILABLE: another master may lead already. Notices of closed
                                  files are accepted anyway. So are heartbeats, but their answer
                                  waits for the lease
    it ends meanwhile             the handler goes on, in the task of its connection, with the parts
                                  it began with, which nobody else sees any more. It waits for
                                  nothing but Raft, which answers (OUTCOME_UNKNOWN); for a resync,
                                  which releases it; or for an election timeout at the most

So the parts call `raft.may_read()` only to check the lease, which a leader may lose and get again.
They never check whether this master leads.
"""

from array import array
from functools import partial
from typing import Any

import trio

from dfs.errors import Code, Failure, ignoring
from dfs.messages.cluster import Heartbeat
from dfs.messages.identities import GetHolder, GetIdentities
from dfs.messages.metadata import CloseInode, GetChunks, OpenInode, RegisterOpens
from dfs.messages.names import GetNames
from dfs.messages.snapshots import GetParents, ListTouched, ReadEntries
from dfs.net.rpc import Handlers, Pool, Request
from master.access.service import VolumeAccess
from master.access.volumes import VolumeService
from master.callbacks import check_connected
from master.check.service import CheckService
from master.chunks.deletions import Deletions
from master.chunks.disaster_recovery import Recovery
from master.chunks.drain import DiskDrain
from master.chunks.reachability import ServerReachability
from master.chunks.repair import Repair
from master.chunks.replica_audit import ReplicaAudit
from master.chunks.reports import Reports
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import WorkQueue
from master.clients.identities import IdentityService
from master.clients.names import NameIndex
from master.clients.odd_names import OddNames
from master.clients.operations import Operations
from master.clients.quotas import QuotaOverview
from master.clients.reaper import Reaper
from master.clients.remains import RemainsKeeper
from master.clients.removed_files import RemovedFiles
from master.clients.requests import Clients
from master.credentials.service import CredentialService
from master.erasure.cleaning import Parts
from master.erasure.service import ErasureService
from master.gateway_keys import GatewayKeyReports
from master.health.chunkservers import ChunkserverHealth
from master.health.relief import Relief
from master.history.audit import AuditService
from master.history.feed import FeedReader
from master.history.mass_changes.service import AlertService
from master.history.rewinds import RewindService
from master.history.snapshots.service import SnapshotService
from master.history.snapshots.taking import Taking
from master.history.trash import Trash
from master.leases.access_times import AccessTimes
from master.leases.leases import Leases
from master.leases.overview import Overview
from master.leases.sessions import LiveSessions
from master.locks.overview import LocksOverview
from master.locks.service import LockService
from master.locks.table import LockTable
from master.mirror.service import MirrorService
from master.operators import Maintenance
from master.packs.idleness import Idleness
from master.packs.service import PackService
from master.search import SearchDirectory
from master.shards.holds import HoldService
from master.shards.service import ShardService
from master.shared import Shared
from master.state import queries
from master.state.erasure import records as erasures
from master.state.mirror.records import must_be_whole
from master.timekeeping import Timekeeping
from master.upgrade import Upgrade
from master.usage.service import UsageService

# Accepted without a lease: these messages are true whoever leads.
_LEASE_FREE = (Heartbeat, CloseInode)
# Refused while a mirror's round lands. `GetRows` and the feed may wait, so they look themselves.
_OF_ONE_MOMENT = frozenset(
    {GetChunks, OpenInode, GetNames, GetHolder, GetIdentities, ListTouched, ReadEntries, GetParents}
)


class Leadership:
    """The parts of one leadership, and the connections between them."""

    def __init__(self, shared: Shared) -> None:
        self._env, self._raft, self._endpoint = shared.env, shared.raft, shared.endpoint
        self._shared, self._tables = shared, shared.tables
        self._scope = trio.CancelScope()
        known, now = queries.sessions(shared.tables), shared.env.clock.boottime()
        self.sessions = LiveSessions(shared.limits.session_ttl_s, known, now)
        self.chunkservers = Chunkservers(shared)
        self.leases = Leases(shared, self.sessions, self.chunkservers)
        self.lock_table = LockTable()
        self.remains = RemainsKeeper(shared, self.sessions, self.leases)
        self.locks = LockService(shared, self.sessions, self.leases, self.lock_table, self.remains)
        self.reaper = Reaper(shared, self.sessions, self.leases, self.remains)
        self.reaper.removed_files = RemovedFiles(shared, self.leases, self.chunkservers)
        self.work_queue = WorkQueue(shared.env, shared.limits, shared.may_change_chunks)
        self.resync = Resync(shared, self.chunkservers, self.work_queue)
        self.resync.on_resynced = self.leases.size_recovery.note_resynced
        self.repair = Repair(shared, self.chunkservers, self.resync)
        self.deletions = Deletions(shared, self.chunkservers)
        self._names = NameIndex(shared, self.leases)
        self.trash = Trash(shared, self.leases, self.chunkservers, self._names.want)
        self.feed = FeedReader(shared, self.leases, self._names.want)
        self.audit = AuditService(shared, self.leases, self._names.want)
        self.credentials = CredentialService(shared, self.leases)
        self.search = SearchDirectory(shared, self.leases)
        self.gateway_keys = GatewayKeyReports(shared.env)
        parts = self.sessions, self.leases, self.chunkservers, self.resync
        taking = partial(Taking, shared, *parts)
        self.snapshots = SnapshotService(shared, self.leases, self.trash, taking)
        self._watch_for_damage(shared)
        self.mirror = MirrorService(shared, self.leases, self.snapshots, self.trash.limits)
        self.maintenance = Maintenance(
            shared, self.chunkservers, self.resync, self.repair, self.deletions
        )
        self.packs = PackService(shared, self.chunkservers, self.resync, self.repair)
        self.idleness = Idleness(shared, self.leases)
        self._connect_packs()
        self.erasure = self._made_erasure(shared)
        self.usage = UsageService(shared, self.leases, self.chunkservers)
        self.access = VolumeAccess(
            shared,
            self.sessions,
            self.leases,
            self.chunkservers,
            lock_table=self.lock_table,
            trash=self.trash,
            retention=self.usage.retention,
            want_names=self._names.want,
        )
        self._connect_space()
        self.locks.limited_locks = self.access.returned_locks
        self.checking = CheckService(shared, self.chunkservers, self.leases, self.answer)
        self.checking.rewrite = self.packs.upkeep.rewrite
        self._watch_chunkservers(shared)
        self._timekeeping = Timekeeping(shared)
        self.upgrade = Upgrade(shared, self.chunkservers, self.sessions)
        self._shards = ShardService(shared, self.sessions, self.leases)
        self._handlers = self._shards.guarding(self.upgrade.guarding(self._made_handlers(shared)))
        self.chunkservers.on_heartbeat, self.chunkservers.on_returned = self._heard, self._returned
        self.jobs = (
            self.feed.job,
            self.audit.job,
            self.erasure.job,
            self.idleness.walks,
            self.idleness.returns,
            self.trash.limits.job,
            *self.packs.walks,
            *self.packs.polls,
        )
        check_connected(self)

    def _connect_space(self) -> None:
        self.access.space.thins_snapshots = self.snapshots.thins
        self.access.space.frees_space = self.trash.limits.frees_space_for_volumes
        self.trash.limits.releases_chunks = self.reaper.releases_chunks
        self.trash.limits.released_at = lambda: self.reaper.released_at
        self.trash.limits.deletions_free_space_on = self.deletions.free_space_on

    def _needs_nameless_files(self) -> bool:
        """Whether those of silent mounts have to be freed: for space, or for an erasure (J2)."""
        is_short = self.trash.limits.lacks_space() and not self.chunkservers.awaits_reports()
        return is_short or next(erasures.listed(self._tables), None) is not None

    def _note_snapshot(self) -> None:
        self.packs.wake()
        self.alerts.suspects.note_snapshot()

    def _watch_for_damage(self, shared: Shared) -> None:
        self._rewinds = RewindService(shared, self.sessions, self.leases, self._names.want)
        of_rewinds = self.snapshots.rewinding, self._rewinds.find_writers
        self.alerts = AlertService(shared, self.leases, self.snapshots.wake, *of_rewinds)

    def _watch_chunkservers(self, shared: Shared) -> None:
        self._drain = DiskDrain(shared, self.chunkservers, self.repair)
        self._reach = ServerReachability(shared, self.chunkservers)
        self._replica_audit = ReplicaAudit(shared, self.chunkservers, self.resync, self.repair)
        relief = Relief(shared, self.chunkservers, self.resync, self.repair)
        self._health = ChunkserverHealth(shared, self.chunkservers, relief)

    def _made_erasure(self, shared: Shared) -> ErasureService:
        asked = self.sessions, self.reaper, self.chunkservers, self.packs, self.search, self.audit
        erasure = ErasureService(shared, self.leases, Parts(*asked))
        erasure.release_from_mirror = self.mirror.source.release
        self.mirror.source.on_erased = erasure.note_confirmed
        return erasure

    def _connect_packs(self) -> None:
        packs, limits = self.packs, self.trash.limits
        self.maintenance.check_drain = packs.check_drain
        self.maintenance.durability.coded_packs = packs.upkeep.coded_packs
        packs.on_defined = self.idleness.read_classes
        packs.erasure.freeze = self.snapshots.freeze
        packs.until_reaped = self.reaper.until_reaped
        self.snapshots.on_frozen = self._note_snapshot
        packs.upkeep.lacks_space, packs.upkeep.on_freed = limits.lacks_space, limits.note_emptied
        limits.freeable_bytes = packs.upkeep.freeable_bytes
        limits.are_packs_uncounted = packs.upkeep.is_counting

    def _made_handlers(self, shared: Shared) -> Handlers:
        recovery = self._recovery = Recovery(shared, self.chunkservers, self.packs.search)
        reports = self._reports = Reports(shared, self.chunkservers, self.resync, recovery)
        reports.on_ready, reports.on_reported = self._ready, self._reported
        clients = self._clients = Clients(
            shared, self.sessions, self.leases, self.reaper, self.chunkservers, self.remains
        )
        self.remains.needs_space = self._needs_nameless_files
        clients.use_report_s = self.idleness.report_s
        operations = self._operations = Operations(
            shared,
            self.sessions,
            self.leases,
            self.chunkservers,
            self.resync,
            self.repair,
            self.deletions,
        )
        operations.limited = self.access.checked
        operations.on_class_set = self.packs.wake
        operations.frees_space = self.trash.limits.frees_space_for_names
        return {
            **recovery.guarding(
                {**clients.handlers(), **self.leases.handlers(), **operations.handlers()}
            ),
            **recovery.handlers(),
            **self.chunkservers.handlers(),
            **reports.handlers(),
            **self.maintenance.handlers(),
            **self.checking.handlers(),
            **self.locks.handlers(),
            **self.remains.handlers(),
            **self.packs.handlers(),
            **self.idleness.handlers(),
            **self._names.handlers(),
            **IdentityService(shared, self.leases, self._names.want).handlers(),
            **self.trash.handlers(),
            **self._rewinds.handlers(),
            **self.feed.handlers(),
            **self.audit.handlers(),
            **self.search.handlers(),
            **self.gateway_keys.handlers(),
            **self.erasure.handlers(),
            **self.credentials.handlers(),
            **self.snapshots.handlers(),
            **self.alerts.handlers(),
            **self.mirror.handlers(),
            **self.mirror.class_handlers(self.packs),
            **self._timekeeping.handlers(),
            **AccessTimes(shared, self.leases).handlers(),
            **self.usage.handlers(),
            **self._shards.handlers(),
            **HoldService(shared, self.leases).handlers(),
            **VolumeService(shared, self.leases, self.access.space).handlers(),
            **QuotaOverview(shared).handlers(),
            **LocksOverview(shared, self.locks, self.lock_table).handlers(),
            **Overview(shared, self.sessions, self.leases).handlers(),
        }

    def answer(self, request: Request) -> Any:
        """Answer a request to the leader. Raises Failure."""
        if self.upgrade.is_below_floor:
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} is still preparing its state")
        message = type(request.message)
        if message not in _LEASE_FREE and not self._raft.may_read():
            if message is RegisterOpens:  # its session must not expire because masters are slow
                with ignoring(Code.NO_SESSION):
                    self.sessions.touch(request.message.session, self._env.clock.boottime())
            raise self._raft.no_lease()
        if message in _OF_ONE_MOMENT:
            must_be_whole(self._tables)
        handler = self._handlers.get(message)
        if handler is None:
            text = f"{self._env.name} does not take {message.__name__}"
            raise Failure(Code.BAD_MESSAGE, text)
        credential = request.connection.credential
        if credential is not None:
            return self.access.answer(credential, handler, request)
        if message is Heartbeat and not self._raft.may_read():
            return self._once_leased(handler(request))
        return handler(request)

    async def _once_leased(self, answer: object) -> object:
        """Confirm a heartbeat only under the lease. Raises Failure if that does not return soon.

        A later leader relies on it: a server that it has not heard for `server_timeout_s` refuses
        writes. A refusal at once would make all servers register again after each short lapse.
        """
        raft, scope = self._raft, self._scope
        patience_s = raft.limits.election_timeout_max_s
        await raft.until(lambda: raft.may_read() or scope.cancel_called, patience_s)
        if scope.cancel_called or not raft.may_read():
            raise raft.no_lease()
        return answer

    async def run(self) -> None:
        """Do a leader's work until the leadership ends."""
        with self._scope:
            if not self.upgrade.is_founding:  # an empty state gives the other tasks nothing to do
                await self.upgrade.reach_floor()
            async with trio.open_nursery() as nursery:
                pool = Pool(self._endpoint, nursery)
                with ignoring(
                    Code.DISK, Code.BAD_MESSAGE
                ):  # a damaged record must not end a leader
                    self.credentials.end_revoked()
                nursery.start_soon(self.leases.run)
                nursery.start_soon(self.locks.run)
                size_recovery = self.leases.size_recovery
                nursery.start_soon(size_recovery.run, self.resync, self.leases.until_reported)
                nursery.start_soon(self.reaper.run)
                nursery.start_soon(self.work_queue.run)
                nursery.start_soon(self.resync.run, pool)
                nursery.start_soon(self.repair.run)
                nursery.start_soon(self.maintenance.durability.run)
                nursery.start_soon(self.deletions.run)
                nursery.start_soon(self.packs.run)
                nursery.start_soon(self.idleness.walks.run)
                nursery.start_soon(self.idleness.returns.run)
                nursery.start_soon(self._names.run)
                nursery.start_soon(self.trash.run)
                nursery.start_soon(self.feed.job.run)
                nursery.start_soon(self.audit.job.run)
                nursery.start_soon(self.erasure.job.run)
                self.snapshots.on_look = partial(self.alerts.look, nursery)
                nursery.start_soon(self.snapshots.run)
                nursery.start_soon(self.mirror.run)
                nursery.start_soon(self.access.run)
                nursery.start_soon(self.usage.job.run)
                nursery.start_soon(self.usage.disks_job.run)
                nursery.start_soon(self.usage.retention.job.run)
                nursery.start_soon(self.finish_upgrade)
                nursery.start_soon(self._timekeeping.run)
                nursery.start_soon(self._drain.run, pool)
                nursery.start_soon(self._recovery.overlays.run, pool)
                nursery.start_soon(self._replica_audit.run, pool)
                nursery.start_soon(self._reach.run)
                nursery.start_soon(self._health.run)
                nursery.start_soon(self.checking.run, pool)

    async def finish_upgrade(self) -> None:
        """Raise the level, and then bring older data up to it."""
        await self.upgrade.run()
        await OddNames(self._shared, self.leases).run()

    def end(self) -> None:
        """This master has stopped leading."""
        self.leases.end_leadership()
        self._scope.cancel()

    # -- events of chunkservers, passed on to other parts

    def _ready(self, server: int) -> None:
        self.resync.server_reported(server)
        self.repair.wake()
        self.packs.wake()

    def _reported(self, server: int, handles: array[int]) -> None:
        self._ready(server)
        self._replica_audit.reported(server, handles)

    def _returned(self, server: int) -> None:
        self.resync.server_returned(server)
        self.repair.wake()

    def _heard(self, server: int, client_bytes: int) -> None:
        self.repair.throttle.heard(server, self._env.clock.boottime(), client_bytes)
