"""Recovers the deferred sizes of dead clients' files from the chunkservers, and commits them.

A client may store a file's size in its last chunk instead of committing it
(`master.state.files.deferred_sizes`). When such a client's session ends, its other inodes are free
at once. These files are *kept*: they get a placeholder as their owner, `RECOVERY_SESSION`. So
everybody who wants one of them waits, as for any owner. Meanwhile the chunk is resynced under its
next version. Then all replicas agree about the size, and the dead client can no longer change it.
`CloseEnd` commits it.

A new leader begins as the owner of all files with a deferred size. A session that reports a lease
on one of them gets it back. The others are recovered once all sessions have reported.

While the chunk cannot be resynced, the file is kept here, and requests for it are postponed. After
a while it counts as *stuck*, and its committed row is returned without a lease, so that directories
can be listed. Nobody opens or changes the file before its size is known. Clients that have it open
may cache its data meanwhile, so they get a recall before the size is committed.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Protocol

import trio

from dfs.errors import Code, Failure
from dfs.messages.cluster import Settled
from dfs.rules.namespace import extents
from dfs.rules.namespace.records import Extent, Inode, key
from dfs.rules.namespace.tables import INODES
from dfs.runtime.broadcast import Broadcast
from master.leases.table import LeaseTable
from master.shared import Shared
from master.state.chunks import chunkmap
from master.state.commands import CloseEnd
from master.state.files import deferred_sizes

log = logging.getLogger(__name__)

RECOVERY_SESSION = -1  # the owner of kept files, in place of a session
AT_ONCE = 32  # files that are recovered at a time
AGAIN_S = 0.5  # until a file is tried again
STUCK_S = 10.0  # from then on the rows of a kept file are returned as committed


class Resyncer(Protocol):
    """The part of `master.chunks.resync.Resync` that a `SizeRecovery` needs."""

    async def until_resynced(self, handles: Iterable[int], timeout_s: float) -> bool: ...

    def doubt(self, handle: int, version: int) -> None: ...


@dataclass(slots=True, eq=False)
class _Kept:
    """What is known of a kept file.

    Once `handle` is not 0, its chunk is being resynced again, under a version above `after`. The
    answer counts however late it comes.
    """

    since: float = math.inf  # boottime since when it is being recovered; sessions may own it before
    handle: int = 0
    after: int = 0
    answer: Settled | None = None
    is_inherited: bool = False  # an earlier leader may have found it stuck
    is_closing: bool = False  # its size is known, and about to be committed


async def _nothing(_inode: int) -> None:
    pass


class SizeRecovery:
    """The files with a deferred size that no session owns."""

    def __init__(self, shared: Shared, table: LeaseTable) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._table = table
        self._kept: dict[int, _Kept] = {}
        self._waiting: list[int] = []  # those whose recovery has not begun
        self._begun = trio.Event()
        self._changed = Broadcast()  # a file is free, or a chunk is resynced
        # Returns when the clients that have the file open cache nothing of it.
        self.recall_open: Callable[[int], Awaitable[None]] = _nothing
        for inode in deferred_sizes.noted(self._tables):
            self._keep(inode)
            self._kept[inode].is_inherited = True

    def __contains__(self, inode: int) -> bool:
        return inode in self._kept

    @property
    def count(self) -> int:
        """How many files are kept."""
        return len(self._kept)

    def stuck(self) -> list[int]:
        """Return the files whose size cannot be recovered for now."""
        return list(filter(self.is_stuck, self._kept))

    def is_stuck(self, inode: int) -> bool:
        """Whether the file's size cannot be recovered for now."""
        kept = self._kept.get(inode)
        return kept is not None and self._env.clock.boottime() - kept.since > STUCK_S

    def is_frozen(self, inode: int) -> bool:
        """Whether the file is stuck, and will not change before `recall_open` is called."""
        return self.is_stuck(inode) and not self._kept[inode].is_closing

    def stuck_chunks(self) -> Iterator[int]:
        """Yield the handles of the chunks in which these files end."""
        for inode in self.stuck():
            yield from (extent.handle for _, extent in self._last_extent(inode))

    def _last_extent(self, inode: int) -> Iterable[tuple[int, Extent]]:
        """Return the extent in which the file ends with its index, or nothing."""
        row = self._tables.get(INODES, key(inode))
        if row is None:
            return ()
        index = deferred_sizes.end_chunk(Inode.decode(inode, row).size_bytes)
        return extents.between(self._tables, inode, index, 1)

    # -- getting and losing files

    def owned_by(self, session: int) -> list[int]:
        """Return the session's files that have a deferred size."""
        return [i for i in deferred_sizes.noted(self._tables) if self._table.owner(i) == session]

    def take(self, inodes: Iterable[int]) -> None:
        """Own these files, whose owner is gone. Nobody has a lease on them."""
        for inode in inodes:
            self._keep(inode)

    def _keep(self, inode: int) -> None:
        self._table.grant(RECOVERY_SESSION, inode, own=True)
        self._kept[inode] = _Kept()
        self._waiting.append(inode)
        self._begun.set()

    def give_back(self, inode: int) -> None:
        """The file is no longer kept: its size is committed, or a session has it after all."""
        if inode in self._kept:
            del self._kept[inode]
            self._table.take_back(RECOVERY_SESSION, (inode,))
            self._changed.notify_all()

    async def until_free(self, inodes: Iterable[int], check: Callable[[], None]) -> None:
        """Return when none of these files is kept. `check` raises Failure to end the wait."""
        for inode in inodes:
            while inode in self._kept:
                check()
                await self._env.clock.wait(self._changed.next(), AGAIN_S)

    # -- recovering

    async def run(self, resyncer: Resyncer, until_reported: Callable[[], Awaitable[None]]) -> None:
        """Recover and commit sizes, until cancelled. Begins when all sessions have reported."""
        try:
            await until_reported()
        except Failure:
            return  # the leadership is over
        slots = trio.CapacityLimiter(AT_ONCE)
        async with trio.open_nursery() as nursery:
            while True:
                await self._begun.wait()
                self._begun = trio.Event()
                waiting, self._waiting = self._waiting, []
                for inode in waiting:
                    nursery.start_soon(self._recover, inode, resyncer, slots)

    async def _recover(self, inode: int, resyncer: Resyncer, slots: trio.CapacityLimiter) -> None:
        kept = self._kept.get(inode)
        if kept is not None:
            kept.since = self._env.clock.boottime()
        while kept is not None and self._kept.get(inode) is kept:
            try:
                async with slots:
                    command = await self._closing(inode, kept, resyncer)
                    kept.is_closing = True
                    if kept.is_inherited or self.is_stuck(inode):
                        await self.recall_open(inode)
                    await self._raft.propose(command)
                self.give_back(inode)
            except Failure as failure:
                kept.is_closing = False
                text = "%s: the size of inode %d is not known yet: %s"
                log.info(text, self._env.name, inode, failure.message)
                await self._env.clock.sleep(AGAIN_S)

    async def _closing(self, inode: int, kept: _Kept, resyncer: Resyncer) -> CloseEnd:
        note = deferred_sizes.find(self._tables, inode)
        for index, extent in self._last_extent(inode) if note else ():
            answer = await self._ask(extent.handle, kept, resyncer)
            if answer.note == note:
                return CloseEnd(inode, note, index, answer.end_bytes, answer.blocks)
        return CloseEnd(inode, note)

    async def _ask(self, handle: int, kept: _Kept, resyncer: Resyncer) -> Settled:
        """Have the chunk resynced under its next version. Raises UNAVAILABLE if that takes long."""
        may_ask = await resyncer.until_resynced((handle,), AGAIN_S)
        chunk = chunkmap.find_chunk(self._tables, handle)
        if chunk is None or chunk.fresh or chunk.packing is not None:
            return Settled(0, 0, 0)  # no size was ever stored in it
        # An earlier request may have had no effect, if a recovery has adopted a newer version.
        if may_ask and (kept.handle != handle or kept.answer is None):
            kept.handle, kept.after, kept.answer = handle, chunk.version, None
            resyncer.doubt(handle, chunk.version)
        with self._env.clock.move_on_after(AGAIN_S):
            while kept.answer is None:
                await self._changed.wait()
        if kept.answer is None:
            raise Failure(Code.UNAVAILABLE, f"chunk {handle:x} is not resynced yet")
        return kept.answer

    def note_resynced(self, handle: int, version: int, answer: Settled) -> None:
        """A chunk is resynced. Its size counts here if that began after the file was kept."""
        for kept in self._kept.values():
            if kept.handle == handle and kept.after < version:
                kept.answer = answer
                self._changed.notify_all()
