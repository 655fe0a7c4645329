"""The sync client's simulator in an encrypted folder (`tests.drive.encrypted_run`)."""

from functools import partial

import pytest

from dfs.remote.drive.encrypted_api import EncryptedApi
from tests.conftest import EVEN_BUGS
from tests.drive import simulate
from tests.drive.encrypted_run import EncryptedRun, EncryptedSharedRun
from tests.mutant_seeds import find_mutant
from tests.simulation.taps import Taps


@pytest.mark.seeds(0, weight=4)
def test_a_seed_passes(seed: int, expected_logs) -> None:
    expected_logs("")
    assert simulate.run(seed, kind=EncryptedRun) == ""


@pytest.mark.seeds(0, weight=2)
def test_a_seed_with_an_accepted_share_passes(seed: int, expected_logs) -> None:
    expected_logs("")
    assert simulate.run(seed, kind=EncryptedSharedRun) == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("change.sum = ", "_ = "),
        ("change.new_name = ", "_ = "),
        ("change.revives = ", "_ = "),
    ],
    ids=["sum", "new_name", "revives"],
)
def test_seeds_find_a_mutant_that_leaks(old: str, new: str, request, expected_logs) -> None:
    """E3"""
    expected_logs(EVEN_BUGS)
    with Taps() as taps:
        taps.edit(EncryptedApi._encrypted, old, new)
        run = partial(simulate.run, kind=EncryptedRun)
        find_mutant(request, run, range(0, 400, 8), found_by="leaked")
