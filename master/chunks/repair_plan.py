"""Decides what a chunk's replica set lacks, and the next step of its repair. Pure.

A set is in the first class that fits: ENDANGERED (one live replica while more are wanted; no grace
period), UNDER_REPLICATED, DRAINING, SURPLUS, MISPLACED (two in one zone while another zone has
space). Each step is a copy or a removal, after which the set is classified again. To replace a
server takes a copy and then a removal. So no replica is removed before its replacement is in sync,
and an interrupted plan needs no rollback. Removals also wait for the servers' reports: until then a
new leader may take a dead server for alive, or half a copy for a whole replica.

Replicas on one machine count as one. A machine gets a second one only to replace its first, which
is leaving or does not serve.

A file's chunk prefers servers without a tier, unless another zone can be had. A body prefers the
tier of its class even then: `master.packs.upkeep` would bring it back there. Either takes any
server rather than lack a copy. Rebalancing never leaves a tier.

Slow servers are the last choice, and so are targets outside of the chunk's copysets (`copysets`).
A chunk waits for a better server that is merely busy, unless it is endangered.
"""

import enum
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace

from dfs.rules.chunk.redundancy import Redundancy
from master.chunks import copysets
from master.chunks.fleet import Fleet, ServerView
from master.chunks.repair_limits import copies_of

UNBOUNDED = 1 << 30  # as a limit of copies


class RepairClass(enum.IntEnum):
    """The classes of repair, the most urgent first."""

    ENDANGERED = 1
    UNDER_REPLICATED = 2
    DRAINING = 3
    MISPLACED = 4
    REBALANCING = 5
    SURPLUS = 6

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", "-")


@dataclass(frozen=True, slots=True)
class Needs:
    """The input of a plan: one chunk, or any chunk with that replica set."""

    redundancy: Redundancy
    servers: tuple[int, ...]  # in chain order
    size_bytes: int
    missing: Collection[int] = ()  # members that have no replica of it
    disk_failed: Collection[int] = ()  # those of them that had it on a disk which has failed
    behind: Collection[int] = ()  # members whose replica could not be resynced
    leaving: Collection[int] = ()  # members that it has to leave, besides draining ones
    stale: Collection[int] = ()  # servers that have an older replica of it, not deleted yet
    avoid: Collection[int] = ()  # servers that have just failed to take it
    tier: str = ""  # of the servers that it prefers


@dataclass(frozen=True, slots=True)
class Copy:
    """Make a replica at `target`, from one of `sources` (the least busy first), and let it join."""

    target: int
    sources: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class Remove:
    """Remove these servers from the set: enough others have the chunk."""

    servers: tuple[int, ...]


class Pause(enum.Enum):
    """Why a chunk's next step cannot begin now."""

    BUSY = 1  # the servers are at their limit of copies
    LATER = 2  # a server may return, which would save work


def is_taken(step: Copy | Remove, servers: Collection[int]) -> bool:
    """Whether the step results in this replica set."""
    if isinstance(step, Copy):
        return step.target in servers
    return not any(server in servers for server in step.servers)


class _Members:
    """A chunk's members, grouped by the state of their replicas."""

    def __init__(self, needs: Needs, fleet: Fleet) -> None:
        known = [fleet[s] for s in needs.servers if s in fleet]
        self.holding = [v for v in known if v.id not in needs.missing]
        self.alive = [v for v in self.holding if v.alive and v.id not in needs.behind]
        self.present = [v for v in self.holding if not v.lost]
        self.kept = [v for v in self.present if not v.draining and v.id not in needs.leaving]
        self.serving = [v for v in self.kept if v in self.alive]
        self.remaining = self.kept or self.present


def _machines(views: Iterable[ServerView]) -> int:
    return len({v.machine or v.id for v in views})


def _is_beside(view: ServerView, others: Iterable[ServerView]) -> bool:
    """Whether another one of these is on the same machine."""
    return bool(view.machine) and any(v.machine == view.machine and v.id != view.id for v in others)


def classify(needs: Needs, fleet: Fleet) -> RepairClass | None:
    """The class of the set; None if no repair is needed or possible."""
    members, redundancy = _Members(needs, fleet), needs.redundancy
    if not members.alive:
        return None
    if redundancy.is_endangered(_machines(members.alive)):
        return RepairClass.ENDANGERED
    if redundancy.lacks(_machines(members.present)):
        return RepairClass.UNDER_REPLICATED
    if len(members.kept) < len(members.present):
        return RepairClass.DRAINING
    if len(members.kept) < len(needs.servers) or redundancy.exceeds(len(members.kept)):
        return RepairClass.SURPLUS
    if _in_new_zones(members.kept, needs, fleet):
        return RepairClass.MISPLACED
    return None


