"""The pure policy of two-way tiers, and its records in the state machine."""

import random
from collections import Counter

import msgspec
import pytest

from dfs.messages.classes import NEVER, UNLIMITED, Returns, StorageClass
from dfs.messages.common import ROOT, Done, Refused
from dfs.messages.operations import SetClass
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import key
from master.check.state import check_state
from master.packs.tiering import learning, returning
from master.packs.tiering.heat import after_use
from master.packs.tiering.returning import Candidate, Round
from master.scanning.findings import Found
from master.state.commands import RaiseLevel
from master.state.old_levels import TWO_WAY_TIERS
from master.state.packs import tiering_records as records
from master.state.packs.idleness import DAY_S, NS
from master.state.packs.pack_commands import PassOnIdle, PutClass
from master.state.packs.storage_classes import CLASSES
from master.state.packs.tiering_records import Demand, Heat, PutUses, ReturnFile
from master.tables import INODES, SETTINGS
from tests.master.state.machine_driver import Driver

TWICE = Demand(Heat(0, 2))


@pytest.mark.seeds(0)
@pytest.mark.parametrize(
    ("every_days", "takes_days", "keeps_order"),
    [(0.25, 0.1, False), (1, 0.3, False), (7, 1, False), (30, 2, False), (7, 5, True)],
)
def test_no_backup_returns_a_file_at_any_moment(seed, every_days, takes_days, keeps_order) -> None:
    """A backup of five days has to keep its order. Otherwise a file that it read last several
    times, and then first, is ahead of the others by more than the guard's margin."""
    rng, heats = random.Random(seed), dict[int, Heat]()
    order = rng.sample(range(20), 20)
    for run in range(20):
        if not keeps_order:
            rng.shuffle(order)
        for place, file in enumerate(order):
            now_s = (run * every_days + place / 20 * takes_days) * DAY_S
            heats[file] = after_use(heats.get(file, Heat()), now_s, returning.GAP_MAX_S)
            round = Round(Returns(UNLIMITED), {0: 40}, now_s)
            for inode, heat in heats.items():
                round.add(0, Candidate(inode, 1, Demand(heat)))
            assert not list(round.payments(0, 0))


def test_the_backup_of_one_volume_does_not_hold_back_another() -> None:
    round = Round(Returns(), {1: 100, 2: 100}, 0)
    for inode in range(100):
        round.add(1, Candidate(inode, 1, Demand(Heat(0, 9))))
    round.add(2, Candidate(100, 1, TWICE))
    assert [one.file.inode for one in round.payments(0, 0)] == [100]


def test_volumes_share_the_budget_however_much_one_wants(monkeypatch) -> None:
    monkeypatch.setattr(returning, "CANDIDATES_MAX", 150)
    sizes = {1: [10] * 1000, 2: [10**15], 3: [100]}
    round, paid = Round(Returns(1000, has_guard=False), dict.fromkeys(sizes, 1), 0), Counter()
    for volume, files in sizes.items():
        for size in files:
            round.add(volume, Candidate(volume, size, TWICE))
    for payment in round.payments(0, spent_bytes=100):
        paid[payment.file.inode] += payment.amount_bytes
    assert paid == {1: 400, 2: 400, 3: 100}


def test_a_file_that_is_no_longer_used_stops_waiting_unless_it_is_paid() -> None:
    round = Round(Returns(), {}, 15 * DAY_S)
    for paid_bytes in (0, 5, 10):
        round.add(0, Candidate(paid_bytes, 10, Demand(TWICE.heat, paid_bytes)))
    assert [(one.file.inode, one.amount_bytes) for one in round.payments(0, 0)] == [(10, 0)]


def test_without_history_the_least_recently_used_files_leave() -> None:
    cells = [learning.cell_of(Heat(0, 1), idle, 1) for idle in (2, 20, 200, 2000)]
    found = learning.Occupancy(movable_bytes=Counter(dict.fromkeys(cells, 10)))
    surplus = learning.Surplus(learning.usable(None, 0), found, hot_bytes=40, size_bytes=20)
    assert [surplus.take(cell, 10) for cell in cells] == [False, False, True, True]


@pytest.mark.parametrize(
    ("cell", "size_bytes", "kept"), [(1, 100, 125), (5, 100, 100), (9, 100, 75), (9, 400, 300)]
)
def test_a_class_stays_near_its_size_in_busy_and_quiet_times(cell, size_bytes, kept) -> None:
    usual = learning.Occupancy(all_bytes=Counter({1: 50, 5: 100, 9: 150}))
    table = learning.with_census(learning.usable(None, 0), usual, now_s=10, grain_s=1)
    now = learning.Occupancy(all_bytes=Counter({cell: 300}), movable_bytes=Counter({cell: 300}))
    surplus = learning.Surplus(table, now, hot_bytes=300, size_bytes=size_bytes)
    assert sum(not surplus.take(cell, 1) for _ in range(300)) == kept


def after_chain(level: int, *returns: Returns | None) -> tuple[Driver, int]:
    """Return a state with a file that has passed through classes with these options."""
    driver = Driver()
    driver.command(RaiseLevel(level))
    file = driver.file(b"f")
    driver.command(PutClass(StorageClass(len(returns), "last")))
    for number, options in enumerate(returns):
        one = StorageClass(number, f"c{number}", then=number + 1, idle_s=1, returns=options)
        driver.batch(PutClass(one), PassOnIdle(file, driver.now_ns + 60 * NS))
    return driver, file


@pytest.mark.parametrize(
    ("first", "second", "reached"),
    [(Returns(), Returns(), 0), (None, Returns(), 1), (None, None, 2)],
)
def test_a_file_returns_to_the_first_class_that_takes_files_back(first, second, reached) -> None:
    driver, file = after_chain(TWO_WAY_TIERS, first, second)
    driver.batch(PutUses(demands=((file, TWICE),)), ReturnFile(file))
    assert driver.attributes(file).storage_class == reached


def test_a_class_that_is_given_meanwhile_prevents_the_return() -> None:
    driver, file = after_chain(TWO_WAY_TIERS, Returns())
    driver.command(PutUses(demands=((file, TWICE),)))
    driver.perform(SetClass(file, 1, ROOT))
    driver.command(ReturnFile(file))
    assert driver.attributes(file).storage_class == 1


def test_below_its_level_the_records_are_those_of_the_last_release() -> None:
    driver, file = after_chain(TWO_WAY_TIERS - 1, None)
    assert find_inode(driver.tables, file).home_class is None
    driver.perform(SetClass(file, 1, ROOT, home_class=0))
    plain, moved = (driver.tables.get(INODES, key(one)) for one in (driver.file(b"g"), file))
    assert len(moved) == len(plain) + 4
    assert isinstance(driver.command(PutUses(heats=((file, Heat()),))), Refused)
    stored = msgspec.msgpack.decode(driver.tables.get(SETTINGS, CLASSES + key(1))[1:])
    assert stored == [510, 1, "last", NEVER, 0, 0, "", NEVER, 0, 0, "", "", b"", 0]


def test_a_damaged_record_counts_as_missing_and_fsck_drops_it() -> None:
    def findings() -> list[Found]:
        return [one for one in check_state(driver.tables) if isinstance(one, Found)]

    driver, file = after_chain(TWO_WAY_TIERS, Returns())
    driver.command(PutUses(heats=((file, Heat()),)))
    driver.tables.put(SETTINGS, records.DEMANDS + key(file), b"\1damaged")
    assert records.demand_of(driver.tables, file) == Demand()
    [found] = findings()
    assert driver.command(found.remedy) == Done()
    assert findings() == []
