"""A state machine to carry operations out."""

import pytest

from tests.master.state.machine_driver import Driver


@pytest.fixture
def machine() -> Driver:
    return Driver()