def is_unreadable(needs: Needs, fleet: Fleet) -> bool:
    """Whether no live server has a replica."""
    return not _Members(needs, fleet).alive


def plan(needs: Needs, fleet: Fleet, copies_per_server: int) -> Copy | Remove | None:
    """The next step; None if no repair is needed, or possible just now."""
    kind = classify(needs, fleet)
    if kind is None:
        return None
    members = _Members(needs, fleet)
    if not needs.redundancy.lacks(_machines(members.serving)) and kind != RepairClass.MISPLACED:
        reported = _machines(v for v in members.serving if v.ready)
        return None if needs.redundancy.lacks(reported) else Remove(_victims(needs, members, fleet))
    if kind == RepairClass.SURPLUS:
        return None  # there are enough members, but one has to return first
    sources = [v for v in members.alive if v.ready and _has_slot(v, copies_per_server)]
    if not any(v in sources for v in _first_sources(members, kind)):
        return None
    target = _target(needs, members, fleet, copies_per_server, kind)
    return None if target is None else Copy(target.id, sources_of(sources))


def _has_slot(view: ServerView, copies_per_server: int) -> bool:
    return view.copies < copies_of(copies_per_server, view.disks)


def ends_of_copy(needs: Needs, fleet: Fleet) -> tuple[frozenset[int], frozenset[int]]:
    """The sources and the targets with which `plan` begins a copy, once one of each has a slot."""
    members, kind = _Members(needs, fleet), classify(needs, fleet)
    best, others = _targets(needs, members, fleet, kind)
    sources = frozenset(v.id for v in _first_sources(members, kind))
    return sources, frozenset(v.id for v in (*best, *others))


def _first_sources(members: _Members, kind: RepairClass | None) -> list[ServerView]:
    ready = [v for v in members.alive if v.ready]
    return [v for v in ready if not v.is_slow or kind == RepairClass.ENDANGERED] or ready


def sources_of(holders: Iterable[ServerView]) -> tuple[int, ...]:
    """The order in which a copy tries them: the least busy first, and slow ones last."""
    return tuple(v.id for v in sorted(holders, key=lambda v: (v.is_slow, v.copies / v.disks)))


def choose_target(
    needs: Needs,
    remaining: Sequence[ServerView],
    fleet: Fleet,
    copies_per_server: int,
) -> ServerView | None:
    """The best target of a copy among the servers that have a slot for it."""
    free = [v for v in _candidates(needs, fleet) if _has_slot(v, copies_per_server)]
    return _cheapest(needs, _best_placed(needs, remaining, free, fleet))


def _candidates(needs: Needs, fleet: Fleet) -> list[ServerView]:
    serving = _Members(needs, fleet).serving
    return [v for v in fleet.values() if _fits(v, needs) and not _is_beside(v, serving)]


def _best_placed(
    needs: Needs, remaining: Sequence[ServerView], candidates: list[ServerView], fleet: Fleet
) -> list[ServerView]:
    """The best by zone, tier and speed that make a copyset, or restore the chunk's former set."""
    zones = [v.zone for v in remaining]
    by_drawbacks: dict[tuple[bool, ...], list[ServerView]] = {}
    for view in candidates:
        drawbacks = (
            _is_beside(view, remaining),
            bool(needs.tier) and view.tier != needs.tier,
            view.zone in zones,
            view.tier != needs.tier,
            view.is_slow,
        )
        by_drawbacks.setdefault(drawbacks, []).append(view)
    if not candidates:
        return []
    best = by_drawbacks[min(by_drawbacks)]
    former = [v for v in best if _has_had_it(v, needs)]
    return [*former, *copysets.completing(remaining, best, _tier_size(best[0].tier, fleet))]


def _tier_size(tier: str, fleet: Fleet) -> int:
    return sum(view.tier == tier for view in fleet.values())


def _has_had_it(view: ServerView, needs: Needs) -> bool:
    return view.id in needs.stale or view.id in needs.missing


