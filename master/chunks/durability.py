"""Estimates the time to repair a disk, and the yearly chance of a loss, for `dfs status`.

This applies `dfs.rules.chunk.loss_model` to the replica sets, the coded packs and the masters. Only
live copies count. The leader does not know which of a server's disks has a replica, so any may.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

import trio

from dfs.config import MasterLimits
from dfs.messages.cluster import CodeDurability, DiskReport, Durability
from dfs.rules.chunk.loss_model import chance, loss_rate
from dfs.rules.chunk.redundancy import Redundancy
from master.callbacks import required
from master.chunks.repair_limits import RepairLimits
from master.chunks.servers import Chunkservers, LiveServer, by_machine
from master.shared import Shared
from master.state import queries

REPLACEMENT_S = 86400.0  # until somebody has replaced a disk, where repair needs that
SLOT_USE = 0.7  # the share of its slots that repair keeps busy, by simulation
REPLICA_S = 0.5  # for the commits and syncs of one copy, on spinning disks
SETS_AT_ONCE = 256  # before other tasks run
PAUSE_S, PAUSE_S_PER_SET = 10.0, 0.005  # between two estimates in the background


class PackKind(NamedTuple):
    """Coded packs of one class that are equally safe."""

    storage_class: str
    k: int
    m: int
    sound: int  # pieces

    @property
    def fatal_disks(self) -> int:
        return max(0, self.sound - self.k + 1)

    @property
    def fatal_sets(self) -> int:
        """Of one pack."""
        return math.comb(self.sound, self.fatal_disks)


class Layout:
    """How the chunks are spread over the live servers."""

    def __init__(self, alive: Sequence[LiveServer]) -> None:
        self.alive = alive
        self._disks = {live.id: disks for live in alive if (disks := _disks_of(live))}
        self.disks = len(frozenset[str]().union(*self._disks.values()))
        self.fatal_sets = Counter[int]()  # their number, by size
        self._chunks = Counter[frozenset[frozenset[str]]]()  # by the disks of each holder
        self.neighbours = defaultdict[int, set[int]](set)  # the servers that share chunks with one
        self.replicas = Counter[int]()  # by server
        self.most_copies = 0

    def add(self, servers: Sequence[int], copies: int, chunks: int) -> None:
        holders = [server for server in servers if server in self._disks]
        places = frozenset(self._disks[server] for server in holders)
        unused_sets = max(0, math.prod(map(len, places)) - self._chunks[places])
        self.fatal_sets[len(places)] += min(chunks, unused_sets)
        self._chunks[places] += chunks
        self.most_copies = max(self.most_copies, copies)
        for server in holders:
            self.replicas[server] += chunks
            self.neighbours[server].update(other for other in holders if other != server)


def _disks_of(live: LiveServer) -> frozenset[str]:
    """Names that are equal for directories on one file system, also of different servers."""
    return frozenset(d.file_system or f"{live.id} {d.path}" for d in live.disks if d.healthy)


def _data_bytes(disk: DiskReport) -> int:
    return disk.total_bytes - disk.free_bytes if disk.held_bytes is None else disk.held_bytes


def copying_s(layout: Layout, packs: Mapping[PackKind, int], limits: RepairLimits) -> float:
    """The longest time to restore one disk's data, at the rate that busy clients leave."""
    # Replicas and pieces, by the number of bytes that are read to restore one.
    parts = Counter({1: layout.replicas.total() or 1})
    for code, count in packs.items():
        parts[code.k] += count * code.sound
    byte_s = sum(n / limits.floor_bytes_per_s(reads) for reads, n in parts.items()) / parts.total()
    slots, longest_s = limits.slots(), 0.0
    for live in layout.alive:
        sources = layout.neighbours[live.id]
        has_mostly_copies = 2 * layout.replicas[live.id] >= sum(d.replicas for d in live.disks)
        usable = slots
        if sources and has_mostly_copies:
            usable = min(slots, sum(map(limits.copies_on, sources)))
        for disk in (disk for disk in live.disks if disk.healthy):
            in_one_slot_s = _data_bytes(disk) * byte_s * slots + disk.replicas * REPLICA_S
            longest_s = max(longest_s, in_one_slot_s / (usable * SLOT_USE))
    return longest_s


