"""Seeds of the simulator pass, and it finds a mutant of each rule (docs/internals/drive.md)."""

from __future__ import annotations

import hashlib
from contextlib import closing, nullcontext
from functools import partial

import pytest

from dfs.drive import mass_removals, reading, scanner, state, trash
from dfs.drive.local_steps import LocalSteps
from dfs.gateway.web.sync import batches
from dfs.gateway.web.sync.scope import Scope
from master.state import feed
from tests.drive import simulate, test_syncing
from tests.drive.fake_folder import FakeFolder
from tests.marks import always, seeds
from tests.simulation.taps import Taps

KINDS = len(simulate.KINDS)


@pytest.mark.parametrize("seed", seeds(range(40 * KINDS), KINDS))
def test_a_seed_passes(seed: int, expected_logs) -> None:
    expected_logs("")
    assert simulate.run(seed) == ""


def replace_any_version(taps: Taps) -> None:
    """D1"""
    taps.edit(batches._save, "(stamp_of(old) if old else None) != save.replaces", "False")


def trust_the_trash(taps: Taps) -> None:
    """D2"""
    taps.edit(trash.Trash._check, "sum not in record.sums", "False")


def read_without_looking_again(taps: Taps) -> None:
    """D3"""

    def read_small(folder, name, node):
        with closing(folder.open(name)) as file:
            if not node.is_as(file.stat()):
                raise reading.changed()
            data = file.read(0, node.size_bytes)
        return data, hashlib.sha256(data).digest()

    taps.replace(batches, "_must_match", lambda found, wanted: None)
    taps.replace(reading, "read_small", read_small)


def never_sync_the_folder(taps: Taps) -> None:
    """D4"""
    taps.edit(state.State.commit, "await self._sync()", "pass")


def ignore_stamps(taps: Taps) -> None:
    """D7"""
    taps.replace(Scope, "stamped", lambda *_: nullcontext())


# The seeds to try, and how the failure begins.
BY_SEEDS = {
    "replace_any_version": (range(0, 800, KINDS), "lost"),
    "trust_the_trash": (range(0, 800, KINDS), "lost"),
    "read_without_looking_again": (range(0, 800, KINDS), "torn"),
    "never_sync_the_folder": (range(0, 800, KINDS), ("lost", "conflict", "not the lone")),
    "ignore_stamps": (range(simulate.KINDS.index("masters"), 800, KINDS), "lost"),
}


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "name", always(BY_SEEDS, "replace_any_version", "trust_the_trash", "ignore_stamps")
)
def test_seeds_find_a_mutant(name: str, expected_logs) -> None:
    expected_logs("")
    tried, beginnings = BY_SEEDS[name]
    with Taps() as taps:
        globals()[name](taps)
        assert any(simulate.run(seed).startswith(beginnings) for seed in tried)


def note_nothing(taps: Taps) -> None:
    """D4"""
    taps.replace(state.State, "set_note", lambda *_: None)


def take_unreadable_for_empty(taps: Taps) -> None:
    """D5"""

    def names(original, self, directory):
        try:
            return original(self, directory)
        except PermissionError:
            return []

    taps.around(FakeFolder, "names", names)


def hold_no_removal(taps: Taps) -> None:
    """D6"""
    taps.replace(mass_removals.MassRemovals, "_is_mass", lambda *_: False)


def count_no_repair(taps: Taps) -> None:
    """D7"""
    taps.replace(feed, "count_repair", lambda tables: None)


def go_by_inodes_alone(taps: Taps) -> None:
    """D8"""
    taps.replace(scanner.Scanner, "_has_same_file", lambda *_: True)


def trust_the_times(taps: Taps) -> None:
    """D9"""
    taps.edit(scanner.Scanner._take_file, "not (old.is_racy or is_hinted)", "True")


def replace_a_taken_name(taps: Taps) -> None:
    """D10"""
    taps.edit(FakeFolder._free, "raise error(errno.EEXIST)", "pass")
    taps.replace(LocalSteps, "present", lambda *_: None)


# These lose no line, or only in an order of events that seeds rarely reach.
BY_SCENARIO = {
    note_nothing: partial(test_syncing.test_a_lost_answer_makes_no_conflict_with_oneself, inner=()),
    take_unreadable_for_empty: test_syncing.test_what_is_unknown_causes_nothing_and_is_named,
    hold_no_removal: test_syncing.test_mass_removals_wait_in_both_directions_while_others_go_on,
    count_no_repair: test_syncing.test_what_a_repair_takes_away_returns_from_a_device,
    go_by_inodes_alone: test_syncing.test_a_new_folder_with_a_reused_inode_is_no_rename,
    trust_the_times: test_syncing.test_a_second_write_within_one_tick_of_the_clock_is_seen,
    replace_a_taken_name: test_syncing.test_names_that_do_not_fit_are_skipped,
}


@pytest.mark.parametrize("plant", BY_SCENARIO, ids=lambda plant: plant.__name__)
def test_a_scenario_finds_a_mutant(plant, tmp_path) -> None:
    with Taps() as taps:
        plant(taps)
        with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
            BY_SCENARIO[plant](tmp_path)
