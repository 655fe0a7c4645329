"""Writes the access times that clients report into the log.

No leases are recalled for that, so a client may show an older access time, and nothing else may
depend on one. Inodes that another client owns are left out.
"""

from functools import partial

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.metadata import ReportAccess
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.snapshot_inodes import is_history
from master.leases.leases import Leases
from master.shared import Shared
from master.state.commands import NoteAccesses

MAX_NUMBERS = 3 * 100_000


class AccessTimes:
    """The handler of `ReportAccess`."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._raft, self._leases = shared.raft, leases

    def handlers(self) -> Handlers:
        return {ReportAccess: self._report}

    async def _report(self, request: Request) -> Done:
        message: ReportAccess = request.message
        numbers = message.accesses
        if len(numbers) % 3 or len(numbers) > MAX_NUMBERS:
            raise Failure(Code.BAD_MESSAGE, f"{len(numbers)} numbers of access times")
        await self.commit(message.session, numbers)
        return Done()

    async def commit(self, session: int, numbers: tuple[int, ...]) -> None:
        """Commit access times.

        If another client owns the inode, that client changes the row itself.
        """
        self._leases.check_leading()
        good = tuple(
            number
            for at in range(0, len(numbers), 3)
            if self._is_free(numbers[at], session)
            for number in numbers[at : at + 3]
        )
        if good:
            inodes = good[::3]
            # A client that gets the inode afterwards gets the new time, too.
            self._leases.occupy(inodes)
            try:
                waiter = self._raft.submit(NoteAccesses(good))
            except BaseException:
                self._leases.release(inodes)
                raise
            waiter.on_done = partial(self._leases.release, inodes)
            await waiter.wait()

    def _is_free(self, inode: int, session: int) -> bool:
        owner = self._leases.table.owner(inode)
        return owner in (0, session) and not (self._leases.may_be_owned(inode) or is_history(inode))
