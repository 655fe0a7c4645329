"""The client's part in a snapshot: it commits what it has, and stops writing for a moment.

`master.history.snapshots.taking` has the protocol. During a pause no write begins, and the leader
carries out all other changes. So once the client has answered, the masters know all that it has
done.

Invariants:
- Only the answer to a heartbeat that was sent after the pause began ends it. So it does not
  matter which leader answers, or whether the snapshot was taken.
- That answer says how many snapshots there have been. If there is a new one, the client drops its
  cached chunk locations and its preallocated chunks before it writes again.
"""

from collections.abc import Awaitable, Callable
from itertools import count

from dfs.client.rows.leases import Leases
from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.metadata import Registered
from dfs.messages.snapshots import HandOver, Resume
from dfs.net.rpc import Handlers, Request


class Pause:
    """Pauses one client. The functions are the rest of it:

    - `hand_over` commits everything, and returns whether nothing is left.
    - `invalidate_chunks` drops all cached chunk locations and preallocated chunks.
    - `ask_now` has a heartbeat sent at once.
    """

    def __init__(
        self,
        leases: Leases,
        hand_over: Callable[[], Awaitable[bool]],
        invalidate_chunks: Callable[[], None],
        ask_now: Callable[[], None],
    ) -> None:
        self._leases, self._hand_over = leases, hand_over
        self._invalidate_chunks, self._ask_now = invalidate_chunks, ask_now
        self._turns = count(1)
        self._newest = 0  # the turn of the last message about the pause
        self._snapshots = 0

    def handlers(self) -> Handlers:
        return {HandOver: self._asked, Resume: lambda _: self._ask_now()}

    def _asked(self, request: Request) -> Awaitable[Done]:
        message: HandOver = request.message
        if message.pauses:
            self._newest = next(self._turns)
            self._leases.writes.hold(True)
        return self._answer(message)

    async def _answer(self, message: HandOver) -> Done:
        session = self._leases.session
        if message.pauses:
            await self._leases.writes.until_all_end()
        is_clean = await self._hand_over()
        if session.is_over or session.number != message.session:
            raise Failure(Code.NO_SESSION, f"this client has given up session {message.session:#x}")
        if message.pauses and not (is_clean and self._leases.writes.are_held):
            raise Failure(Code.UNAVAILABLE, "not all that was written here is committed")
        return Done()

    def asking(self) -> int:
        """A heartbeat is sent now. Returns its turn, for `answered`."""
        return next(self._turns)

    def answered(self, registered: Registered, turn: int) -> None:
        """Take the answer to a heartbeat, unless a later message has come."""
        if turn < self._newest:
            return
        self._newest = turn
        if registered.snapshots != self._snapshots:
            self._snapshots = registered.snapshots
            self._invalidate_chunks()
        self._leases.writes.hold(registered.paused)
