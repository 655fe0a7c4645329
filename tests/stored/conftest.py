"""The cluster that opens stored data."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.shards.real import Sharded


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Sharded]:
    made = Sharded(tmp_path)
    yield made
    made.source = None
    made("down", "--force", "--purge", "--yes")
