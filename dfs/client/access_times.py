"""Tracks access times, and reports them to the masters in batches.

A new time is shown here at once. The masters get it some seconds later, for many inodes together.
No lease is asked for: other clients may show an older time until they learn the row anew, and the
time of an inode that another client owns is dropped.

A time belongs to the row that was read. It does not count any more once the inode's ctime has
changed, because the change (utimensat(2), say) may have set another time.
"""

import enum
import logging
import stat
from collections import OrderedDict

from msgspec.structs import replace

from dfs.client.masters.leader import Leader
from dfs.client.rows.leases import Leases
from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.messages.common import Attributes, Done
from dfs.messages.metadata import ReportAccess
from dfs.rules.namespace.flags import NO_ATIME
from dfs.rules.namespace.snapshot_inodes import HISTORY
from dfs.runtime import Env

log = logging.getLogger(__name__)

DAY_NS = 24 * 3600 * 10**9
NOW_NS = 2 * 10**9


class Policy(enum.Enum):
    """As the mount options of mount(8)."""

    RELATIVE = "relatime"  # after a change, and once a day
    STRICT = "strictatime"
    NONE = "noatime"


class AccessTimes:
    """The access times of one client."""

    def __init__(
        self,
        env: Env,
        limits: ClientLimits,
        leader: Leader,
        leases: Leases,
    ) -> None:
        self._env, self._limits = env, limits
        self._leader, self._leases = leader, leases
        self.policy = Policy.NONE  # a mount sets it
        self.of_directories = True
        # By inode: when it was read, and its ctime then. Times stay after they were reported,
        # because the row that is cached here does not have them.
        self._noted: OrderedDict[int, tuple[int, int]] = OrderedDict()
        self._unreported: dict[int, None] = {}

    def note(self, inode: int) -> None:
        """Note that a program has read the inode, if its row is known here."""
        row = None if self.policy is Policy.NONE else self._leases.attributes(inode)
        if row is None or row.flags & NO_ATIME or inode >= HISTORY:
            return
        if stat.S_ISDIR(row.mode) and not self.of_directories:
            return
        now_ns = self._leases.now_ns()
        if self.policy is Policy.RELATIVE and not is_due(self.shown(row), now_ns):
            return
        self._noted[inode] = now_ns, row.ctime_ns
        self._noted.move_to_end(inode)
        self._unreported[inode] = None
        if len(self._noted) > self._limits.noted_accesses:
            evicted, _ = self._noted.popitem(last=False)
            self._unreported.pop(evicted, None)

    def shown(self, row: Attributes) -> Attributes:
        """The row with the time at which it was last read here."""
        noted = self._noted.get(row.inode)
        if noted is None or noted[1] != row.ctime_ns or noted[0] <= row.atime_ns:
            return row
        return replace(row, atime_ns=noted[0])

    def is_now(self, *times_ns: int | None) -> bool:
        """Whether these times mean the present one, as this machine's kernel has just read it."""
        return are_now(self._env.clock.wall_ns(), times_ns)

    async def run(self) -> None:
        """Report to the masters periodically, until cancelled."""
        while True:
            await self._env.clock.sleep(self._limits.access_report_s)
            await self.report()

    async def report(self) -> None:
        """Report to the masters now. If that fails, the times are dropped: they are only hints."""
        unreported, self._unreported = self._unreported, {}
        noted = ((inode, self._noted[inode]) for inode in unreported if inode in self._noted)
        accesses = tuple(number for inode, times in noted for number in (inode, *times))
        if not accesses:
            return
        try:
            await self._leases.session.commits.drained()
            await self._leader.call(ReportAccess(self._leases.session.number, accesses), Done)
        except Failure as failure:
            log.debug("%s: access times are dropped: %s", self._env.name, failure.message)


def are_now(now_ns: int, times_ns: tuple[int | None, ...]) -> bool:
    """Whether these are all the same, and that about the present time."""
    return len(set(times_ns)) == 1 and abs((times_ns[0] or 0) - now_ns) < NOW_NS


def is_due(row: Attributes, now_ns: int) -> bool:
    """Whether relatime changes the time: relatime_need_update() of Linux."""
    return row.atime_ns <= max(row.mtime_ns, row.ctime_ns) or now_ns - row.atime_ns >= DAY_NS
