"""Snapshots keep their rows and chunks whatever happens, and keep nothing that they do not need."""

import pytest

from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes
from dfs.messages.metadata import Numbered
from dfs.messages.operations import (
    Create,
    InheritQuota,
    QuotaState,
    ReplaceChunk,
    SetQuota,
    SetXattr,
)
from dfs.rules.namespace import queries as namespace
from dfs.rules.namespace.records import key
from dfs.rules.namespace.tables import DENTRIES, INODES
from master.check.past import starting_with
from master.state import queries, snapshots, trash
from master.state.commands import ApplyOperations, RestoreName, TakeNumbers
from master.state.quotas import quota_use
from master.state.snapshots import past
from master.state.snapshots.past import AsOf
from tests.master.state import invariants
from tests.master.state.history_model import History, Snapshotting
from tests.master.state.machine_driver import SESSION

HOUR_NS = 3600 * 10**9


@pytest.fixture
def state() -> Snapshotting:
    return Snapshotting()


def check(state: Snapshotting) -> None:
    state.check_snapshots()
    state.check_references()
    invariants.check(state.tables)


def play(seed: int, steps: int) -> None:
    history = History(seed)
    for step in range(steps):
        history.step()
        if step % 25 == 0:
            check(history)
    history.remove_all_files()
    while history.copies:
        check(history)
        history.sweep()
        history.check_nothing_is_wasted()
        history.drop(history.random.choice(list(history.copies)))
    history.sweep()
    check(history)
    assert not history.records()
    assert not list(starting_with(history.tables, past.INDEX))
    assert queries.counts(history.tables).chunks == 0
    assert snapshots.catalog(history.tables).contents_bytes == 0


@pytest.mark.long_except("0", "1", "1027414017")
@pytest.mark.seeds(*range(10), 1027414017)
def test_snapshots_equal_their_copies_in_random_histories(seed: int) -> None:
    play(seed, 250)


def test_an_older_snapshot_gets_the_rows_of_a_removed_one(state: Snapshotting) -> None:
    """The obvious rule drops the records of the removed snapshot. The older one read them, too."""
    file = state.written(b"file")
    first, second = state.take(), state.take()
    state.set(file, size_bytes=0, mode=0o600)
    state.drop(second)
    state.sweep()
    assert namespace.attributes(AsOf(state.tables, first), file).size_bytes == 1000
    check(state)


def test_an_older_snapshot_keeps_its_own_row_when_a_newer_one_goes(state: Snapshotting) -> None:
    file, first = state.file(b"file", mode=0o644), state.take()
    state.set(file, mode=0o600)
    second = state.take()
    state.set(file, mode=0o400)
    state.drop(second)
    state.sweep()
    assert namespace.attributes(AsOf(state.tables, first), file).mode == 0o100644
    assert [old.number for old in state.records()] == [first]


@pytest.mark.parametrize("how", ["cut", "copied", "freed"])
def test_a_chunk_that_moves_to_the_past_stays(state: Snapshotting, how: str) -> None:
    """Counted row by row, it would lose its last reference before the past adds one."""
    file = state.written(b"file")
    [chunk], number = state.chunks(file).chunks, state.take()
    if how == "cut":
        state.set(file, size_bytes=0)
    elif how == "copied":
        state.perform(ReplaceChunk(file, 0, chunk.handle, chunk.generation, 0, (1, 2, 3), 3, 1))
    else:
        state.remove(b"file")
    state.forget_trash()
    assert state.doomed(1) == ()
    state.drop(number)
    state.sweep()
    assert state.doomed(1) == (chunk.handle,)


@pytest.mark.parametrize("newest_is_removed", [False, True])
def test_files_between_two_snapshots_leave_nothing(
    state: Snapshotting, newest_is_removed: bool
) -> None:
    first = state.command(TakeNumbers(10)).first  # as a mount reserves them
    state.take()
    if newest_is_removed:
        state.drop(state.take())
    for number in range(first, first + 10):
        state.sequence += 1
        create = Create(ROOT_INODE, b"%d" % number, 0o644, True, ROOT)
        numbered = Numbered(state.sequence, create, number=number)
        state.command(ApplyOperations(SESSION, state.sequence, (numbered,)))
        state.store(number, b"small")
        state.remove(create.name)
        state.written(b"large")
        state.remove(b"large")
    state.reap()
    state.take()
    assert [(old.table, old.row_key) for old in state.records()] == [(INODES, key(ROOT_INODE))]
    assert queries.counts(state.tables).chunks == 0


def test_snapshots_do_not_keep_what_was_in_the_trash(state: Snapshotting) -> None:
    state.written(b"file")
    named = state.take()
    state.now_ns += HOUR_NS
    state.remove(b"file")
    state.reap()
    state.take()
    state.forget_trash()
    assert state.doomed(1) == ()
    state.drop(named)
    state.sweep()
    assert len(state.doomed(1)) == 1
    assert not state.records()


def test_a_file_that_came_back_skips_the_snapshot_that_lacks_it(state: Snapshotting) -> None:
    file = state.written(b"file")
    state.done(SetXattr(file, b"user.k", b"v", 0, ROOT))
    first = state.take()
    state.now_ns += HOUR_NS
    state.remove(b"file")
    state.take()
    [(id, _)] = trash.of_name(state.tables, ROOT_INODE, b"file")
    restore = RestoreName(ROOT_INODE, b"file", id, ROOT_INODE, b"back", ROOT)
    assert isinstance(state.command(restore), Attributes)
    third = state.take()
    state.remove(b"back")
    state.forget_trash()
    for number, doomed in ((third, 0), (first, 1)):
        state.drop(number)
        state.sweep()
        check(state)
        assert len(state.doomed(1)) == doomed


def test_a_file_that_only_a_removed_snapshot_had_goes_to_no_older_one(state: Snapshotting) -> None:
    number = state.command(TakeNumbers(1)).first  # so the older snapshot could have it
    state.take()
    state.sequence += 1
    create = Numbered(state.sequence, Create(ROOT_INODE, b"file", 0o644, True, ROOT), number=number)
    state.command(ApplyOperations(SESSION, state.sequence, (create,)))
    state.allocate(number, 0, 1)
    state.take()
    state.remove(b"file")
    state.take()
    state.drop(2)
    state.forget_trash()
    state.sweep()
    assert len(state.doomed(1)) == 1


def test_a_scan_may_end_right_behind_a_name(state: Snapshotting) -> None:
    state.file(b"a")
    then, at = AsOf(state.tables, state.take()), key(ROOT_INODE) + b"a"
    state.remove(b"a")
    assert [found for found, _ in then.scan(DENTRIES, at, at + b"\0")] == [at]
    assert not list(then.scan(DENTRIES, key(ROOT_INODE), at))
    assert not list(then.scan(DENTRIES, at + b"\0"))


def test_what_only_snapshots_have_counts_against_no_quota(state: Snapshotting) -> None:
    def used() -> tuple[int, int]:
        quota = quota_use.find(state.tables, home)
        assert quota is not None
        return quota.files_used, quota.bytes_used

    home = state.directory(b"home")
    state.done(SetQuota(home, 2, 1 << 20, QuotaState.IN_FORCE, ROOT))
    state.done(InheritQuota(home, 0, 2**62))
    empty = used()
    for _ in range(3):  # together these files exceed the quota
        state.written(b"file", home)
        full = used()
        state.take()
        assert used() == full != empty
        state.remove(b"file", home)
        state.forget_trash()
        assert used() == empty
    for number in list(state.copies):
        check(state)
        state.drop(number)
        state.sweep()
        assert used() == empty
