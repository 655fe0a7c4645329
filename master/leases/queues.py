"""The order in which clients get a file that several of them want, for writing or for reading.

Without a queue they would all recall the file at once. It is busy until the last of these recalls
is answered, so the latest request would win, and an early one could lose again and again.

This is bookkeeping: `master.leases.leases` recalls and waits. Every `now` is in seconds of its
clock. Invariants:

- *Places* (queue entries) are ordered by when their clients began to wait. A client says so itself,
  so the order survives a failover.
- Only a request for one inode and nothing else has a place. It waits for no other inode, so queues
  cannot wait for each other.
- While a queue has places, only the session of the first one gets a lease on the inode.
- A request that is refused after `recall_wait_s` keeps its place for `KEPT_S`, in which its client
  asks again. One that is cancelled, or whose connection ends, loses it at once.
"""

import math
from bisect import insort
from dataclasses import dataclass, field

from msgspec.structs import replace

from dfs.messages.rows import GetRows, Wanted
from dfs.net.rpc import Connection
from dfs.runtime.broadcast import Broadcast
from master.leases.postponed import PROMISE_S

KEPT_S = PROMISE_S


def queued_part(message: GetRows) -> Wanted | None:
    """What the request wants, if it is of a kind that can have a place."""
    if len(message.wanted) != 1:
        return None
    (wanted,) = message.wanted
    plain = Wanted(wanted.inode, own=wanted.own, waits=wanted.waits)
    is_plain = replace(wanted, contents=False, since_cookie=0) == plain
    return wanted if is_plain and (wanted.own or wanted.waits) else None


@dataclass(slots=True, eq=False)
class Place:
    """One request in the queue of an inode."""

    wanted: Wanted
    session: int
    connection: Connection
    since: float
    kept_until: float = math.inf  # finite while its client has to ask again
    is_due: bool = False  # it is first, and waits only for changes that are in progress
    moved: Broadcast = field(default_factory=Broadcast)  # wakes its request

    def is_abandoned(self, now: float) -> bool:
        return now >= self.kept_until or self.connection.closed.is_set()


class LeaseQueues:
    """The queues of one leadership. A queue exists only while it has places."""

    def __init__(self) -> None:
        self._queues: dict[int, list[Place]] = {}

    def join(self, wanted: Wanted, session: int, connection: Connection, since: float) -> Place:
        """Give a request a place: the one that was kept for it, if there is one."""
        queue = self._queues.setdefault(wanted.inode, [])
        for place in queue:
            if place.kept_until < math.inf and (place.session, place.wanted) == (session, wanted):
                place.connection, place.kept_until = connection, math.inf
                return place
        place = Place(wanted, session, connection, since)
        insort(queue, place, key=_since)
        return place

    def keep(self, place: Place, now: float) -> None:
        """Keep the place of a postponed request until its client asks again."""
        place.kept_until = now + KEPT_S
        self._wake_first_present(place.wanted.inode)

    def leave(self, place: Place) -> None:
        inode = place.wanted.inode
        queue = self._queues.get(inode, [])
        if place in queue:
            queue.remove(place)
        if queue:
            self._wake_first_present(inode)
        else:
            self._queues.pop(inode, None)

    def note_granted(self, place: Place) -> None:
        """Record a grant. If it was to a reader, all waiting readers move to the front."""
        queue = self._queues.get(place.wanted.inode, [])
        for other in queue:
            if other.session == place.session:
                other.moved.notify_all()
            if not (place.wanted.own or other.wanted.own) and other.kept_until == math.inf:
                other.since = -math.inf
        queue.sort(key=_since)

    def first(self, inode: int, now: float) -> Place | None:
        """The place whose turn it is; None if nobody waits."""
        queue = self._queues.get(inode)
        while queue and queue[0].is_abandoned(now):
            self.leave(queue[0])
        return queue[0] if queue else None

    def is_reserved(self, inode: int, session: int, now: float) -> bool:
        """Whether it is another session's turn."""
        first = self.first(inode, now)
        return first is not None and first.session != session

    def wake_due(self, inode: int) -> None:
        """Wake the first request if it only waits for the inode's changes, which have ended."""
        queue = self._queues.get(inode)
        if queue and queue[0].is_due:
            queue[0].moved.notify_all()

    def drop_abandoned(self, now: float) -> None:
        """Forget the places of clients that have not asked again."""
        for inode in list(self._queues):
            self.first(inode, now)

    def _wake_first_present(self, inode: int) -> None:
        """Wake the first request that is not postponed: it is first, or must poll those ahead."""
        for place in self._queues.get(inode, ()):
            if place.kept_until == math.inf:
                place.moved.notify_all()
                return


def _since(place: Place) -> float:
    return place.since
