"""For each rule of `docs/internals/replay.md`, a fault that breaks it makes a scene fail."""

import re

import pytest

from dfs.client.chunks import writer
from dfs.client.file.credit import WriteCredit
from dfs.client.file.modification import ChangingFile
from dfs.client.file.space import FileSpace
from dfs.client.file.write_back import WriteBack
from dfs.client.masters import sessions
from dfs.client.masters.leader import _PatientBackoff
from dfs.client.replay import repetition, rescue
from dfs.client.replay.journal import Journal, Leftover
from dfs.client.replay.postponed import Postponed
from dfs.client.replay.recovery import Recovery
from dfs.client.replay.repetition import Repetition
from dfs.client.replay.rescue import Rescue
from dfs.client.replay.unmade_names import UnmadeNames
from dfs.errors import Failure
from master.clients.remains import RemainsKeeper
from master.state import remains
from tests.house import ROOT
from tests.marks import always
from tests.replay import aftermath, crossings, crowding, removals  # noqa: F401 -- they have scenes
from tests.replay.scenes import SCENES
from tests.simulation.run import innermost
from tests.simulation.taps import Taps

MUTANTS = {}


def edit(name, scene, function, old, new):
    MUTANTS[name] = scene, lambda taps: taps.edit(function, old, new)


def replace(name, scene, owners, attribute, value):
    MUTANTS[name] = scene, lambda taps: [taps.replace(one, attribute, value) for one in owners]


