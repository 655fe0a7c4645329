"""One cluster for each module, with a mount of all of it and one node of the driver."""

from collections.abc import Iterator

import pytest

from tests.csi.driver import Driver
from tests.local.driver import Local


@pytest.fixture(scope="module")
def driver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Driver]:
    local, made = Local(base := tmp_path_factory.mktemp("csi")), None
    try:
        local.ok("up", "--masters", 1, "--chunkservers", 1, "--mount", local.mount)
        yield (made := Driver(local, base / "node"))
    finally:
        if made:
            made.end()
        local("down", "--force", "--purge", "--yes")
