"""The simulator's seeds: fixed ones, fresh ones, and the plans that once found bugs.

A failure shows its seed. `scripts/simulate --profile P --seed S --seconds 12` shrinks it.
"""

from collections import Counter

import pytest

from tests.conftest import ExpectedLogs
from tests.simulation import report
from tests.simulation.faults import KINDS
from tests.simulation.profiles import PROFILES, draw
from tests.simulation.regressions import REGRESSIONS, Regression
from tests.simulation.runner import Job, run_here, run_plan

pytestmark = pytest.mark.timeout(600)  # a run bounds itself, by processor time

SECONDS = 12.0


def _hold(job: Job) -> None:
    result = run_here(job)
    assert not result.failure, "\n".join(result.failure)
    assert result.reach
    assert result.reach["lanes.mount_reads"] or (job.profile, job.seed) != ("lanes", 0)


@pytest.mark.seeds(0, weight=30)
@pytest.mark.long_except("lanes-0", "namespace-0")
@pytest.mark.parametrize("profile", sorted(PROFILES))
def test_a_seed_holds(profile: str, seed: int, expected_logs: ExpectedLogs) -> None:
    """Seed 0 packs only in the profile `packs`, since that takes half as long again."""
    expected_logs("")  # the monitor of logs is stricter
    _hold(Job(profile, seed, SECONDS, packs=seed != 0 or profile == "packs"))


@pytest.mark.long(covered_by="test_a_seed_holds")
@pytest.mark.parametrize("number", [4, 5], ids=["a mover's small copy", "a client goes away"])
def test_the_monitors_accept_a_run_without_strikes(
    number: int, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")
    _hold(Job("shards", number, seconds=6.0))


@pytest.mark.long_except("1")
@pytest.mark.seeds(1, 1021411263, weight=10)
def test_a_seed_holds_with_a_second_site(seed: int, expected_logs: ExpectedLogs) -> None:
    """Seed 1 is a short run of `packs`; other seeds take the profiles in turn."""
    expected_logs("")
    profiles = sorted(PROFILES.keys() - {"shards"})
    profile, seconds = ("packs", 5.0) if seed == 1 else (profiles[seed % len(profiles)], SECONDS)
    result = run_here(Job(profile, seed, seconds, mirror=True))
    assert not result.failure, "\n".join(result.failure)
    assert result.reach["mirror.landings"]
    assert result.reach["mirror.packs"] or seed != 1


@pytest.mark.long_except("trees-730007")
@pytest.mark.parametrize("regression", REGRESSIONS, ids=lambda r: r.name)
def test_a_plan_that_once_failed_holds(regression: Regression, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    outcome = run_plan(regression.plan)
    assert outcome.failure is None, "\n".join(report.failure(outcome))


def test_the_fixed_seeds_plan_every_kind_of_fault() -> None:
    planned: Counter[str] = Counter()
    for seed in range(100):
        if planned.keys() >= set(KINDS):
            break
        for profile in PROFILES:
            planned.update(strike.kind for strike in draw(profile, seed).strikes)
    assert not [kind for kind in KINDS if not planned[kind]]
