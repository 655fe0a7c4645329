"""Answers the requests for rows that cannot be answered at once.

Such a request waits for recalls, or for its turn in a queue (`master.leases.queued_requests`).
Invariant: an answer is built and returned without yielding, at a time when this master leads and no
other session owns any of its rows.
"""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Protocol

from dfs.errors import QUEUED, Code, Failure
from dfs.messages.rows import Rows
from dfs.net.rpc import Request
from master.leases.grants import UNTOLD, LeaseGranter, Wants
from master.leases.postponed import RequestRecalls
from master.leases.queued_requests import QueuedRequests, Recaller
from master.shared import Shared

# Builds an answer from the present rows. It gets `missed`: see `LeaseGranter`.
Build = Callable[[dict[int, None]], tuple[Rows, LeaseGranter]]


class BatchRecaller(Recaller, Protocol):
    """The part of `master.leases.leases.Leases` that `DelayedRows` needs."""

    queued: QueuedRequests

    def begin_asking(self, session: int, request: Hashable) -> RequestRecalls: ...

    async def recall_busy(self, wants: Wants, asking: RequestRecalls) -> None: ...


class DelayedRows:
    """The delayed requests of one leadership."""

    def __init__(self, shared: Shared, leases: BatchRecaller) -> None:
        self._clock, self._limits, self._raft = shared.env.clock, shared.limits, shared.raft
        self._leases = leases

    async def reply(self, request: Request, build: Build, wants: Wants | None) -> Rows:
        """Return the rows once no other session owns them. Raises OVERLOADED if that takes long.

        `wants` is what a first attempt has found to recall. That saves building a large answer
        once more. If it is out of date, the cost is a needless recall.
        """
        is_queued = self._leases.queued.may_join(request)
        if is_queued:
            if (rows := await self._leases.queued.reply(request, partial(build, {}))) is not None:
                return rows
        else:
            with self._clock.move_on_after(self._limits.recall_wait_s):
                return await self._reply_when_free(request, build, wants)
        text = "another client has changes here that it cannot write out, or it does not answer"
        text += "; see `dfs status` and `dfs session list`"
        raise Failure(Code.OVERLOADED, text, detail=QUEUED if is_queued else "")

    async def _reply_when_free(self, request: Request, build: Build, wants: Wants | None) -> Rows:
        leases, missed = self._leases, dict[int, None]()
        asking = leases.begin_asking(request.message.session, request.message)
        if wants and UNTOLD not in wants:
            await leases.recall_busy(wants, asking)
        while True:
            leases.check_leading()
            if not self._raft.may_read():  # another master may lead, and have changed the rows
                raise self._raft.no_lease()
            rows, granter = build(missed)
            if not granter.conflicts:
                return rows
            if UNTOLD in granter.conflicts:
                await leases.until_next_report()
            else:
                await leases.recall_busy(granter.wants(), asking)
