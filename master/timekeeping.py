"""Keeps the state's time in step with the clocks. `master.state.clock_jumps` has the rules.

An idle leader makes an entry now and then, so that idleness does not look like a jump, and so that
the state's time follows clocks that have come back.
"""

import logging

from dfs.errors import Failure
from dfs.messages.cluster import NoteTime, ResetTime
from dfs.messages.common import Done
from dfs.net.rpc import Handlers, Request
from master.shared import Shared
from master.state import clock_jumps

log = logging.getLogger(__name__)

LOOK_S = 2.0


class Timekeeping:
    """The timekeeping of one leadership."""

    def __init__(self, shared: Shared) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables

    def handlers(self) -> Handlers:
        return {ResetTime: self._reset}

    async def _reset(self, request: Request) -> Done:
        await self._raft.propose(ResetTime())
        log.info("%s: an operator has set the cluster's time to the clocks", self._env.name)
        return Done()

    async def run(self) -> None:
        """Make an entry whenever one is needed, until cancelled."""
        while True:
            await self._env.clock.sleep(self._env.clock.about(LOOK_S))
            try:
                if self._raft.may_read() and self._needs_entry():
                    await self._raft.propose(NoteTime())
            except Failure as failure:
                log.info("%s: the time is not noted yet: %s", self._env.name, failure.message)

    def _needs_entry(self) -> bool:
        tables, clock_ns = self._tables, self._raft.clock.now_ns()
        is_idle = clock_ns - clock_jumps.time_of(tables) >= clock_jumps.JUMP_NS // 2
        return is_idle or clock_jumps.has_returned(tables, clock_ns)
