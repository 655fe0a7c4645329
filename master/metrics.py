"""Computes a master's metrics and its readiness when they are requested.

Every master reports its Raft state, its state file, and the counters of the replicated state. Only
the leader reports what only it knows: the lag of followers, chunkservers, missing replicas, and the
repair queue. So sums over all masters are right.
"""

import logging
from collections.abc import Callable, Iterator
from functools import partial
from typing import NoReturn

from prometheus_client.core import Metric

from dfs.admin.durability import worst_by_class
from dfs.daemon.metrics.families import Values, counter, gauge, histogram
from dfs.daemon.metrics.jobs import JobMetrics
from dfs.messages.cluster import Durability, RepairStatus
from dfs.messages.erasure import ErasureStatus
from dfs.messages.mirror import Role
from dfs.runtime import DiskSpace
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import WorkKind
from master.history.snapshots import scheduling
from master.history.snapshots.summary import summary
from master.leadership import Leadership
from master.leases.leases import Leases
from master.mirror.site import status_of
from master.packs.service import PackService
from master.raft import RaftNode
from master.raft.core import Core
from master.shared import Shared
from master.state import queries
from master.state.activity import alerts
from master.state.packs import storage_classes

log = logging.getLogger(__name__)

ROLES = ("leader", "candidate", "follower", "none")
REPAIR_CLASSES = {  # the fields of a `RepairClass` that are metrics
    "chunks": "chunks in the repair queue, running ones included.",
    "running": "repairs at work.",
    "bytes": "bytes yet to be copied, as far as known.",
}
QUEUED_WORK = {  # the same for a `QueuedWork`
    "waiting": "work on chunks that waits for its turn.",
    "running": "work on chunks that is running.",
    "backoff": "work on chunks that is delayed after a failure.",
}


