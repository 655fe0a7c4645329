"""Inode numbers for what is created here, taken from the masters in advance."""

import trio

from dfs.client.masters.leader import Leader
from dfs.client.masters.sessions import Sessions
from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.messages.metadata import InodesTaken, TakeInodes


class Numbers:
    """Takes numbers for one client. They belong to its session (`ClientSession.inode_numbers`)."""

    def __init__(
        self, leader: Leader, limits: ClientLimits, nursery: trio.Nursery, sessions: Sessions
    ) -> None:
        self._leader, self._limits, self._nursery = leader, limits, nursery
        self._sessions = sessions
        self._taking = False

    def next(self) -> int:
        """The number of the next new inode; 0 if there is none here."""
        numbers = self._sessions.current.inode_numbers
        return numbers[0] if numbers else 0

    def take(self) -> None:
        """Use the next number."""
        self._sessions.current.inode_numbers.popleft()

    def ready(self) -> bool:
        """Whether a number is here. When few are left, more are taken in the background."""
        left = len(self._sessions.current.inode_numbers)
        if left <= self._limits.inode_numbers // 2 and not self._taking:
            self._taking = True
            self._nursery.start_soon(self._take_more)
        return left > 0

    async def _take_more(self) -> None:
        count, session = self._limits.inode_numbers, self._sessions.current
        numbers = session.inode_numbers  # a new leader gets a new queue, and does not know these
        try:
            taken = await self._leader.ask(lambda: TakeInodes(session.number, count), InodesTaken)
        except Failure:
            return  # the leader carries out operations that need one
        finally:
            self._taking = False
        numbers.extend(range(taken.first, taken.first + taken.count))
