"""Programs on mounts with simulated kernels see one file system, and no mutant gets past them."""

import pytest

from tests.coherence.checker import violations
from tests.coherence.history import CHANGES, Act
from tests.conftest import EVEN_BUGS
from tests.mutant_seeds import find_mutant
from tests.simulation.kernel.mutants import MUTANTS
from tests.simulation.kernel.run import Plan, history_of
from tests.simulation.taps import Taps

MUTANT_SEEDS = range(60)
# Each run ends by killing its mounts. Their clients still try to stop, without a network.
OF_KILLED_MOUNTS = "session not closed|flushed in time; lost: nothing"


@pytest.mark.long_except("0", "2", "3", "13")
@pytest.mark.seeds(0, 2, 3, 4, 7, 8, 9, 13, 157, 166, 238, 403, weight=3)
def test_many_mounts_are_one_file_system(seed, tmp_path, expected_logs):
    plan = Plan.of(seed)
    expected_logs(".*" if plan.faults else OF_KILLED_MOUNTS)
    history = history_of(plan, tmp_path)
    assert not [str(violation) for violation in violations(history)], plan
    acts = {call.act for call in history.calls}
    assert acts & {Act.READ, Act.SIZE}
    assert acts & set(CHANGES) or history.losses


@pytest.mark.seeds(247, 424)
def test_no_append_waits_while_another_mount_has_three_turns(seed, tmp_path, expected_logs):
    expected_logs(OF_KILLED_MOUNTS)
    history = history_of(Plan.of(seed, scene="log", faults=(), mounts=4, preempts=False), tmp_path)
    assert history.is_undisturbed
    assert not [str(violation) for violation in violations(history)]


@pytest.mark.seeds(0, 1)
def test_a_program_that_is_alone_fetches_nothing_twice(seed, tmp_path, expected_logs):
    expected_logs("session not closed|flushed in time")  # it may have an access time to send
    history = history_of(Plan.of(seed, scene="alone", faults=(), mounts=1), tmp_path)
    assert not [str(violation) for violation in violations(history)]
    assert any(call.has_fetched for call in history.calls)


@pytest.mark.seeds(0, 1)
def test_what_a_mount_leaves_in_a_hole_at_its_death_stays_the_same(seed, tmp_path, expected_logs):
    expected_logs(".*")
    history = history_of(Plan.of(seed, scene="sparse", faults=()), tmp_path)
    assert not [str(violation) for violation in violations(history)]
    assert history.deaths


def test_a_seed_has_one_history(tmp_path, expected_logs):
    expected_logs(".*")
    plan = Plan.of(1, scene="table", faults=("kill_mount",), turns=4)
    assert history_of(plan, tmp_path) == history_of(plan, tmp_path)


@pytest.mark.parametrize("name", MUTANTS)
@pytest.mark.long_except("drop_pages_at_each_open", "keep_refilled_pages")
def test_the_checker_finds_the_mutant(name, request, tmp_path, expected_logs):
    expected_logs(EVEN_BUGS)
    mutant = MUTANTS[name]

    def run(seed):
        with Taps() as taps:
            mutant.plant(taps)
            kinds = [found.kind for found in violations(history_of(mutant.plan(seed), tmp_path))]
        return next((kind for kind in kinds if kind in mutant.found_by), ", ".join(kinds))

    find_mutant(request, run, MUTANT_SEEDS, mutant.found_by)
