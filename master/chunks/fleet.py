"""Describes the chunkservers for repair and placement: liveness, modes, load and free space.

This combines what the leader hears (`servers`), the modes that operators have set, copies in
progress, and time. A dead server counts as lost only after `repair_grace_s`, or during MAINTENANCE
when that ends. The wait begins again whenever the server returns, so one that comes and goes does
not start mass copying. A server with a disk that is being drained gets nothing new if that might go
to this disk.

A replica that has left its chunk stays on its server during the grace of deletions. The server
still reports it as used space. If repair balanced servers by these figures alone, it would move too
much. So moved data is remembered (`Outflows`) until it is deleted and a heartbeat shows that.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from dfs.config import MasterLimits
from dfs.messages.cluster import ServerMode
from dfs.rules.namespace.tables import Tables
from dfs.runtime.disk_errors import NO_INODES
from master.chunks.repair_limits import count_disks
from master.chunks.servers import STALLED_S, Chunkservers
from master.shared import Shared
from master.state import queries
from master.state.records import Mode


@dataclass(frozen=True, slots=True)
class ServerView:
    """One registered chunkserver."""

    id: int
    zone: str
    alive: bool  # it sends heartbeats, or this leader is too new to know
    ready: bool  # it is connected, and has reported its replicas or can be asked for each
    lost: bool  # it has been dead for so long that its replicas are replaced
    draining: bool
    excused: bool  # under maintenance: its absence does not start repairs
    takes: bool  # it may get new replicas
    total_bytes: int = 0
    free_bytes: int = 0
    copies: int = 0  # copies in progress to it and from it
    moved_bytes: int = 0  # growth of its used space once all moves are complete
    tier: str = ""  # as this leader has last heard
    machine: str = ""  # "": one of its own
    is_slow: bool = False  # it is the last choice, as a source and as a target
    disks: int = 1  # that it repairs with
    lacks_inodes: bool = False  # on a disk that has free bytes


Fleet = Mapping[int, ServerView]


@dataclass(slots=True)
class Outflow:
    server: int
    handle: int
    size_bytes: int
    until: float | None = None  # boottime; None: it is not deleted yet


class Outflows:
    """The replicas that were moved but still take space. Bounded by four times the repair queue."""

    def __init__(self, tables: Tables, limits: MasterLimits) -> None:
        self._tables, self._limits = tables, limits
        self._outflows: list[Outflow] = []

    def note(self, handle: int, servers: tuple[int, ...], size_bytes: int) -> None:
        """Note that the chunk has left these servers."""
        if len(self._outflows) + len(servers) <= 4 * self._limits.repair_queue:
            self._outflows += [Outflow(server, handle, size_bytes) for server in servers]

    def by_server(self) -> dict[int, int]:
        """Server -> bytes that will become free on it."""
        found: dict[int, int] = {}
        for outflow in self._outflows:
            found[outflow.server] = found.get(outflow.server, 0) + outflow.size_bytes
        return found

    def age(self, now: float) -> None:
        """Remove entries that the servers' own figures already include."""
        for outflow in self._outflows:
            if outflow.until is None:
                noted = queries.deletion_noted(self._tables, outflow.server, outflow.handle)
                outflow.until = now + self._limits.heartbeat_s if noted is None else None
        self._outflows = [o for o in self._outflows if o.until is None or o.until > now]


class FleetWatch:
    """Describes the servers for repair and placement."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._tables, self._limits = shared.tables, shared.limits
        self._chunkservers = chunkservers
        self.outflows = Outflows(self._tables, self._limits)

    def views(
        self, copies: Mapping[int, int], coming_bytes: Mapping[int, int]
    ) -> dict[int, ServerView]:
        """Every registered server, by id. The arguments say what is being copied, by server."""
        modes = self._chunkservers.modes()
        spared = self._chunkservers.spared()
        leaving_bytes = self.outflows.by_server()
        return {
            server: self._view(
                server,
                zone,
                modes,
                spared=server in spared,
                copies=copies.get(server, 0),
                moved_bytes=coming_bytes.get(server, 0) - leaving_bytes.get(server, 0),
            )
            for server, _, zone in queries.servers(self._tables)
        }

    def _view(
        self,
        server: int,
        zone: str,
        modes: Mapping[tuple[int, str], Mode],
        *,
        spared: bool,
        copies: int,
        moved_bytes: int,
    ) -> ServerView:
        live, last = self._chunkservers.connected(server), self._chunkservers.registration(server)
        mode = modes[server, ""].mode if (server, "") in modes else ServerMode.IN_SERVICE
        dead_for_s = self._chunkservers.dead_for_s(server)
        ready = self._chunkservers.ready(server) is not None
        grace_over = dead_for_s > self._limits.repair_grace_s
        free_bytes = live.free_bytes if live is not None else 0
        fit = live is not None and free_bytes > 0 and live.stalled_s < STALLED_S
        return ServerView(
            server,
            zone,
            alive=dead_for_s == 0,
            ready=ready,
            lost=grace_over and mode != ServerMode.MAINTENANCE,
            draining=mode == ServerMode.DRAINING,
            excused=mode == ServerMode.MAINTENANCE,
            takes=ready and fit and not spared,
            total_bytes=live.total_bytes if live is not None else 0,
            free_bytes=free_bytes,
            tier=last.storage.tier if last is not None else "",
            machine=self._chunkservers.machines.name_of(server),
            is_slow=live is not None and live.is_slow,
            disks=count_disks(live.disks) if live is not None else 1,
            lacks_inodes=live is not None and any(d.problem == NO_INODES for d in live.disks),
            copies=copies,
            moved_bytes=moved_bytes,
        )
