"""Periodic jobs go on after any error, with a backoff; only a leader's stop on a bug."""

import logging
from itertools import pairwise

import pytest
import trio
from prometheus_client import generate_latest

from dfs.daemon.metrics.jobs import JobMetrics
from dfs.errors import Code, Failure
from dfs.gateway.common.mirror import unless_mirror
from dfs.gateway.web.process import jobs_of
from dfs.tasks import backoff
from dfs.tasks.periodic import Periodic
from master.periodic import LeaderJob
from tests.gateway.web.site import ANN, on_site
from tests.simulation.world import World

AWAY = Failure(Code.UNAVAILABLE, "no leader")


def pauses_of(kind, outcomes):
    """Run a pass for each outcome: an exception, "wake" or None. Returns the pauses between."""
    world, times = World(1), []

    async def main():
        async def once():
            outcome = outcomes[len(times)]
            times.append(world.clock.monotonic())
            if len(times) == len(outcomes):
                scope.cancel()
            if outcome == "wake":
                job.wake()
            elif outcome is not None:
                raise outcome

        job = kind(world.env("node"), "tidying", once, lambda: 30.0)
        with trio.CancelScope() as scope:
            await job.run()

    world.run(main)
    return [round(later - earlier) for earlier, later in pairwise(times)]


def test_the_delay_doubles_up_to_its_limit():
    delays = [backoff.delay_s(count, first_s=0.5, most_s=3) for count in (0, 1, 2, 3, 4, 10**6)]
    assert delays == [0, 0.5, 1, 2, 3, 3]


def test_a_problem_is_retried_ever_later_and_warned_of_once_it_lasts(caplog, expected_logs):
    expected_logs("the job tidying has failed, and is tried again: no leader")
    caplog.set_level(logging.INFO, "dfs.tasks.periodic")
    pauses = pauses_of(Periodic, [*[AWAY] * 8, None, "wake", AWAY, None])
    assert pauses == [1, 2, 4, 8, 16, 30, 30, 30, 30, 0, 1]
    assert [record.levelname for record in caplog.records] == ["INFO", "WARNING", "INFO"]


def test_a_leader_retries_after_a_failure_and_stops_on_a_bug():
    assert pauses_of(LeaderJob, [AWAY, None]) == [1]
    with pytest.raises(OverflowError):
        pauses_of(LeaderJob, [OverflowError(), None])


def test_a_gateway_survives_a_bug_in_each_of_its_jobs(tmp_path, monkeypatch, caplog, expected_logs):
    expected_logs("has failed, and is tried again: OverflowError")

    async def bug():
        raise OverflowError

    async def work(site):
        ann, parts = await site.user(ANN), site.gateways[0].parts
        jobs = jobs_of(parts)
        for job in jobs:
            monkeypatch.setattr(job, "_once", bug)
            job.wake()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(unless_mirror, parts.client, [job.run for job in jobs])
            await site.scene.clock.sleep(2)
            monkeypatch.undo()
            failing = generate_latest(JobMetrics(jobs)).decode()
            await ann.good("PUT", "content/ann/a", b"served")
            await site.scene.clock.sleep(3)
            nursery.cancel_scope.cancel()
        recovered = generate_latest(JobMetrics(jobs)).decode()
        for job in jobs:
            assert f'job_failing{{name="{job.name}"}} 1' in failing
            assert f'job_failing{{name="{job.name}"}} 0' in recovered
            assert f'job_failures_total{{name="{job.name}"}} 2' in recovered
            assert job.last_success_ns
        assert len([record for record in caplog.records if record.exc_info]) == len(jobs)

    on_site(tmp_path, work, masters=1)
