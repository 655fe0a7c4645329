"""Allocates inode numbers for operations that create something.

They are reserved through the log, many at once.
"""

import errno

import trio

from dfs.errors import Code, Failure
from dfs.messages.common import Refused
from master.raft import RaftNode
from master.state.commands import NumbersTaken, TakeNumbers

AT_ONCE = 4096


class InodeNumbers:
    """The numbers of one leadership. Those left when it ends are never used."""

    def __init__(self, raft: RaftNode) -> None:
        self._raft = raft
        self._next = self._end = 0
        self._taking = trio.Lock()

    async def ready(self, count: int) -> None:
        """Return when so many numbers are available. Raises Failure."""
        while self._end - self._next < count:
            async with self._taking:
                if self._end - self._next < count:
                    answer = await self._raft.propose(TakeNumbers(max(AT_ONCE, count)))
                    if isinstance(answer, Refused) and answer.errno == errno.ENOSPC:
                        raise Failure(Code.ERRNO, answer.message, errno=errno.ENOSPC)
                    if not isinstance(answer, NumbersTaken):
                        raise Failure(Code.UNAVAILABLE, f"no inode numbers: {answer}")
                    self._next = answer.first
                    self._end = answer.first + max(AT_ONCE, count)

    def forget(self) -> None:
        """Give up the reserved numbers: a mirror's source may have used them."""
        self._next = self._end = 0

    def take(self) -> int:
        """The next number; 0 if other requests have taken all that were available."""
        if self._next == self._end:
            return 0
        self._next += 1
        return self._next - 1
