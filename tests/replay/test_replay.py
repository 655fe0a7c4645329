"""A mount that is cut off, or finds the cluster full, loses nothing that it has answered."""

import pytest

from tests.replay import (  # noqa: F401
    aftermath,
    crossings,
    crowding,
    filling,
    old_figures,
    removals,
    storm,
)
from tests.replay.scenes import SCENES


@pytest.mark.parametrize("name", SCENES)
def test_a_scene(name, tmp_path, expected_logs):
    expected_logs("")
    SCENES[name](tmp_path)


@pytest.mark.seeds(1, 80283, weight=30)  # the second writes to an unlinked file without its row
def test_every_answered_change_is_applied_once_or_saved_aside(seed, tmp_path, expected_logs):
    expected_logs("")
    reach = storm.run(seed, tmp_path)
    assert reach["entries"] or seed != 1, "the usual seed has replayed nothing"


@pytest.mark.seeds(1, weight=5)
def test_mounts_that_fill_a_cluster_get_only_enospc(seed, tmp_path, expected_logs):
    expected_logs("")
    assert filling.run(seed, tmp_path, turns=2) == 2 * len(filling.MOUNTS)
