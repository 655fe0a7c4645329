"""Judges a cluster's status: how safe the data is, and why.

These functions use only the masters' answers. The cluster has the worst state that applies:

    unavailable  no master leads: nothing can be read or changed.
    endangered   some chunk has one complete live replica left though more are wanted, or none.
                 The same for a coded pack without a spare piece, or if a key or bucket is lost.
    degraded     everything can be read and exists more than once (unless only one copy was
                 wanted), but something is missing: copies, a master, a server with data, a disk
                 with data on it, blocks that match their checksums, free space. Or names or data
                 cannot be written, a server is not who it claims to be, or a schedule does not run.
                 Or a second site is not kept up to date, or the audit trail loses records.
                 Or a key management service does not unwrap keys, or a mass change was noticed.
                 Or the cluster may well work, but its leader does not answer this machine.
    safe         nothing of all that. A cluster without any chunkserver yet is safe, too.

Each `Finding` has a code for programs, which never changes, and a sentence for people. A finding
with the state safe is a note. It reports something that is no problem: a drain, a maintenance, or
an empty server that may be removed. A dead server or a failed disk without chunks is a note, too,
since the data does not need it.

This module judges chunks and chunkservers; `master_health`, `pack_health`, `mirror_health`,
`kms_health`, `service_health` and `setup_health` judge the rest.
"""

from collections.abc import Iterator, Sequence

from dfs.admin import chunkservers
from dfs.admin.chunkservers import Chunkserver, Disk
from dfs.admin.formatting import counted, duration, too_few_machines
from dfs.admin.health import (
    kms_health,
    master_health,
    mirror_health,
    pack_health,
    service_health,
    setup_health,
)
from dfs.admin.health.findings import STALLED_S, Finding, Health, State, about
from dfs.client.masters.direct_queries import Answer, best_view, leader_among
from dfs.messages.classes import PackStatus
from dfs.messages.cluster import ClusterStatus, RepairStatus, ServerMode
from dfs.runtime.disk_errors import INODES_REMEDY, NO_INODES

DISK_FULL_PERCENT = 95


def judge(answers: Sequence[Answer]) -> Health:
    """Return the health of the cluster whose masters gave these answers."""
    leader, view = leader_among(answers), best_view(answers)
    found = list(master_health.of_each(answers, view))
    if leader is None or leader.status is None:
        found.append(master_health.without_leader(answers, view))
    else:
        status, repair = leader.status, leader.repair
        found += master_health.of_leader(answers, status)
        found += [*_repair(leader), *_writing(status, repair), *_chunks(status, repair)]
        found += kms_health.of_keys(status)
        found += mirror_health.of_site(status.mirror)
        found += [*service_health.of_audit(status.audit), *service_health.of_search(status.search)]
        found += service_health.of_erasures(status.erasures)
        found += [*service_health.of_alerts(status), *service_health.of_rescues(status)]
        found += (Finding(State.SAFE, code, text) for code, text in status.gateway_notes)
        for server in chunkservers.joined(status, repair):
            is_stuck = bool(repair and repair.stuck)
            found += about(f"chunkserver {server.id}", _server(server, is_stuck=is_stuck))
    if view is not None:
        found += setup_health.of_servers(answers, view)
    found.sort(key=lambda finding: -finding.state)
    return Health(found[0].state if found else State.SAFE, tuple(found), leader is not None)


# -- chunks


def _repair(leader: Answer) -> Iterator[Finding]:
    if leader.repair is None and leader.repair_problem:
        text = f"the leader does not report on repair: {leader.repair_problem}"
        yield Finding(State.SAFE, "REPAIR_UNKNOWN", text)


