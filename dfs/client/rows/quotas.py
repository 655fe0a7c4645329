"""Reserves parts of directory quotas, so that this client can make changes locally.

A change that is answered here cannot be refused later. So the client first reserves quota at the
masters (`TakeRoom`). A new name uses the reservation in the step in which the rows change, as at
the masters. Data is committed later: until then a part is set aside for its file. The rest is
returned after a while, so that other clients are not refused because of it.
"""

import errno
import logging
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

import trio

from dfs.client.masters.session import ClientSession, QuotaReservation
from dfs.client.masters.sessions import Sessions
from dfs.client.rows.leases import Leases
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.metadata import RoomTaken
from dfs.messages.operations import TakeRoom
from dfs.rules.namespace.quotas import PROMISED, Use, uses
from dfs.rules.namespace.records import Inode
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock
from dfs.runtime.shielding import run_shielded

log = logging.getLogger(__name__)

AGAIN_S = 0.25  # between two attempts, while other clients may return their reservations
MORE_FILES, MORE_BYTES = 1000, 256 << 20  # taken in addition to what is needed


class QuotaReservations:
    """Reserves parts of quotas for one client, and returns them (`ClientSession.reservations`)."""

    def __init__(
        self,
        env: Env,
        limits: ClientLimits,
        leases: Leases,
        sessions: Sessions,
        nursery: trio.Nursery,
    ) -> None:
        self._env, self._limits, self._nursery = env, limits, nursery
        self._leases, self._sessions = leases, sessions
        self._asking = Lock()
        self._taken = Broadcast()

    # -- names and small files

    def needed(self, touched: Iterable[Inode]) -> list[Use]:
        """The quota that inodes need which are about to change."""
        found: list[Use] = []
        for inode in touched:
            if not inode.quota or inode.entries:  # a directory that has entries is counted already
                continue
            before = self._leases.held.inode(inode.number)
            if before is None and inode.nlink:
                found.append(Use(inode.quota, files=1, bytes=inode.allocated_bytes))
            else:
                found += [use for use in uses(before, inode) if use.files > 0 or use.bytes > 0]
        return found

    def lacking(self, needed: Iterable[Use]) -> Use | None:
        """A use for which this client has not reserved enough; None if there is none."""
        for use in needed:
            reservation = self._sessions.current.reservations[use.quota]
            if reservation.files < use.files or reservation.bytes < use.bytes:
                return use
        return None

    def spend(self, needed: Iterable[Use], inode: int) -> None:
        """Use quota for a change that is made now: first what is set aside for that inode."""
        session = self._sessions.current
        for use in needed:
            size = max(0, use.bytes)
            quota, reserved = session.reserved.get(inode, (0, 0))
            if quota == use.quota:
                session.reserved[inode] = quota, max(0, reserved - size)
                size = max(0, size - reserved)
            session.reservations[use.quota].files -= max(0, use.files)
            session.reservations[use.quota].bytes -= size

    async def take(self, use: Use) -> None:
        """Make sure that so much is reserved. Raises EDQUOT."""
        await self.patiently(partial(self._in_turn, partial(self._take, use)))

    async def patiently[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Repeat the attempt while it fails only for quota that other clients may return."""
        give_up_at = self._env.clock.monotonic() + self._limits.quota_patience_s
        while True:
            try:
                return await attempt()
            except Failure as failure:
                waits = failure.errno == errno.EDQUOT and failure.detail == PROMISED
                if not waits or self._env.clock.monotonic() >= give_up_at:
                    raise
            await self.give_back_all()
            await self._env.clock.sleep(AGAIN_S)

    async def _in_turn(self, work: Callable[[], Awaitable[None]]) -> None:
        """Ask the masters for one thing at a time, shielded from cancellation.

        The program that waits may be killed. If the client then missed an answer, it would never
        return that reservation.
        """

        async def run() -> None:
            async with self._asking:
                await work()

        await run_shielded(self._nursery, run)

    async def _take(self, use: Use) -> None:
        session = self._sessions.current
        reservation = session.reservations[use.quota]
        files, size = max(0, use.files - reservation.files), max(0, use.bytes - reservation.bytes)
        if not files and not size:
            return
        operation = TakeRoom(use.quota, files, size, MORE_FILES, MORE_BYTES)
        try:
            taken = await self._sessions.perform(operation, session=session)
        except Failure as failure:
            if failure.code is Code.NO_SESSION:
                return  # the next session has no reservation yet: the caller looks again
            raise
        finally:
            self._taken.notify_all()  # also after a failure: it may have been taken all the same
        assert isinstance(taken, RoomTaken)
        reservation = session.reservations[use.quota]  # it may have been given back meanwhile
        reservation.files += taken.files
        reservation.bytes += taken.bytes

    # -- data

    async def reserve(self, inode: int, quota: int, size_bytes: int) -> None:
        """Reserve so much in total for uncommitted data of the file. Raises EDQUOT."""
        while not self.reserve_at_once(inode, quota, size_bytes):
            _, had = self._sessions.current.reserved.get(inode, (quota, 0))
            await self.take(Use(quota, 0, size_bytes - had))

    def reserve_at_once(self, inode: int, quota: int, size_bytes: int) -> bool:
        """Like `reserve`. False if the masters would have to be asked."""
        available = self.available(inode, quota)
        if available < size_bytes:
            return False
        session = self._sessions.current
        session.reservations[quota].bytes = available - size_bytes
        session.reserved[inode] = quota, size_bytes
        return True

    def available(self, inode: int, quota: int) -> int:
        """Return how much `reserve_at_once` can reserve for the file in total."""
        session = self._sessions.current
        of, had = session.reserved.get(inode, (quota, 0))
        if of != quota:
            self.release(inode)
            had = 0
        return session.reservations[quota].bytes + had

    def release(self, inode: int) -> None:
        """All data of the file is committed, or lost: release what is still reserved."""
        session = self._sessions.current
        quota, reserved = session.reserved.pop(inode, (0, 0))
        if reserved:
            session.reservations[quota].bytes += reserved

    def used_up(self, inode: int) -> None:
        """The masters have counted the file's data: what was reserved for it is used."""
        self._sessions.current.reserved.pop(inode, None)

    # -- giving back

    async def run(self) -> None:
        """Give back what is not reserved, every `limits.quota_keep_s`, until cancelled.

        A busy client does that, too: other clients may need the quota, and it can take more.
        """
        while True:
            taken = self._taken.next()
            if not self._sessions.current.reservations:
                await taken.wait()
            await self._env.clock.sleep(self._limits.quota_keep_s)
            await self.give_back_all()

    async def give_back_all(self) -> None:
        session = self._sessions.current
        for quota in list(session.reservations):
            await self._in_turn(partial(self._give_back, session, quota))

    async def _give_back(self, session: ClientSession, quota: int) -> None:
        """Give back one reservation. Earlier changes reach the masters first and use theirs."""
        reservation = session.reservations.get(quota)
        if reservation is None or session.is_over:
            return
        if any(size and of == quota for of, size in session.reserved.values()):
            back = TakeRoom(quota, reservation.files, max(0, reservation.bytes), back=True)
            if not (back.files or back.bytes):
                return
            reservation.files, reservation.bytes = 0, min(reservation.bytes, 0)
        else:
            back = TakeRoom(quota, back=True)  # all
            del session.reservations[quota]
        try:
            await self._sessions.perform(back, session=session)
        except Failure as failure:
            text = "%s: the reservation in quota %d is not returned yet: %s"
            log.debug(text, self._env.name, quota, failure.message)
            session.reservations.setdefault(quota, QuotaReservation())  # to be tried again
