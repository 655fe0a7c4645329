"""`dfs mv`."""

import os
from pathlib import Path

import pytest

from dfs.cli.target import CommandSession
from dfs.messages.operations import MakeLink
from tests.cli.conftest import Dfs

pytestmark = pytest.mark.mount


def test_rename_replaces(dfs: Dfs) -> None:
    dfs.write(":/a", b"a\n")
    dfs.write(":/b", b"b\n")
    dfs.ok("mv", ":/a", ":/b")
    assert dfs.ok("ls", ":") == ["b"]
    assert dfs.ok("cat", ":/b") == ["a"]


def test_several_go_into_a_directory(dfs: Dfs) -> None:
    dfs.write(":/a")
    dfs.ok("mkdir", ":/d", ":/e")
    dfs.ok("mv", ":/a", ":/e", ":/d")
    assert dfs.ok("ls", ":/d") == ["a", "e"]


def test_nothing_is_replaced_when_told_so(dfs: Dfs) -> None:
    dfs.write(":/a", b"a\n")
    dfs.write(":/b", b"b\n")
    assert dfs("mv", "-n", ":/a", ":/b") == 1
    assert "File exists" in dfs.err
    assert dfs.ok("cat", ":/b") == ["b"]


def test_several_need_a_directory(dfs: Dfs) -> None:
    dfs.write(":/a")
    dfs.write(":/b")
    assert dfs("mv", ":/a", ":/b", ":/none") == 1
    assert "Not a directory" in dfs.err


def test_what_was_just_moved_there_is_not_lost(dfs: Dfs) -> None:
    dfs.ok("mkdir", ":/a", ":/b", ":/d")
    dfs.write(":/a/x", b"a\n")
    dfs.write(":/b/x", b"b\n")
    assert dfs("mv", ":/a/x", ":/b/x", ":/d") == 4
    old, new = dfs.path(":/b/x"), dfs.path(":/d/x")
    assert dfs.err == f"dfs: will not overwrite just-created {new} with {old}\n"
    assert dfs.ok("cat", ":/d/x", ":/b/x") == ["a", "b"]


def test_a_slash_at_the_end_means_a_directory(dfs: Dfs, tmp_path: Path) -> None:
    dfs.write(":/a")
    dfs.ok("mkdir", ":/d")
    os.symlink("d", tmp_path / "link")
    dfs.ok("put", "-r", tmp_path / "link", ":")
    for source, destination in ((":/a", ":/none/"), (":/link/", ":/other"), (":/a/", ":/other")):
        assert dfs("mv", source, destination) == 1
        assert dfs.err.endswith("/: Not a directory\n")
    dfs.ok("mv", ":/d/", ":/e/")
    assert dfs.ok("ls", ":") == ["a", "e", "link"]


def test_two_names_of_one_file_are_told_and_stay(dfs: Dfs) -> None:
    a, b = dfs.path(":/a"), dfs.path(":/b")

    async def link(session: CommandSession) -> int:
        found = await session.tree.find(os.fsencode(a))
        place = await session.tree.place(os.fsencode(b))
        await session.client.perform(
            MakeLink(found.inode, place.parent, place.name, session.caller)
        )
        return 0

    dfs.write(":/a")
    assert dfs.inside(link) == 0
    assert dfs("mv", ":/a", ":/b") == 1
    assert dfs.err == f"dfs: {a} and {b} are the same file\n"
    assert dfs.ok("ls", ":") == ["a", "b"]
