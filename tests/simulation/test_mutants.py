"""Every planted fault is found by some seed, and by the rule that it breaks.

`scripts/test --long` runs them. The usual run checks that they fit the source.
"""

import pytest

from tests.conftest import EVEN_BUGS, ExpectedLogs
from tests.mutant_seeds import find_mutant
from tests.simulation.mutants import CATALOGUE
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.runner import Job, run_here
from tests.simulation.taps import Taps

AT_LEAST = 25
SHORT_S = 6.0  # most mutants show in so short a run, at a quarter of the cost


def test_the_catalogue_is_as_large_as_was_promised() -> None:
    assert len(CATALOGUE) >= AT_LEAST


def test_every_mutant_still_fits_the_source() -> None:
    """A mutant names a method or a piece of text, which a refactoring may have changed."""
    outdated = {}
    for name, mutant in (CATALOGUE | DIRECTED).items():
        try:
            with Taps() as taps:
                mutant.plant(taps)
        except (AssertionError, AttributeError, KeyError) as error:
            outdated[name] = repr(error)
    assert not outdated


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", CATALOGUE)
def test_a_mutant_is_found(name: str, request, expected_logs: ExpectedLogs) -> None:
    expected_logs(EVEN_BUGS)  # it is broken, and says so
    mutant = CATALOGUE[name]
    durations = [(min(SHORT_S, mutant.seconds), mutant.seeds), (mutant.seconds, mutant.most_seeds)]
    jobs = {
        f"--seed {seed} --seconds {seconds:g}": Job(mutant.profile, seed, seconds, name)
        for seconds, seeds in durations
        for seed in range(seeds)
    }
    find_mutant(request, lambda options: run_here(jobs[options]).rule, jobs, mutant.found_by)
