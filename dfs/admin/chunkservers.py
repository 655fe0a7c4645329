"""The chunkservers and their disks, as operators see them.

This module does no I/O. It joins the leader's view of the servers (`ServerStatus`: alive, space)
with the operators' settings and their progress (`ServerRepair`: mode, remaining replicas, grace
periods). Without the latter all servers count as in service.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from dfs.admin import formatting
from dfs.errors import Code, Failure, printable
from dfs.messages.cluster import (
    ClusterStatus,
    DiskReport,
    RepairStatus,
    ServerMode,
    ServerRepair,
    ServerStatus,
)
from dfs.runtime.disk import ENCRYPTED, IN_THE_CLEAR, UNKNOWN


@dataclass(frozen=True)
class Disk:
    """One data directory. `report` is None when its server does not report it (any more)."""

    path: str
    report: DiskReport | None
    repair: ServerRepair | None

    @property
    def draining(self) -> bool:
        return self.repair is not None and self.repair.mode == ServerMode.DRAINING

    @property
    def replicas(self) -> int | None:
        """The number of chunks with a replica here, or None if unknown."""
        if self.repair is not None:
            return None if self.repair.unseen else self.repair.replicas
        return self.report.replicas if self.report is not None else None

    @property
    def healthy(self) -> bool:
        return self.report is not None and self.report.healthy

    @property
    def state(self) -> str:
        """The state in a few words."""
        if self.report is None:
            return "not reported"
        if self.report.missing:
            return "MISSING"
        if not self.healthy:
            return "FAILED" if self.replicas else "FAILED, empty"
        if self.draining:
            return "draining" if self.replicas else "drained"
        return "in service"


@dataclass(frozen=True)
class Chunkserver:
    """One registered chunkserver. `repair` is None if it is alive and in service.

    `awaited`: it has not registered with a new leader yet, but may be alive.
    """

    status: ServerStatus
    repair: ServerRepair | None
    disks: tuple[Disk, ...]
    awaited: bool = False

    @property
    def id(self) -> int:
        return self.status.id

    @property
    def name(self) -> str:
        return f"chunkserver {self.status.id} at {self.status.address}"

    @property
    def version(self) -> str:
        """The version of dfs, or "" if unknown. A leader of 0.1 does not send it."""
        return self.status.version

    def why_slow(self, disk: Disk) -> str:
        """Return why one of its disks is avoided, or ""."""
        if disk.report is None or not disk.report.slow_sync_s:
            return ""
        marked = f"a sync takes {1000 * disk.report.slow_sync_s:.0f} ms"
        return dict(self.status.suspect_disks).get(disk.path, marked)

    @property
    def tier(self) -> str:
        """Its label for storage classes; "" if it has none, or is dead."""
        setup = self.status.setup
        return setup.storage.tier if setup and setup.storage else ""

    @property
    def alive(self) -> bool:
        return self.status.alive

    @property
    def mode(self) -> int:
        return self.repair.mode if self.repair is not None else ServerMode.IN_SERVICE

    @property
    def replicas(self) -> int | None:
        """The number of chunks with a replica here.

        None if it is dead and the leader does not know.
        """
        if self.repair is not None:
            return self.repair.replicas
        return self.status.replicas if self.alive else None

    @property
    def total_bytes(self) -> int:
        return sum(disk.total_bytes for disk in self.status.disks)

    @property
    def free_bytes(self) -> int:
        return sum(disk.free_bytes for disk in self.status.disks)

    @property
    def used_bytes(self) -> int:
        return max(0, self.total_bytes - self.free_bytes)

    @property
    def held_bytes(self) -> int | None:
        """The part of `used_bytes` that is dfs's own, if known."""
        return held_on(self.status.disks)

    @property
    def takes_replicas(self) -> bool:
        return self.alive and self.mode == ServerMode.IN_SERVICE

    @property
    def state(self) -> str:
        """The state in a few words.

        These are: in service, draining, drained, maintenance (25 min left), DEAD (42 s), OUT OF
        REACH.
        """
        if self.awaited:
            return "awaited"
        if self.status.problem:
            return "OUT OF REACH"
        if not self.alive and self.mode != ServerMode.MAINTENANCE:
            return f"DEAD{_time_in_brackets(self.repair.dead_for_s if self.repair else 0)}"
        if self.mode == ServerMode.DRAINING:
            return "draining" if self.replicas else "drained"
        if self.mode == ServerMode.MAINTENANCE:
            left_s = self.repair.until_s if self.repair else 0
            down = "" if self.alive else ", down"
            return f"maintenance{down}{_time_in_brackets(left_s, ' left')}"
        return "in service"


