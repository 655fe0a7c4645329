"""Quotas by the masters' state machine: what counts, what is refused, what is promised."""

import pytest

from dfs.layout import BLOCK_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Credentials, Done, Refused
from dfs.messages.metadata import Numbered, RoomTaken
from dfs.messages.operations import (
    CommitWrite,
    Create,
    InheritQuota,
    MakeLink,
    QuotaState,
    Rename,
    RenameFlags,
    SetQuota,
    TakeRoom,
)
from dfs.rules.namespace.records import FIRST_COOKIE, key
from master.check.state import check_state
from master.scanning.findings import Found, Kind
from master.state.commands import ApplyOperations, EndSession, TakeNumbers
from master.state.quotas import quota_use
from master.state.quotas.quota_use import Quota
from tests.master.state.machine_driver import SESSION, Driver

ALL_COOKIES = 2**62


class Quotas(Driver):
    """/home has a quota, /home/own another one below it."""

    def __init__(self) -> None:
        super().__init__()
        self.home = self.directory(b"home")
        self.own = self.directory(b"own", self.home)

    def limit(self, directory: int, files: int = 0, size: int = 0) -> None:
        self.done(SetQuota(directory, files, size, QuotaState.IN_FORCE, ROOT))
        self.done(InheritQuota(directory, 0, ALL_COOKIES))

    def quota(self, directory: int) -> Quota:
        found = quota_use.find(self.tables, directory)
        assert found is not None
        return found

    def used(self, directory: int) -> tuple[int, int]:
        found = self.quota(directory)
        return found.files_used, found.bytes_used

    def write(self, inode: int, blocks: int) -> None:
        self.allocate(inode, 0, 1)
        self.done(CommitWrite(inode, blocks * BLOCK_BYTES, ROOT, blocks=(0, blocks, 0)))

    def findings(self) -> list[Found]:
        return [event for event in check_state(self.tables) if isinstance(event, Found)]


@pytest.fixture
def tree() -> Quotas:
    return Quotas()


def test_what_is_below_counts_against_all_quotas_above(tree: Quotas) -> None:
    tree.limit(tree.home, files=100)
    tree.limit(tree.own, size=10 * BLOCK_BYTES)
    inode = tree.file(b"f", tree.own)
    tree.write(inode, 3)
    assert tree.used(tree.own) == (2, 3 * BLOCK_BYTES)
    assert tree.used(tree.home) == (3, 3 * BLOCK_BYTES)
    assert not tree.findings()


def test_a_quota_on_what_is_there_takes_over_those_below(tree: Quotas) -> None:
    tree.write(tree.file(b"f", tree.own), 2)
    tree.limit(tree.own)
    tree.limit(tree.home)
    assert tree.used(tree.home) == (3, 2 * BLOCK_BYTES)
    assert tree.quota(tree.own).above == tree.home
    assert not tree.findings()


def test_one_file_too_many_is_refused_and_room_comes_back(tree: Quotas) -> None:
    tree.limit(tree.home, files=3)  # itself, its directory, and one more
    tree.file(b"one", tree.home)
    assert tree.fails(Create(tree.own, b"two", 0o644, True, ROOT)) == "EDQUOT"
    tree.remove(b"one", tree.home)
    tree.file(b"two", tree.own)
    tree.reap()
    assert tree.used(tree.home) == (3, 0)
    assert not tree.findings()


def test_nothing_moves_between_quotas(tree: Quotas) -> None:
    tree.limit(tree.home)
    inside, outside = tree.file(b"in", tree.home), tree.file(b"out")
    assert tree.fails(Rename(ROOT_INODE, b"out", tree.own, b"x", 0, ROOT)) == "EXDEV"
    assert tree.fails(Rename(tree.home, b"in", ROOT_INODE, b"x", 0, ROOT)) == "EXDEV"
    assert tree.fails(MakeLink(outside, tree.home, b"x", ROOT)) == "EXDEV"
    tree.done(Rename(tree.home, b"in", tree.own, b"in", 0, ROOT))
    tree.perform(MakeLink(inside, tree.home, b"again", ROOT))
    assert not tree.findings()


def test_a_file_with_a_name_outside_counts_where_it_is_moved(tree: Quotas) -> None:
    """Such a name is older than the quota."""
    inode, one, other = tree.file(b"f", tree.own), tree.directory(b"one"), tree.directory(b"other")
    tree.perform(MakeLink(inode, one, b"f", ROOT))
    tree.limit(tree.own, files=9)
    tree.remove(b"f", tree.own)
    assert tree.used(tree.own) == (2, 0)
    tree.rename((one, b"f"), (other, b"f"))
    assert tree.used(tree.own) == (1, 0)
    assert tree.attributes(inode).quota == 0
    assert not tree.findings()


