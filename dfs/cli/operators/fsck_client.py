"""Requests a check of the cluster from the leader, and follows it.

`dfs.messages.checking` describes the protocol. If the leader does not know the check, because it is
a new leader, the check is started again, and all findings are new, too.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.messages.checking import (
    CheckProgress,
    Finding,
    FollowCheck,
    MendFindings,
    Severity,
    StartCheck,
)
from dfs.runtime import Env

ATTEMPTS = 5  # with as many leaders
KEEP_S = 5.0  # interval of the requests that keep a finished check
_NUMBER_BYTES = 8
Watch = Callable[[CheckProgress], None]


@dataclass
class Checked:
    """A finished check."""

    number: int
    progress: CheckProgress
    findings: list[Finding] = field(default_factory=list)

    @property
    def severity(self) -> Severity:
        """The highest severity of the findings."""
        found = (Severity(f.severity) for f in self.findings)
        gravest = max(found, default=Severity.NOTE)
        return max(gravest, Severity.UNCHECKED) if self.progress.problem else gravest

    @property
    def repairable(self) -> list[Finding]:
        return [f for f in self.findings if f.mend]


class Checks:
    """Runs checks of one cluster."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self.client = env, client

    async def check(self, watch: Watch, *, deep: bool, inode: int) -> Checked:
        """Run one check from beginning to end. Raises Failure if that is impossible."""
        for attempt in range(ATTEMPTS):
            try:
                return await self._check(watch, deep=deep, inode=inode)
            except Failure as error:
                if error.code is not Code.NO_SESSION or attempt == ATTEMPTS - 1:
                    raise
        raise AssertionError("the last attempt returns or raises")

    async def _check(self, watch: Watch, *, deep: bool, inode: int) -> Checked:
        number = int.from_bytes(self._env.random.token(_NUMBER_BYTES)) >> 1
        await self.client.cluster_call(StartCheck(number, deep, inode))
        return await self._follow(number, [], watch)

    async def _follow(self, number: int, findings: list[Finding], watch: Watch) -> Checked:
        while True:
            message = FollowCheck(number, len(findings))
            progress = await self.client.cluster_call(message, CheckProgress)
            findings += progress.findings
            watch(progress)
            if progress.finished:
                return Checked(number, progress, findings)

    async def keep(self, checked: Checked) -> None:
        """Keep a finished check at the leader, until cancelled."""
        while True:
            message = FollowCheck(checked.number, len(checked.findings))
            await self.client.cluster_call(message)
            await self._env.clock.sleep(KEEP_S)

    async def repair(
        self, checked: Checked, findings: list[Finding], watch: Watch
    ) -> list[Finding]:
        """Repair these findings. Returns findings about those that could not be repaired."""
        numbers = tuple(f.number for f in findings)
        await self.client.cluster_call(MendFindings(checked.number, numbers))
        known = len(checked.findings)
        after = await self._follow(checked.number, list(checked.findings), watch)
        return after.findings[known:]


async def while_kept(checks: Checks, checked: Checked, ask: Callable[[], bool]) -> bool:
    """Ask the user, and keep the check meanwhile. The user may take any time."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(checks.keep, checked)
        answer = await trio.to_thread.run_sync(ask, abandon_on_cancel=True)
        nursery.cancel_scope.cancel()
    return answer
