"""`sides`: one new directory seen through two mounts of one cluster, which lives for all tests."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from tests.local.driver import Local

_numbers = count(1)


@pytest.fixture(scope="package")
def cluster(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Local]:
    """Real masters, chunkservers, and the mounts `a` and `b` below its root's parent.

    Only long tests kill the leader, so a run without them has one master.
    """
    has_long_tests = any(item.get_closest_marker("long") for item in request.session.items)
    made = Local(tmp_path_factory.mktemp("mounts"))
    try:
        for name in ("a", "b"):
            made.ok(
                "up", "--masters", 3 if has_long_tests else 1, "--mount", made.root.parent / name
            )
        yield made
    finally:
        made("down", "--force", "--purge", "--yes")


@pytest.fixture
def sides(cluster: Local) -> tuple[Path, Path]:
    """An empty directory of the test's own, through either mount."""
    name, base = f"test-{next(_numbers)}", cluster.root.parent
    (base / "a" / name).mkdir()
    return base / "a" / name, base / "b" / name