def _writing(status: ClusterStatus, repair: RepairStatus | None) -> Iterator[Finding]:
    """Report chunkservers that are refused, and too few of them for a new chunk."""
    for refusal in status.refused:
        if refusal.role == "chunkserver":
            text = f"chunkserver {refusal.id} at {refusal.address} is refused: {refusal.reason}"
            yield Finding(State.DEGRADED, "SERVER_REFUSED", text, refusal.address)
    if status.gathering or not status.min_copies:
        return
    with_space = (s for s in status.servers if any(d.healthy and d.free_bytes for d in s.disks))
    able, unit = chunkservers.count_machines(with_space), chunkservers.unit_of(status.servers)
    machines = [server.machine for server in chunkservers.in_use(status, repair)]
    if not status.servers:
        text = "no chunkserver has registered yet: only names and small files can be written"
        yield Finding(State.SAFE, "NO_CHUNKSERVERS", text)
    elif text := too_few_machines(machines, status.min_copies):
        yield Finding(State.DEGRADED, "CANNOT_WRITE", text)
    elif able < status.min_copies:
        text = f"data cannot be written: it needs {counted(status.min_copies, unit)} with"
        text += f" a working disk and free space (`limits.min_replicas`), and has {able}"
        yield Finding(State.DEGRADED, "CANNOT_WRITE", text)


def _chunks(status: ClusterStatus, repair: RepairStatus | None) -> Iterator[Finding]:
    # Servers that have not registered yet are not dead, so they endanger no chunk.
    if status.gathering:
        alive = sum(server.alive for server in status.servers)
        text = f"a new leader gathers its chunkservers: {alive} of {len(status.servers)} are there"
        yield Finding(State.DEGRADED, "GATHERING", text)
        return
    queued = {c.name: c.chunks for c in repair.classes} if repair is not None else {}
    packs = status.packs or PackStatus()
    yield from (*pack_health.of_pieces(packs), *pack_health.of_classes(packs))
    # The leader counts live servers, and its repair queue counts usable replicas. The worse number
    # counts. Both include coded packs.
    unreadable = max(status.unreadable - packs.unreadable, repair.unreadable if repair else 0)
    endangered = max(status.endangered, queued.get("endangered", 0)) - packs.endangered
    fewer = status.under_replicated - status.endangered - status.unreadable
    lacking = max(fewer, queued.get("under-replicated", 0))
    lacking -= packs.lacking - packs.endangered - packs.unreadable
    twice = "with two copies in one zone" + " or machine" * any(s.machine for s in status.servers)
    for count, state, code, text in (
        (unreadable, State.ENDANGERED, "UNREADABLE", "cannot be read: no complete copy is up"),
        (endangered, State.ENDANGERED, "LAST_COPY", "down to the last copy"),
        (lacking, State.DEGRADED, "LACKS_COPIES", "with fewer copies than wanted"),
        (
            queued.get("settling", 0),
            State.DEGRADED,
            "SETTLING",
            "whose copies are being made equal",
        ),
        (queued.get("misplaced", 0), State.DEGRADED, "MISPLACED", twice),
    ):
        if count > 0:
            yield Finding(state, code, f"{counted(count, 'chunk')} {text}")
    if repair is not None and repair.stuck:
        yield Finding(State.DEGRADED, "STUCK", f"repair cannot go on: {repair.stuck}")


# -- chunkservers


def _server(server: Chunkserver, *, is_stuck: bool) -> Iterator[Finding]:
    if not server.alive:
        if not server.awaited:
            yield _dead(server, is_stuck)
        if server.status.stalled_disks:
            text = f"{server.name}: its process waits for {_stalled(server)}"
            yield Finding(State.DEGRADED, "STALLED", text)
        return
    if server.status.unreached:
        text = f"{server.name}: the leader cannot connect to it, nor to any other chunkserver: "
        yield Finding(State.DEGRADED, "SERVER_OUT_OF_REACH", text + server.status.unreached)
    if server.status.stalled_s >= STALLED_S:
        text = f"no progress on {_stalled(server)} for {duration(server.status.stalled_s)}"
        yield Finding(State.DEGRADED, "STALLED", f"{server.name}: {text}")
    if server.status.suspect:
        text = f"{server.name}: {server.status.suspect}; other servers are preferred"
        yield Finding(State.SAFE, "SERVER_SUSPECT", text)
    if hosts := ", ".join(sorted(server.status.unreached_by)):
        text = f"{server.name}: clients on {hosts} say that they cannot reach it"
        yield Finding(State.SAFE, "SERVER_UNREACHED", text)
    if server.mode == ServerMode.MAINTENANCE:
        left_s = server.repair.until_s if server.repair else 0
        left = f", {duration(left_s)} left" if left_s > 0 else " until it is taken back"
        yield Finding(State.SAFE, "MAINTENANCE", f"{server.name}: in maintenance{left}")
    elif server.mode == ServerMode.DRAINING:
        yield _draining(
            server.name, server.replicas or 0, f"stop it, `dfs node remove {server.id}`"
        )
    for disk in server.disks:
        yield from about(disk.path, _disk(server, disk))


