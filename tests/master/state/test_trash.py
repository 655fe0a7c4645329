"""What is removed, replaced or emptied is kept for a while, and comes back whole."""

import errno
import stat
from typing import Any

import pytest

from dfs.layout import BLOCK_BYTES, CHUNK_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Credentials, Done, Refused
from dfs.messages.operations import (
    CommitWrite,
    Keep,
    MakeLink,
    QuotaState,
    Rename,
    SetAttributes,
    SetContents,
    SetQuota,
    SetXattr,
    Unlink,
)
from dfs.messages.trash import How
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import extents
from dfs.rules.namespace.records import key
from master.state import queries, trash
from master.state.commands import ForgetLost, KeepLost, RaiseLevel, RestoreName
from master.state.old_levels import IDENTITY, READ_ONLY_TRASH
from master.state.trash import DAY_NS, LEVEL
from tests.master.state import invariants
from tests.master.state.machine_driver import ALICE, BOB, Driver

MINUTE_NS, HOUR_NS = 60 * 10**9, 3600 * 10**9


@pytest.fixture
def driver() -> Driver:
    made = Driver()
    made.command(RaiseLevel(LEVEL))
    return made


def written(driver: Driver, name: bytes, parent: int = ROOT_INODE, **options: Any) -> int:
    """A file with a chunk."""
    inode = driver.file(name, parent, **options)
    driver.allocate(inode, 0, 1)
    driver.perform(CommitWrite(inode, 1000, ROOT, blocks=(0, 1, 0)))
    return inode


def restore(
    driver: Driver,
    name: bytes,
    *,
    parent: int = ROOT_INODE,
    to: tuple[int, bytes] | None = None,
    caller: Credentials = ROOT,
    version: int = -1,
    replaces: bool = False,
) -> Any:
    id, _ = trash.of_name(driver.tables, parent, name)[version]
    place = to or (parent, name)
    return driver.command(RestoreName(parent, name, id, *place, caller, replaces))


def test_a_removed_file_comes_back_as_it_was(driver: Driver) -> None:
    inode = written(driver, b"thesis")
    driver.perform(SetXattr(inode, b"user.k", b"v", 0, ROOT))
    before, chunks = driver.attributes(inode), driver.chunks(inode)
    driver.now_ns += HOUR_NS
    driver.remove(b"thesis")
    driver.reap()
    assert driver.names() == []
    assert trash.is_kept(driver.tables, inode)
    assert driver.doomed(1) == ()
    assert queries.orphans(driver.tables, 10) == ()
    answer = restore(driver, b"thesis")
    assert isinstance(answer, Attributes), answer
    after = driver.attributes(inode)
    assert (after.mode, after.mtime_ns, after.size_bytes) == (0o100644, before.mtime_ns, 1000)
    assert driver.chunks(inode) == chunks
    assert trash.count(driver.tables) == 0
    invariants.check(driver.tables)


def test_what_is_due_is_freed(driver: Driver) -> None:
    written(driver, b"old")
    driver.now_ns += HOUR_NS
    driver.remove(b"old")
    driver.reap()
    now = driver.now_ns
    assert trash.ending(driver.tables, now + 23 * HOUR_NS, 10) == ()
    due = trash.ending(driver.tables, now + 25 * HOUR_NS, 10)
    driver.command(ForgetLost(due))
    driver.reap()
    assert len(driver.doomed(1)) == 1
    invariants.check(driver.tables)


def test_a_directory_stays_as_long_as_what_was_in_it(driver: Driver) -> None:
    """An old file was moved into a new directory, and both were removed."""
    inode = written(driver, b"thesis")
    driver.now_ns += 100 * HOUR_NS
    directory = driver.directory(b"d")
    assert driver.command(KeepLost(directory, 20)) == Done()
    driver.rename((ROOT_INODE, b"thesis"), (directory, b"thesis"))
    driver.remove(b"thesis", directory)
    driver.remove_directory(b"d")
    for days in (1, 18):
        driver.now_ns += days * DAY_NS
        driver.command(ForgetLost(trash.ending(driver.tables, driver.now_ns, 10)))
        driver.reap()
        assert len(trash.of_name(driver.tables, ROOT_INODE, b"d")) == 1
        assert len(trash.of_name(driver.tables, directory, b"thesis")) == 1
    driver.now_ns += 2 * DAY_NS
    while due := trash.ending(driver.tables, driver.now_ns, 1):
        driver.command(ForgetLost(due))
    driver.reap()
    assert trash.count(driver.tables) == 0
    assert list(driver.tables.scan("settings", b"lost", b"lost c")) == []
    assert list(driver.tables.scan("settings", b"lost d", b"lost z")) == []
    assert driver.tables.get("inodes", key(inode)) is None
    invariants.check(driver.tables)