class MasterMetrics:
    """Collects the metrics of one master. `leadership` returns None while it does not lead."""

    def __init__(self, shared: Shared, leadership: Callable[[], Leadership | None]) -> None:
        self._env, self._config = shared.env, shared.config
        self._raft, self._store, self._meter = shared.raft, shared.store, shared.meter
        self._shared, self._leadership = shared, leadership
        self._disk: DiskSpace | None = None

    async def watch_disk(self) -> NoReturn:
        """Measure the disk's free space regularly. If the disk hangs, the last values stay."""
        space = partial(self._env.disk.space, self._config.data_dir)
        while True:
            try:
                self._disk = await self._env.run_blocking(space, "metrics")
            except OSError as error:
                log.warning("%s: %s: %s", self._env.name, self._config.data_dir, error)
            await self._env.clock.sleep(self._config.metrics.disk_probe_s)

    def collect(self) -> Iterator[Metric]:
        yield from self._raft_state()
        yield from self._log()
        yield from self._namespace()
        yield from self._mirror()
        leadership = self._leadership()
        if leadership is not None and self._raft.may_read():
            yield from self._servers(leadership.chunkservers)
            yield from self._services(leadership)
            yield from self._repair(leadership.maintenance.repair_status())
            yield from self._leases(leadership.leases)
            yield from self._history()
            yield from self._packs(leadership.packs)
            yield from self._classes(leadership.packs)
            yield from JobMetrics(leadership.jobs).collect()

    # -- Raft

    def _raft_state(self) -> Iterator[Metric]:
        raft, core = self._raft, self._raft.meter.core
        yield gauge("dfs_raft_term", "The current term.", raft.term)
        yield gauge("dfs_raft_commit_index", "Highest entry known committed.", raft.commit_index)
        yield gauge("dfs_raft_applied_index", "Highest entry applied here.", raft.applied_index)
        role = _role(core)
        yield gauge(
            "dfs_raft_role",
            "1 for the role that this master has just now.",
            {each: int(each == role) for each in ROLES},
            ("role",),
        )
        yield gauge("dfs_raft_leased", "1 on a leader that may answer reads.", int(raft.may_read()))
        yield gauge(
            "dfs_raft_reached",
            "0 when most other masters cannot connect to this one at its registered address.",
            int(not raft.out_of_reach(raft.id)),
        )
        yield gauge(
            "dfs_raft_suspect",
            "1 for a master whose disk, link or process is far slower than those of the others.",
            {str(id): int(raft.is_suspect(id)) for id in raft.members()},
            ("master",),
        )
        yield gauge("dfs_raft_leader_id", "Who leads, as known here; 0: nobody.", raft.leader_id())
        yield gauge("dfs_raft_members", "Masters that are members.", len(raft.members()))
        yield gauge(
            "dfs_raft_leader_silence_seconds",
            "For how long a follower has not heard a leader; 0 on the leader.",
            0.0 if core is None or core.is_leader() else core.stickiness.silence_s(),
        )
        meter = raft.meter
        yield counter("dfs_raft_elections", "Elections that this master stood in.", meter.elections)
        yield counter("dfs_raft_leaderships", "Elections that it won.", meter.leaderships)

    def _log(self) -> Iterator[Metric]:
        core, store = self._raft.meter.core, self._store
        last = core.journal.last_index if core is not None else 0
        entries = len(core.journal) if core is not None else 0
        size_bytes = core.journal.size_bytes if core is not None else 0
        yield gauge("dfs_raft_last_index", "Highest entry in the log.", last)
        yield gauge("dfs_raft_log_entries", "Entries kept in the log.", entries)
        yield gauge("dfs_raft_log_bytes", "Their commands' size, in memory too.", size_bytes)
        yield gauge(
            "dfs_raft_follower_lag_entries",
            "On the leader: entries that a follower is not known to have.",
            _lags(core),
            ("follower",),
        )
        waiting = len(self._raft.proposals)
        yield gauge("dfs_raft_proposals", "Commands that wait to be logged.", waiting)
        yield histogram(
            "dfs_raft_flush_duration_seconds",
            "Flushes of log and state to disk, each one synced transaction.",
            store.flush_timings,
        )
        yield gauge(
            "dfs_raft_flush_stalled_seconds",
            "For how long the present flush has lasted.",
            store.stalled_s(self._env),
        )
        yield gauge("dfs_master_state_bytes", "Size of the state file.", store.used_bytes())
        disk = self._disk
        yield gauge(
            "dfs_master_disk_free_bytes",
            "Free space on the disk of log and state; a master whose disk is full ends.",
            None if disk is None else disk.free_bytes,
        )
        yield gauge(
            "dfs_master_disk_total_bytes",
            "Size of that disk's file system.",
            None if disk is None else disk.total_bytes,
        )

    # -- the state

    def _namespace(self) -> Iterator[Metric]:
        counts = queries.counts(self._store)
        yield gauge("dfs_master_inodes", "Inodes, orphans included.", counts.inodes)
        yield gauge("dfs_master_chunks", "Chunks of all files.", counts.chunks)
        yield gauge("dfs_master_sessions", "Sessions of clients.", counts.sessions)
        about = "Operations of clients, answered by this master as leader."
        yield counter("dfs_master_operations", about, self._meter.done, ("operation",))
        yield counter(
            "dfs_master_refused_operations",
            "The same, refused (no such file, not empty, no permission, no space).",
            self._meter.refused,
            ("operation",),
        )

        yield histogram(
            "dfs_master_recall_duration_seconds",
            "Time until a client answered a recall, or the waiting request was postponed.",
            self._meter.recalls,
        )

    def _mirror(self) -> Iterator[Metric]:
        """The lag comes from the state, so it grows when `dfs mirror run` is dead (M10)."""
        status = status_of(self._shared)
        site, is_mirror = status.site, status.site.role == Role.MIRROR
        roles = {role.name.lower(): int(role == site.role) for role in Role}
        yield gauge("dfs_mirror_role", "1 for the role of this cluster.", roles, ("role",))
        about = "On a mirror: for how long it may have missed changes of its source."
        yield gauge("dfs_mirror_lag_seconds", about, status.lag_s if is_mirror else None)
        about = "On a mirror: chunks that it lacks, because the source could not read them."
        yield gauge("dfs_mirror_lost_chunks", about, site.lost_chunks if is_mirror else None)
        about = "On a mirror's leader: bytes that are known to be missing."
        pending = status.link.pending_bytes if is_mirror and status.link else None
        yield gauge("dfs_mirror_pending_bytes", about, pending)
        about = "On a source's leader: 1 if the other site is writable, too."
        is_split = int(status.link.peer_role == Role.SOURCE) if status.link else None
        yield gauge("dfs_mirror_split", about, is_split if site.role == Role.SOURCE else None)

    # -- known only to the leader

    def _services(self, leadership: Leadership) -> Iterator[Metric]:
        erasures = leadership.erasure.status() or ErasureStatus()
        yield gauge(
            "dfs_master_erasures_pending", "Erasures that are not finished.", erasures.pending
        )
        about = "Unfinished erasures whose cleaning was due more than a day ago."
        yield gauge("dfs_master_erasures_late", about, erasures.late)
        yield gauge(
            "dfs_master_erasure_oldest_seconds", "Age of the oldest one.", erasures.oldest_s
        )
        audit, search = leadership.audit.status(), leadership.search.status()
        yield counter("dfs_audit_records", "Records of the audit trail.", audit.last)
        about = "Records that wait for their file."
        yield gauge("dfs_audit_waiting_records", about, audit.last - audit.moved)
        about = "1 if a search process is expected, and none runs."
        yield gauge("dfs_search_missing", about, int(search.is_missed))

    def _servers(self, heard: Chunkservers) -> Iterator[Metric]:
        alive, (total, free) = heard.alive(), heard.space()
        servers = {"alive": len(alive), "missing": len(queries.servers(self._store)) - len(alive)}
        yield _of_leader("chunkservers", "registered chunkservers.", servers, "state")
        healthy = [disk.healthy for server in alive for disk in server.disks]
        disks = {"healthy": sum(healthy), "failed": len(healthy) - sum(healthy)}
        yield _of_leader("disks", "disks of the living chunkservers.", disks, "state")
        conditions = {str(server.id): server.condition for server in alive}
        suspects = {(id, path): 1 for id, one in conditions.items() for path in one.suspect_disks}
        suspects |= {(id, ""): int(bool(one.suspect)) for id, one in conditions.items()}
        about = "1 for a slow or unsteady chunkserver, or for such a disk. From the leader only."
        yield gauge("dfs_master_suspect", about, suspects, ("server", "disk"))
        about = "user data that fits, replication divided out."
        yield _of_leader("space_bytes", about, {"total": total, "free": free}, "kind")
        sets = queries.replica_sets(self._store)
        lacks = heard.missing_replicas.lacks(sets, [server.id for server in alive])
        about = "chunks with fewer living replicas than wanted."
        yield _of_leader("under_replicated_chunks", about, lacks.lacking)
        about = "longest time between two heartbeats of a chunkserver."
        yield _of_leader("longest_heartbeat_gap_seconds", about, heard.longest_silence_s)

    def _repair(self, status: RepairStatus) -> Iterator[Metric]:
        for field, about in REPAIR_CLASSES.items():
            values = {each.name: getattr(each, field) for each in status.classes}
            yield _of_leader(f"repair_{field}", about, values, "class")
        for field, about in QUEUED_WORK.items():
            values = {kind.label: 0 for kind in WorkKind}
            values |= {each.kind: getattr(each, field) for each in status.queue}
            yield _of_leader(f"queue_{field}", about, values, "kind")
        yield counter(
            "dfs_master_repair_copied_bytes", "Copied since it leads.", status.copied_bytes
        )
        yield gauge(
            "dfs_master_repair_cap_bytes_per_second",
            "Most it may copy now; 0: no bound.",
            status.cap_bytes_per_s,
        )
        about = "chunks of which no complete replica is known."
        yield _of_leader("unreadable_chunks", about, status.unreadable)
        yield from self._durability(status.durability)

    def _durability(self, estimate: Durability | None) -> Iterator[Metric]:
        repair_s, losses, by_class = None, {}, {}
        if estimate is not None:
            repair_s, by_class = estimate.disk_repair_s, worst_by_class(estimate)
            losses = {
                "any": estimate.any_loss,
                "chunk": estimate.chunk_loss,
                "metadata": estimate.metadata_loss,
            }
        yield _of_leader("disk_repair_seconds", "estimated time to repair a disk.", repair_s)
        about = "estimated chance of a loss within a year."
        yield _of_leader("loss_probability", about, losses, "kind")
        about = "estimated chance to lose the least safe coded pack of a class within a year."
        yield _of_leader("pack_loss_probability", about, by_class, "class")

    def _history(self) -> Iterator[Metric]:
        now_ns = self._raft.clock.now_ns()
        found = summary(self._store, now_ns)
        late_s = scheduling.late_s(self._store, now_ns, self._config.limits.clock_doubt_s)
        yield _of_leader("snapshots", "snapshots.", found.snapshots)
        age_s = found.newest_age_s if found.snapshots else None
        about = "time since the newest snapshot was taken; absent without snapshots."
        yield _of_leader("newest_snapshot_age_seconds", about, age_s)
        about = "for how long a scheduled snapshot has been due."
        yield _of_leader("snapshot_late_seconds", about, late_s)
        about = "open alerts about mass changes."
        yield _of_leader("mass_change_alerts", about, len(alerts.listed(self._store)))
        yield _of_leader("trash_names", "names in the trash.", found.trash_names)
        about = "names that have left the trash early in the last week."
        yield _of_leader("evicted_names", about, sum(day.names for day in found.evicted))
        about = "snapshots that were removed early in the last week."
        yield _of_leader("evicted_snapshots", about, sum(day.snapshots for day in found.evicted))

    def _packs(self, packs: PackService) -> Iterator[Metric]:
        meter, status = self._meter, packs.status()
        done = {
            "packing": meter.packed_bytes,
            "unpacking": meter.unpacked_bytes,
            "rewriting": meter.rewritten_bytes,
        }
        yield counter("dfs_master_pack_job_bytes", "Finished by jobs on packs.", done, ("kind",))
        yield counter("dfs_master_rebuilt_pieces", "Pieces made anew.", meter.rebuilt_pieces)
        states = {one: getattr(status, one) for one in ("lacking", "endangered", "unreadable")}
        yield _of_leader("degraded_packs", "coded packs that lack pieces.", states, "state")
        worst_last = sorted(status.problems, key=lambda one: one.is_unreadable)
        problems = {(one.name, one.kind): 1 + one.is_unreadable for one in worst_last}
        about = "1 for a missing key, a failing bucket or failing jobs; 2 if files are unreadable."
        yield _of_leader("class_problem", about, problems, "class", "kind")

    def _classes(self, packs: PackService) -> Iterator[Metric]:
        kinds = ("stored", "dead", *(("plain", "waiting") if packs.is_counted else ()))
        known = storage_classes.by_number(self._store).values()
        uses = {one.name: packs.use_of(one) for one in known}
        sizes = {(name, k): getattr(use, f"{k}_bytes") for name, use in uses.items() for k in kinds}
        yield _of_leader("class_bytes", "as in `dfs class list`.", sizes, "class", "kind")
        counts = {name: use.packs for name, use in uses.items()}
        yield _of_leader("class_packs", "packs of a storage class.", counts, "class")

    def _leases(self, leases: Leases) -> Iterator[Metric]:
        table, now = leases.table, leases.lease_clock.now()
        yield _of_leader("lease_sessions", "sessions that hold any lease.", table.sessions)
        yield _of_leader("leases", "leases, each on one inode.", table.count)
        yield _of_leader("owned_inodes", "inodes that one client alone may change.", table.owned)
        about = "files and directories that clients take from each other all the time."
        yield _of_leader("fought_over_inodes", about, leases.contention.fought_over(now))
        overdue = leases.overdue.oldest(now)
        about = "for how long somebody has waited for a client to let go of something."
        yield _of_leader("longest_recall_seconds", about, overdue[0].for_s if overdue else 0.0)


