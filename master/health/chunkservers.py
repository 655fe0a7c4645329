"""Judges the chunkservers and their disks once a second, and writes the verdicts into `Condition`.

    suspect disk     its service time is far above that of its tier, or it keeps stalling
    suspect server   tests find its link slow or cut (`links`), or it keeps going silent
    hung disk        it has completed nothing for `repair_grace_s`

`verdicts` caps each kind, and ends it. A disk is not declared hung if writes would then lack
`min_replicas` machines: they would fail for lack of space, instead of waiting.
"""

import logging
import statistics
from collections.abc import Hashable, Iterator, Mapping, Sequence

import trio

from dfs.messages.health import NAMED_MAX, DiskEvidence
from master.chunks.conditions import Outages
from master.chunks.servers import Chunkservers, LiveServer, by_machine
from master.health.links import LinkTests
from master.health.relief import Relief
from master.health.verdicts import SUSPECT_ONE_IN, Verdicts, outliers
from master.shared import Shared

log = logging.getLogger(__name__)

UNSTEADY_OUTAGES = 3  # more than most of its peers have had
UNSTEADY_FOR_S = 60.0  # after its last outage

Disk = tuple[int, str]  # its server and path


class ChunkserverHealth:
    """The verdicts of one leadership."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, relief: Relief) -> None:
        self._env, self._limits = shared.env, shared.limits
        self._chunkservers, self._relief = chunkservers, relief
        self._links = LinkTests(shared.env, chunkservers)
        self._servers = Verdicts[int]()
        self._slow_disks = Verdicts[Disk]()
        self._hung_disks = Verdicts[Disk]()

    async def run(self) -> None:
        """Judge, test links, and move chunks off suspects, until cancelled."""
        clock = self._env.clock
        async with trio.open_nursery() as nursery:
            while True:
                await clock.sleep(clock.about(self._limits.heartbeat_s))
                alive = self._chunkservers.alive()
                self._judge(alive, clock.boottime())
                self._links.begin_due(alive, nursery)
                self._relief.begin(alive, nursery)

    def _judge(self, alive: Sequence[LiveServer], now: float) -> None:
        outages = {live.id: live.condition.outages for live in alive}
        accused = {**self._links.accused(), **_unsteady(outages, now)}
        accused = {server: why for server, why in accused.items() if server in outages}
        self._servers.update(now, accused, parts=len(alive))
        disks = sum(len(live.disks) for live in alive)
        slow = {**_unsteady(_disk_outages(alive), now), **_slow_disks(alive)}
        self._slow_disks.update(now, slow, parts=max(disks, SUSPECT_ONE_IN))  # also one of two
        self._hung_disks.update(now, self._hung(alive), parts=disks)
        for live in alive:
            self._write_down(live)
        conditions = ((live.id, live.condition) for live in alive)
        last = [id for id, c in conditions if c.suspect or c.suspect_disks or c.is_loop_stalled]
        self._chunkservers.read_last = tuple(last[:NAMED_MAX])

    def _hung(self, alive: Sequence[LiveServer]) -> dict[Disk, str]:
        hung = {
            (live.id, disk.path): "it has stopped answering"
            for live, disk in _disks(alive)
            if disk.stalled_s >= self._limits.repair_grace_s
        }
        if not hung:
            return hung
        working = (
            live
            for live in alive
            if any(d.free_bytes and d.path not in live.condition.stalled_disks for d in live.disks)
        )
        return hung if len(by_machine(working)) >= self._limits.min_replicas else {}

    def _write_down(self, live: LiveServer) -> None:
        condition = live.condition
        suspect = self._servers.suspects.get(live.id, "")
        disks = _of_server(self._slow_disks.suspects, live)
        self._log_change(f"chunkserver {live.id}", condition.suspect, suspect)
        for path in {**condition.suspect_disks, **disks}:
            was, now = condition.suspect_disks.get(path, ""), disks.get(path, "")
            self._log_change(f"disk {path} of chunkserver {live.id}", was, now)
        condition.suspect, condition.suspect_disks = suspect, disks
        condition.hung_disks = tuple(_of_server(self._hung_disks.suspects, live))

    def _log_change(self, name: str, old_reason: str, reason: str) -> None:
        if reason and not old_reason:
            log.info("%s: %s is suspect: %s", self._env.name, name, reason)
        elif old_reason and not reason:
            log.info("%s: %s is no longer suspect", self._env.name, name)


def _of_server(reasons: Mapping[Disk, str], live: LiveServer) -> dict[str, str]:
    return {d.path: reasons[live.id, d.path] for d in live.disks if (live.id, d.path) in reasons}


def _disks(servers: Sequence[LiveServer]) -> Iterator[tuple[LiveServer, DiskEvidence]]:
    for live in servers:
        if evidence := live.condition.evidence:
            yield from ((live, disk) for disk in evidence.disks)


def _slow_disks(alive: Sequence[LiveServer]) -> dict[Disk, str]:
    floors_s = {s.id: s.condition.evidence.slow_from_s for s in alive if s.condition.evidence}
    tiers: dict[str, dict[Disk, float]] = {}
    for live, disk in _disks(alive):
        if disk.service_s and any(d.healthy and d.path == disk.path for d in live.disks):
            tiers.setdefault(live.storage.tier, {})[live.id, disk.path] = disk.service_s
    return {
        disk: f"a request takes {1000 * times_s[disk]:.0f} ms, on others {1000 * usual_s:.1f} ms"
        for times_s in tiers.values()
        for disk, usual_s in outliers(times_s, floor_s=0.0).items()
        if times_s[disk] > floors_s[disk[0]]
    }


def _disk_outages(alive: Sequence[LiveServer]) -> dict[Disk, Outages]:
    none = Outages()
    return {(s.id, d.path): s.condition.disk_outages.get(d.path, none) for s, d in _disks(alive)}


def _unsteady[Part: Hashable](outages: Mapping[Part, Outages], now: float) -> dict[Part, str]:
    """Outages that most parts have had are the leader's own, or those of the whole network."""
    recent = [p for p, one in outages.items() if one.ended_at and one.count(now, UNSTEADY_FOR_S)]
    if not recent:
        return {}
    counts = {part: one.count(now) for part, one in outages.items()}
    least = statistics.median_low(counts.values()) + UNSTEADY_OUTAGES
    return {
        part: f"it has stopped answering {counts[part]} times in ten minutes"
        for part in recent
        if counts[part] >= least
    }