def needs_replacement(alive: Sequence[LiveServer], width: int) -> bool:
    """Whether some disk's data would have nowhere to go, if it needs so many machines."""
    machines = [[d for s in machine for d in s.disks if d.healthy] for machine in by_machine(alive)]
    machines = [disks for disks in machines if disks]
    if len(machines) < width:
        return True
    pools = [[disk for disks in machines for disk in disks]] if len(machines) > width else machines
    for disks in pools:
        free_bytes = sum(disk.free_bytes for disk in disks)
        if any(free_bytes - disk.free_bytes <= _data_bytes(disk) for disk in disks):
            return True
    return False


def estimate(
    layout: Layout,
    packs: Mapping[PackKind, int],
    masters: int,
    limits: MasterLimits,
    scaled: RepairLimits,
) -> Durability:
    width = max([layout.most_copies, *(code.k + code.m for code in packs)])
    must_wait = needs_replacement(layout.alive, width)
    repair_s = REPLACEMENT_S if must_wait else limits.repair_grace_s
    repair_s += copying_s(layout, packs, scaled)
    failure_rate = limits.disk_failure_percent / 100

    def rate(disks: int, sets: int = 1) -> float:
        disks = min(disks, layout.disks)
        return min(sets, math.comb(layout.disks, disks)) * loss_rate(disks, repair_s, failure_rate)

    fatal, codes = layout.fatal_sets.copy(), []
    chunk_rate = max(map(rate, fatal), default=0.0)
    for code, count in sorted(packs.items()):
        fatal[code.fatal_disks] += count * code.fatal_sets
        loss = chance(rate(code.fatal_disks, code.fatal_sets))
        codes.append(CodeDurability(code.storage_class, code.k, code.m, code.sound, count, loss))
    metadata_rate = loss_rate(masters, REPLACEMENT_S, failure_rate)
    return Durability(
        disk_repair_s=repair_s,
        needs_replacement=must_wait,
        any_loss=chance(metadata_rate + sum(rate(disks, sets) for disks, sets in fatal.items())),
        chunk_loss=chance(chunk_rate),
        metadata_loss=chance(metadata_rate),
        codes=tuple(codes),
    )


class Estimator:
    """The estimates of one leadership: on demand if there are few sets, or else by `run`."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, scaled: RepairLimits) -> None:
        self._shared, self._chunkservers, self._scaled = shared, chunkservers, scaled
        self._last: Durability | None = None
        # None while they are not counted yet.
        self.coded_packs: Callable[[], Mapping[PackKind, int] | None] = required(lambda: None)

    def current(self) -> Durability | None:
        """None while the leader knows too little."""
        sets = list(islice(queries.replica_sets(self._shared.tables), SETS_AT_ONCE + 1))
        if len(sets) <= SETS_AT_ONCE:
            layout = Layout(self._chunkservers.alive())
            self._add(layout, sets)
            self._last = self._estimate(layout)
        return self._last

    async def run(self) -> None:
        """Keep the estimate of a cluster with many sets up to date, until cancelled."""
        sets: list[tuple[Redundancy, tuple[int, ...], int]] = []
        while True:
            await self._shared.env.clock.sleep(PAUSE_S + PAUSE_S_PER_SET * len(sets))
            sets = list(queries.replica_sets(self._shared.tables))
            if len(sets) > SETS_AT_ONCE:
                layout = Layout(self._chunkservers.alive())
                for begin in range(0, len(sets), SETS_AT_ONCE):
                    await trio.lowlevel.checkpoint()
                    self._add(layout, sets[begin : begin + SETS_AT_ONCE])
                self._last = self._estimate(layout)

    def _add(self, layout: Layout, sets: Sequence[tuple[Redundancy, tuple[int, ...], int]]) -> None:
        for holders, chunks in self._chunkservers.missing_replicas.apply(sets):
            if chunks and holders.servers and not holders.redundancy.is_piece:
                having = [server for server in holders.servers if server not in holders.absent]
                layout.add(having, holders.redundancy.copies, chunks)

    def _estimate(self, layout: Layout) -> Durability | None:
        shared, packs = self._shared, self.coded_packs()
        if packs is None or self._chunkservers.gathering() or not layout.alive:
            return None
        return estimate(layout, packs, len(shared.raft.members()), shared.limits, self._scaled)
