"""Each rule of erasure holds, and its scene notices when the rule is broken."""

import pytest

from dfs.errors import Failure
from tests.conftest import EVEN_BUGS
from tests.erasure.rig import play
from tests.erasure.rules import MUTANTS, SCENES
from tests.marks import always
from tests.simulation.taps import Taps
from tests.simulation.violations import Violation


def play_rule(directory, scene) -> None:
    """Only X12 is about the chunkservers."""
    play(directory, scene, chunkservers=3 if scene.__name__.startswith("x12_") else 1)


@pytest.mark.parametrize("name", SCENES)
def test_a_rule_holds(name, tmp_path, expected_logs):
    expected_logs("")
    play_rule(tmp_path, SCENES[name])


def test_all_mutants_fit_the_source():
    for _, plant in MUTANTS.values():
        with Taps() as taps:
            plant(taps)


@pytest.mark.parametrize("name", always(MUTANTS))
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    expected_logs(EVEN_BUGS)
    scene, plant = MUTANTS[name]
    with Taps() as taps:
        plant(taps)
        with pytest.raises(BaseException) as caught:  # noqa: PT011  it may be in a group
            play_rule(tmp_path, scene)
    noticed = AssertionError, Violation, Failure, pytest.fail.Exception
    assert BaseExceptionGroup("", [caught.value]).split(noticed)[1] is None, caught.value
