"""What becomes of a mount's data when the cluster has no space for it: rules J16 and J17.

Data whose write has returned is *accepted*, and waits. Other data is refused. Writes are numbered
as in the file's `DirtyBuffer`.
"""

import errno
import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

import trio

from dfs.client.chunks.packet import Packet
from dfs.client.file.dirty import UNKNOWN_WRITE, DirtyBuffer
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.messages.metadata import ChunkLocation
from dfs.net.rpc.calls import copy_of

AGAIN_S = 1.0  # between two attempts of data that waits for space


class FileSpace:
    """The lack of space, as one open file meets it."""

    __slots__ = (
        "_dirty",
        "_dropped_for",
        "_removals",
        "_shared",
        "_waiters",
        "accepted",
        "is_refusable",
        "refusal",
        "stuck",
        "undecided",
    )

    def __init__(self, shared: Shared, dirty: DirtyBuffer) -> None:
        self._shared, self._dirty = shared, dirty
        self._dropped_for: Failure | None = None  # the refusal of data that a removal has dropped
        self._removals = 0  # calls in progress that remove or empty the file
        self._waiters: dict[trio.CancelScope, Failure | None] = {}  # see `until_refused`
        self.accepted = 0  # number of the newest accepted write
        self.is_refusable = False  # whether the writes that are put now are not accepted yet
        self.refusal: Failure | None = None  # the latest
        self.stuck = 0  # messages that wait
        self.undecided = UNKNOWN_WRITE  # from that number on, writes may still be refused

    def oldest_open(self) -> int:
        """Return the number of the oldest write that is unfinished, or may still be refused."""
        oldest, is_stored = self._dirty.oldest(), not self._dirty and self.refusal is None
        return oldest if is_stored else min(oldest, self.undecided)

    def is_lacking(self, failure: Failure) -> bool:
        """Whether the failure is one for which data waits, or a write is refused."""
        is_mount = self._shared.sessions.current.journal is not None
        return is_mount and failure.errno in (errno.ENOSPC, errno.EDQUOT)

    async def try_refusable(
        self, first: int, put: Callable[[], Awaitable[None]], drain: Callable[[], Awaitable[None]]
    ) -> None:
        """Put the parts of a write, from the number `first` on, and wait for them.

        `refusal` then says whether it is refused. Meanwhile no commit may take any of its parts.
        """
        self.is_refusable, self.refusal = True, None
        try:
            await put()
            self.is_refusable, self.undecided = False, first
            await drain()
        finally:
            self.is_refusable, self.undecided = False, UNKNOWN_WRITE

    @contextmanager
    def until_refused(self) -> Iterator[None]:
        """The body waits for the file's data, but ends with the next refusal of accepted data.

        The kernel keeps files and directories locked during most calls. If these waited for space,
        nobody could remove anything there.
        """
        with trio.CancelScope() as scope:
            self._waiters[scope] = None
            try:
                yield
            finally:
                refusal = self._waiters.pop(scope)
        if refusal is not None and scope.cancelled_caught:
            raise copy_of(refusal)

    @contextmanager
    def removal(self, on_lost: Callable[[Failure], None]) -> Iterator[None]:
        """The body removes or empties the file, and may have to wait for its data.

        So data that lacks space is dropped, even if it is refused only meanwhile. A call that
        fails without waiting drops nothing. One that fails later has lost that data, and
        calls `on_lost`.
        """
        self._removals += 1
        try:
            yield
            self._drop_if_unwanted()
            self._dropped_for = None
        finally:
            self._removals -= 1
            if self._dropped_for is not None and not self._removals:
                refusal, self._dropped_for = self._dropped_for, None
                on_lost(refusal)

    def _drop_if_unwanted(self) -> None:
        if self._removals and self.stuck:
            if self._dirty.oldest() <= self.accepted:
                self._dropped_for = self.refusal
            self.accepted = 0
            self._shared.dirty_budget.give_back(self._dirty.discard_unsent())

    async def write(
        self, write: Callable[..., Awaitable[ChunkLocation]], message: list[Packet]
    ) -> ChunkLocation:
        """Write the message. If it has accepted data, repeat that until there is space."""
        answer = await self._try(write, message)
        if isinstance(answer, Failure):
            answer = await self._wait(write, message, answer)
        return answer

    async def _try(
        self, write: Callable[..., Awaitable[ChunkLocation]], message: list[Packet]
    ) -> ChunkLocation | Failure:
        """A prompt refusal does not count if the masters may not have known of a removal yet."""
        clock, commits = self._shared.env.clock, self._shared.sessions.current.commits
        doubted_until = clock.monotonic() + AGAIN_S if commits.uncommitted else -math.inf
        while True:
            try:
                return await write(*message)
            except Failure as failure:
                if not self.is_lacking(failure):
                    raise
                if clock.monotonic() > doubted_until:
                    self.refusal = failure
                    return failure
            doubted_until = -math.inf
            with clock.move_on_after(AGAIN_S):
                await commits.drained(math.inf)

    async def _wait(
        self,
        write: Callable[..., Awaitable[ChunkLocation]],
        message: list[Packet],
        answer: ChunkLocation | Failure,
    ) -> ChunkLocation:
        shared, oldest = self._shared, min(packet.oldest for packet in message)
        self.stuck += 1
        try:
            with shared.credit.stuck():
                while isinstance(answer, Failure):
                    self._drop_if_unwanted()
                    if oldest > self.accepted:
                        raise answer
                    for scope in self._waiters:
                        self._waiters[scope] = answer
                        scope.cancel()
                    shared.stalls.failed(self, answer, ("space",))
                    await shared.env.clock.sleep(AGAIN_S)
                    if oldest <= self.accepted and not self._removals:
                        answer = await self._try(write, message)
                return answer
        finally:
            self.stuck -= 1
            if not self.stuck:
                shared.stalls.over(self)
