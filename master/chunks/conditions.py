"""What the leader knows of one chunkserver's hardware, and what it has decided. In memory only."""

from collections import deque
from dataclasses import dataclass, field

from dfs.caches.recent import Recent
from dfs.messages.common import Done
from dfs.messages.health import STUCK_S, Evidence, ServerVerdict

OUTAGES_S = 600.0  # for how long an outage counts
_OUTAGES_MAX = 64


class Outages:
    """When a server or a disk has returned from being silent."""

    def __init__(self) -> None:
        self.ended_at: deque[float] = deque(maxlen=_OUTAGES_MAX)

    def count(self, now: float, within_s: float = OUTAGES_S) -> int:
        return sum(now - at < within_s for at in self.ended_at)


@dataclass(slots=True)
class Condition:
    """Outlives the server's registrations with one leader. Disks are named by their paths."""

    evidence: Evidence | None = None  # None until it is reported
    evidence_at: float = 0.0
    outages: Outages = field(default_factory=Outages)
    disk_outages: dict[str, Outages] = field(default_factory=dict)
    unreached_by: Recent[str] | None = None  # hosts of clients; this decides nothing
    # The verdicts, with their reasons.
    suspect: str = ""
    suspect_disks: dict[str, str] = field(default_factory=dict)
    hung_disks: tuple[str, ...] = ()
    is_frozen: bool = False  # its event loop has stopped, so it counts as dead

    def take(self, evidence: Evidence | None, now: float) -> None:
        """Take the evidence of a heartbeat."""
        stalled, was_stalled = self.stalled_disks, self.is_loop_stalled
        interval_s = now - self.evidence_at
        self.evidence, self.evidence_at = evidence, now
        for path in stalled:
            if path not in self.stalled_disks:
                self.disk_outages.setdefault(path, Outages()).ended_at.append(now)
        # The loop may have run and stopped again between two heartbeats.
        is_new_stall = evidence is not None and evidence.loop_stalled_s < interval_s
        if was_stalled and (is_new_stall or not self.is_loop_stalled):
            self.outages.ended_at.append(now)

    @property
    def is_loop_stalled(self) -> bool:
        return self.evidence is not None and self.evidence.loop_stalled_s >= STUCK_S

    @property
    def stalled_disks(self) -> tuple[str, ...]:
        disks = self.evidence.disks if self.evidence else ()
        return tuple(disk.path for disk in disks if disk.stalled_s >= STUCK_S)

    def answer(self, *, is_avoided: bool) -> ServerVerdict | Done:
        """Return the answer to a heartbeat."""
        if self.evidence is None or not (self.suspect_disks or self.hung_disks or is_avoided):
            return Done()
        return ServerVerdict(tuple(self.suspect_disks), self.hung_disks, is_avoided)
