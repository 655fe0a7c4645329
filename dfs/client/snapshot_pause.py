"""The client's part in a snapshot: it hands over what it has, and stops writing for a moment.

`master.history.snapshots.taking` has the protocol. During a pause no write begins, and the leader
carries out all other changes. So once the client has answered, the masters know all that it has
done.

Invariants:
- Only the answer to a sign of life that was sent after the pause began ends it. So it does not
  matter which leader answers, or whether the snapshot was taken.
- That answer tells how many snapshots there have been. If there is a new one, the client forgets
  where its files' chunks are, and its places for new ones, before it writes again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import count

from dfs.client.rows.leases import Leases
from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.metadata import Registered
from dfs.messages.snapshots import HandOver, Resume
from dfs.rpc import Handlers, Request


class Pause:
    """Pauses one client. The functions are the rest of it:

    - `hand_over` commits everything, and returns whether nothing is left.
    - `forget_chunks` forgets all locations of chunks, and all places.
    - `ask_now` has a sign of life sent at once.
    """

    def __init__(
        self,
        leases: Leases,
        hand_over: Callable[[], Awaitable[bool]],
        forget_chunks: Callable[[], None],
        ask_now: Callable[[], None],
    ) -> None:
        self._leases, self._hand_over = leases, hand_over
        self._forget_chunks, self._ask_now = forget_chunks, ask_now
        self._turns = count(1)
        self._newest = 0  # the turn of the last news about the pause
        self._snapshots = 0

    def handlers(self) -> Handlers:
        return {HandOver: self._asked, Resume: lambda _: self._ask_now()}

    def _asked(self, request: Request) -> Awaitable[Done]:
        message: HandOver = request.message
        if message.pauses:
            self._newest = next(self._turns)
            self._leases.hold_writes(True)
        return self._answer(message)

    async def _answer(self, message: HandOver) -> Done:
        session = self._leases.session
        if message.pauses:
            await self._leases.until_writes_end()
        is_clean = await self._hand_over()
        if session.is_over or session.number != message.session:
            raise Failure(Code.NO_SESSION, f"this client has given up session {message.session:#x}")
        if message.pauses and not (is_clean and self._leases.writes_are_held):
            raise Failure(Code.UNAVAILABLE, "not all that was written here is committed")
        return Done()

    def asking(self) -> int:
        """A sign of life is sent now. Returns its turn, for `told`."""
        return next(self._turns)

    def told(self, registered: Registered, turn: int) -> None:
        """Take the answer to a sign of life, unless there is later news."""
        if turn < self._newest:
            return
        self._newest = turn
        if registered.snapshots != self._snapshots:
            self._snapshots = registered.snapshots
            self._forget_chunks()
        self._leases.hold_writes(registered.paused)
