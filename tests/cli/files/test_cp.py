"""`dfs cp`."""

import os
import random
from pathlib import Path

import pytest

from dfs.cli.target import CommandSession
from dfs.messages.operations import SetXattr
from dfs.rules.namespace.acls import ACCESS, GROUP_OWNER, MASK, OTHERS, OWNER, USER, AclEntry, pack
from tests.cli.conftest import Dfs

pytestmark = pytest.mark.mount
OWNED = ("mode", "uid", "gid")


@pytest.fixture
def tree(dfs: Dfs) -> Dfs:
    dfs.ok("mkdir", "-p", ":/a/b")
    dfs.write(":/a/b/file", b"text\n")
    return dfs


def test_a_tree_is_copied(tree: Dfs) -> None:
    tree.ok("cp", "-r", ":/a", ":/c")
    assert tree.ok("cat", ":/c/b/file") == ["text"]
    assert tree.ok("cat", ":/a/b/file") == ["text"]


def test_into_a_directory_it_keeps_its_name(tree: Dfs) -> None:
    tree.ok("cp", ":/a/b/file", ":/a")
    assert tree.ok("ls", ":/a") == ["b", "file"]


def test_a_directory_is_not_copied_into_itself(tree: Dfs) -> None:
    assert tree("cp", "-r", ":/a", ":/a/b/below") == 1
    assert tree.err == f"dfs: {tree.path(':/a')} cannot be copied into itself\n"
    assert tree("cp", "-r", ":/a", ":/a") == 1
    assert tree.ok("find", ":/a", "--type", "d") == [tree.path(":/a"), tree.path(":/a/b")]


def test_a_file_is_not_copied_onto_itself(tree: Dfs) -> None:
    assert tree("cp", ":/a/b/file", ":/a/b") == 1
    assert "is the file itself" in tree.err
    assert tree.ok("cat", ":/a/b/file") == ["text"]


def test_a_large_file_is_copied_without_moving_data(dfs: Dfs, tmp_path: Path) -> None:
    data = random.Random(1).randbytes(1 << 20)
    (tmp_path / "large").write_bytes(data)
    dfs.ok("put", tmp_path / "large", ":/large")
    dfs.ok("cp", ":/large", ":/clone")
    dfs.ok("cp", "--no-clone", ":/large", ":/copy")
    chunks = {
        name: dfs.json("info", name)[0]["chunks"][0]["handle"]
        for name in (":/large", ":/clone", ":/copy")
    }
    assert chunks[":/large"] == chunks[":/clone"] != chunks[":/copy"]
    dfs.ok("rm", ":/large")
    dfs.ok("get", ":/clone", tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == data


ACL = pack(
    tuple(
        AclEntry(tag, 4, 5 if tag == USER else 2**32 - 1)
        for tag in (OWNER, USER, GROUP_OWNER, MASK, OTHERS)
    )
)


def test_what_is_replaced_hands_on_all_but_its_bytes(dfs: Dfs, tmp_path: Path) -> None:
    path = os.fsencode(dfs.path(":/old"))

    async def dress(session: CommandSession) -> int:
        inode, caller = (await session.tree.find(path)).inode, session.caller
        for name, value in ((b"user.x", b"1"), (ACCESS, ACL)):
            await session.client.perform(SetXattr(inode, name, value, 0, caller))
        return 0

    async def look(session: CommandSession) -> int:
        found = await session.tree.find(path)
        assert found.acl == ACL
        assert await session.client.get_xattr(found.inode, b"user.x", session.caller) == b"1"
        return 0

    dfs.write(":/old", b"old\n")
    dfs.write(":/new", b"new\n")
    assert dfs.inside(dress) == 0
    before = dfs.json("stat", ":/old")[0]
    os.symlink("old", tmp_path / "link")
    dfs.ok("put", "-r", tmp_path / "link", ":")
    dfs.ok("cp", ":/new", ":/link")
    assert dfs.ok("cat", ":/old") == ["new"]
    assert dfs.json("stat", ":/link")[0]["type"] == "symlink"
    after = dfs.json("stat", ":/old")[0]
    assert [after[name] for name in OWNED] == [before[name] for name in OWNED]
    assert dfs.inside(look) == 0


def test_a_symlink_to_nothing_and_a_fifo_are_not_written_to(dfs: Dfs, tmp_path: Path) -> None:
    os.symlink("nothing", tmp_path / "link")
    os.mkfifo(tmp_path / "fifo")
    dfs.write(":/file")
    dfs.ok("put", "-r", tmp_path / "link", tmp_path / "fifo", ":")
    assert dfs("cp", ":/file", ":/link") == 1
    assert dfs.err == f"dfs: {dfs.path(':/link')}: a symlink to nothing is not written through\n"
    for source, destination in ((":/file", ":/fifo"), (":/fifo", ":/other")):
        assert dfs("cp", source, destination) == 1
        assert dfs.err == f"dfs: {dfs.path(':/fifo')} is a fifo, not a regular file\n"
    assert dfs.ok("ls", ":") == ["fifo", "file", "link"]
