"""A command or route covers all that its answer suggests, also behind a boundary below its path."""

import os

import pytest

from tests.local.driver import Local
from tests.reach import commands, routes
from tests.reach.declarations import Declaration, observe
from tests.reach.site import BOUNDARIES, Site, Tree

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]
ROWS = *commands.TABLE.rows, *routes.TABLE.rows
CASES = [
    pytest.param(row, id=row.id, marks=[pytest.mark.long] * (not row.only_reads and not row.usual))
    for row in ROWS
]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """The tree for probes that only read."""
    local = Local(scratch := tmp_path_factory.mktemp("reach"))
    try:
        yield Tree(Site(local, scratch), BOUNDARIES)
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.mark.parametrize("row", CASES)
def test_it_does_what_it_declares(row: Declaration, shared: Tree, expected_logs):
    expected_logs("did not answer .* in time|session not kept alive")  # on a busy machine
    seen, answers = observe(row, shared.site, shared)
    assert seen == row.behaviours, "\n".join(answers)
