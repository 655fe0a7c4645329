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
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from dfs.chunk.redundancy import Redundancy
from master.chunks.fleet import Fleet, ServerView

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
        return None if needs.redundancy.lacks(reported) else Remove(_victims(needs, members))
    if kind == RepairClass.SURPLUS:
        return None  # there are enough members, but one has to return first
    target = _target(needs, members, fleet, copies_per_server, kind)
    sources = [v for v in members.alive if v.ready and v.copies < copies_per_server]
    if target is None or not sources:
        return None
    sources.sort(key=lambda v: v.copies)
    return Copy(target.id, tuple(v.id for v in sources))


def choose_target(
    needs: Needs,
    remaining: Sequence[ServerView],
    fleet: Fleet,
    copies_per_server: int,
) -> ServerView | None:
    """The target of a copy: by zone and tier, then an older replica, then free space and load.

    Where a disk has failed, others may be about to: that server comes last in its zone.
    """
    zones = [v.zone for v in remaining]
    fit = [v for v in fleet.values() if _fits(v, needs) and v.copies < copies_per_server]
    serving = _Members(needs, fleet).serving
    return min(
        (v for v in fit if not _is_beside(v, serving)),
        key=lambda v: (
            _is_beside(v, remaining),
            bool(needs.tier) and v.tier != needs.tier,
            v.zone in zones,
            v.tier != needs.tier,
            v.id in needs.disk_failed,
            v.id not in needs.stale and v.id not in needs.missing,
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
    remaining = members.kept or members.present
    if kind == RepairClass.MISPLACED:
        fleet = _in_new_zones(members.kept, needs, fleet)
    target = choose_target(needs, remaining, fleet, copies_per_server)
    if target is None or target.tier == needs.tier or kind == RepairClass.ENDANGERED:
        return target
    best = choose_target(needs, remaining, fleet, UNBOUNDED)
    return None if best and best.tier == needs.tier else target  # wait for a busy one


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


def _victims(needs: Needs, members: _Members) -> tuple[int, ...]:
    """The members to remove: those that must leave, and as many others as are surplus."""
    staying = list(members.kept)
    while needs.redundancy.exceeds(len(staying)):
        staying.remove(max(staying, key=lambda v: _dispensable(v, staying, needs)))
    ids = [v.id for v in staying]
    return tuple(s for s in needs.servers if s not in ids)


def _dispensable(
    view: ServerView, staying: Sequence[ServerView], needs: Needs
) -> tuple[object, ...]:
    """Who goes first: absent or behind, one of two on a machine or in a zone, off tier, full."""
    serves = view.ready and view.id not in needs.behind
    twins = _is_beside(view, staying), sum(v.zone == view.zone for v in staying) > 1
    return not serves, twins, view.tier != needs.tier, used_fraction(view), view.id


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


def find_shifts(fleet: Fleet, size_bytes: int, band: float) -> list[Shift]:
    """The shift within each tier that needs one. The servers without a tier count as one.

    Then the same within each machine: its chunks may have no other machine to go to.
    """
    tiers: dict[tuple[str, str], dict[int, ServerView]] = {}
    for view in fleet.values():
        for machine in ("", view.machine):
            tiers.setdefault((view.tier, machine), {})[view.id] = view
    return [shift for some in tiers.values() if (shift := find_shift(some, size_bytes, band))]


def find_shift(fleet: Fleet, size_bytes: int, band: float) -> Shift | None:
    """The servers between which chunks should move; None while all are within the band.

    The source must stay fuller than the target, so that no chunk moves back and forth.
    """
    used = {v.id: used_fraction(v) for v in fleet.values()}
    givers = [v for v in fleet.values() if v.ready and v.total_bytes and not v.draining]
    takers = [v for v in fleet.values() if v.takes and v.total_bytes]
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