edit(
    "J1 a dropped session leaves remains",
    "a_dropped_session_is_saved_aside_and_not_replayed",
    RemainsKeeper._commit_end,
    "live is None or live.is_expelled",
    "live is None",
)
replace(
    "J2 nameless files are freed",
    "a_file_without_a_name_stays_open",
    [RemainsKeeper],
    "keeps",
    lambda *_: False,
)
edit(
    "J2 nameless files stay on a full cluster",
    "nameless_files_are_freed_when_space_is_short",
    RemainsKeeper.keeps,
    " and not self.needs_space()",
    "",
)
replace(
    "J3 locks are not noted",
    "nothing_is_applied_that_a_lost_lock_may_guard",
    [RemainsKeeper],
    "due_note",
    lambda *_: None,
)
edit(
    "J3 a new leader notes no lock",
    "a_new_leader_notes_locks_for_a_session_that_it_never_heard",
    RemainsKeeper._lacking,
    ", *self._of_any_file)",
    ",)",
)
edit(
    "J4 the answers are not passed on",
    "a_call_whose_answer_is_lost_gets_it_later",
    RemainsKeeper._claimed,
    "if at in left.answers",
    "if False",
)
edit(
    "J4 remains of a later state count",
    "a_mount_that_was_rolled_back_replays_nothing",
    RemainsKeeper._claimed,
    " or left.top > before.following",
    "",
)
edit(
    "J4 reservations are not passed on",
    "a_quota_that_fills_meanwhile_refuses_nothing",
    remains.pass_remains,
    "in left.rooms:",
    "in ():",
)
edit(
    "J5 a change does not record what it has found",
    "a_changed_file_is_neither_removed_nor_replaced",
    Leftover.settle,
    "for row in change.found:",
    "for row in ():",
)
edit(
    "J6 a write leaves the journal before it is committed",
    "a_name_that_is_taken_stays_with_the_other",
    Journal.close,
    "if write.covered_by > committed",
    "if write.covered_by == math.inf",
)
replace(
    "J6 the journal has no limit",
    "the_journal_is_bounded",
    [Journal],
    "__init__",
    lambda self, _, *rest, init=Journal.__init__: init(self, 1 << 60, *rest),
)
edit(
    "J6 only a cached row says that a file is nameless",
    "a_file_without_a_name_takes_writes_when_its_row_is_not_cached",
    ChangingFile._enter,
    "self.history.version, self.is_nameless",
    "self.history.version, False",
)
edit(
    "J7 the recovery of a deferred size counts as a change",
    "a_deferred_size_that_was_never_used_is_no_conflict",
    Leftover.settle,
    "at + (inode in noted)",
    "at",
)
replace(
    "J8 time limits count during an outage",
    "calls_wait_for_as_long_as_the_outage_lasts",
    [_PatientBackoff],
    "is_over",
    _PatientBackoff.__base__.is_over,
)
edit(
    "J8 requests are not held back",
    "a_call_during_the_replay_sees_all_that_was_answered",
    Recovery._begin,
    "shared.leader.hold_requests()",
    "pass",
)
edit(
    "J9 the journal of an interrupted replay is dropped",
    "a_second_outage_during_the_replay_loses_nothing",
    Recovery._settle,
    "repetition.put_first(settled, has_times=at == 0 and case is self._case)",
    "repetition.put_first(settled, has_times=True) if at == 0 else None",
)
edit(
    "J9 times are not kept",
    "a_time_that_was_committed_before_its_data_stays",
    Repetition._set_mtime,
    "if inode not in self.set_aside:",
    "if False:",
)
edit(
    "J10 locks are not continued",
    "a_lock_that_nobody_has_wanted_is_kept",
    Recovery._inherit,
    "shared.locking.adopt(case.locks)",
    "case.locks = ()",
)
edit(
    "J11 an overwrite ignores others' changes",
    "an_overwrite_is_saved_aside_and_reported",
    Repetition._write,
    "if is_changed and not write.appends:",
    "if False:",
)
edit(
    "J11 an append keeps its offset",
    "appends_go_behind_those_of_others",
    Repetition._put,
    "(is_changed or row.size_bytes == write.offset)",
    "row.size_bytes == write.offset",
)
replace(
    "J11 others get the file between the parts of an append",
    "the_parts_of_an_append_stay_together",
    [repetition],
    "_with_appends_together",
    list,
)
edit(
    "J11 a file is removed although its new link is left out",
    "a_file_whose_new_link_is_left_out_is_not_removed",
    Repetition._leave_out,
    "self._spared.update(_numbers(entry.found))",
    "pass",
)
replace(
    "J11 data follows a mode that is left out",
    "a_mode_that_is_left_out_takes_the_later_data_along",
    [repetition],
    "_guards_data",
    lambda _: False,
)
replace(
    "J11 the maker of a name that is left out removes the other's",
    "a_name_that_serves_as_a_lock_is_not_taken_from_the_other",
    [UnmadeNames],
    "check",
    lambda *_: None,
)
edit(
    "J12 a call that has waited is not checked again",
    "a_program_that_has_lost_a_lock_changes_nothing_until_it_releases_it",
    Recovery.carry_out,
    "attempt(operation, session)",
    "attempt(operation, None)",
)
edit(
    "J12 only the locked file is left out",
    "nothing_is_applied_that_a_lost_lock_may_guard",
    Recovery._lose_locks,
    "repetition.barred.update(repetition.lockers[inode])",
    "pass",
)
edit(
    "J13 a replay without remains",
    "a_dropped_session_is_saved_aside_and_not_replayed",
    Recovery._apply_nothing,
    "case.repetition.give_up(reason)",
    "pass",
)
edit(
    "J14 the rescue copies what the writer may not read",
    "a_writer_gets_no_bytes_that_she_may_not_read",
    Rescue._copy_contents,
    "if not self._known.knows_inodes:",
    "if not (caller := ROOT):",
)
edit(
    "J14 nothing is saved",
    "a_name_that_is_taken_stays_with_the_other",
    Recovery._rescue,
    "await rescue.run(unapplied)",
    "pass",
)
replace(
    "J14 the leader is not asked about erasures",
    "under_a_credential_only_what_was_erased_is_not_saved_aside",
    [rescue],
    "ERASED_INODES",
    1000,
)
replace(
    "J15 the credit has no end",
    "a_full_cluster_refuses_the_write_and_nothing_else",
    [WriteCredit],
    "renew",
    lambda *_: None,
)
edit(
    "J16 a refusal is an error of the file",
    "a_full_cluster_refuses_the_write_and_nothing_else",
    WriteBack._failed,
    "if is_refusal:",
    "if False:",
)
edit(
    "J17 accepted data is dropped",
    "accepted_data_waits_for_space",
    FileSpace._wait,
    "if oldest > self.accepted:",
    "if True:",
)
edit(
    "J17 the data of a file that is being removed waits",
    "a_file_is_removed_before_its_data_is_refused",
    FileSpace._drop_if_unwanted,
    "if self._removals and self.stuck:",
    "if False:",
)
edit(
    "J17 a rename waits for space",
    "calls_that_lock_a_file_are_refused_while_its_data_waits_and_drop_none",
    FileSpace._wait,
    "scope.cancel()",
    "pass",
)
replace(
    "J18 a writer waits for the trash without end",
    "a_writer_waits_only_so_long_for_the_trash",
    [writer, sessions],
    "FREEING_S",
    1e9,
)
replace(
    "J19 what finds no space is saved aside",
    "a_replay_on_a_full_cluster_ends_once_its_user_has_made_room",
    [repetition],
    "_waits_for_space",
    lambda *_: False,
)
edit(
    "J19 a short file can be opened",
    "a_replay_on_a_full_cluster_ends_once_its_user_has_made_room",
    Recovery.until_whole,
    "await self._until_clear(",
    "(",
)
edit(
    "J19 a postponed inode keeps its number",
    "a_credential_makes_the_inodes_that_have_waited_for_space",
    Repetition._change,
    "0 if is_number_lost else number",
    "number",
)
replace(
    "J19 names overtake their data",
    "no_name_gets_ahead_of_data_that_a_replay_has_no_space_for",
    [Postponed],
    "holds_back",
    lambda *_: False,
)
replace(
    "J19 the second client waits for space, and holds the mount",
    "a_cluster_that_fills_during_the_replay_does_not_hold_up_the_mount",
    [WriteCredit],
    "is_stuck",
    False,
)
edit(
    "J19 entries outlast a session without remains",
    "what_waits_for_space_is_saved_aside_if_the_session_is_dropped",
    Recovery._apply_nothing,
    "earlier.has_remains = False",
    "pass",
)
edit(
    "J19 what a lock may guard is applied in part",
    "what_a_lock_may_guard_does_not_wait_for_space",
    Repetition._postpone,
    "self.barred.add(uid)",
    "pass",
)


def test_every_rule_has_a_mutant():
    rules = re.findall(r"^\| (J\d+) \|", (ROOT / "docs/internals/replay.md").read_text(), re.M)
    assert {name.split()[0] for name in MUTANTS} == set(rules)


@pytest.mark.parametrize("name", always(MUTANTS, "J11 an overwrite ignores others' changes"))
def test_a_scene_finds_the_mutant(name, tmp_path, expected_logs):
    expected_logs("")
    scene, plant = MUTANTS[name]
    with Taps() as taps:
        plant(taps)
        with pytest.raises((Exception, pytest.fail.Exception)) as raised:
            SCENES[scene](tmp_path)
    assert isinstance(innermost(raised.value), AssertionError | Failure | pytest.fail.Exception)
