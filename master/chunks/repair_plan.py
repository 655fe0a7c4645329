"""Decides what a chunk's replica set lacks, and the next step of its repair. Pure.

A set is in the first class that fits: ENDANGERED (one live replica while more are wanted; no grace
period), UNDER_REPLICATED, DRAINING, SURPLUS, MISPLACED (two in one zone while another zone has
space). Each step is a copy or a removal, after which the set is classified again. To replace a
server takes a copy and then a removal. So no replica is removed before its replacement is in sync,
and an interrupted plan needs no rollback. Removals also wait for the servers' reports: until then a
new leader may take a dead server for alive, or half a copy for a whole replica.

A file's chunk prefers servers without a tier, unless another zone can be had. A body prefers the
tier of its class even then: `master.packs.upkeep` would bring it back there. Either takes any
server rather than lack a copy. Rebalancing never leaves a tier.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Sequence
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


def classify(needs: Needs, fleet: Fleet) -> RepairClass | None:
    """The class of the set; None if no repair is needed or possible."""
    members, redundancy = _Members(needs, fleet), needs.redundancy
    if not members.alive:
        return None
    if redundancy.is_endangered(len(members.alive)):
        return RepairClass.ENDANGERED
    if redundancy.lacks(len(members.present)):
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
    if not needs.redundancy.lacks(len(members.serving)) and kind != RepairClass.MISPLACED:
        reported = sum(v.ready for v in members.serving)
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
    return min(
        fit,
        key=lambda v: (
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
    return {v.id: v for v in others if _fits(v, needs)}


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
    """The member to remove first: absent or behind, one of two in a zone, off its tier, full."""
    serves = view.ready and view.id not in needs.behind
    twins = sum(v.zone == view.zone for v in staying)
    return not serves, twins > 1, view.tier != needs.tier, used_fraction(view), view.id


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
    """The shift within each tier that needs one. The servers without a tier count as one."""
    tiers: dict[str, dict[int, ServerView]] = {}
    for view in fleet.values():
        tiers.setdefault(view.tier, {})[view.id] = view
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
    """Whether this chunk can make that move without having two replicas in one zone."""
    if shift.source not in needs.servers or classify(needs, fleet) is not None:
        return False
    if shift.target not in fleet or not _fits(fleet[shift.target], needs):
        return False
    if needs.tier not in ("", fleet[shift.target].tier):
        return False  # it is about to be rewritten
    others = [fleet[s].zone for s in needs.servers if s != shift.source and s in fleet]
    zone = fleet[shift.target].zone
    return zone not in others or fleet[shift.source].zone in others
