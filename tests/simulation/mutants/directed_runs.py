"""Shows that a directed test finds its mutant."""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import pytest

from tests.conftest import EVEN_BUGS, ExpectedLogs
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.run import innermost
from tests.simulation.taps import Taps


def names_in(area: str) -> list[str]:
    return [name for name, one in DIRECTED.items() if one.area == area]


def check_found(
    name: str, tests: Mapping[str, Callable], directory: Path, expected_logs: ExpectedLogs
) -> None:
    check_fails(name, partial(tests[DIRECTED[name].test], directory, expected_logs), expected_logs)


def check_fails(name: str, test: Callable[[], None], expected_logs: ExpectedLogs) -> None:
    """An assertion of the test must fail. Any other error does not count."""
    expected_logs(EVEN_BUGS)
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises((AssertionError, BaseExceptionGroup)) as raised:
            test()
    cause = innermost(raised.value)
    assert isinstance(cause, AssertionError), repr(cause)
