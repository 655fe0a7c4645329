"""Damage to any record of the trash is found and repaired, and repairs reach the feed."""

import pytest

from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.rules.levels import HIGHEST
from dfs.rules.namespace.records import encode_entry, key
from master.state import trash
from master.state.activity import feed
from master.state.commands import IndexNames, KeepLost, RaiseLevel, RestoreName, SetFeed
from master.state.files import name_index
from master.tables import DENTRIES, SETTINGS
from tests.master.check.planting import Planted


@pytest.fixture
def state() -> Planted:
    """It has a record of each kind."""
    made = Planted()
    made.command(RaiseLevel(HIGHEST))
    made.now_ns += 3600 * 10**9
    made.command(KeepLost(made.sub, 9))
    made.rename((made.sub, b"deep"), (ROOT_INODE, b"deep"))
    made.remove_directory(b"deep")
    [(id, _)] = trash.of_name(made.tables, ROOT_INODE, b"deep")
    made.command(RestoreName(ROOT_INODE, b"deep", id, ROOT_INODE, b"deep", ROOT))
    made.remove(b"link")
    made.reap()
    assert made.findings() == []
    return made


def first_of(state: Planted, kind: str) -> tuple[bytes, bytes]:
    return next(state.tables.scan(SETTINGS, b"lost " + kind.encode(), b"lost %c" % (ord(kind) + 1)))


@pytest.mark.parametrize("kind", "abcdimnortu")
def test_a_damaged_record_is_repaired(state: Planted, kind: str) -> None:
    at, value = first_of(state, kind)
    state.tables.put(SETTINGS, at, value[:-1])
    assert state.findings()
    assert state.mend() == []
    if kind == "n":
        assert state.names()[-1] == b"lost+found"
    else:
        assert [name for name, _, _ in trash.in_directory(state.tables, ROOT_INODE)] == [b"link"]
        assert len(trash.ending(state.tables, 2**62, 9)) == trash.count(state.tables) == 1


@pytest.mark.parametrize("kind", "ciotu")
def test_a_missing_entry_is_made_again(state: Planted, kind: str) -> None:
    at, value = first_of(state, kind)
    state.tables.delete(SETTINGS, at)
    assert "trash-index" in state.kinds()
    assert state.mend() == []
    assert state.tables.get(SETTINGS, at) == value


def test_a_repaired_name_is_in_the_feed_and_the_index_of_names(state: Planted) -> None:
    state.command(IndexNames(100))
    state.command(SetFeed(True))
    state.tables.put(DENTRIES, key(state.sub) + b"dangling", encode_entry(999, 77))
    state.tables.put(SETTINGS, name_index.NAMES + key(999) + key(state.sub) + b"dangling", b"\1")
    assert state.mend() == []
    things = [change.thing for change in feed.since(state.tables, 0, 100)]
    assert feed.NAME + key(state.sub) + b"dangling" in things
    assert name_index.names_of(state.tables, 999, 9) == ()
