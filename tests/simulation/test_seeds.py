"""The seeds of every test run: a fixed set, a set that changes daily, and those that found bugs.

A failure shows its seed. `scripts/simulate --profile P --seed S` repeats it on any day.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.conftest import ExpectedLogs
from tests.marks import NOW, always
from tests.simulation import report
from tests.simulation.faults import KINDS
from tests.simulation.profiles import PROFILES, draw
from tests.simulation.regressions import REGRESSIONS, Regression
from tests.simulation.runner import Job, run_here, run_plan
from tests.support.daily_profiles import DUE

pytestmark = pytest.mark.timeout(600)  # a run bounds itself, by processor time

FIXED, DATED = 3, 3  # seeds of each profile; only the first of each kind is not `long`
SECONDS = 12.0
TODAY = int(f"{NOW:%Y%m%d}") * 1000


def _hold(job: Job) -> None:
    result = run_here(job)
    assert not result.failure, "\n".join(result.failure)
    assert result.reach


@pytest.mark.rotating
@pytest.mark.parametrize("seed", always(map(str, range(FIXED)), "0"))
@pytest.mark.parametrize("profile", sorted(PROFILES))
def test_a_fixed_seed_holds(profile: str, seed: str, expected_logs: ExpectedLogs) -> None:
    """Seed 0 packs only in the profile `packs`, since that takes half as long again."""
    expected_logs("")  # the monitor of logs is stricter
    _hold(Job(profile, int(seed), SECONDS, packs=seed != "0" or profile == "packs"))


@pytest.mark.rotating
@pytest.mark.parametrize("number", always(map(str, range(DATED)), "0"))
@pytest.mark.parametrize("profile", always(sorted(PROFILES), *DUE))
def test_a_seed_of_the_day_holds(profile: str, number: str, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    _hold(Job(profile, TODAY + int(number), SECONDS))


@pytest.mark.parametrize("profile", always(sorted(PROFILES), "packs"))
def test_a_seed_holds_with_a_second_site(profile: str, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    result = run_here(Job(profile, 1, SECONDS, mirror=True))
    assert not result.failure, "\n".join(result.failure)
    assert result.reach["mirror.landings"]
    assert result.reach["mirror.packs"] or profile != "packs"


@pytest.mark.rotating
@pytest.mark.parametrize("part", always(("beginning", "whole"), "beginning"))
@pytest.mark.parametrize("regression", REGRESSIONS, ids=lambda r: r.name)
def test_a_plan_that_once_failed_holds(
    regression: Regression, part: str, expected_logs: ExpectedLogs
) -> None:
    """What mends each has a test of its own, so its first seconds do for every day."""
    expected_logs("")
    plan = regression.plan
    if part == "beginning":
        strikes = tuple(strike for strike in plan.strikes if strike.at_s < SECONDS)
        plan = replace(plan, seconds=min(plan.seconds, SECONDS), strikes=strikes)
    outcome = run_plan(plan)
    assert outcome.failure is None, "\n".join(report.failure(outcome))


def test_the_fixed_seeds_plan_every_kind_of_fault() -> None:
    planned: Counter[str] = Counter()
    for profile in PROFILES:
        for seed in range(100):
            planned.update(strike.kind for strike in draw(profile, seed).strikes)
    assert not [kind for kind in KINDS if not planned[kind]]
