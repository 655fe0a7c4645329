"""Measures one master's flushes, its load, and how fast the other masters answer it.

A probe is larger than a jumbo frame in both directions. It has a connection of its own, so one that
gets stuck delays no message of Raft. A master that takes no connection is not measured: it is down,
or out of reach (`master.raft.reachability`).

An ordinary round sends one probe to each master, and only observes the disk. A thorough round gives
an idle disk something to flush. If any answer was late, it sends enough to notice lost packets.
"""

import math
from collections import defaultdict, deque
from statistics import fmean

import trio

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.master_health import MasterReport, ProbeMaster
from dfs.net.rpc import Pool, Reply, Request
from master.health.masters import ROUNDS, Rounds
from master.shared import Shared

PADDING = bytes(12 << 10)
THOROUGH_S = 0.8  # the length of a thorough round
PROBE_GAP_S = 0.04
LATE_FACTOR = 3  # times `raft.slow_s`: one such answer, as after a lost packet, makes a round slow
BUSY_SHARE = 0.15  # of the time, spent in its own work
BUSY_LAG_SHARE = 0.2  # of `raft.slow_s`: by so much the timers of a busy master are late


def answer_probe(request: Request) -> Reply:
    return Reply(Done(), [PADDING])


class MasterProbes:
    """The measurements of one master."""

    def __init__(self, shared: Shared) -> None:
        self._env = shared.env
        self._raft = shared.raft
        self._store = shared.store
        self._limits = shared.config.raft
        self._flushes = Rounds()
        self._answers: dict[int, Rounds] = defaultdict(Rounds)
        self._was_busy: deque[bool] = deque(maxlen=ROUNDS)
        self._flush_count = 0  # of the store, at the end of the last round
        self._flush_sum_s = 0.0

    async def measure(self, pool: Pool, *, is_thorough: bool, doubts_answers: bool) -> MasterReport:
        """Run one round, and return the report on the latest rounds."""
        until = self._env.clock.monotonic() + (THOROUGH_S if is_thorough else 0.0)
        peers = {id: at for id, at in self._raft.members().items() if self._is_linked_peer(id)}
        measured: list[int] = []

        async def measure_peer(id: int) -> None:
            if times_s := await self._probe(
                pool, peers[id], until if doubts_answers else -math.inf
            ):
                self._note_answers(id, times_s)
                measured.append(id)

        async with trio.open_nursery() as nursery:
            for id in peers:
                nursery.start_soon(measure_peer, id)
            if is_thorough:
                self._raft.exercise_disk()
            self._was_busy.append(is_thorough and await self._is_busy(until))
        self._note_flushes()
        return self._report(sorted(measured))

    def _is_linked_peer(self, id: int) -> bool:
        return id != self._raft.id and self._raft.release_of(id) is not None

    def _report(self, peers: list[int]) -> MasterReport:
        answers = {id: self._answers[id] for id in peers}
        return MasterReport(
            flush=self._flushes.summary(),
            probes=tuple((id, time) for id in peers if (time := answers[id].summary())),
            has_doubts=any(rounds.has_doubts for rounds in (self._flushes, *answers.values())),
            is_busy=any(self._was_busy),
            doubts_answers=any(rounds.has_doubts for rounds in answers.values()),
        )

    async def _probe(self, pool: Pool, address: str, until: float) -> list[float]:
        """Return the times of a master's answers. One that does not come counts as the timeout."""
        clock = self._env.clock
        timeout_s = self._limits.election_timeout_max_s
        times_s: list[float] = []
        try:
            connection = await pool.get_within(address, timeout_s)
        except Failure:
            return times_s
        while True:
            began = clock.monotonic()
            try:
                await connection.call(ProbeMaster(), [PADDING], timeout_s=timeout_s)
            except Failure as failure:
                connection.close()
                return [*times_s, timeout_s] if failure.code is Code.TIMEOUT else times_s
            times_s.append(clock.monotonic() - began)
            if clock.monotonic() >= until:
                return times_s
            await clock.sleep(PROBE_GAP_S)

    def _note_answers(self, id: int, times_s: list[float]) -> None:
        slow_s = self._limits.slow_s
        mean_s = fmean(times_s)
        is_slow = mean_s > slow_s or max(times_s) > LATE_FACTOR * slow_s
        self._answers[id].add(mean_s, is_slow=is_slow)

    def _note_flushes(self) -> None:
        store = self._store
        stalled_s = store.stalled_s(self._env)
        if count := store.flushes - self._flush_count:
            mean_s = (store.flush_timings.sum_s - self._flush_sum_s) / count
            self._flushes.add(mean_s, is_slow=mean_s > self._limits.slow_s)
        elif stalled_s > self._raft.long_flushes.patience_s:
            self._flushes.add(stalled_s, is_slow=True)
        self._flush_count = store.flushes
        self._flush_sum_s = store.flush_timings.sum_s

    async def _is_busy(self, until: float) -> bool:
        """Whether the event loop is late while the process works. A starved one does not work."""
        clock = self._env.clock
        began = clock.monotonic()
        cpu_before_s = self._env.usage().cpu_s
        lag_s = 0.0
        while (now := clock.monotonic()) < until:
            await clock.sleep(PROBE_GAP_S)
            lag_s = max(lag_s, clock.monotonic() - now - PROBE_GAP_S)
        has_worked = self._env.usage().cpu_s - cpu_before_s > BUSY_SHARE * (now - began)
        return has_worked and lag_s > BUSY_LAG_SHARE * self._limits.slow_s