def held_on(disks: Sequence[DiskReport]) -> int | None:
    """Return what dfs holds on these disks; None while a working one has not counted that."""
    if any(disk.healthy and disk.held_bytes is None for disk in disks):
        return None
    return sum(disk.held_bytes or 0 for disk in disks)


def _size(size_bytes: int | None) -> str:
    return "?" if size_bytes is None else formatting.human_bytes(size_bytes)


def _time_in_brackets(seconds: float, after: str = "") -> str:
    return f" ({formatting.duration(seconds)}{after})" if seconds > 0 else ""


def joined(view: ClusterStatus, repair: RepairStatus | None) -> tuple[Chunkserver, ...]:
    """Return the registered servers by id, from the answers of a leader."""
    said = {(s.server, s.disk): s for s in (repair.servers if repair is not None else ())}
    return tuple(
        Chunkserver(
            status,
            said.get((status.id, "")),
            _disks(status, said),
            awaited=view.gathering and not status.alive,
        )
        for status in sorted(view.servers, key=lambda s: s.id)
    )


def _disks(status: ServerStatus, said: dict[tuple[int, str], ServerRepair]) -> tuple[Disk, ...]:
    reported = {disk.path: disk for disk in status.disks}
    known = [disk for server, disk in said if server == status.id and disk]
    paths = [*reported, *(path for path in known if path not in reported)]
    return tuple(Disk(p, reported.get(p), said.get((status.id, p))) for p in paths)


def find(servers: Sequence[Chunkserver], id: int) -> Chunkserver:
    """Return the server with that id. Raises Failure(CONFIG)."""
    for server in servers:
        if server.id == id:
            return server
    known = ", ".join(str(server.id) for server in servers) or "none"
    raise Failure(Code.CONFIG, f"no chunkserver has the id {id}; there are: {known}")


def find_disk(server: Chunkserver, path: str) -> Disk:
    """Return the server's data directory with that path. Raises Failure(CONFIG)."""
    for disk in server.disks:
        if disk.path.rstrip("/") == path.rstrip("/"):
            return disk
    if not server.disks and not server.alive:
        raise Failure(Code.CONFIG, f"{server.name} is dead: which disks it has is not known")
    known = ", ".join(disk.path for disk in server.disks) or "none"
    raise Failure(Code.CONFIG, f"{server.name} has no disk {path}; it has: {known}")


def in_use(view: ClusterStatus, repair: RepairStatus | None) -> list[ServerStatus]:
    """Return the registered servers, except those that are dead and hold nothing."""
    return [one.status for one in joined(view, repair) if one.alive or one.replicas != 0]


def count_machines(servers: Iterable[ServerStatus]) -> int:
    """Return how many copies of a chunk these servers can hold."""
    return len({server.machine or server.id for server in servers})


def unit_of(servers: Iterable[ServerStatus]) -> str:
    """Return the word for what `count_machines` counts in this cluster."""
    return "machine" if any(server.machine for server in servers) else "chunkserver"


def server_table(servers: Sequence[Chunkserver]) -> list[str]:
    """Return a table with a line for each server."""
    rows = [["id", "address", "zone", "state", "chunks", "used", "free", "use", "disks", "version"]]
    for server in servers:
        status, total = server.status, server.total_bytes
        healthy = sum(disk.healthy for disk in status.disks)
        space = [
            _size(server.held_bytes),
            formatting.human_bytes(server.free_bytes),
        ]
        rows.append(
            [
                str(status.id),
                printable(status.address),
                printable(status.zone),
                server.state,
                _count(server.replicas),
                *(space if total else ["-", "-"]),
                f"{100 * server.used_bytes // total}%" if total else "-",
                f"{healthy}/{len(status.disks)}" if status.disks else "-",
                printable(server.version or "-"),
            ]
        )
    optional = {"tier": [s.tier for s in servers], "machine": [s.status.machine for s in servers]}
    for head, names in optional.items():
        if any(names):
            column = [head, *(printable(name or "-") for name in names)]
            rows = [[*row, cell] for row, cell in zip(rows, column, strict=True)]
    return formatting.table(rows, right=frozenset({4, 5, 6, 7}))


