"""Which locks of a file exclude each other, and how a new one changes the owner's other locks.

As in Linux (fcntl(2), flock(2)), a range replaces what its owner holds of the same bytes, and
ranges that touch are merged. Pure. Locks are tuples, in the order of kind and start. Clients and
masters send them in this form.
"""

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter

from msgspec.structs import replace

from dfs.messages.locks import ENDLESS, Lock, LockKind

Locks = tuple[Lock, ...]
EVERY_LOCK: Locks = tuple(Lock(kind, 0, exclusive=True) for kind in LockKind)  # of a file
_place = attrgetter("kind", "start", "owner")  # the order of locks


def exclude(one: Lock, other: Lock) -> bool:
    """Whether two owners cannot hold these locks at the same time."""
    if one.kind != other.kind or not (one.exclusive or other.exclusive):
        return False
    return one.start < other.end and other.start < one.end


def first_conflict(wanted: Lock, held: Iterable[Lock]) -> Lock | None:
    """The first lock of another owner that excludes the wanted one. All are held by one client."""
    for lock in held:
        if lock.owner != wanted.owner and exclude(lock, wanted):
            return lock
    return None


def with_lock(held: Locks, new: Lock) -> Locks:
    """The locks after the new one was added."""
    if not _touched(held, new.kind, new.owner, new.start - 1, new.end + 1):
        at = bisect_left(held, _place(new), key=_place)
        return (*held[:at], new, *held[at:])
    start, end, others = new.start, new.end, []
    for lock in held:
        is_same = _is_of(lock, new.kind, new.owner) and lock.exclusive == new.exclusive
        if is_same and lock.start <= end and start <= lock.end:
            start, end = min(start, lock.start), max(end, lock.end)
        else:
            others.append(lock)
    merged = replace(new, start=start, end=end)
    return _ordered((*without(tuple(others), new.kind, new.owner, start, end), merged))


def without(held: Locks, kind: LockKind, owner: int, start: int = 0, end: int = ENDLESS) -> Locks:
    """The locks after the owner has released these bytes."""
    left: list[Lock] = []
    is_moved = False  # a lock begins later now, so its place in the order may change
    for lock in held:
        if lock.end <= start or end <= lock.start or lock.owner != owner or lock.kind != kind:
            left.append(lock)
            continue
        if lock.start < start:
            left.append(replace(lock, end=start))
        if end < lock.end:
            left.append(replace(lock, start=end))
            is_moved = True
    return _ordered(left) if is_moved else tuple(left)


def _touched(held: Locks, kind: LockKind, owner: int, start: int, end: int) -> list[Lock]:
    """The owner's locks on any of these bytes.

    Mostly there are none, while programs may hold thousands.
    """
    return [
        lock
        for lock in held
        if lock.start < end and start < lock.end and lock.owner == owner and lock.kind == kind
    ]


def _is_of(lock: Lock, kind: LockKind, owner: int) -> bool:
    return lock.kind == kind and lock.owner == owner


def _ordered(locks: Iterable[Lock]) -> Locks:
    return tuple(sorted(locks, key=_place))
