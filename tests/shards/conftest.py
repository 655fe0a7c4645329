"""A cluster of real processes for each test that asks for it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.shards.real import Sharded


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Sharded]:
    """It is not up yet."""
    made = Sharded(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")
