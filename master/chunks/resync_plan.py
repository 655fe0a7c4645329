"""Decides how to resync a chunk: from which replica, with which others, and whether to wait.

These are pure decisions. Which replica is a good source? Every acknowledged write has reached every
member of the set at the version of that time. So a member that was away has everything that was
acknowledged while it was in the set, whatever its version is. Only two kinds of replicas may lack
acknowledged data:
- LOST replicas, after a power loss before a sync. They come last. If there is nothing better after
  `lost_wait_s`, one is used, and the loss is counted. A replica on an old copy of a disk may lack
  anything. It is not used as a source while another member may have a better one, however long that
  member is away, unless an operator has given it up.
- JOINING replicas, and missing ones. They are never a source.

The others are compared in this order: an undamaged one first; then the higher version, which
readers have seen; then one that had no space for data which another source has (that data was not
acknowledged); then the one in the better state; then the order of the chain.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from dfs.messages.chunks import ReplicaState

FAILURES_MAX = 2  # a member that has failed so often in a row is left out


@dataclass(frozen=True, slots=True)
class Member:
    """One member of a replica set, as the leader knows it."""

    server: int
    alive: bool  # it sends heartbeats; or the leader is new, and it may be about to
    reported: bool  # it has reported this replica to this leader
    version: int  # the version of its replica; 0: it has none
    state: int = ReplicaState.SETTLED
    damaged: bool = False
    failures: int = 0  # how often resyncing this chunk has failed because of it, in a row
    ahead: bool = False  # its version is higher than the chunk's
    length_bytes: int = 0  # for a LOST replica: how much it still has
    # It had no space for data that another source has, and that was not acknowledged.
    full: bool = False
    old: bool = False  # LOST, on an old copy of its disk
    given_up: bool = False  # it is dead, and an operator wants it replaced
    machine: str = ""  # "": one of its own
    may_return: bool = False  # its version is 0 only while its disk hangs

    @property
    def present(self) -> bool:
        return self.alive and self.reported

    @property
    def complete(self) -> bool:
        """Whether it has a complete replica, good or bad."""
        return self.version > 0 and self.state != ReplicaState.JOINING and not self.ahead


@dataclass(frozen=True, slots=True)
class Patience:
    settle_wait_s: float
    lost_wait_s: float


@dataclass(frozen=True, slots=True)
class Order:
    """An order to resync. `servers` is the new replica set, the source first.

    `chain` has the other members that take part. `joining` are those of them without a complete
    replica. `left_out` are members that are resynced later. `lost`: acknowledged data may be lost.
    `suffices`: afterwards there will be enough replicas, so members that were left out may leave
    the set.
    """

    servers: tuple[int, ...]
    chain: tuple[int, ...]
    joining: tuple[int, ...]
    left_out: tuple[int, ...]
    lost: bool
    suffices: bool

    @property
    def source(self) -> int:
        return self.servers[0]


@dataclass(frozen=True, slots=True)
class Wait:
    """Nothing can be done now. Look again after that time."""

    seconds: float
    reason: str


def decide(
    members: Sequence[Member], *, fresh: bool, least: int, waited_s: float, patience: Patience
) -> Order | Wait | None:
    """The next step for a chunk with these members, in the order of the chain; None for nothing.

    `fresh`: its replicas may not exist yet. `least`: the set must keep so many complete replicas.
    """
    usable = [m for m in members if m.present and m.failures < FAILURES_MAX and not m.ahead]
    sources = [m for m in usable if m.complete]
    if not sources:
        unwritten = (m.version == 0 or m.state == ReplicaState.JOINING for m in members)
        if fresh and all(m.present for m in members) and all(unwritten):
            return None
        return Wait(patience.lost_wait_s, "no complete replica is here")
    source = min(sources, key=_badness)
    if source.old and any(map(_may_be_current, members)):
        return Wait(patience.lost_wait_s, "only old copies are here")
    left_s = _wait_for_others(members, source, patience) - waited_s
    if left_s > 0:
        return Wait(left_s, "more replicas may come back")
    part = [m for m in usable if m.complete or m.state == ReplicaState.JOINING or fresh]
    if not _are_enough([m for m in part if m.complete], members, least):
        part = [m for m in members if m in part or _may_be_reached(m)]
    return _order(members, source, part, least)


def _may_be_current(member: Member) -> bool:
    return (member.complete or member.may_return) and not member.old and not member.given_up


def _are_enough(some: Sequence[Member], members: Sequence[Member], least: int) -> bool:
    """Whether these are `least` replicas, and on as many machines if the whole set is."""
    return len(some) >= least and _machines(some) >= min(least, _machines(members))


def _machines(members: Sequence[Member]) -> int:
    return len({m.machine or m.server for m in members})


def _may_be_reached(member: Member) -> bool:
    """Whether the source should try to reach a member that this leader cannot reach.

    Without it there would be too few replicas for writes. It may be cut off from the leader only.
    """
    return not member.present and member.complete and member.failures == 0


def _badness(member: Member) -> tuple[object, ...]:
    """The replica with the lowest value becomes the source.

    If several are equal, the first in the chain.
    """
    lost = member.state == ReplicaState.LOST
    # If several have lost data, the one that has most of it.
    kept = member.length_bytes if lost else 0
    return (
        lost,
        member.old,
        member.failures,
        member.damaged,
        -member.version,
        not member.full,  # what it has fits on all members
        member.state,
        -kept,
    )


def _wait_for_others(members: Sequence[Member], source: Member, patience: Patience) -> float:
    if source.state == ReplicaState.LOST and any(m.may_return for m in members):
        return patience.lost_wait_s
    if all(m.present for m in members):
        return 0.0
    if source.state == ReplicaState.LOST:
        return patience.lost_wait_s
    about_to_report = any(m.alive and not m.reported for m in members)
    if source.state == ReplicaState.UNSETTLED or about_to_report:
        return patience.settle_wait_s
    return 0.0


def _order(members: Sequence[Member], source: Member, part: list[Member], least: int) -> Order:
    out = [m for m in members if m not in part]
    leaving: list[Member] = []
    for member in out:
        rest = [m for m in members if m is not member and m not in leaving]
        if member.present and not member.ahead and _may_leave(member, members, part, least, rest):
            leaving.append(member)
    staying = [m for m in members if m is not source and m not in leaving]
    chain = tuple(m.server for m in part if m is not source)
    return Order(
        servers=(source.server, *(m.server for m in staying)),
        chain=chain,
        joining=tuple(m.server for m in part if not m.complete),
        left_out=tuple(m.server for m in staying if m.server not in chain),
        lost=source.state == ReplicaState.LOST,
        suffices=_are_enough([m for m in part if m.present], members, least),
    )


def _may_leave(
    member: Member, members: Sequence[Member], part: list[Member], least: int, rest: list[Member]
) -> bool:
    """Whether a member that is present but takes no part may leave the set (C1).

    A member that never had a complete replica may leave if there are more than needed. Writers
    would accept the smaller set, although perhaps only some disks are full. A member that has lost
    its replica may leave if enough others have theirs, present or not. A member that has a replica
    but fails may leave if enough others are present.
    """
    if member.state == ReplicaState.JOINING:
        return _are_enough(rest, members, least)
    if not (member.complete or member.may_return):
        others = [m for m in members if m.complete and m.failures < FAILURES_MAX]
        return _are_enough(others, members, least)
    sound = [m for m in part if m.complete and m.present and m.state != ReplicaState.LOST]
    return _are_enough(sound, members, least)
