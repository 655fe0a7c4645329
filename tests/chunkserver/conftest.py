"""What all tests of chunkservers have in common."""

import pytest

from tests.conftest import ExpectedLogs


@pytest.fixture(autouse=True)
def ended_early(expected_logs: ExpectedLogs) -> None:
    """A short test may be over before all its servers have shaken hands with the master."""
    expected_logs("it ended the connection during the handshake")
