"""Answers the requests that wait for an inode in its queue (`master.leases.queues`).

Only the first request of a queue recalls the inode. Invariants:

- An owner never waits behind those that wait for it. A client sends `Wanted.waits` only while it
  does not own the file, and withdraws the request when another one brings the lease. Any other
  request of an owner is answered at once.
- A request leaves the queue with a lease, unless there is none to be had. One for a directory waits
  for changes in progress only if it says so. Otherwise its client turns to the gate.
- An operation at the gate does not queue: it goes right after the current holder. But while the
  first request waits only for such operations, new ones wait for it. So neither side starves the
  other.
"""

import math
import stat
from collections.abc import Callable
from typing import Protocol

from dfs.errors import Code, Failure
from dfs.messages.rows import Changing, Rows, Wanted
from dfs.net.rpc import Request
from dfs.rules.namespace.records import Inode
from dfs.runtime.broadcast import Broadcast
from master.leases.grants import UNTOLD, LeaseGranter, LeaseSource, Wants
from master.leases.holders import LeaseHolders
from master.leases.lease_clock import LeaseClock
from master.leases.postponed import Postponed
from master.leases.queues import LeaseQueues, Place, queued_part
from master.shared import Shared

LOOK_S = 0.02  # polling interval for what ends without an event, such as a reservation

# Builds an answer from the present rows, and grants what leases it can.
Build = Callable[[], tuple[Rows, LeaseGranter]]


class Recaller(LeaseSource, Protocol):
    """The part of `master.leases.leases.Leases` that `QueuedRequests` needs."""

    holders: LeaseHolders
    lease_clock: LeaseClock
    queues: LeaseQueues

    def owns(self, session: int, inode: int) -> bool: ...

    def check_leading(self) -> None: ...

    def occupy(self, inodes: tuple[int, ...]) -> None: ...

    def release(self, inodes: tuple[int, ...]) -> None: ...

    async def until_next_report(self) -> None: ...

    async def recall_all(self, wants: Wants) -> None: ...


class QueuedRequests:
    """The waiting requests of one leadership."""

    def __init__(
        self,
        shared: Shared,
        leases: Recaller,
        postponed: Postponed,
        has_open: Callable[[int, int], bool],
    ) -> None:
        self._clock = shared.env.clock
        self._limits = shared.limits
        self._raft = shared.raft
        self._leases = leases
        self._queues = leases.queues
        self._now = leases.lease_clock.now
        self._has_open = has_open  # of a session and an inode
        self._postponed = postponed
        self.looked = Broadcast()  # a request that waited for changes has looked again
        leases.size_recovery.recall_open = self._recall_open

    def may_join(self, request: Request) -> bool:
        """Whether the request gets a place if it has to wait."""
        wanted = queued_part(request.message)
        if wanted is None or not self._has_reported(request):
            return False
        return not self._needs_no_turn(request.message.session, wanted)

    def has_to_join(self, request: Request) -> bool:
        """Whether others wait for the inode already.

        Raises OVERLOADED for a client that waits for a lease, and has to report its leases first.
        """
        wanted = queued_part(request.message)
        if wanted is None:
            return False
        if wanted.waits:
            self._must_have_reported(request)
        is_wanted = self._queues.first(wanted.inode, self._now()) is not None
        return is_wanted and self.may_join(request)

    def is_withheld(self, request: Request, rows: Rows) -> bool:
        """Whether the answer lacks a lease that the request needs, and can get later."""
        if not rows.inodes or rows.inodes[0].leased or not self.may_join(request):
            return False
        leases, found = self._leases, rows.inodes[0]
        if not found.row:
            return False
        if not (request.message.wanted[0].waits or stat.S_ISREG(Inode.mode_of(found.row))):
            return False
        if found.inode in leases.size_recovery or not leases.holders.all_reported():
            return True
        return leases.is_busy(found.inode, request.message.session)

    async def reply(self, request: Request, build: Build) -> Rows | None:
        """Return the answer when it is the request's turn; None if it has to come again."""
        message, wanted = request.message, request.message.wanted[0]
        since = self._now() - message.waited_ms / 1000
        place = self._queues.join(wanted, message.session, request.connection, since)
        try:
            with self._clock.move_on_after(self._limits.recall_wait_s):
                return await self._reply_in_turn(request, place, build)
            self._queues.keep(place, self._now())
            return None
        finally:
            if place.kept_until == math.inf:
                self._queues.leave(place)

    async def _reply_in_turn(self, request: Request, place: Place, build: Build) -> Rows:
        while True:
            await self._until_turn(place)
            self._leases.check_leading()
            if not self._raft.may_read():  # another master may lead, and have changed the rows
                raise self._raft.no_lease()
            self._must_have_reported(request)
            rows, granter = build()
            if UNTOLD in granter.conflicts:
                await self._leases.until_next_report()
            elif granter.conflicts:
                await self._recall(place, granter.wants())
            elif self.is_withheld(request, rows):
                await self._until_changes_end(place)
            else:
                self._queues.note_granted(place)
                return rows

    async def _until_turn(self, place: Place) -> None:
        while not self._needs_no_turn(place.session, place.wanted):
            first = self._queues.first(place.wanted.inode, self._now())
            if first is None or first is place:
                return
            self._leases.check_leading()
            if first.kept_until == math.inf:
                await place.moved.wait()
            else:
                await self._clock.wait(place.moved.next(), LOOK_S)

    async def _recall(self, place: Place, wants: Wants) -> None:
        inodes = (place.wanted.inode,)
        self._leases.occupy(inodes)
        try:
            await self._leases.recall_all(wants)
        finally:
            self._leases.release(inodes)

    async def _until_changes_end(self, place: Place) -> None:
        place.is_due = True
        try:
            await self._clock.wait(place.moved.next(), LOOK_S)
        finally:
            place.is_due = False
            self.looked.notify_all()

    def goes_first(self, inode: int, session: int) -> bool:
        """Whether a request has to get the inode before a new operation of the session.

        An operation that was postponed is not new: the inode is reserved for it.
        """
        now = self._now()
        first = self._queues.first(inode, now)
        if first is None or not first.is_due or self._leases.owns(session, inode):
            return False
        is_reserved = self._postponed.is_busy(inode, UNTOLD, now)
        return not is_reserved or self._postponed.is_busy(inode, session, now)

    async def _recall_open(self, inode: int) -> None:
        """Recall a file from all that have it open, and may cache it without a lease.

        See `SizeRecovery.is_frozen`.
        """
        sessions = [one for one in self._leases.holders.sessions() if self._has_open(one, inode)]
        if sessions:
            changing = Changing(inode, wholly=True)
            await self._leases.recall_all({session: {inode: changing} for session in sessions})

    def _needs_no_turn(self, session: int, wanted: Wanted) -> bool:
        if not wanted.waits:
            return self._leases.owns(session, wanted.inode)
        return not wanted.own and self._leases.size_recovery.is_frozen(wanted.inode)

    def _has_reported(self, request: Request) -> bool:
        return self._leases.holders.connection(request.message.session) is request.connection

    def _must_have_reported(self, request: Request) -> None:
        if not self._has_reported(request):
            text = f"session {request.message.session:#x} has to report its leases; ask again"
            raise Failure(Code.OVERLOADED, text)
