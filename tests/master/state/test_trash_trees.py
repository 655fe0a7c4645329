"""A removed tree is kept whole, and comes back as it was when its removal began."""

import pytest

from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, QuotaState, SetQuota, Unlink
from dfs.messages.trash import Eviction, Why
from master.history import restore_steps
from master.state import queries, trash
from master.state.activity import evictions
from master.state.commands import EvictLost, ForgetLost, KeepLost
from master.state.old_levels import LAST_DELETION
from master.state.trash import DAY_NS, records, trees
from tests.master.state import invariants
from tests.master.state.machine_driver import BOB
from tests.master.state.trees import HOUR_NS, SECOND_NS, Trees


def assert_all_ends(state: Trees) -> None:
    """In the end the trash leaves no record behind, and no inode."""
    invariants.check(state.tables)
    for name in state.names():
        state.remove_tree(ROOT_INODE, name)
    state.wait(100 * DAY_NS)
    assert [at for at, _ in state.tables.scan("settings", b"lost", b"lost m")] == [b"lost c"]
    assert [at for at, _ in state.tables.scan("settings", b"lost n", b"lost w")] == []
    assert (queries.counts(state.tables).inodes, queries.counts(state.tables).chunks) == (1, 0)
    invariants.check(state.tables)


@pytest.mark.seeds(*range(12))
def test_a_random_tree_of_mixed_ages_comes_back_as_it_was(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restore_steps, "AT_ONCE", 4)
    state = Trees(seed)
    random, top, born_ns = state.random, state.directory(b"top"), state.now_ns
    for pause_ns in (random.choice((0, DAY_NS, 3 * DAY_NS)), HOUR_NS, 60 * SECOND_NS, 0):
        for _ in range(random.randrange(10, 40)):
            state.change_at_random(top)
        state.wait(pause_ns)
    tells = seed % 3 > 0
    state.wait(0 if tells else 2 * trees.RUN_GAP_NS)
    before, kept_ns = state.described(top), min(29 * DAY_NS, 24 * (state.now_ns - born_ns))
    step_ns = random.choice((0, 15 * SECOND_NS if tells else 2 * SECOND_NS))
    state.remove_tree(ROOT_INODE, b"top", tells=tells, step_ns=step_ns)
    state.wait(random.choice((0, kept_ns // 2)))
    state.restore(ROOT_INODE, b"top", most=random.randrange(20))
    state.wait(kept_ns // 2 - SECOND_NS)
    for _ in range(2):
        assert state.restore(ROOT_INODE, b"top") == {}
        assert state.described(top) == before
    assert_all_ends(state)


@pytest.fixture
def state() -> Trees:
    """/top has `a`, `b` and `sub/c` since a day."""
    made = Trees()
    top = made.directory(b"top")
    for name, parent in ((b"a", top), (b"b", top), (b"c", made.directory(b"sub", top))):
        made.store(made.file(name, parent), name)
    made.wait(DAY_NS)
    return made


WHOLE = {"a": b"a", "b": b"b", "sub": {"c": b"c"}}


def test_a_new_name_that_nobody_has_listed_is_not_kept(state: Trees) -> None:
    top = state.inode("top")
    for listed in (0, 5):
        state.file(b"journal", top)
        assert trash.are_first_losses(state.tables, [Unlink(top, b"journal", ROOT)])
        state.done(Unlink(top, b"journal", ROOT, listed=listed))
    assert trash.count(state.tables) == 0
    state.file(b"journal", top)
    unlink = Unlink(top, b"journal", ROOT, listed=8)
    assert trash.are_first_losses(state.tables, [unlink])
    assert not trash.are_first_losses(state.tables, [unlink], least_inode=1 << 40)
    assert not trash.are_first_losses(state.tables, [Unlink(1 << 40, b"x", ROOT, listed=8)])
    state.done(unlink)
    assert not trash.are_first_losses(state.tables, [unlink])
    state.wait(HOUR_NS - SECOND_NS)
    assert trash.count(state.tables) == 1
    state.wait(2 * SECOND_NS)
    assert trash.count(state.tables) == 0


def test_the_backup_of_an_editor_is_a_part_of_its_tree(state: Trees) -> None:
    top = state.inode("top")
    state.rename((top, b"a"), (top, b"a~"))
    state.store(state.file(b"a", top), b"new")
    began_ns = state.now_ns
    state.remove(b"a~", top)
    state.remove_tree(ROOT_INODE, b"top", tells=False)
    assert trees.removals(state.tables, top).began_ns > began_ns
    assert state.restore(ROOT_INODE, b"top") == {}
    assert state.contents(top) == WHOLE | {"a": b"new", "a~": b"a"}


@pytest.mark.parametrize("in_sum", [False, True])
def test_what_was_evicted_is_named(state: Trees, *, in_sum: bool) -> None:
    top, sub = state.inode("top"), state.inode("top/sub")
    state.remove_tree(ROOT_INODE, b"top")
    going = [records.records_of(state.tables, sub, 1)[0]] * 2  # not before `c`
    going[1:1] = [records.key_of(sub, b"c", trash.of_name(state.tables, sub, b"c")[0][0])]
    state.command(EvictLost(tuple(going), Eviction.MASTERS_FULL, in_sum))
    state.wait(20 * DAY_NS)
    missing = state.restore(ROOT_INODE, b"top")
    assert missing == {b"" if in_sum else b"c": Why.EVICTED}
    assert state.contents(top) == {"a": b"a", "b": b"b"} | ({} if in_sum else {"sub": {}})
    [told] = evictions.recent(state.tables, state.now_ns - 20 * DAY_NS)
    assert told.names == 1 + in_sum
    assert evictions.recent(state.tables, state.now_ns) == ()
    assert_all_ends(state)


def test_a_directory_that_keeps_less_is_named(state: Trees) -> None:
    state.command(KeepLost(state.inode("top/sub"), 1))
    state.remove_tree(ROOT_INODE, b"top")
    state.wait(2 * DAY_NS)
    assert state.restore(ROOT_INODE, b"top") == {b"": Why.NOT_KEPT}
    assert state.contents(state.inode("top")) == WHOLE | {"sub": {}}


def test_a_name_that_was_lost_long_before_its_directory_ends_in_its_own_time(state: Trees) -> None:
    top = state.inode("top")
    state.wait(2 * DAY_NS)
    state.remove(b"a", top)
    state.wait(28 * DAY_NS)
    state.remove_tree(ROOT_INODE, b"top")
    state.wait(17 * DAY_NS)
    assert [len(trash.of_name(state.tables, top, name)) for name in (b"a", b"b")] == [0, 1]
    assert_all_ends(state)


def test_a_removal_that_took_too_long_is_named(state: Trees) -> None:
    state.remove_tree(ROOT_INODE, b"top", step_ns=HOUR_NS // 2)
    assert state.restore(ROOT_INODE, b"top") == {b"top": Why.SLOW}


def test_half_a_restore_that_is_removed_again_comes_back_whole(state: Trees) -> None:
    state.remove_tree(ROOT_INODE, b"top")
    state.restore(ROOT_INODE, b"top", most=1)
    state.wait(2 * HOUR_NS)
    state.remove_tree(ROOT_INODE, b"top")
    assert state.restore(ROOT_INODE, b"top") == {}
    assert state.contents(state.inode("top")) == WHOLE


def test_a_repeated_restore_leaves_alone_what_was_removed_since(state: Trees) -> None:
    state.remove_tree(ROOT_INODE, b"top")
    state.restore(ROOT_INODE, b"top")
    state.remove(b"a", state.inode("top"))
    assert state.restore(ROOT_INODE, b"top") == {}
    assert state.names(state.inode("top")) == [b"b", b"sub"]


def test_a_hard_link_across_the_border_of_a_quota_comes_back(state: Trees) -> None:
    top, sub = state.inode("top"), state.inode("top/sub")
    state.perform(MakeLink(state.inode("top/a"), sub, b"link", ROOT))
    state.done(SetQuota(sub, 10, 0, QuotaState.IN_FORCE, ROOT))
    state.remove_tree(ROOT_INODE, b"top")
    assert state.restore(ROOT_INODE, b"top") == {}
    assert state.inode("top/sub/link") == state.inode("top/a")
    assert state.attributes(sub).quota == sub != top
    invariants.check(state.tables)


def test_a_directory_that_is_made_and_removed_without_end_has_few_versions(state: Trees) -> None:
    for _ in range(trash.VERSIONS_MAX + 9):
        state.file(b"pid", state.directory(b"lock"))
        state.remove_tree(ROOT_INODE, b"lock")
    assert len(trash.of_name(state.tables, ROOT_INODE, b"lock")) == trash.VERSIONS_MAX
    assert_all_ends(state)


# -- undoing what was lost since a time


def test_all_losses_since_a_time_are_undone_once(state: Trees) -> None:
    top = state.inode("top")
    state.store(state.file(b"gone before", top), b"x")
    state.perform(MakeLink(state.inode("top/b"), top, b"link", ROOT))
    state.remove(b"gone before", top)
    since_ns = state.now_ns + 1
    for data in (b"wrong", b"worse"):
        state.wait(HOUR_NS)
        state.save(top, b"a", data)
        state.set(state.inode("top/b"), size_bytes=0)
        state.store(state.inode("top/b"), data)
    for name in (b"made", b"db-journal", b"index.lock"):
        state.store(state.file(name, top), b"made")
        state.remove(name, top)
    state.remove_tree(top, b"sub")
    removed = {"a": b"worse", "b": b"worse", "link": b"worse", "made": b"made"}
    passed = dict.fromkeys((b"db-journal", b"index.lock"), Why.PASSED)
    assert state.undo(b"top", since_ns, removed_only=True) == passed
    assert state.contents(top) == WHOLE | removed
    undone_ns = state.now_ns + 1
    for _ in range(2):
        assert state.undo(b"top", since_ns) == passed
        assert state.contents(top) == WHOLE | {"link": b"b", "made": b"made"}
    assert state.undo(b"top", undone_ns) == {}
    assert state.contents(top) == WHOLE | removed
    assert_all_ends(state)


@pytest.mark.parametrize("mode", [0o755, 0o777])
def test_a_directory_that_was_made_anew_gets_the_old_names(state: Trees, mode: int) -> None:
    since_ns = state.now_ns + 1
    state.remove_tree(ROOT_INODE, b"top")
    top = state.directory(b"top", mode=mode)
    state.store(state.file(b"new", state.directory(b"sub", top)), b"new")
    state.store(state.file(b"a", top), b"other")
    unchanged = state.contents(top)
    for _ in range(2):
        missing = state.undo(b"top", since_ns)
        if mode == 0o755:
            assert (missing, state.contents(top)) == (
                {},
                WHOLE | {"sub": {"c": b"c", "new": b"new"}},
            )
        else:  # others could enter it
            assert (missing, state.contents(top)) == ({b"top": Why.REFUSED}, unchanged)
    assert_all_ends(state)


def test_a_version_that_was_thinned_out_is_named(state: Trees) -> None:
    top = state.inode("top")
    state.save(top, b"a", b"good")
    since_ns = state.now_ns + 1
    for pause_s in (60, 60, 240):
        state.wait(pause_s * SECOND_NS)
        state.save(top, b"a", b"bad")
    assert state.undo(b"top", since_ns) == {b"a": Why.THINNED}


@pytest.mark.parametrize("level", [LAST_DELETION - 1, LAST_DELETION])
def test_the_last_deletion_of_a_name_is_not_thinned_out_from_its_level_on(level) -> None:
    state, deleted = Trees(level=level), []
    for _ in range(3):
        deleted.append(state.store(state.file(b"a", ROOT_INODE), b"of another file"))
        state.wait(HOUR_NS)
        state.done(Unlink(ROOT_INODE, b"a", ROOT, is_final=True))
    for pause_ns in (0, HOUR_NS, 10 * HOUR_NS):
        state.wait(pause_ns)
        state.save(ROOT_INODE, b"a", b"own")
    found = trash.of_name(state.tables, ROOT_INODE, b"a")
    first, _, last = deleted
    wanted = [first, last] if level == LAST_DELETION else [first]
    assert [lost.inode for _, lost in found if lost.is_deleted] == wanted
    state.remove(b"a")
    assert_all_ends(state)


def test_versions_follow_a_file_and_stay_private(state: Trees) -> None:
    top, sub = state.inode("top"), state.inode("top/sub")
    since_ns = state.now_ns + 1
    state.save(top, b"a", b"second")
    state.rename((top, b"a"), (top, b"renamed"))
    [(_, version)] = trash.of_name(state.tables, top, b"renamed")
    assert restore_steps.may_see(state.tables, version, BOB)
    state.rename((top, b"renamed"), (sub, b"moved"))
    [(_, version)] = trash.of_name(state.tables, sub, b"moved")
    assert not restore_steps.may_see(state.tables, version, BOB)
    assert trash.of_name(state.tables, top, b"renamed") == []
    assert state.undo(b"top", since_ns) == {}
    assert state.contents(top) == {"b": b"b", "sub": {"c": b"c", "moved": b"a"}}
    assert trash.of_name(state.tables, top, b"a") == []
    assert_all_ends(state)


def test_a_file_that_a_wrong_move_has_replaced_stays_under_its_name(state: Trees) -> None:
    top = state.inode("top")
    state.rename((top, b"a"), (top, b"b"))
    state.rename((top, b"b"), (top, b"a"))
    assert state.restore(top, b"b") == {}
    assert (state.contents(top), trash.count(state.tables)) == (WHOLE, 0)
    invariants.check(state.tables)


def test_a_directory_that_is_purged_takes_its_note_of_evicted_names_along(state: Trees) -> None:
    sub = state.inode("top/sub")
    state.remove_tree(ROOT_INODE, b"top")
    inner = records.key_of(sub, b"c", trash.of_name(state.tables, sub, b"c")[0][0])
    state.command(EvictLost((inner,), Eviction.MASTERS_FULL, True))
    assert records.of_name(state.tables, sub, records.MANY, notes=True)
    state.command(ForgetLost(tuple(records.records_of(state.tables, sub, 1)), True))
    assert not records.of_name(state.tables, sub, records.MANY, notes=True)
    assert_all_ends(state)
