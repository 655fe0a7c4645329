"""A mount that is cut off, or finds the cluster full, loses nothing that it has answered."""

import pytest

from tests.replay import aftermath, crossings, crowding, storm  # noqa: F401 -- they have scenes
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