def _cheapest(needs: Needs, targets: Iterable[ServerView]) -> ServerView | None:
    """The one with an older replica, or else by free space and load.

    Where a disk has failed, others may be about to: that server comes last.
    """
    return min(
        targets,
        key=lambda v: (
            v.id in needs.disk_failed,
            not _has_had_it(v, needs),
            -v.free_bytes / (v.copies + 1),
            v.id,
        ),
        default=None,
    )


def _fits(view: ServerView, needs: Needs) -> bool:
    member = view.id in needs.servers and view.id not in needs.missing
    outside = not member and view.id not in needs.avoid and view.id not in needs.leaving
    has_space = view.free_bytes > needs.size_bytes * (view.copies + 1)
    return view.takes and outside and has_space


def _target(
    needs: Needs, members: _Members, fleet: Fleet, copies_per_server: int, kind: RepairClass
) -> ServerView | None:
    best, others = _targets(needs, members, fleet, kind)
    if free := [v for v in best if _has_slot(v, copies_per_server)]:
        return _cheapest(needs, free)
    free = [v for v in others if _has_slot(v, copies_per_server)]
    return _cheapest(needs, _best_placed(needs, members.remaining, free, fleet))


def _targets(
    needs: Needs, members: _Members, fleet: Fleet, kind: RepairClass | None
) -> tuple[list[ServerView], list[ServerView]]:
    """The best targets, and those that will do while these are busy.

    In a small cluster a new zone is no reason to wait: it may have just one server.
    """
    among = _in_new_zones(members.kept, needs, fleet) if kind == RepairClass.MISPLACED else fleet
    others = _candidates(needs, among)
    best = _best_placed(needs, members.remaining, others, fleet)
    if not best or kind == RepairClass.ENDANGERED:
        return best, others
    if _tier_size(best[0].tier, fleet) > copysets.SMALL_CLUSTER:
        return best, []
    if best[0].tier == needs.tier:
        others = [v for v in others if v.tier == needs.tier]
    return best, [v for v in others if best[0].is_slow or not v.is_slow]


def _in_new_zones(kept: Sequence[ServerView], needs: Needs, fleet: Fleet) -> Fleet:
    """Servers with space in zones without a replica, when another zone has two replicas.

    A set that is all in one tier stays in it. This does not depend on `needs.tier`, which the
    judgement of whole sets does not know.
    """
    zones = [v.zone for v in kept]
    if len(frozenset(zones)) == len(zones):
        return {}
    tier = kept[0].tier if all(v.tier == kept[0].tier for v in kept) else ""
    others = (v for v in fleet.values() if v.zone not in zones and tier in ("", v.tier))
    return {v.id: v for v in others if _fits(v, needs) and not _is_beside(v, kept)}


def _victims(needs: Needs, members: _Members, fleet: Fleet) -> tuple[int, ...]:
    """The members to remove: those that must leave, and as many others as are surplus."""
    staying = list(members.kept)
    while needs.redundancy.exceeds(len(staying)):
        staying.remove(max(staying, key=lambda v: _dispensable(v, staying, needs, fleet)))
    ids = [v.id for v in staying]
    return tuple(s for s in needs.servers if s not in ids)


def _dispensable(
    view: ServerView, staying: Sequence[ServerView], needs: Needs, fleet: Fleet
) -> tuple[object, ...]:
    """Who goes first: absent or behind, one of two on a machine or in a zone, off tier.

    Then one without which the others are a copyset, and then the fullest.
    """
    serves = view.ready and view.id not in needs.behind
    twins = _is_beside(view, staying), sum(v.zone == view.zone for v in staying) > 1
    leaves_copyset = _is_copyset([v for v in staying if v is not view], fleet)
    return not serves, twins, view.tier != needs.tier, leaves_copyset, used_fraction(view), view.id


def _is_copyset(members: Sequence[ServerView], fleet: Fleet) -> bool:
    return len(fleet) <= copysets.SMALL_CLUSTER or any(
        one in _partners([v for v in members if v is not one], one.tier, fleet) for one in members
    )


def _partners(staying: Sequence[ServerView], tier: str, fleet: Fleet) -> Sequence[ServerView]:
    """The servers of a tier that make a copyset with these."""
    servers = [v for v in fleet.values() if v.tier == tier and not v.lost]
    return copysets.completing(staying, copysets.apart(staying, servers), _tier_size(tier, fleet))


# -- rebalancing


