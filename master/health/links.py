"""Finds chunkservers whose links are slow or cut, by having them test each other.

A slow write, or a client's complaint, is only a reason for a test: a busy disk causes both, and a
tenant may lie. Each server is also tested now and then. If the link between two servers is slow, a
third one tests both. That shows whether one of them is at fault, or only the path between them.

Invariants:
- An accusation needs the same result twice in a row, and lasts until a test no longer has it.
- A server that moves much data, or whose processor is busy, is not slow.
- Servers on one host have no link between them, and do not test each other.
"""

import enum
import math
from collections.abc import Sequence
from dataclasses import dataclass

import trio

from dfs.caches.lru import LruCache
from dfs.errors import Failure
from dfs.messages.health import (
    LINK_TEST_BYTES,
    LINK_TEST_S,
    SLOW_LINK_S,
    Echo,
    Echoed,
    LinkTime,
    TimeLink,
)
from dfs.runtime import Env
from master.chunks.servers import Chunkservers, LiveServer
from master.health.verdicts import SLOW_FACTOR

TESTS_PER_ROUND = 4
ROUTINE_S = 60.0  # between two tests of a server about which nobody complains
COMPLAINT_S = 15.0  # between two tests for the same complaint
RETEST_S = 5.0  # between two tests of an accused server
_BUSY_PROCESSOR = 0.5
_REMEMBERED = 16_384  # times of tests

Pair = tuple[int, int]  # the tester and its target
_ANY = -1  # as a tester


class Fault(enum.Enum):
    TESTER = enum.auto()
    TARGET = enum.auto()
    PATH = enum.auto()


def locate(direct: LinkTime, *, of_tester: LinkTime, of_target: LinkTime) -> Fault | None:
    """Judge the test between two servers by a third one's tests of both. Pure."""
    limit_s = max(SLOW_LINK_S, SLOW_FACTOR * min(of_tester.took_s, of_target.took_s))

    def is_busy(test: LinkTime) -> bool:
        moves_enough = test.bytes_per_s * limit_s > 2 * LINK_TEST_BYTES
        return moves_enough or test.processor_share > _BUSY_PROCESSOR

    if direct.took_s <= limit_s:
        return None
    if of_target.took_s > limit_s:
        return None if is_busy(of_target) else Fault.TARGET
    if of_tester.took_s > limit_s:
        return None if is_busy(of_tester) else Fault.TESTER
    # A slow path between two sound servers may be a busy switch, or the way to another site.
    return Fault.PATH if direct.took_s >= LINK_TEST_S else None


@dataclass(frozen=True, slots=True)
class _Accusation:
    server: int
    reason: str


