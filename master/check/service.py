"""`dfs fsck` on the master: runs one check at a time, which its client follows.

This module starts and ends checks (`check.audit`) and the repair of their findings
(`check.repair`). They run while the leader does its other work, and end with its leadership. If the
client stops following, the check ends. Until then a finished check is kept, because `MendFindings`
refers to it.
"""

import dataclasses
import logging
from collections.abc import Callable
from typing import Any

import trio

from dfs.errors import Code, Failure
from dfs.messages.checking import (
    CheckProgress,
    Finding,
    FollowCheck,
    MendFindings,
    StartCheck,
)
from dfs.messages.common import Done
from dfs.messages.packs import Body
from dfs.net.rpc import Handlers, Pool, Request
from master.callbacks import required
from master.check.audit import Audit
from master.check.repair import FindingRepair
from master.chunks.servers import Chunkservers
from master.leases.leases import Leases
from master.shared import Shared

log = logging.getLogger(__name__)

_PROGRESS_S = 0.5  # the longest time until a follower gets an answer
_PAGE_FINDINGS = 256
_PAGE_BYTES = 1 << 20  # limit for the saved records in one answer


@dataclasses.dataclass(slots=True)
class _Check:
    """The present check."""

    number: int
    audit: Audit
    followed_at: float  # boottime
    scope: trio.CancelScope = dataclasses.field(default_factory=trio.CancelScope)
    repair: bool = False


class CheckService:
    """The handlers of fsck, and the task that does its work.

    `ask` passes a request to this leader's own handlers.
    """

    def __init__(
        self,
        shared: Shared,
        chunkservers: Chunkservers,
        leases: Leases,
        ask: Callable[[Request], Any],
    ) -> None:
        self._env, self._shared, self._chunkservers = shared.env, shared, chunkservers
        self._leases = leases
        self._ask = ask
        self.rewrite: Callable[[Body], None] = required(lambda _: None)
        self._check: _Check | None = None
        self._nursery: trio.Nursery | None = None
        self._pool: Pool | None = None

    def handlers(self) -> Handlers:
        return {
            StartCheck: self._start,
            FollowCheck: self._follow,
            MendFindings: self._repair,
        }

    async def run(self, pool: Pool) -> None:
        """Run the checks that are requested, until cancelled."""
        async with trio.open_nursery() as nursery:
            self._pool, self._nursery = pool, nursery
            await trio.sleep_forever()

    # -- handlers

    def _start(self, request: Request) -> Done:
        message: StartCheck = request.message
        now = self._env.clock.boottime()
        current = self._check
        if current is not None and current.number == message.check:
            return Done()  # a repeated request: the first answer was lost
        if current is not None and not current.audit.finished:
            raise Failure(Code.UNAVAILABLE, "another check of this cluster is running")
        if self._nursery is None or self._pool is None:
            raise Failure(Code.UNAVAILABLE, f"{self._env.name} has only just begun to lead")
        if current is not None:
            current.scope.cancel()
        audit = Audit(
            self._shared, self._chunkservers, self._pool, deep=message.deep, inode=message.inode
        )
        self._check = _Check(message.check, audit, now)
        self._nursery.start_soon(self._run, self._check)
        log.info("%s: fsck begins", self._env.name)
        return Done()

    async def _follow(self, request: Request) -> CheckProgress:
        message: FollowCheck = request.message
        check = self._find(message.check)
        check.followed_at = self._env.clock.boottime()
        audit = check.audit
        if not audit.finished and len(audit.collector.findings) <= message.after:
            await self._env.clock.wait(audit.progress, _PROGRESS_S)
            if not self._shared.raft.may_read():
                raise self._shared.raft.no_lease()
        page = _page(audit.collector.findings[max(0, message.after) :])
        sent_all = message.after + len(page) >= len(audit.collector.findings)
        return CheckProgress(
            audit.phase,
            audit.done,
            audit.total,
            page,
            audit.finished and sent_all,
            audit.problem,
            audit.inodes,
            audit.chunks,
            audit.replicas,
        )

    def _repair(self, request: Request) -> Done:
        message: MendFindings = request.message
        check = self._find(message.check)
        if check.repair:
            return Done()  # a repeated request
        if not check.audit.finished:
            raise Failure(Code.UNAVAILABLE, "the check is not finished yet")
        assert self._nursery is not None
        check.repair, check.audit.finished = True, False

        def dispatch(report: object) -> object:
            return self._ask(Request(report, memoryview(b""), request.connection))

        repair = FindingRepair(self._leases, check.audit, dispatch, self.rewrite)
        self._nursery.start_soon(self._run_repair, repair, message.numbers)
        log.info("%s: fsck repairs %d findings", self._env.name, len(message.numbers))
        return Done()

    # -- inside

    def _find(self, number: int) -> _Check:
        check = self._check
        if check is None or check.number != number:
            text = f"{self._env.name} knows of no such check; start it again"
            raise Failure(Code.NO_SESSION, text)
        return check

    async def _run(self, check: _Check) -> None:
        with check.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch, check)
                await check.audit.run()
                found = len(check.audit.collector.findings)
                log.info("%s: fsck ends with %d findings", self._env.name, found)

    async def _watch(self, check: _Check) -> None:
        """End the check, running or finished, when no client follows it any more."""
        patience_s = self._shared.limits.check_abandoned_s
        while (left_s := check.followed_at + patience_s - self._env.clock.boottime()) > 0:
            await self._env.clock.sleep(left_s)
        log.info("%s: nobody follows fsck any more", self._env.name)
        if self._check is check:
            self._check = None
        check.scope.cancel()

    async def _run_repair(self, repair: FindingRepair, numbers: tuple[int, ...]) -> None:
        await repair.run(numbers)
        log.info("%s: fsck has repaired what it could", self._env.name)


def _page(findings: list[Finding]) -> tuple[Finding, ...]:
    """Return as many findings as fit into an answer, but at least one if there is one."""
    page: list[Finding] = []
    bytes_left = _PAGE_BYTES
    for finding in findings[:_PAGE_FINDINGS]:
        bytes_left -= len(finding.saved)
        if page and bytes_left < 0:
            break
        page.append(finding)
    return tuple(page)