def used_fraction(view: ServerView) -> float:
    """The used fraction of the server's space, once the jobs in progress are done."""
    if view.total_bytes == 0:
        return 0.0
    return (view.total_bytes - view.free_bytes + view.moved_bytes) / view.total_bytes


@dataclass(frozen=True, slots=True)
class Shift:
    """Move chunks from the fullest server to the emptiest."""

    source: int
    target: int
    tier_size: int = field(default=0, compare=False)  # the number of servers in their tier


def find_shifts(fleet: Fleet, size_bytes: int, band: float) -> list[Shift]:
    """The shift within each tier and cell that needs one. No tier counts as a tier, too.

    Then the same within each machine: its chunks may have no other machine to go to.
    """
    tiers: dict[tuple[str, str, int], dict[int, ServerView]] = {}
    sizes = Counter(view.tier for view in fleet.values())
    for view in fleet.values():
        cell = copysets.cell_of(view.id, sizes[view.tier])
        for machine in ("", view.machine):
            tiers.setdefault((view.tier, machine, cell), {})[view.id] = view
    shifts = filter(None, (find_shift(some, size_bytes, band) for some in tiers.values()))
    return [replace(shift, tier_size=sizes[fleet[shift.target].tier]) for shift in shifts]


def find_shift(fleet: Fleet, size_bytes: int, band: float) -> Shift | None:
    """The servers between which chunks should move; None while all are within the band.

    The source must stay fuller than the target, so that no chunk moves back and forth.
    """
    used = {v.id: used_fraction(v) for v in fleet.values()}
    givers = [v for v in fleet.values() if v.ready and v.total_bytes and not v.draining]
    takers = [v for v in fleet.values() if v.takes and v.total_bytes and not v.is_slow]
    if not givers or not takers:
        return None
    fullest = max(givers, key=lambda v: (used[v.id], v.id))
    emptiest = min(takers, key=lambda v: (used[v.id], v.id))
    if used[fullest.id] - used[emptiest.id] <= band:
        return None
    after = used[fullest.id] - size_bytes / fullest.total_bytes
    if after < used[emptiest.id] + size_bytes / emptiest.total_bytes:
        return None
    return Shift(fullest.id, emptiest.id)


def shift_for(shift: Shift, needs: Needs, fleet: Fleet, band: float) -> Shift | None:
    """The move by which this chunk serves that shift, if there is one.

    In a large cluster the chunk stays on a copyset, and few lead from the source straight to the
    target. So a move may also go half of the way: from the source, or to the target.
    """
    if shift.tier_size <= copysets.SMALL_CLUSTER:
        return shift if may_shift(shift, needs, fleet) else None
    members, tier = [fleet[s] for s in needs.servers if s in fleet], fleet[shift.target].tier
    givers = [v for v in members if _is_concerned(v, shift, fleet)]
    for giver in sorted(givers, key=used_fraction, reverse=True):
        partners = _partners([v for v in members if v is not giver], tier, fleet)
        for taker in sorted(partners, key=used_fraction):
            if giver.id == shift.source or taker.id == shift.target:
                move = find_shift({giver.id: giver, taker.id: taker}, needs.size_bytes, band / 2)
                if move is not None and may_shift(move, needs, fleet):
                    return move
    return None


def _is_concerned(view: ServerView, shift: Shift, fleet: Fleet) -> bool:
    """Whether the server is among those that the shift evens out."""
    target = fleet[shift.target]
    if _is_beside(target, [fleet[shift.source]]) and view.machine != target.machine:
        return False
    cells = {copysets.cell_of(server, shift.tier_size) for server in (view.id, target.id)}
    return view.tier == target.tier and len(cells) == 1


def may_shift(shift: Shift, needs: Needs, fleet: Fleet) -> bool:
    """Whether this chunk can make that move without two replicas in one zone or machine."""
    if shift.source not in needs.servers or classify(needs, fleet) is not None:
        return False
    if shift.target not in fleet or not _fits(fleet[shift.target], needs):
        return False
    if needs.tier not in ("", fleet[shift.target].tier):
        return False  # it is about to be rewritten
    staying = [fleet[s] for s in needs.servers if s != shift.source and s in fleet]
    if _is_beside(fleet[shift.target], staying):
        return False
    others = [v.zone for v in staying]
    zone = fleet[shift.target].zone
    return zone not in others or fleet[shift.source].zone in others