def test_a_removed_quota_leaves_nothing_behind(tree: Quotas) -> None:
    tree.limit(tree.home, files=50)
    tree.limit(tree.own, files=2)
    tree.file(b"f", tree.own)
    tree.done(SetQuota(tree.own, 0, 0, QuotaState.REMOVING, ROOT))
    tree.done(InheritQuota(tree.own, 0, ALL_COOKIES))
    assert quota_use.find(tree.tables, tree.own) is None
    assert tree.used(tree.home) == (3, 0)
    assert not tree.findings()


def test_a_rename_while_a_quota_is_set_escapes_nothing(tree: Quotas) -> None:
    top = tree.directory(b"top")
    early, late = tree.file(b"early", top), tree.file(b"late", top)
    tree.done(SetQuota(top, 0, 0, QuotaState.SETTING, ROOT))
    tree.done(InheritQuota(top, 0, FIRST_COOKIE))
    assert (tree.attributes(early).quota, tree.attributes(late).quota) == (top, 0)
    exchange = Rename(top, b"early", top, b"late", RenameFlags.EXCHANGE, ROOT)
    assert tree.fails(exchange) == "EXDEV"
    tree.rename((top, b"late"), (top, b"early"))
    tree.done(InheritQuota(top, FIRST_COOKIE, ALL_COOKIES))
    assert tree.attributes(late).quota == top
    assert not tree.findings()


def test_a_quota_that_leaves_one_being_removed_counts_where_it_is(tree: Quotas) -> None:
    top = tree.directory(b"top")
    inner = tree.directory(b"inner", top)
    tree.file(b"f", inner)
    for directory in (top, inner):
        tree.limit(directory, files=9)
    tree.done(SetQuota(top, 0, 0, QuotaState.REMOVING, ROOT))
    tree.rename((top, b"inner"), (ROOT_INODE, b"inner"))
    tree.done(InheritQuota(top, 0, ALL_COOKIES))
    assert quota_use.find(tree.tables, top) is None
    assert (tree.quota(inner).above, tree.quota(inner).files_used) == (0, 2)
    assert not tree.findings()


def test_only_root_sets_quotas_and_only_on_directories(tree: Quotas) -> None:
    alice = Credentials(1000, 1000)
    assert tree.fails(SetQuota(tree.home, 1, 0, 0, alice)) == "EPERM"
    assert tree.fails(SetQuota(tree.file(b"f"), 1, 0, 0, ROOT)) == "ENOTDIR"


def test_promised_room_is_as_good_as_used(tree: Quotas) -> None:
    tree.limit(tree.home, files=10)
    taken = tree.perform(TakeRoom(tree.home, files=5, more_files=100))
    assert taken == RoomTaken(5, 0)  # a part of the three that are left would be none
    for name in (b"a", b"b", b"c"):
        tree.file(name, tree.home)
    refused = tree.perform(Create(tree.home, b"d", 0o644, True, ROOT))
    assert isinstance(refused, Refused)
    assert refused.detail == "promised"
    tree.perform(TakeRoom(tree.home, back=True))
    tree.file(b"d", tree.home)
    assert not tree.findings()


def test_what_a_session_did_by_itself_comes_off_its_room(tree: Quotas) -> None:
    tree.limit(tree.home, files=10)
    tree.perform(TakeRoom(tree.home, files=5))
    first = tree.command(TakeNumbers(1)).first
    create = Create(tree.home, b"by itself", 0o644, True, ROOT)
    numbered = Numbered(50_000, create, (), first, 77)
    [answer] = tree.command(ApplyOperations(SESSION, 1, (numbered,))).answers
    assert not isinstance(answer, Refused | Done)
    quota = tree.quota(tree.home)
    assert (quota.files_used, quota.promised_files) == (3, 4)
    tree.command(EndSession(SESSION))
    assert tree.quota(tree.home).promised_files == 0
    assert not tree.findings()


def test_nobody_is_promised_more_than_any_file_system_holds(tree: Quotas) -> None:
    tree.limit(tree.home, files=100)
    most = 2**63 - 1
    assert isinstance(tree.perform(TakeRoom(tree.home, 0, most, 0, most)), RoomTaken)
    assert tree.fails(TakeRoom(tree.home, 0, most)) == "EDQUOT"
    assert tree.fails(TakeRoom(-1, 1)) == "EINVAL"
    assert not tree.findings()


def test_a_lost_record_is_mended_by_setting_the_quota_again(tree: Quotas) -> None:
    tree.limit(tree.home, files=100)
    tree.tables.delete("quotas", key(tree.home))
    assert [found.kind for found in tree.findings()] == [Kind.NO_QUOTA]
    tree.limit(tree.home, files=100)
    tree.file(b"f", tree.home)
    assert [found.kind for found in tree.findings()] == [Kind.QUOTA_USE]