def _stalled(server: Chunkserver) -> str:
    return " and ".join(f"disk {path}" for path in server.status.stalled_disks) or "a disk"


def _dead(server: Chunkserver, is_stuck: bool) -> Finding:
    repair, holds = server.repair, server.replicas
    if server.status.problem:
        text = f"{server.name}: runs but cannot be reached there, so it counts as dead: "
        return Finding(State.DEGRADED, "SERVER_OUT_OF_REACH", text + server.status.problem)
    if holds == 0:
        text = f"dead, holds nothing any more: `dfs node remove {server.id}` removes it"
        return Finding(State.SAFE, "EMPTY_SERVER_DEAD", f"{server.name}: {text}")
    if repair is None:
        return Finding(State.DEGRADED, "SERVER_DEAD", f"{server.name}: not alive")
    chunks = counted(repair.replicas, "chunk")
    if server.mode == ServerMode.MAINTENANCE:
        left = f"for {duration(repair.until_s)} more" if repair.until_s > 0 else "for it to be back"
        text = f"{server.name}: down for maintenance with {chunks}; repair waits {left}"
        return Finding(State.DEGRADED, "SERVER_DOWN_FOR_MAINTENANCE", text)
    when = "is not finished" if is_stuck else "is in progress"
    if repair.repaired_in_s > 0:
        when = f"starts in {duration(repair.repaired_in_s)}, unless it returns"
    dead = f"dead for {duration(repair.dead_for_s)}"
    text = f"{server.name}: {dead}; repair of its {chunks} {when}"
    return Finding(State.DEGRADED, "SERVER_DEAD", text)


def _disk(server: Chunkserver, disk: Disk) -> Iterator[Finding]:
    name, report = f"{server.name}: disk {disk.path}", disk.report
    holds = disk.replicas or 0
    if report is None:
        if holds:
            yield Finding(State.DEGRADED, "DISK_FAILED", f"{name}: not reported by its server")
        return
    if report.missing:
        text = f"{name}: {report.problem or 'being read'}, and not used: mount the disk, or if it "
        text += f"was replaced, run `dfs disk accept {server.id} {disk.path}`"
        yield Finding(State.DEGRADED, "DISK_MISSING", text)
        return
    if not report.healthy:
        state = State.DEGRADED if holds else State.SAFE
        code = "DISK_FAILED" if holds else "EMPTY_DISK_FAILED"
        to_do = f"{counted(holds, 'chunk')} to be repaired"
        then = to_do if holds else "holds nothing any more, replace it"
        yield Finding(state, code, f"{name}: {report.problem or 'failed'}; {then}")
        return
    if report.damaged_blocks:
        text = f"{name}: {counted(report.damaged_blocks, 'damaged block')} to be repaired"
        yield Finding(State.DEGRADED, "DAMAGED_BLOCKS", text)
    used, total = report.total_bytes - report.free_bytes, report.total_bytes
    if report.problem == NO_INODES:
        text = f"{name}: {NO_INODES}, so it takes no new chunks; {INODES_REMEDY}"
        yield Finding(State.DEGRADED, "DISK_NEARLY_FULL", text)
    elif 100 * used > DISK_FULL_PERCENT * total:
        text = f"{name}: {100 * used // total}% full"
        yield Finding(State.DEGRADED, "DISK_NEARLY_FULL", text)
    if why := server.why_slow(disk):
        yield Finding(State.SAFE, "DISK_SLOW", f"{name}: {why}; others get new chunks first")
    if report.quarantined_files:
        text = f"{name}: {counted(report.quarantined_files, 'file')} in quarantine"
        yield Finding(State.SAFE, "QUARANTINE", text)
    if disk.draining:
        yield _draining(name, holds, "it may be taken out")


def _draining(name: str, left: int, then: str) -> Finding:
    if left:
        return Finding(State.SAFE, "DRAINING", f"{name}: draining, {counted(left, 'chunk')} to go")
    return Finding(State.SAFE, "DRAINED", f"{name}: drained and empty: {then}")
