"""Each rule of mirroring holds, and its scene notices when the rule is broken."""

import pytest

from dfs.errors import Failure
from tests.conftest import EVEN_BUGS
from tests.marks import always
from tests.mirror.rules import MUTANTS, SCENES
from tests.mirror.sites import play
from tests.mirror.storm import run_seed
from tests.simulation.taps import Taps
from tests.simulation.violations import Violation


@pytest.mark.parametrize("name", SCENES)
def test_a_rule_holds(name, tmp_path, expected_logs):
    expected_logs("")
    play(tmp_path, SCENES[name])


@pytest.mark.parametrize("name", always(MUTANTS))
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    expected_logs(EVEN_BUGS)
    scene, plant = MUTANTS[name]
    with Taps() as taps:
        plant(taps)  # outside of what may fail: it asserts that the code is as it expects
        with pytest.raises(BaseException) as caught:  # noqa: PT011  it may be in a group
            play(tmp_path, scene)
    noticed = AssertionError, Violation, Failure, pytest.fail.Exception
    assert BaseExceptionGroup("", [caught.value]).split(noticed)[1] is None, caught.value


@pytest.mark.long(covered_by="test_a_rule_holds")
@pytest.mark.seeds(0, weight=4)
@pytest.mark.timeout(300)
def test_a_storm_of_changes_faults_and_roles(seed, tmp_path, expected_logs):
    expected_logs("")
    run_seed(tmp_path, seed)
