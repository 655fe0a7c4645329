"""Records the use of files in classes with `then`, and passes on those that are idle.

While no class has `then`, clients report nothing and there is no walk. Otherwise clients report the
files that they have had open, and a walk through all inodes finds the idle ones. A recent jump of
the clock does not count. `master.state.idleness` has the rule, and checks it again in the log.
"""

from __future__ import annotations

import logging
import math
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress

import trio

from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, USED_MAX, ReportUse, StorageClass
from dfs.messages.common import Done
from dfs.messages.metadata import ClassSet
from dfs.namespace.queries import find_inode
from dfs.namespace.records import Inode, key, key_number
from dfs.namespace.tables import INODES
from dfs.rpc import Handlers, Request
from master.leases.access_times import AccessTimes
from master.leases.dry_run import dry_run
from master.leases.leases import Leases
from master.packs.walks import PAGE, Repeated, walk
from master.shared import Shared
from master.state import storage_classes
from master.state.idleness import NS, grain_s, is_idle, used_ns
from master.state.inode_classes import CHUNKS_AT_ONCE
from master.state.mirror.records import is_mirror
from master.state.pack_commands import PassOnIdle

log = logging.getLogger(__name__)

REPORT_S = 60.0  # clients report at least so often
WALK_S = 1.0  # between two walks, at least
_NUMBER_BYTES = len(key(0))


class Idleness:
    """The watch over idle files, in one leadership."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._shared, self._tables, self._leases = shared, shared.tables, leases
        self._access_times = AccessTimes(shared, leases)
        self._classes: dict[int, StorageClass] = {}  # those with `then`
        self._grain_s = math.inf  # the least of theirs
        self.walks = Repeated(
            shared.env, self._walk, lambda: max(WALK_S, self._grain_s), "idle-files"
        )
        self.read_classes()

    def handlers(self) -> Handlers:
        return {ReportUse: self._report}

    def read_classes(self) -> None:
        """Take note of the classes as they are now."""
        with suppress(Failure):  # a record is damaged, which fsck reports
            known = storage_classes.by_number(self._tables)
            self._classes = {number: one for number, one in known.items() if one.then != NEVER}
        self._grain_s = min(map(grain_s, self._classes.values()), default=math.inf)
        self.walks.wake()

    def report_s(self) -> float:
        """Return how often clients have to report; 0: never."""
        return min(REPORT_S, self._grain_s) if self._classes else 0.0

    async def _report(self, request: Request) -> Done:
        message: ReportUse = request.message
        if len(message.inodes) > USED_MAX or min(message.inodes, default=0) < 0:
            raise Failure(Code.BAD_MESSAGE, f"these {len(message.inodes)} cannot be used files")
        accesses = list[int]()
        for first in range(0, len(message.inodes), PAGE):
            accesses += self._accesses(message.inodes[first : first + PAGE])
            if len(accesses) >= 16 * PAGE or first + PAGE >= len(message.inodes):
                await self._access_times.commit(message.session, tuple(accesses))
                accesses.clear()
            await trio.lowlevel.checkpoint()
        return Done()

    def _accesses(self, numbers: Sequence[int]) -> Iterator[int]:
        """Yield the numbers for `NoteAccesses` of the files whose use has to be recorded."""
        now_ns = self._shared.raft.clock.now_ns()
        for number in numbers:
            with suppress(Failure, struct.error):  # a damaged row must not reach the log
                inode = find_inode(self._tables, number)
                one = inode and self._classes.get(inode.storage_class)
                if inode and one and now_ns - used_ns(inode) >= grain_s(one) * NS:
                    yield from (number, now_ns, inode.ctime_ns)

    # -- the walk

    def _inodes_after(self, after: int) -> Iterator[tuple[int, bytes]]:
        found = self._tables.scan(INODES, key(after + 1)) if self._classes else ()
        return ((key_number(at), at + value) for at, value in found)

    async def _walk(self) -> None:
        if is_mirror(self._tables):  # its files have the classes that the source gives them
            return
        due, chunks, now_ns = list[int](), 0, self._shared.retention_ns()

        async def visit(row: bytes) -> None:
            nonlocal due, chunks
            inode = Inode.decode(key_number(row[:_NUMBER_BYTES]), row[_NUMBER_BYTES:])
            one = self._classes.get(inode.storage_class)
            if one is not None and is_idle(inode, one, now_ns):
                due.append(inode.number)
                chunks += inode.extents
                if len(due) >= PAGE or chunks >= CHUNKS_AT_ONCE:
                    batch, due, chunks = due, [], 0
                    await self._pass_on(batch)

        await walk(self._shared.env, self._inodes_after, visit)
        await self._pass_on(due)

    async def _pass_on(self, inodes: list[int]) -> None:
        left = dict.fromkeys(inodes, 0)
        while left and self._shared.may_change_chunks():
            left = await self._step(left)

    async def _step(self, left: dict[int, int]) -> dict[int, int]:
        """Commit once no client caches these inodes. Returns where to go on in the large ones."""
        leases, shared = self._leases, self._shared
        await leases.until_reported()
        leases.occupy(left)
        try:
            await leases.clear(left)
            commands = (PassOnIdle(inode, shared.retention_ns(), at) for inode, at in left.items())
            sound = [command for command in commands if self._can_apply(command)]
            waiters = {one.inode: leases.submit(one, (one.inode,)) for one in sound}
            answers = {inode: await waiter.wait() for inode, waiter in waiters.items()}
        finally:
            leases.release(left)
        done = ((inode, one) for inode, one in answers.items() if isinstance(one, ClassSet))
        return {inode: one.next_index for inode, one in done if one.next_index}

    def _can_apply(self, command: PassOnIdle) -> bool:
        try:
            dry_run(self._tables, command, self._shared.raft.clock.now_ns())
        except Failure as failure:
            text = "%s: idle inode %d keeps its class: %s"
            log.warning(text, self._shared.env.name, command.inode, failure.message)
            return False
        return True
