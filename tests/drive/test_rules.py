"""Seeds of the simulator pass, and find mutants of the rules of `dfs.remote.drive`.

`test_syncing.py` and `test_gateway.py` have the mutants that need a scenario.
"""

import hashlib
from contextlib import closing
from functools import partial

import pytest

from dfs.gateway.web.sync import batches, stamps
from dfs.remote.drive import mass_removals, reading, scanner, state
from tests.conftest import EVEN_BUGS
from tests.drive import simulate
from tests.drive.shared_run import SharedRun
from tests.mutant_seeds import find_mutant
from tests.simulation.taps import Taps

KINDS = len(simulate.KINDS)


@pytest.mark.long_except("3")
@pytest.mark.seeds(*range(KINDS), weight=8)
def test_a_seed_passes(seed: int, expected_logs) -> None:
    expected_logs("")
    assert simulate.run(seed) == ""


@pytest.mark.seeds(0, weight=2)
def test_a_seed_with_an_accepted_share_passes(seed: int, expected_logs) -> None:
    expected_logs("")
    assert simulate.run(seed, kind=SharedRun) == ""


def read_without_looking_again(taps: Taps) -> None:
    """D3"""

    def read_small(folder, name, node):
        with closing(folder.open(name)) as file:
            if not node.is_as(file.stat()):
                raise reading.changed()
            data = file.read(0, node.size_bytes)
        return data, hashlib.sha256(data).digest()

    taps.replace(batches, "_must_match", lambda found, wanted: None)
    taps.replace(reading, "read_small", read_small)


def never_sync_the_folder(taps: Taps) -> None:
    """D4"""
    taps.edit(state.State.commit, "await self._sync()", "pass")


def ignore_stamps(taps: Taps) -> None:
    """D7"""
    taps.replace(stamps, "_is_known", lambda stamp, last: True)


# The seeds to try, and how the failure begins.
BY_SEEDS = {
    "read_without_looking_again": (range(0, 800, KINDS), "torn"),
    "never_sync_the_folder": (range(0, 800, KINDS), ("lost", "conflict", "not the lone")),
    "ignore_stamps": (range(simulate.KINDS.index("masters"), 800, KINDS), "lost"),
}


@pytest.mark.long
@pytest.mark.parametrize("name", BY_SEEDS)
@pytest.mark.timeout(600)
def test_seeds_find_a_mutant(name: str, request, expected_logs) -> None:
    expected_logs(EVEN_BUGS)
    tried, beginnings = BY_SEEDS[name]
    with Taps() as taps:
        globals()[name](taps)
        find_mutant(request, simulate.run, tried, found_by=beginnings)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("owner", "method", "failure"),
    [(scanner.Scanner, "_is_share", "leaked"), (mass_removals.MassRemovals, "set_wary", "lost")],
    ids=["D14", "D16"],
)
def test_seeds_with_a_share_find_a_mutant(owner, method, failure, request, expected_logs) -> None:
    expected_logs(EVEN_BUGS)
    with Taps() as taps:
        taps.replace(owner, method, lambda *_: False)
        find_mutant(request, partial(simulate.run, kind=SharedRun), range(40), found_by=failure)