def test_a_directory_that_is_made_and_removed_again_and_again(driver: Driver) -> None:
    made = []
    for _ in range(10):
        made.append(driver.directory(b"build"))
        written(driver, b"f", made[-1])
        driver.now_ns += MINUTE_NS
        driver.remove(b"f", made[-1])
        driver.remove_directory(b"build")
        driver.reap()
    versions = [lost.inode for _, lost in trash.of_name(driver.tables, ROOT_INODE, b"build")]
    reached = [inode for inode in made if trash.of_name(driver.tables, inode, b"f")]
    assert reached == versions


def test_what_has_just_been_made_is_not_kept(driver: Driver) -> None:
    written(driver, b"a.o")
    driver.now_ns += 10 * 10**9
    driver.remove(b"a.o")
    driver.reap()
    assert trash.count(driver.tables) == 0
    assert len(driver.doomed(1)) == 1


def test_nothing_is_kept_for_longer_than_is_wanted(driver: Driver) -> None:
    above = driver.directory(b"above")
    below = driver.directory(b"below", above)
    for days in (30, 3, 0):
        written(driver, b"f", below)
        driver.now_ns += 100 * DAY_NS
        assert driver.command(KeepLost(above, days)) == Done()
        driver.remove(b"f", below)
        found = trash.of_name(driver.tables, below, b"f")
        if days:
            lost = found[-1][1]
            assert lost.ends_ns - lost.lost_ns == days * DAY_NS
    assert len(found) == 2
    assert isinstance(driver.command(KeepLost(above, -2)), Refused)


def test_a_file_that_is_saved_again_and_again_keeps_few_versions(driver: Driver) -> None:
    written(driver, b"letter")
    for _ in range(600):
        driver.now_ns += 28 * 10**9
        written(driver, b"new")
        driver.rename((ROOT_INODE, b"new"), (ROOT_INODE, b"letter"))
        driver.reap()
    versions = trash.of_name(driver.tables, ROOT_INODE, b"letter")
    ages = [(driver.now_ns - lost.lost_ns) / 1e9 for _, lost in versions]
    assert 8 < len(versions) < 40
    assert ages[0] > 17_000  # the first one
    assert ages[-1] < 60  # and the last one
    assert all(lost.how == How.REPLACED for _, lost in versions)
    driver.remove(b"letter")  # its inode is new, but the name is old
    assert trash.of_name(driver.tables, ROOT_INODE, b"letter")[-1][1].how == How.REMOVED
    invariants.check(driver.tables)


def test_a_deletion_outlasts_the_versions_before_it(driver: Driver) -> None:
    def save_by_hand() -> None:
        driver.now_ns += 10**9
        written(driver, b"new")
        driver.perform(Rename(ROOT_INODE, b"new", ROOT_INODE, b"f", 0, ROOT, keep=int(Keep.ALONE)))

    driver.command(RaiseLevel(IDENTITY))
    for _ in range(2):
        save_by_hand()
    driver.perform(Unlink(ROOT_INODE, b"f", ROOT, is_final=True))
    for _ in range(50):
        save_by_hand()
    version, deletion, *later = (lost for _, lost in trash.of_name(driver.tables, ROOT_INODE, b"f"))
    assert (version.how, deletion.how) == (How.REPLACED, How.REMOVED)
    assert deletion.ends_ns >= version.ends_ns
    assert len(later) < 25


def test_the_contents_of_an_emptied_file_are_a_version(driver: Driver) -> None:
    inode = written(driver, b"data")
    chunk = driver.chunks(inode).chunks[0].handle
    driver.now_ns += HOUR_NS
    driver.set(inode, size_bytes=0)
    driver.reap()
    [(id, lost)] = trash.of_name(driver.tables, inode, b"")
    assert (lost.how, lost.inode == inode) == (How.EMPTIED, False)
    assert driver.chunks(inode).chunks == ()
    assert driver.chunks(lost.inode).chunks[0].handle == chunk
    assert driver.doomed(1) == ()
    command = RestoreName(inode, b"", id, ROOT_INODE, b"data", ROOT, replaces=True)
    assert isinstance(driver.command(command), Attributes)
    assert driver.attributes(lost.inode).size_bytes == 1000
    invariants.check(driver.tables)


