"""A build that makes and deletes files all the time leaves no more than the rule says."""

from collections import deque

import pytest

from master.state import trash
from master.state.commands import ForgetLost, RaiseLevel
from master.state.trash import LEVEL, TIMES_AS_LONG
from tests.master.state import invariants
from tests.master.state.machine_driver import Driver

SECOND_NS, HOUR_NS = 10**9, 3600 * 10**9
# Every second file lives for too short a time to be kept.
SHORT_NS, LONG_NS = 5 * SECOND_NS, 36 * SECOND_NS


def forget_what_is_due(driver: Driver, now_ns: int) -> None:
    while due := trash.ending(driver.tables, now_ns, 256):
        driver.now_ns = now_ns
        driver.command(ForgetLost(due))


@pytest.mark.parametrize("files", [1000, pytest.param(20_000, marks=pytest.mark.long)])
def test_an_hour_of_a_build(files: int) -> None:
    driver, step_ns = Driver(), HOUR_NS // files
    driver.command(RaiseLevel(LEVEL))
    living = {life_ns: deque[tuple[int, bytes]]() for life_ns in (SHORT_NS, LONG_NS)}
    began_ns, most = driver.now_ns, 0
    for number in range(files):
        driver.now_ns = now_ns = began_ns + number * step_ns
        name = b"%d.o" % number
        driver.file(name)
        living[LONG_NS if number % 2 else SHORT_NS].append((now_ns, name))
        for life_ns, names in living.items():
            while names and names[0][0] + life_ns <= now_ns:
                driver.now_ns = now_ns  # the driver adds a second with each command
                driver.remove(names.popleft()[1])
        forget_what_is_due(driver, now_ns)
        most = max(most, trash.count(driver.tables))
    assert most == pytest.approx(TIMES_AS_LONG * LONG_NS / (2 * step_ns), rel=0.02)
    forget_what_is_due(driver, began_ns + 2 * HOUR_NS)
    driver.reap()
    assert trash.count(driver.tables) == 0
    invariants.check(driver.tables)
