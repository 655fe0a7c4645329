"""Tests whether chunkservers can be reached at their registered addresses.

A chunkserver opens its connection to the leader itself, which says nothing of its own address:
clients would find nobody there if it is a wildcard, an old one, or behind a firewall. So the leader
connects to each, too. One that it cannot reach counts as dead: its heartbeats are refused, and it
cannot register under that address again before the leader reaches it there.

Owns the tests and the verdicts, which are kept with the servers (`LiveServer.problem`). A verdict
needs several failures in a row, each with a heartbeat after it, so a server that restarts or is
stalled is not affected. If no other server is reached either, the fault may be the leader's own:
then the server stays alive, and `dfs status` names it (`LiveServer.unreached`).
"""

import logging

import trio

from dfs.errors import Failure
from dfs.net.rpc import meet
from master.chunks.servers import STALLED_S, Chunkservers, LiveServer
from master.shared import Shared

log = logging.getLogger(__name__)

FAILURES = 3  # in a row, for a verdict
FOUND_BEATS = 10  # heartbeats from one test that succeeds to the next
WITNESSES = 16  # other servers that are tested before a verdict
TESTS_AT_ONCE = 128  # a new leader hears from all servers at once, and has much else to do


class ServerReachability:
    """The tests of one leadership."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._env, self._endpoint = shared.env, shared.endpoint
        self._beat_s, self._chunkservers = shared.limits.heartbeat_s, chunkservers

    async def run(self) -> None:
        """Test all servers, each when it is due, until cancelled."""
        clock = self._env.clock
        while True:
            async with trio.open_nursery() as nursery:
                now = clock.monotonic()
                due = [live for live in self._chunkservers.heard() if now >= live.test_at]
                for live in sorted(due, key=lambda live: live.test_at)[:TESTS_AT_ONCE]:
                    nursery.start_soon(self._test, live)
            await clock.sleep(clock.about(self._beat_s))

    async def _test(self, live: LiveServer) -> None:
        clock, heard_at = self._env.clock, live.heard_at
        problem = await self._problem(live)
        if not problem:
            live.test_at = clock.monotonic() + FOUND_BEATS * self._beat_s
            live.failures, live.found, live.unreached = 0, True, ""
            if live.problem:
                log.info("%s: chunkserver %d is at %s", self._env.name, live.id, live.address)
            live.problem = ""
            return
        live.found = False
        await clock.sleep(self._beat_s)
        if live.heard_at > heard_at and live.stalled_s < STALLED_S:
            live.failures += 1
        if not live.problem:
            self._judge(live, problem)

    def _judge(self, live: LiveServer, problem: str) -> None:
        heard = sorted(self._chunkservers.heard(), key=lambda other: not other.found)
        others = [other for other in heard if other is not live][:WITNESSES]
        live.unreached = problem if live.failures >= FAILURES else ""
        if live.unreached and any(other.found for other in others):
            live.problem = problem
            text = "%s: chunkserver %d counts as dead, since it cannot be reached at %s: %s"
            log.warning(text, self._env.name, live.id, live.address, problem)
        for other in others:
            other.test_at = 0.0  # the next verdict must not count on an old test

    async def _problem(self, live: LiveServer) -> str:
        """Connect to the server once. Returns the error, or ""."""
        try:
            found = await meet(self._endpoint, live.address)
        except Failure as failure:
            return failure.message
        if (found.role, found.id) != ("chunkserver", live.id):
            return f"{found} answers there"
        return ""
