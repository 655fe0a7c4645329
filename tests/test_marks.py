"""No behaviour leaves the usual run unnoticed. This checks the modules that were collected."""

import pytest

from tests.marks import COLLECTED, unexplained


def test_each_wholly_long_test_has_a_reason(pytestconfig: pytest.Config) -> None:
    tests = unexplained(pytestconfig.stash[COLLECTED])
    assert not tests, "\n".join(["these need a reason from tests/marks.py:", *tests])
