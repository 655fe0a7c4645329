"""The id of a founding begins at its level, and nothing of it is stored before."""

import msgspec

from dfs.messages.metadata import Borrowed, ChunkLocation, ChunkMap
from master.state import founding, sessions
from master.state.commands import RaiseLevel
from master.state.old_levels import SPEED
from master.state.transaction import Transaction
from tests.master.state.machine_driver import Driver


def test_the_first_id_at_its_level_stays() -> None:
    driver, found = Driver(), []
    for level, number in ((SPEED - 1, 5), (SPEED, 6), (SPEED, 7)):
        driver.command(RaiseLevel(level, founding=number))
        found.append(founding.id_of(driver.tables))
    assert found == [0, 6, 6]


def test_answers_are_stored_as_masters_of_the_level_before_do() -> None:
    driver = Driver()
    driver.command(RaiseLevel(SPEED - 1))
    base = ChunkLocation(0, 1, 1, 0, (), has_key=True)
    overlay = ChunkLocation(0, 2, 1, 0, (), bases=(Borrowed(b"\1", base),), has_key=True)
    stored = sessions._encoded(Transaction(driver.tables, 0), ChunkMap(9, 3, (overlay,)))
    same = [1, 0, [], None, False, 0, 0, False]
    old_base = [85, 0, 1, *same, [], None]
    old_overlay = [85, 0, 2, *same, [[490, b"\1", old_base]], None]
    assert stored == msgspec.msgpack.encode([86, 9, 3, [old_overlay]])