def _count(replicas: int | None) -> str:
    return "?" if replicas is None else str(replicas)


def disk_table(servers: Sequence[Chunkserver]) -> list[str]:
    """Return a table with a line for each disk of each server."""
    rows = [["server", "disk", "state", "chunks", "used", "free", "use", "encrypted", "problem"]]
    for server in servers:
        rows += [_disk_row(server, disk) for disk in server.disks]
    return formatting.table(rows, right=frozenset({3, 4, 5, 6}))


def _disk_row(server: Chunkserver, disk: Disk) -> list[str]:
    space, encrypted, problem = ["-", "-", "-"], "-", ""
    if disk.report is not None:
        total, damaged = disk.report.total_bytes, disk.report.damaged_blocks
        problem = disk.report.problem or (
            formatting.counted(damaged, "damaged block") * bool(damaged)
        )
        if disk.path in server.status.stalled_disks:
            problem = "it makes no progress"
        problem = problem or server.why_slow(disk)
        used = max(0, total - disk.report.free_bytes)
        space = [_size(disk.report.held_bytes), formatting.human_bytes(disk.report.free_bytes)]
        space.append(f"{100 * used // total}%" if total else "-")
        encrypted = _encrypted(disk.report)
    path, problem = printable(disk.path), printable(problem)
    return [str(server.id), path, disk.state, _count(disk.replicas), *space, encrypted, problem]


def _encrypted(report: DiskReport) -> str:
    """Return yes, no or unknown. Swap is named only if it makes a difference."""
    disk, swap = report.encrypted or UNKNOWN, report.swap_encrypted
    return f"{disk}, swap {swap}" if disk == ENCRYPTED and swap in (IN_THE_CLEAR, UNKNOWN) else disk


def as_dict(server: Chunkserver) -> dict[str, Any]:
    """Return a server for `--json`; null for values that the leader does not send."""
    repair = server.repair
    return {
        "id": server.id,
        "address": server.status.address,
        "zone": server.status.zone,
        "tier": server.tier or None,
        "machine": server.status.machine or None,
        "alive": server.alive,
        "problem": server.status.problem,
        "suspect": server.status.suspect,
        "awaited": server.awaited,
        "version": server.version or None,
        "mode": mode_name(server.mode),
        "chunks": server.replicas,
        "total_bytes": server.total_bytes,
        "free_bytes": server.free_bytes,
        "used_bytes": server.used_bytes,
        "held_bytes": server.held_bytes,
        "maintenance_left_s": repair.until_s if repair else None,
        "dead_for_s": repair.dead_for_s if repair else None,
        "repaired_in_s": repair.repaired_in_s if repair else None,
        "disks": [disk_as_dict(disk) for disk in server.disks],
    }


def disk_as_dict(disk: Disk) -> dict[str, Any]:
    """Return a disk for `--json`."""
    report = disk.report
    return {
        "path": disk.path,
        "mode": "draining" if disk.draining else "in-service",
        "healthy": disk.healthy,
        "missing": report.missing if report else None,
        "slow_sync_s": report.slow_sync_s if report else None,
        "problem": report.problem if report else "not reported",
        "chunks": disk.replicas,
        "damaged_blocks": report.damaged_blocks if report else None,
        "quarantined_files": report.quarantined_files if report else None,
        "scrubbed_ns": report.scrubbed_ns if report else None,
        "total_bytes": report.total_bytes if report else None,
        "free_bytes": report.free_bytes if report else None,
        "held_bytes": report.held_bytes if report else None,
        "encrypted": (report.encrypted or UNKNOWN) if report else None,
        "swap_encrypted": (report.swap_encrypted or UNKNOWN) if report else None,
    }


def mode_name(mode: int) -> str:
    """Return in-service, draining or maintenance, or the number of a newer leader's mode."""
    known = {int(m): m.name.lower().replace("_", "-") for m in ServerMode}
    return known.get(mode, str(mode))
