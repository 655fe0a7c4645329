"""The data of f1cdf44, read once."""

import pytest

from tests.upgrade.worlds import Files, old_files


@pytest.fixture(scope="package")
def old(tmp_path_factory: pytest.TempPathFactory) -> Files:
    """Every file of a master and a chunkserver; tests must not change it."""
    return old_files(tmp_path_factory.mktemp("old"))
