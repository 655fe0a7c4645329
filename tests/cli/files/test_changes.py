"""`dfs changes` on a real cluster: a program keeps a true copy from its lines."""

import json
import os
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator

import pytest

from dfs.cli.target import CommandSession
from dfs.client.tree import join
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink, SetAttributes
from tests.cli.conftest import Dfs
from tests.simulation.workloads.feed import Copy, Found
from tests.waiting import until

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root reads changes")


@pytest.fixture
def copy(dfs: Dfs) -> Iterator[Copy]:
    """A copy of the test's `top`. Other tests use the same cluster, so the feed is turned off."""
    until(lambda: dfs.json("status")["leader"]["history"] is not None)
    dfs.ok("mkdir", "-p", ":/top", ":/outside/inner")
    dfs.write(":/top/a", b"one")
    dfs.write(":/outside/inner/b", b"three")
    yield Copy(os.fsencode(dfs.path(":/top")))
    dfs.ok("changes", "--off")


def walked(dfs: Dfs, top: bytes) -> Found:
    found: Found = {}

    async def work(session: CommandSession) -> int:
        pending = [(top, await session.tree.find(top))]
        while pending:
            path, one = pending.pop()
            found[path] = one.inode, one.size_bytes
            if stat.S_ISDIR(one.mode):
                entries = (await session.client.read_directory(one.inode, 0, 100)).entries
                named = (entry for entry in entries if entry.name.strip(b"."))
                pending += [(join(path, entry.name), entry.attributes) for entry in named]
        return 0

    dfs.inside(work)
    return found


def read(dfs: Dfs, copy: Copy, *options: object) -> list[str]:
    """Update the copy and check it. Returns the last parts of the paths that were printed."""
    lines = dfs.ok("changes", ":/top", *options)
    for line in lines:
        copy.take(line)
    assert copy.found() == walked(dfs, copy.top)
    return [os.path.basename(json.loads(line)["path"]) for line in lines[:-1]]


def test_a_reader_goes_on_from_its_cursor_until_the_feed_is_off(dfs: Dfs, copy: Copy) -> None:
    assert read(dfs, copy) == ["top", "a"]
    assert read(dfs, copy, "--since", copy.cursor) == []
    dfs.ok("mv", ":/outside", ":/top/moved")
    assert read(dfs, copy, "--since", copy.cursor) == ["top", "moved", "inner", "b"]
    dfs.ok("rm", "-r", ":/top/moved")
    dfs.ok("mkdir", ":/top/moved")
    dfs.write(":/top/a", b"longer")
    read(dfs, copy, "--since", copy.cursor)
    assert dfs.ok("changes", "--off") == []
    assert dfs("changes", "--since", copy.cursor) != 0
    assert "is over: begin without one" in dfs.err
    read(dfs, copy)
    dfs.ok("rm", ":/top/a")
    assert "a" in read(dfs, copy, "--since", copy.cursor)


def test_a_line_has_mode_owner_version_and_target(dfs: Dfs, copy: Copy) -> None:
    async def change(session: CommandSession) -> int:
        top = await session.tree.find(os.fsencode(dfs.path(":/top")))
        file = await session.client.lookup(top.inode, b"a")
        await session.client.perform(SetAttributes(file.inode, ROOT, mode=0o600, uid=7))
        await session.client.perform(MakeSymlink(top.inode, b"link", b"a", ROOT))
        return 0

    before = json.loads(dfs.ok("changes", ":/top/a")[0])
    read(dfs, copy)
    dfs.inside(change)
    _, file, link, _ = map(json.loads, dfs.ok("changes", ":/top", "--since", copy.cursor))
    assert (file["mode"], file["uid"], link["target"]) == (0o600, 7, "a")
    assert file["data_version"] == before["data_version"]


def test_changes_are_followed_as_they_happen(dfs: Dfs, copy: Copy) -> None:
    command = [sys.executable, "-m", "dfs.cli.main", "changes", dfs.path(":/top"), "--follow"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:

        def follow_until_true() -> None:
            true = walked(dfs, copy.top)
            for line in process.stdout or ():
                copy.take(line)
                if "cursor" in json.loads(line) and copy.found() == true:
                    return
            pytest.fail("the command has ended")

        try:
            follow_until_true()
            dfs.ok("mv", ":/outside", ":/top/moved")
            follow_until_true()
            dfs.write(":/top/moved/inner/b", b"much longer")
            follow_until_true()
        finally:
            process.send_signal(signal.SIGTERM)


def test_bad_cursors_and_options_are_refused(dfs: Dfs) -> None:
    for cursor in ("", "yesterday", "0-5", "a--5", "a-" + "9" * 30):
        assert dfs("changes", "--since", cursor) != 0
        assert "is no cursor" in dfs.err
    assert dfs("changes", "--off", "--follow") != 0
    assert "leave out" in dfs.err