class LinkTests:
    """The tests of one leadership. They run one after the other, so that none slows another."""

    def __init__(self, env: Env, chunkservers: Chunkservers) -> None:
        self._env, self._chunkservers = env, chunkservers
        self._began = env.clock.monotonic()
        self._tested_at: LruCache[Pair, float] = LruCache(most_entries=_REMEMBERED)
        self._accusations: dict[Pair, _Accusation] = {}
        self._is_testing = False

    def accused(self) -> dict[int, str]:
        return {one.server: one.reason for one in self._accusations.values()}

    def begin_due(self, alive: Sequence[LiveServer], nursery: trio.Nursery) -> None:
        """Begin the next tests, unless some are running."""
        if not self._is_testing and (due := self._due(alive)):
            self._is_testing = True
            nursery.start_soon(self._examine_all, due)

    def _due(self, alive: Sequence[LiveServer]) -> list[Pair]:
        """Retests and complaints come first, each kind in the order of their last tests."""
        now, ids = self._env.clock.monotonic(), {live.address: live.id for live in alive}
        intervals_s: dict[Pair, float] = {}
        for live in alive:
            evidence, clients = live.condition.evidence, live.condition.unreached_by
            if now - self._began > ROUTINE_S:
                intervals_s[_ANY, live.id] = ROUTINE_S
            if clients and clients.all():
                intervals_s[_ANY, live.id] = COMPLAINT_S
            for address in evidence.slow_peers if evidence else ():
                if address in ids:
                    intervals_s[live.id, ids[address]] = COMPLAINT_S
        intervals_s.update(dict.fromkeys(self._accusations, RETEST_S))
        last = {pair: self._tested_at.get(pair) or -math.inf for pair in intervals_s}
        due = [pair for pair in intervals_s if now - last[pair] >= intervals_s[pair]]
        return sorted(due, key=lambda pair: (intervals_s[pair], last[pair]))[:TESTS_PER_ROUND]

    async def _examine_all(self, pairs: list[Pair]) -> None:
        for pair in pairs:
            is_explained = any(server in self.accused() for server in pair)
            if pair in self._accusations or not is_explained:
                await self._examine(pair)
            self._tested_at.put(pair, self._env.clock.monotonic())
        self._is_testing = False

    async def _examine(self, pair: Pair) -> None:
        tester, target = map(self._able, pair)
        if pair[0] == _ANY and target is not None:
            tester = self._witness(target)
        if tester is None or target is None or _host(tester) == _host(target):
            self._accusations.pop(pair, None)
            return
        pair = tester.id, target.id
        first = self._accusations.get(pair) or await self._test(tester, target)
        second = first and await self._test(tester, target)
        if first and second and first.server == second.server:
            self._accusations[pair] = second
        else:
            self._accusations.pop(pair, None)

    async def _test(self, tester: LiveServer, target: LiveServer) -> _Accusation | None:
        witness = self._witness(tester, target)
        if witness is None:
            return None
        try:
            direct = await self._time(tester, target)
            if direct.took_s <= SLOW_LINK_S:
                return None
            of_tester = await self._time_with_load(witness, tester)
            of_target = await self._time_with_load(witness, target)
        except Failure:  # a tester has gone silent, which is judged by its heartbeats
            return None
        fault = locate(direct, of_tester=of_tester, of_target=of_target)
        if fault is None or self._able(target.id) is not target:
            return None
        if fault is Fault.PATH:  # avoiding either one keeps the two out of the same chains
            other, avoided = sorted((tester.id, target.id))
            return _Accusation(avoided, f"no data gets through between it and chunkserver {other}")
        if fault is Fault.TARGET:
            return _Accusation(target.id, _slow(of_target, usual=of_tester))
        return _Accusation(tester.id, _slow(of_tester, usual=of_target))

    async def _time(self, tester: LiveServer, target: LiveServer) -> LinkTime:
        order = TimeLink(target.address)
        time: LinkTime = await self._chunkservers.order(tester.id, order, timeout_s=2 * LINK_TEST_S)
        return time

    async def _time_with_load(self, tester: LiveServer, target: LiveServer) -> LinkTime:
        """The leader asks for the load itself, since no answer may reach the tester in time."""
        first, began = await self._counters(target), self._env.clock.monotonic()
        test = await self._time(tester, target)
        last = await self._counters(target)
        passed_s = max(self._env.clock.monotonic() - began, SLOW_LINK_S)
        moved = max(last.sent_bytes - first.sent_bytes, last.received_bytes - first.received_bytes)
        return LinkTime(
            took_s=test.took_s,
            bytes_per_s=moved / passed_s,
            processor_share=(last.processor_s - first.processor_s) / passed_s,
        )

    async def _counters(self, live: LiveServer) -> Echoed:
        answer: Echoed = await self._chunkservers.order(live.id, Echo(), timeout_s=2 * LINK_TEST_S)
        return answer

    def _able(self, server: int) -> LiveServer | None:
        """The server, if it can take part in a test."""
        live = self._chunkservers.connected(server)
        if live is None or live.condition.evidence is None or live.condition.is_loop_stalled:
            return None
        return live

    def _witness(self, *others: LiveServer) -> LiveServer | None:
        """A random server on another host, against which nothing is known."""
        hosts, accused = list(map(_host, others)), self.accused()
        apart = (live for live in self._chunkservers.alive() if _host(live) not in hosts)
        fit = [live for live in apart if live.id not in accused and self._able(live.id)]
        return fit[self._env.random.randrange(len(fit))] if fit else None


def _host(live: LiveServer) -> str:
    return live.machine or live.address.rpartition(":")[0]


def _slow(test: LinkTime, *, usual: LinkTime) -> str:
    if test.took_s >= LINK_TEST_S:
        return "it sends heartbeats, but data from other servers hardly gets through"
    own, others = (8 * 2 * LINK_TEST_BYTES / one.took_s / 1e6 for one in (test, usual))
    return f"its link or process moves {own:.0f} Mbit/s in a test, another server {others:.0f}"
