"""Room in directories' quotas that this client may fill by itself.

A change that is answered here cannot be refused later. So the client takes room from the masters
before (`TakeRoom`). A new name uses it in the step in which the rows change, as at the masters.
Data is committed later: until then its file keeps room reserved. Room that is not reserved is given
back after a while, so that other clients are not refused for it.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import TypeVar

import trio

from dfs.client.masters.session import ClientSession, QuotaReservation
from dfs.client.masters.sessions import Sessions
from dfs.client.rows.leases import Leases
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.metadata import RoomTaken
from dfs.messages.operations import TakeRoom
from dfs.namespace.quotas import PROMISED, Use, uses
from dfs.namespace.records import Inode
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.lock import Lock
from dfs.runtime.shielding import run_shielded

log = logging.getLogger(__name__)

T = TypeVar("T")
AGAIN_S = 0.25  # between two attempts, while other clients may give room back
MORE_FILES, MORE_BYTES = 1000, 256 << 20  # taken in addition to what is needed


class QuotaReservations:
    """Reserves parts of quotas for one client, and returns them (`ClientSession.rooms`)."""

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
        """The room that inodes need which are about to change."""
        found: list[Use] = []
        for inode in touched:
            if inode.quota:
                before = self._leases.held.inode(inode.number)
                found += [use for use in uses(before, inode) if use.files > 0 or use.bytes > 0]
        return found

    def lacking(self, needed: Iterable[Use]) -> Use | None:
        """One of these for which there is not enough room here."""
        for use in needed:
            room = self._sessions.current.rooms[use.quota]
            if room.files < use.files or room.bytes < use.bytes:
                return use
        return None

    def spend(self, needed: Iterable[Use], inode: int) -> None:
        """Use room for a change that is made now: first the room reserved for that inode's data."""
        session = self._sessions.current
        for use in needed:
            size = max(0, use.bytes)
            quota, reserved = session.reserved.get(inode, (0, 0))
            if quota == use.quota:
                session.reserved[inode] = quota, max(0, reserved - size)
                size = max(0, size - reserved)
            session.rooms[use.quota].files -= max(0, use.files)
            session.rooms[use.quota].bytes -= size

    async def take(self, use: Use) -> None:
        """Have so much room. Raises EDQUOT."""
        await self.patiently(partial(self._in_turn, partial(self._take, use)))

    async def patiently(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Repeat the attempt while it fails only for room that clients may give back."""
        give_up_at = self._env.clock.monotonic() + self._limits.quota_patience_s
        while True:
            try:
                return await attempt()
            except Failure as failure:
                waits = failure.errno == errno.EDQUOT and failure.detail == PROMISED
                if not waits or self._env.clock.monotonic() >= give_up_at:
                    raise
            await self._give_back_all()
            await self._env.clock.sleep(AGAIN_S)

    async def _in_turn(self, work: Callable[[], Awaitable[None]]) -> None:
        """Ask the masters for one thing at a time, and see it through.

        The program that waits may be killed. If the client then missed an answer, it would never
        give that room back.
        """

        async def run() -> None:
            async with self._asking:
                await work()

        await run_shielded(self._nursery, run)

    async def _take(self, use: Use) -> None:
        session = self._sessions.current
        room = session.rooms[use.quota]
        files, size = max(0, use.files - room.files), max(0, use.bytes - room.bytes)
        if not files and not size:
            return
        operation = TakeRoom(use.quota, files, size, MORE_FILES, MORE_BYTES)
        try:
            taken = await self._sessions.perform(operation, session=session)
        except Failure as failure:
            if failure.code is Code.NO_SESSION:
                return  # the next session has no room yet: the caller looks again
            raise
        finally:
            self._taken.notify_all()  # also after a failure: it may have been taken all the same
        assert isinstance(taken, RoomTaken)
        room = session.rooms[use.quota]  # it may have been given back meanwhile
        room.files += taken.files
        room.bytes += taken.bytes

    # -- data

    async def reserve(self, inode: int, quota: int, size_bytes: int) -> None:
        """Reserve so much in total for uncommitted data of the file. Raises EDQUOT."""
        while True:
            session = self._sessions.current
            of, had = session.reserved.get(inode, (quota, 0))
            if of != quota:
                self.settle(inode)
            elif session.rooms[quota].bytes + had >= size_bytes:
                session.rooms[quota].bytes += had - size_bytes
                session.reserved[inode] = quota, size_bytes
                return
            else:
                await self.take(Use(quota, 0, size_bytes - had))

    def settle(self, inode: int) -> None:
        """All data of the file is committed, or lost: release what is still reserved."""
        session = self._sessions.current
        quota, reserved = session.reserved.pop(inode, (0, 0))
        if reserved:
            session.rooms[quota].bytes += reserved

    def used_up(self, inode: int) -> None:
        """The masters have counted the file's data: what was reserved for it is used."""
        self._sessions.current.reserved.pop(inode, None)

    # -- giving back

    async def run(self) -> None:
        """Give back what is not reserved, every `limits.quota_keep_s`, until cancelled.

        A busy client does that, too: other clients may need the room, and it can take more.
        """
        while True:
            taken = self._taken.next()
            if not self._sessions.current.rooms:
                await taken.wait()
            await self._env.clock.sleep(self._limits.quota_keep_s)
            await self._give_back_all()

    async def _give_back_all(self) -> None:
        session = self._sessions.current
        for quota in list(session.rooms):
            await self._in_turn(partial(self._give_back, session, quota))

    async def _give_back(self, session: ClientSession, quota: int) -> None:
        """Give back one quota's room. Earlier changes reach the masters first and use theirs."""
        room = session.rooms.get(quota)
        if room is None or session.is_over:
            return
        if any(size and of == quota for of, size in session.reserved.values()):
            back = TakeRoom(quota, room.files, max(0, room.bytes), back=True)
            if not (back.files or back.bytes):
                return
            room.files, room.bytes = 0, min(room.bytes, 0)
        else:
            back = TakeRoom(quota, back=True)  # all
            del session.rooms[quota]
        try:
            await self._sessions.perform(back, session=session)
        except Failure as failure:
            text = "%s: room in quota %d is not given back yet: %s"
            log.debug(text, self._env.name, quota, failure.message)
            session.rooms.setdefault(quota, QuotaReservation())  # to be tried again