def _of_leader(name: str, about: str, values: Values, *labels: str) -> Metric:
    return gauge(f"dfs_master_{name}", f"On the leader: {about}", values, labels)


def reasons(raft: RaftNode) -> list[str]:
    """Return why this master cannot do its work now. Empty if it can."""
    core = raft.meter.core
    if core is None:
        return ["the cluster is not founded: not all of its masters have been seen yet"]
    if core.removed:
        return ["this master is no member any more"]
    if raft.out_of_reach(raft.id):
        return [f"other masters cannot connect to this one at {raft.members()[raft.id]}"]
    if core.is_leader():
        return [] if core.has_lease() else ["leads, but has not heard from a majority lately"]
    silence_s = core.stickiness.silence_s()
    if not raft.leader_id():
        return ["no leader is known"]
    if silence_s > raft.limits.election_timeout_max_s:
        return [f"no leader has been heard for {silence_s:.1f} s"]
    if core.installing:
        return ["a copy of the state is being fetched from the leader"]
    behind = max(core.leader_commit, raft.commit_index) - raft.applied_index
    if behind > raft.limits.ready_lag_entries:
        return [f"{behind} committed entries are not applied here yet"]
    return []


def _role(core: Core | None) -> str:
    if core is None or core.removed:
        return "none"
    if core.is_leader():
        return "leader"
    return "candidate" if core.is_candidate() else "follower"


def _lags(core: Core | None) -> dict[str, int]:
    if core is None or not core.is_leader():
        return {}
    others = sorted(peer for peer in core.membership.present if peer != core.id)
    return {str(peer): core.journal.last_index - core.match_index(peer) for peer in others}
