"""Records the use of files in classes with `then`, passes on idle ones, and returns used ones.

While no class has `then`, clients report nothing and there is no walk. Otherwise clients report the
files that they have had open, and a walk through all inodes finds the idle ones. A recent jump of
the clock does not count. `master.state.packs.idleness` has the rule, and checks it again in the
log. `master.packs.tiering` chooses the files that return, and those that leave with `--idle auto`.
"""

import logging
import math
import struct
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

import trio

from dfs.errors import Code, Failure
from dfs.messages.classes import NEVER, USED_MAX, ReportUse, StorageClass
from dfs.messages.common import Done
from dfs.messages.metadata import ClassSet
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, key, key_number
from dfs.rules.namespace.tables import INODES
from master.leases.access_times import AccessTimes
from master.leases.dry_run import dry_run
from master.leases.leases import Leases
from master.packs.tiering.census import Census
from master.packs.tiering.learning import Surplus
from master.packs.tiering.returning import gap_s
from master.packs.tiering.service import Tiering
from master.packs.walks import PAGE, Repeated, walk
from master.shared import Shared
from master.state.mirror.records import is_mirror
from master.state.packs import storage_classes
from master.state.packs.idleness import NS, grain_s, is_idle, used_ns
from master.state.packs.inode_classes import CHUNKS_AT_ONCE
from master.state.packs.pack_commands import PassOnIdle
from master.state.packs.tiering_records import ReturnFile

log = logging.getLogger(__name__)

REPORT_S = 60.0  # clients report at least so often
WALK_S = 1.0  # between two walks, at least
_NUMBER_BYTES = len(key(0))

_Command = Callable[[int, int], PassOnIdle | ReturnFile]  # for an inode and its first chunk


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
        self._tiering = Tiering(shared, leases)
        self._census: Census | None = None  # of the last walk, if it had the present classes
        self.returns = Repeated(
            shared.env, self._return_used, self._returns_interval_s, "returning-files"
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
        self._census = None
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
        for first in range(0, len(message.inodes), PAGE):
            await self._tiering.note_uses(message.inodes[first : first + PAGE], self._classes)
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
        census = Census(self._tables, self._classes, self._shared.retention_ns())
        await self._pass_on(census, partial(_count_and_judge, census))
        if surpluses := await self._tiering.learn(census):
            await self._pass_on(census, partial(_is_surplus, census, surpluses))
        if census.classes == self._classes:  # otherwise another walk follows
            self._census = census
            self.returns.wake()

    async def _pass_on(self, census: Census, is_due: Callable[[Inode], bool]) -> None:
        def command(inode: int, first_index: int) -> PassOnIdle:
            return PassOnIdle(inode, self._shared.retention_ns(), first_index)

        batch = _Batch(partial(self._move, command))

        async def visit(row: bytes) -> None:
            inode = Inode.decode(key_number(row[:_NUMBER_BYTES]), row[_NUMBER_BYTES:])
            if is_due(inode):
                census.note_leaving(inode)
                await batch.add(inode)

        await walk(self._shared.env, self._inodes_after, visit)
        await batch.flush()

    async def _return_used(self) -> None:
        if self._census is None or not self._shared.may_change_chunks():
            return
        batch = _Batch(partial(self._move, ReturnFile))
        for number in await self._tiering.pay_for_returns(self._census):
            if inode := find_inode(self._tables, number):
                await batch.add(inode)
        await batch.flush()

    def _returns_interval_s(self) -> float:
        gaps_s = (gap_s(one) for one in self._classes.values() if one.returns is not None)
        return max(WALK_S, min(gaps_s, default=math.inf))

    # -- moving

    async def _move(self, command: _Command, inodes: list[int]) -> None:
        left = dict.fromkeys(inodes, 0)
        while left and self._shared.may_change_chunks():
            left = await self._step(command, left)

    async def _step(self, command: _Command, left: dict[int, int]) -> dict[int, int]:
        """Commit once no client caches these inodes. Returns where to go on in the large ones."""
        leases = self._leases
        await leases.until_reported()
        leases.occupy(left)
        try:
            await leases.clear(left)
            commands = (command(inode, at) for inode, at in left.items())
            sound = [one for one in commands if self._can_apply(one)]
            waiters = {one.inode: leases.submit(one, (one.inode,)) for one in sound}
            answers = {inode: await waiter.wait() for inode, waiter in waiters.items()}
        finally:
            leases.release(left)
        done = ((inode, one) for inode, one in answers.items() if isinstance(one, ClassSet))
        return {inode: one.next_index for inode, one in done if one.next_index}

    def _can_apply(self, command: PassOnIdle | ReturnFile) -> bool:
        try:
            dry_run(self._tables, command, self._shared.raft.clock.now_ns())
        except Failure as failure:
            text = "%s: inode %d keeps its class: %s"
            log.warning(text, self._shared.env.name, command.inode, failure.message)
            return False
        return True


class _Batch:
    """Collects as many files as may change their class at once."""

    def __init__(self, move: Callable[[list[int]], Awaitable[None]]) -> None:
        self._move = move
        self._inodes: list[int] = []
        self._chunks = 0

    async def add(self, inode: Inode) -> None:
        self._inodes.append(inode.number)
        self._chunks += inode.extents
        if len(self._inodes) >= PAGE or self._chunks >= CHUNKS_AT_ONCE:
            await self.flush()

    async def flush(self) -> None:
        inodes = self._inodes
        self._inodes, self._chunks = [], 0
        await self._move(inodes)


def _count_and_judge(census: Census, inode: Inode) -> bool:
    """Add an inode to the census. Returns whether it has been idle for its class's fixed time."""
    census.add(inode)
    one = census.classes.get(inode.storage_class)
    return one is not None and not one.hot_bytes and is_idle(inode, one, census.now_ns)


def _is_surplus(census: Census, surpluses: dict[int, Surplus], inode: Inode) -> bool:
    surplus = surpluses.get(inode.storage_class)
    if surplus is None or (cell := census.movable_cell(inode)) is None:
        return False
    return surplus.take(cell, inode.allocated_bytes)
