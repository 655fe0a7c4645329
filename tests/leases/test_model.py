"""The lease protocol holds in every order of events, and planted faults are found."""

import pytest

from tests.leases import model

QUICK = ("one change",)  # the others have up to a million states, minutes each
SCENARIOS = {scenario.name: scenario for scenario in model.SCENARIOS}
FOUND_IN = [(mutant, name) for name, mutants in model.MUTANTS.items() for mutant in mutants]


@pytest.mark.parametrize(
    "name", [pytest.param(n, marks=[] if n in QUICK else pytest.mark.long) for n in SCENARIOS]
)
@pytest.mark.timeout(1200)
def test_the_protocol_holds(name: str) -> None:
    _, story, _ = model.explore(None, SCENARIOS[name], 1_500_000)
    assert story is None, "\n".join(story)


@pytest.mark.long_except("sender-believes-one change")
@pytest.mark.parametrize(("mutant", "name"), FOUND_IN)
def test_a_rule_that_is_left_out_is_missed(mutant: str, name: str) -> None:
    _, story, _ = model.explore(mutant, SCENARIOS[name], 1_500_000)
    assert story is not None
