"""A plugin that decides how many masters a simulated scenario gets if it names no number.

One master halves the cost of a scenario. So only those tests get three that have the mark
`three_masters`, are long, or draw their faults from seeds. A test that strikes a master without
the mark fails, since it would not test a failover.
"""

import pytest

MARKS = ("three_masters", "long", "seeds")
default = 3  # of the present test; outside of pytest it stays


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "three_masters: its simulated cluster has followers")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    global default
    default = 3 if any(map(item.get_closest_marker, MARKS)) else 1


def check_faults(chronicle: list[tuple[float, str]]) -> None:
    """Call this after a scenario that had the default number."""
    faults = [event for _, event in chronicle if "master-1" in event.split()]
    assert default > 1 or not faults, f"{faults[0]}: give this test the mark three_masters"
