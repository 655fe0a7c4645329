"""Both sources of events name what has changed in a real folder."""

import os
import threading
from contextlib import closing
from pathlib import Path

import pytest

from dfs.remote.drive.real import inotify, watcher


@pytest.fixture
def top(tmp_path) -> Path:
    for name in (".dfs", "a/b", "../outside"):
        (tmp_path / "top" / name).mkdir(parents=True)
    (tmp_path / "top/link").symlink_to("../outside")
    return tmp_path / "top"


@pytest.fixture
def changed(request, top):
    """Returns the paths of all events since its last call."""

    def until_marker() -> set[bytes]:
        markers.append(marker := b"marker%d" % len(markers))
        os.mknod(bytes(top) + b"/" + marker)
        found = set()
        while found.isdisjoint((marker, b"")):
            found.update(next(events))
        return found.difference(markers)

    markers, stop = [], threading.Event()
    events = inotify.changes(bytes(top), stop, 0)
    if getattr(request, "param", "") == "library":
        events = watcher._by_library(str(top), stop, False)
    with closing(events):
        next(events)
        yield until_marker


@pytest.mark.parametrize("changed", ["inotify", "library"], indirect=True)
def test_changes_count_and_nothing_else(top, changed) -> None:
    file = top / "a/b/file"
    for change in (file.touch, lambda: file.write_text("x"), lambda: file.chmod(0o700)):
        change()
        assert changed() == {b"a/b/file"}
    file.read_text()
    (top / ".dfs/own").touch()
    (top / "link/other").touch()
    assert changed() == set()
    file.rename(top / "moved")
    assert changed() == {b"a/b/file", b"moved"}


def test_watches_follow_folders_that_change_between_two_reads(top, changed) -> None:
    (top / "a").rename(top / "c")
    (top / "c/b/new/inner").mkdir(parents=True)
    (top / "a/b").mkdir(parents=True)
    assert {b"a", b"c", b"a/b/.", b"c/b/new/inner/."} <= changed()
    paths = {b"a/b/one", b"c/b/two", b"c/b/new/inner/\xff"}
    for path in paths:
        (top / os.fsdecode(path)).touch()
    assert changed() == paths


def test_a_folder_is_watched_only_while_it_is_inside(top, changed) -> None:
    away = (top / "a").rename(top.parent / "away")
    assert changed() == {b"a"}
    (away / "b/file").touch()
    assert changed() == set()
    away.rename(top / "back")
    assert changed() == {b"back", b"back/.", b"back/b/."}
    (top / "back/b/file").unlink()
    assert changed() == {b"back/b/file"}


def test_an_overflow_asks_for_a_full_scan_and_loses_no_folder(top, changed) -> None:
    most = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())
    if most > 100_000:
        pytest.skip("this machine's queue of events is too long to fill")
    for number in range(most + 1):
        (top / "xy"[number % 2]).touch()
    (top / "unseen").mkdir()
    assert b"" in changed()
    (top / "unseen/file").touch()
    assert changed() == {b"unseen/file"}


def test_inotify_reports_renames_in_their_order(top) -> None:
    renames = []
    with closing(inotify.changes(bytes(top), threading.Event(), 0, renames.extend)) as events:
        next(events)
        (top / "file").touch()
        (top / "file").rename(top / "a/moved").rename(top / "last").rename(top.parent / "away")
        next(events)
    assert renames == [(b"file", b"a/moved"), (b"a/moved", b"last")]
