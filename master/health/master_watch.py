"""Keeps one master's verdicts on all masters current, and hands over if it leads and is suspect.

It runs on every master. Rounds of measuring are rare until any master has seen something slow.

Invariants:
- A suspect master stays a member: it votes, stores the log, and leads if no other one can.
- A leader hands over only to a sound master that has the whole log.
- The pause between its attempts doubles: each holds writers up, and the slowness may follow the
  leadership.
"""

import logging
import math
from functools import partial

import trio

from dfs.errors import Failure
from dfs.messages.master_health import MasterReport
from dfs.net.rpc import Pool, codec
from dfs.tasks import backoff
from dfs.tasks.periodic import Periodic
from master.health import masters
from master.health.master_probes import MasterProbes
from master.health.verdicts import FORGIVEN_AFTER_S, HOLD_MAX_S, HOLD_MIN_S, Verdicts
from master.shared import Shared

log = logging.getLogger(__name__)

CALM_PAUSE_S = 3.0  # between two rounds
THOROUGH_PAUSE_S = 0.1
SETTLED_S = 60.0  # after so long with the same findings, thorough rounds are rare, too
RETRY_S = 2.0  # after the first hand-over that has failed


class MasterWatch:
    """Of one master, for the lifetime of its process."""

    def __init__(self, shared: Shared) -> None:
        self._env = shared.env
        self._endpoint = shared.endpoint
        self._raft = shared.raft
        self._probes = MasterProbes(shared)
        self._verdicts = Verdicts[int]()
        self._reports: dict[int, MasterReport] = {}
        self._is_thorough = False
        self._hand_overs = 0
        self._hand_over_from = -math.inf
        self._findings: tuple[bool, list[int]] = False, []  # any doubts, and who is accused
        self._settled_at = math.inf

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            one_round = partial(self._round, Pool(self._endpoint, nursery))
            job = Periodic(self._env, "master health", one_round, self._pause_s)
            self._raft.health.on_report = partial(self._take_report, job)
            await job.run()

    def _pause_s(self) -> float:
        if self._is_thorough and self._env.clock.monotonic() < self._settled_at:
            return THOROUGH_PAUSE_S
        return self._env.clock.about(CALM_PAUSE_S)

    def _take_report(self, job: Periodic, peer: int, encoded: bytes) -> None:
        """Raises Failure BAD_MESSAGE. A master that is starting sends nothing."""
        report = codec.decode_as(MasterReport, encoded) if encoded else MasterReport()
        self._reports[peer] = report
        if report.has_doubts and not self._is_thorough:
            self._is_thorough = True
            job.wake()

    async def _round(self, pool: Pool) -> None:
        raft = self._raft
        members = sorted(raft.members())
        if len(members) < 2 or raft.id not in members:
            self._is_thorough = False
            self._publish({})
            return
        doubts_answers = any(report.doubts_answers for report in self._reports.values())
        own = await self._probes.measure(
            pool, is_thorough=self._is_thorough, doubts_answers=doubts_answers
        )
        self._reports[raft.id] = own
        raft.health.report = codec.encode(own)
        if own.has_doubts:
            raft.send_alive()
        self._judge(members)
        if raft.id in raft.health.suspects and raft.serves():
            await self._hand_over()

    def _judge(self, members: list[int]) -> None:
        raft = self._raft
        reports = {id: one for id, one in self._reports.items() if id in members and raft.is_up(id)}
        self._reports = reports
        self._is_thorough = any(report.has_doubts for report in reports.values())
        accused = masters.accusations(reports, members)
        now = self._env.clock.monotonic()
        if (findings := (self._is_thorough, list(accused))) != self._findings:
            self._findings = findings
            self._settled_at = now + SETTLED_S
        self._verdicts.update(now, accused, parts=len(members))
        self._publish(self._verdicts.suspects)
        least_s = raft.limits.election_timeout_max_s
        raft.long_flushes.patience_s = masters.flush_patience_s(raft.id, reports, least_s=least_s)

    def _publish(self, suspects: dict[int, str]) -> None:
        before = self._raft.health.suspects
        for id in sorted(suspects.keys() - before.keys()):
            log.info("%s: master %d is suspect: %s", self._env.name, id, suspects[id])
        for id in sorted(before.keys() - suspects.keys()):
            log.info("%s: master %d is no longer suspect", self._env.name, id)
        self._raft.health.suspects = suspects

    async def _hand_over(self) -> None:
        raft = self._raft
        passed_s = self._env.clock.monotonic() - self._hand_over_from
        if passed_s > FORGIVEN_AFTER_S:
            self._hand_overs = 0
        if passed_s < 0:
            return
        sound = [id for id in self._reports if id not in raft.health.suspects]
        if 2 * sum(map(raft.is_reachable, sound)) <= len(raft.members()):
            return  # every commit would need this master anyway
        try:
            await raft.transfer(0)
        except Failure as failure:
            log.info("%s: is suspect, and has not handed over: %s", self._env.name, failure.message)
            first_s = RETRY_S
        else:
            log.info("%s: is suspect, and has handed over", self._env.name)
            first_s = HOLD_MIN_S
        self._hand_overs += 1
        pause_s = backoff.delay_s(self._hand_overs, first_s=first_s, most_s=HOLD_MAX_S)
        self._hand_over_from = self._env.clock.monotonic() + pause_s