@pytest.mark.parametrize("is_reaped", [False, True])
def test_a_version_cannot_be_changed_by_its_number(driver: Driver, is_reaped: bool) -> None:
    inode = written(driver, b"data")
    driver.now_ns += HOUR_NS
    driver.set(inode, size_bytes=0)
    if is_reaped:
        driver.reap()
    [(_, lost)] = trash.of_name(driver.tables, inode, b"")
    driver.command(RaiseLevel(READ_ONLY_TRASH - 1))
    driver.set(lost.inode, mode=0o600)
    driver.command(RaiseLevel(READ_ONLY_TRASH))
    assert driver.fails(SetAttributes(lost.inode, ROOT, size_bytes=1)) == "ENOENT"
    assert driver.fails(CommitWrite(lost.inode, 2000, ROOT)) == "ENOENT"
    assert driver.attributes(lost.inode).size_bytes == 1000


def test_a_removed_file_can_be_changed_only_while_it_may_be_open(driver: Driver) -> None:
    driver.command(RaiseLevel(READ_ONLY_TRASH))
    inode = written(driver, b"data")
    driver.now_ns += HOUR_NS
    driver.remove(b"data")
    assert driver.set(inode, size_bytes=500).size_bytes == 500
    driver.reap()
    assert driver.fails(SetAttributes(inode, ROOT, size_bytes=1)) == "ENOENT"


def test_a_small_file_is_emptied(driver: Driver) -> None:
    inode = driver.file(b"small")
    driver.perform(SetContents(inode, b"text", 4, checksum(b"text"), ROOT))
    driver.now_ns += HOUR_NS
    driver.set(inode, size_bytes=0)
    driver.perform(SetContents(inode, b"other", 5, checksum(b"other"), ROOT))
    [(_, lost)] = trash.of_name(driver.tables, inode, b"")
    assert driver.tables.get("contents", key(lost.inode)).endswith(b"text")  # type: ignore[union-attr]
    invariants.check(driver.tables)


def test_hard_links_come_back_as_such(driver: Driver) -> None:
    inode = written(driver, b"one")
    driver.perform(MakeLink(inode, ROOT_INODE, b"two", ROOT))
    driver.now_ns += HOUR_NS
    driver.remove(b"one")
    driver.remove(b"two")
    driver.reap()
    restore(driver, b"one")
    restore(driver, b"two")
    assert driver.attributes(inode).nlink == 2
    invariants.check(driver.tables)


def test_a_directory_comes_back_under_another_name(driver: Driver) -> None:
    inode = driver.directory(b"d")
    driver.now_ns += HOUR_NS
    driver.remove_directory(b"d")
    driver.reap()
    other = driver.directory(b"other")
    assert isinstance(restore(driver, b"d", to=(other, b"back")), Attributes)
    assert driver.attributes(inode).nlink == 2
    assert driver.attributes(other).nlink == 3
    assert driver.names(other) == [b"back"]
    invariants.check(driver.tables)


def test_a_name_in_use_is_replaced_only_if_that_is_wanted(driver: Driver) -> None:
    first = written(driver, b"f")
    driver.now_ns += HOUR_NS
    driver.remove(b"f")
    second = written(driver, b"f")
    driver.now_ns += HOUR_NS
    refused = restore(driver, b"f")
    assert refused.errno == errno.EEXIST
    assert isinstance(restore(driver, b"f", replaces=True), Attributes)
    assert driver.attributes(first).nlink == 1
    [(_, lost)] = trash.of_name(driver.tables, ROOT_INODE, b"f")
    assert lost.inode == second
    invariants.check(driver.tables)


def test_what_comes_back_counts_against_the_quota_of_its_place(driver: Driver) -> None:
    places = [driver.directory(name) for name in (b"a", b"b")]
    for place in places:
        driver.done(SetQuota(place, 2, 0, QuotaState.IN_FORCE, ROOT))
    inode = written(driver, b"f", places[0])
    driver.now_ns += HOUR_NS
    driver.remove(b"f", places[0])
    other = driver.file(b"other", places[1])
    refused = restore(driver, b"f", parent=places[0], to=(places[1], b"f"))
    assert refused.errno == errno.EDQUOT
    driver.remove(b"other", places[1])
    assert driver.attributes(other).nlink == 0
    answer = restore(driver, b"f", parent=places[0], to=(places[1], b"f"))
    assert answer.quota == driver.attributes(inode).quota == places[1]
    invariants.check(driver.tables)


def test_only_who_may_remove_a_name_brings_it_back(driver: Driver) -> None:
    home = driver.directory(b"home", mode=0o777 | stat.S_ISVTX)
    written(driver, b"f", home, caller=ALICE)
    driver.now_ns += HOUR_NS
    driver.remove(b"f", home, ALICE)
    assert restore(driver, b"f", parent=home, caller=BOB).errno == errno.EPERM
    assert isinstance(restore(driver, b"f", parent=home, caller=ALICE), Attributes)
    assert trash.of_name(driver.tables, home, b"f") == []


