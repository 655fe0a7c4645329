"""Every run ends, even if the simulated processes do not."""

import pytest

from tests.simulation.run import Endless, bounded


def forever() -> None:
    while True:
        pass


def test_what_goes_on_and_on_is_ended() -> None:
    with pytest.raises(Endless), bounded(0.05):
        forever()
