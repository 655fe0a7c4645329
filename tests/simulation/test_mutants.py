"""Every planted fault is found by some seed, and by the rule that it breaks.

`scripts/test` runs one of them, and `scripts/test --long` the others.
"""

from __future__ import annotations

import pytest

from tests.conftest import EVEN_BUGS, ExpectedLogs
from tests.simulation.mutants import CATALOGUE, Mutant
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.runner import Job, Result, run_here
from tests.simulation.taps import Taps

AT_LEAST = 25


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


@pytest.mark.long_except("freeze_no_chunks")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", CATALOGUE)
def test_a_mutant_is_found(name: str, expected_logs: ExpectedLogs) -> None:
    expected_logs(EVEN_BUGS)  # it is broken, and says so
    mutant = CATALOGUE[name]
    told: list[str] = []
    for seed in range(mutant.most_seeds):
        told.append(_run(mutant, seed).rule)
        if mutant.is_found(told[-1]):
            return
    pytest.fail(f"not found by any of {mutant.found_by}: {told}")


def _run(mutant: Mutant, seed: int) -> Result:
    return run_here(Job(mutant.profile, seed, mutant.seconds, mutant.name))
