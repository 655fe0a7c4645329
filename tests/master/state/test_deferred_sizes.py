"""The masters' notes of files whose ends are told to chunks."""

import pytest

from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.common import ROOT, Done
from dfs.messages.operations import CommitWrite
from dfs.rules.namespace.records import Extent, key2
from dfs.rules.namespace.tables import EXTENTS
from master.state import recovery
from master.state.commands import CloseEnd, RaiseLevel
from master.state.files import deferred_sizes
from master.state.files.deferred_sizes import LEVEL
from master.state.recovery import Recovering
from tests.master.state.machine_driver import Driver

SIZE = CHUNK_BYTES + 100


@pytest.fixture
def driver() -> Driver:
    made = Driver()
    made.command(RaiseLevel(LEVEL))
    return made


def open_ended(driver: Driver) -> tuple[int, int]:
    """A file of two chunks, and its note."""
    inode = driver.file(b"log")
    driver.allocate(inode, 0, 2)
    driver.perform(CommitWrite(inode, SIZE, ROOT, blocks=(1, 1, 0), open_ended=True))
    return inode, deferred_sizes.find(driver.tables, inode)


def test_a_note_counts_until_the_next_change_of_data(driver: Driver) -> None:
    inode, note = open_ended(driver)
    assert note == driver.attributes(inode).data_version
    assert list(deferred_sizes.noted(driver.tables)) == [inode]
    driver.set(inode, mode=0o600)
    assert deferred_sizes.find(driver.tables, inode) == note
    driver.set(inode, size_bytes=50)
    assert deferred_sizes.find(driver.tables, inode) == 0
    assert list(deferred_sizes.noted(driver.tables)) == []


def test_a_commit_ends_it_and_another_one_notes_it_anew(driver: Driver) -> None:
    inode, note = open_ended(driver)
    driver.perform(CommitWrite(inode, SIZE, ROOT))
    assert deferred_sizes.find(driver.tables, inode) == 0
    driver.perform(CommitWrite(inode, SIZE, ROOT, open_ended=True))
    assert deferred_sizes.find(driver.tables, inode) == note + 2


def test_the_told_end_becomes_the_end_once(driver: Driver) -> None:
    inode, note = open_ended(driver)
    driver.set(inode, mode=0o4755)
    before = driver.attributes(inode)
    end = 3 * BLOCK_BYTES
    assert driver.command(CloseEnd(inode, note - 1, 1, end, 3)) == Done()
    assert driver.attributes(inode) == before
    assert driver.command(CloseEnd(inode, note, 1, end, 3)) == Done()
    after = driver.attributes(inode)
    assert after.size_bytes == CHUNK_BYTES + end
    assert after.allocated_bytes == before.allocated_bytes + 2 * BLOCK_BYTES
    assert after.mode & 0o7777 == 0o755
    assert after.data_version > before.data_version
    assert driver.command(CloseEnd(inode, note, 1, 9 * BLOCK_BYTES, 9)) == Done()
    assert driver.attributes(inode) == after


def test_an_end_that_nobody_told_changes_nothing(driver: Driver) -> None:
    inode, note = open_ended(driver)
    before = driver.attributes(inode)
    assert driver.command(CloseEnd(inode, note)) == Done()
    assert driver.attributes(inode) == before
    assert deferred_sizes.find(driver.tables, inode) == 0


def test_after_a_recovery_the_end_is_awaited_and_later_cuts_count(driver: Driver) -> None:
    inode, note = open_ended(driver)
    at = key2(inode, 1)
    before = Extent.decode(driver.tables.get(EXTENTS, at) or b"")
    for batch in recovery.begin(driver.tables, Recovering(0, 0, "a dump")):
        for table, changes in batch.tables.items():
            for changed, value in changes.items():
                if value is None:
                    driver.tables.delete(table, changed)
                else:
                    driver.tables.put(table, changed, value)
    assert deferred_sizes.find(driver.tables, inode) == note
    after = Extent.decode(driver.tables.get(EXTENTS, at) or b"")
    assert after.cut_bytes is None
    # Replicas may have had cuts that the dump does not know, and ignore those generations.
    assert after.generation == before.generation + recovery.JUMP


def test_there_are_no_notes_below_the_level() -> None:
    driver = Driver()
    driver.command(RaiseLevel(LEVEL - 1))
    assert open_ended(driver)[1] == 0
    assert (
        list(driver.tables.scan("settings", deferred_sizes.PREFIX, deferred_sizes.PREFIX + b"\xff"))
        == []
    )
