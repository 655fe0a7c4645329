"""The sync client's simulator in an encrypted folder (`tests.drive.encrypted_run`)."""

from __future__ import annotations

import pytest

from dfs.drive.encrypted_api import EncryptedApi
from tests.conftest import EVEN_BUGS
from tests.drive import simulate
from tests.drive.encrypted_run import EncryptedRun, EncryptedSharedRun
from tests.marks import fresh_seeds, seeds
from tests.simulation.taps import Taps


@pytest.mark.parametrize("seed", [*seeds(range(80)), *fresh_seeds(40)])
def test_a_seed_passes(seed: int, expected_logs) -> None:
    expected_logs("")
    assert simulate.run(seed, kind=EncryptedRun) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [*range(16), *fresh_seeds(8)])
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
def test_seeds_find_a_leak(old: str, new: str, expected_logs) -> None:
    """E3"""
    expected_logs(EVEN_BUGS)
    with Taps() as taps:
        taps.edit(EncryptedApi._encrypted, old, new)
        results = (simulate.run(seed, kind=EncryptedRun) for seed in range(0, 400, 8))
        assert any(one.startswith("leaked") for one in results)
