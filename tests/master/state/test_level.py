"""The state's level: it only rises, and what it allows begins with it."""

import pytest

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.rules.levels import HIGHEST
from master import tables as names
from master.state.commands import RaiseLevel
from master.state.level import level_at_least, level_of
from master.state.records import FORMAT_KEY
from tests.master.state.machine_driver import Driver


def test_a_new_state_has_level_0_and_the_format_of_the_first_release() -> None:
    driver = Driver()
    assert level_of(driver.tables) == 0
    assert level_at_least(driver.tables, 0)
    assert not level_at_least(driver.tables, 1)
    assert driver.tables.get(names.SETTINGS, FORMAT_KEY) == b"\1"


def test_a_raised_level_stays_through_later_commands() -> None:
    driver = Driver()
    assert driver.command(RaiseLevel(1)) == Done()
    assert driver.command(RaiseLevel(0)) == Done()
    assert level_at_least(driver.tables, 1)
    assert driver.tables.get(names.SETTINGS, FORMAT_KEY) == b"\2"


def test_a_master_that_does_not_know_a_level_ends_before_the_state_has_it() -> None:
    driver = Driver()
    with pytest.raises(Failure, match="start the newer release here") as caught:
        driver.command(RaiseLevel(HIGHEST + 1))
    assert caught.value.code is Code.DISK
    assert level_of(driver.tables) == 0