def test_moves_and_exchanges_lose_nothing(driver: Driver) -> None:
    written(driver, b"a")
    written(driver, b"b")
    driver.now_ns += HOUR_NS
    driver.rename((ROOT_INODE, b"a"), (ROOT_INODE, b"c"))
    driver.rename((ROOT_INODE, b"b"), (ROOT_INODE, b"c"), flags=2)
    assert trash.count(driver.tables) == 0


def test_nothing_is_kept_below_the_level() -> None:
    driver = Driver()
    driver.command(RaiseLevel(LEVEL - 1))
    written(driver, b"f")
    driver.now_ns += HOUR_NS
    driver.remove(b"f")
    driver.reap()
    assert trash.count(driver.tables) == 0
    assert len(driver.doomed(1)) == 1


@pytest.mark.parametrize("at_once", [2, 1024])
def test_a_long_file_keeps_all_its_chunks(
    driver: Driver, at_once: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`at_once`: so many are dropped in one step."""
    monkeypatch.setattr(extents, "DROPS_AT_ONCE", at_once)
    inode = driver.file(b"long")
    for _ in range(2):
        driver.allocate(inode, 0, 5)
        driver.perform(CommitWrite(inode, 5 * CHUNK_BYTES, ROOT, blocks=(1, 3, 0, 4, 2, 0)))
        handles = [chunk.handle for chunk in driver.chunks(inode).chunks]
        driver.now_ns += HOUR_NS
        driver.set(inode, size_bytes=0)
        _, lost = trash.of_name(driver.tables, inode, b"")[-1]
        assert [chunk.handle for chunk in driver.chunks(lost.inode).chunks] == handles
        kept = driver.attributes(lost.inode)
        assert (kept.size_bytes, kept.allocated_bytes) == (5 * CHUNK_BYTES, 5 * BLOCK_BYTES)
    assert trash.count(driver.tables) == 2
    invariants.check(driver.tables)


def save(driver: Driver, name: bytes, *, like_vim: bool) -> None:
    """Write the file anew, after it was renamed or removed."""
    if like_vim:
        driver.rename((ROOT_INODE, name), (ROOT_INODE, name + b"~"))
    else:
        driver.remove(name)
    driver.now_ns += 10**8
    written(driver, name)
    if like_vim:
        driver.remove(name + b"~")


def tidy(driver: Driver) -> None:
    driver.command(ForgetLost(trash.ending(driver.tables, driver.now_ns, 100)))
    driver.reap()


@pytest.mark.parametrize("like_vim", [True, False])
def test_a_file_that_is_written_anew_keeps_its_age(driver: Driver, *, like_vim: bool) -> None:
    written(driver, b"thesis")
    for pause_ns in (10 * DAY_NS, 10**9, HOUR_NS, 10 * 10**9):
        driver.now_ns += pause_ns
        tidy(driver)
        save(driver, b"thesis", like_vim=like_vim)
    driver.remove(b"thesis")
    versions = [lost for _, lost in trash.of_name(driver.tables, ROOT_INODE, b"thesis")]
    assert len(versions) >= 3
    assert {lost.ends_ns - lost.lost_ns for lost in versions} == {30 * DAY_NS}
    assert trash.count(driver.tables) == len(versions)
    driver.now_ns += 31 * DAY_NS
    tidy(driver)
    assert [at for at, _ in driver.tables.scan("settings", b"lost", b"losu")] == [b"lost c"]
    invariants.check(driver.tables)


@pytest.mark.parametrize("is_moved", [True, False])
def test_a_name_that_was_free_for_a_while_is_new(driver: Driver, *, is_moved: bool) -> None:
    written(driver, b"f")
    driver.now_ns += DAY_NS
    if is_moved:
        driver.rename((ROOT_INODE, b"f"), (ROOT_INODE, b"g"))
    else:
        driver.remove(b"f")
    driver.now_ns += 2 * MINUTE_NS
    written(driver, b"f")
    driver.remove(b"f")
    assert trash.count(driver.tables) == (not is_moved)


def test_the_journals_of_a_database_do_not_inherit_an_age_for_ever(driver: Driver) -> None:
    written(driver, b"journal")
    driver.now_ns += HOUR_NS
    for _ in range(30):
        save(driver, b"journal", like_vim=False)
    _, last = trash.of_name(driver.tables, ROOT_INODE, b"journal")[-1]
    assert driver.now_ns - last.lost_ns > 10**9
