"""`dfs snapshot`, and `dfs versions` with snapshots, on a real cluster."""

import dataclasses
import errno
import json
import os
from collections.abc import Iterator

import pytest

from dfs.cli.files.versions import restore_frozen
from dfs.cli.target import CommandSession
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.library.cluster_history import all_versions
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import SetAttributes
from tests.cli.conftest import Dfs
from tests.waiting import until

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root compares snapshots")


@pytest.fixture(autouse=True)
def without_snapshots(dfs: Dfs) -> Iterator[None]:
    """Other tests use the same cluster."""
    until(lambda: dfs.json("status")["leader"]["history"] is not None)
    yield
    dfs.ok("snapshot", "access", "all")
    for one in dfs.json("snapshot", "list"):
        dfs.ok("snapshot", "remove", one["name"])


def take(dfs: Dfs, name: str) -> None:
    assert dfs.json("snapshot", "create", name)["name"] == name


def overwrite(dfs: Dfs, path: str, data: bytes) -> None:
    async def work(session: CommandSession) -> int:
        found = await session.tree.find(os.fsencode(dfs.path(path)))
        file = await session.client.open_file(found.inode, ROOT, write=True)
        await file.write(0, data)
        await file.close()
        return 0

    dfs.inside(work)


def test_a_diff_has_renames_ranges_and_a_path(dfs: Dfs) -> None:
    dfs.ok("mkdir", ":/a")
    dfs.write(":/a/large", bytes(range(256)) * 1024)
    dfs.write(":/ab", b"small")
    dfs.ok("changes", ":/a")
    cursor = dfs.json("snapshot", "create", "base")["cursor"]
    overwrite(dfs, ":/a/large", b"x" * 70_000)
    overwrite(dfs, ":/ab", b"S")
    dfs.ok("mv", ":/a/large", ":/a/moved")
    options = "snapshot", "diff", "base", "--renames", "--ranges", "--path"
    gone, moved = dfs.json(*options, ":/a")
    assert (moved["from"], moved["inode"]) == (gone["path"], gone["inode"])
    assert moved["ranges"] == [[0, 131_072]]
    assert dfs.ok(*options, ":/ab") == [f"M {dfs.here}/ab  [0, 5)  size 5"]
    *lines, _ = map(json.loads, dfs.ok("changes", ":/a", "--since", cursor))
    assert [line["path"] for line in lines] == [gone["path"], f"{dfs.here}/a", moved["path"]]
    dfs.ok("snapshot", "remove", "base")
    dfs.ok("changes", "--off")


def test_snapshots_are_taken_listed_compared_and_removed(dfs: Dfs) -> None:
    dfs.write(":/edited", b"old")
    dfs.write(":/gone")
    take(dfs, "one")
    overwrite(dfs, ":/edited", b"new")
    dfs.ok("rm", ":/gone")
    dfs.ok("mkdir", ":/new")
    lines = [f"M {dfs.here}/edited", f"- {dfs.here}/gone", f"+ {dfs.here}/new/"]
    assert dfs.ok("snapshot", "diff", "one") == lines
    take(dfs, "two")
    last = {"path": f"{dfs.here}/new", "how": "removed", "kind": "directory"}
    assert dfs.json("snapshot", "diff", "two", "one")[-1] == last
    assert dfs.ok("snapshot", "diff", "two") == []
    assert dfs("snapshot", "list") == 0
    assert [line.split()[0] for line in dfs.out.splitlines()] == [b"name", b"one", b"two"]
    assert any(line.startswith("snapshots: 2, the newest") for line in dfs.ok("status"))
    assert dfs("snapshot", "create", "one") == 1
    assert "snapshot one exists already" in dfs.err
    assert dfs("snapshot", "remove", "none", "one") == 4
    assert "there is no snapshot none" in dfs.err
    assert [one["name"] for one in dfs.json("snapshot", "list")] == ["two"]


def test_schedules_are_set_shown_and_ended(dfs: Dfs) -> None:
    shown = dfs.ok("snapshot", "schedule", "--every", "3000d", "--keep", 3)
    assert [line.split()[:2] for line in shown[1:]] == [["1h", "24"], ["1d", "7"], ["3000d", "3"]]
    hourly, left = dfs.json("snapshot", "schedule", "--every", "3000d", "--off")
    assert (left["every_s"], left["keep"]) == (86_400, 7)
    assert (hourly["if_changed"], left["if_changed"]) == (True, False)
    for wrong in (
        "schedule --every 5h --off",
        "schedule --every 1h",
        "schedule --keep 3",
        "schedule --if-changed",
        "schedule --every 1h --keep 3 --off",
        "schedule --every 5s --keep 3",
        "create a/b",
        "create ..",
        f"create {'x' * 256}",
    ):
        assert dfs("snapshot", *wrong.split()) == 2, wrong
        assert dfs.err.count("\n") == 1


@pytest.mark.parametrize("size", [10, 5 << 20])
def test_distinct_states_of_a_file_are_listed_and_come_back(dfs: Dfs, size: int) -> None:
    dfs.ok("mkdir", ":/d")
    dfs.write(":/d/f", b"1" * size)
    take(dfs, "a")
    take(dfs, "b")
    overwrite(dfs, ":/d/f", b"2")
    take(dfs, "c")
    assert [line.split()[0] for line in dfs.ok("versions", ":/d/f")] == ["id", "@b"]
    dfs.ok("versions", ":/d/f", "--restore", "@a")
    assert dfs.ok("cat", ":/d/f") == ["1" * size]
    dfs.ok("rm", "-r", ":/d")
    found = dfs.json("versions", ":/d/f")
    assert [one["id"] for one in found if one["how"] == "snapshot"] == ["@c", "@b"]
    dfs.ok("mkdir", ":/d")
    dfs.ok("versions", ":/d/f", "--restore", "@c")
    assert dfs.ok("cat", ":/d/f") == ["2" + "1" * (size - 1)]
    assert dfs("versions", ":/d/f", "--restore", "@none") == 1
    assert dfs("versions", ":/d/f", "--restore", "c") == 2


def test_users_get_only_the_versions_that_they_could_read(dfs: Dfs) -> None:
    path, alice = os.fsencode(dfs.path(":/f")), Credentials(1000, 1000)

    async def set_modes(session: CommandSession, directory: int, file: int) -> int:
        for at, mode in ((os.fsencode(dfs.here), directory), (path, file)):
            inode = (await session.tree.find(at)).inode
            await session.client.set_attributes(SetAttributes(inode, ROOT, mode=mode))
        return 0

    def as_alice(session: CommandSession) -> CommandSession:
        return dataclasses.replace(session, caller=alice, tree=Tree(session.client, alice))

    async def count(session: CommandSession) -> int:
        return len(await all_versions(as_alice(session), path))

    async def refused(session: CommandSession, name: bytes) -> int:
        with pytest.raises(Failure) as caught:
            await restore_frozen(as_alice(session), path, name)
        return caught.value.errno

    dfs.write(":/f", b"text")
    for name, *modes in (
        ("hidden", 0o700, 0o666),
        ("secret", 0o777, 0o600),
        ("open", 0o777, 0o666),
    ):
        dfs.inside(lambda session, modes=modes: set_modes(session, *modes))  # type: ignore[misc]
        take(dfs, name)
        overwrite(dfs, ":/f", name.encode())
    assert dfs.inside(count) == 2
    assert dfs.inside(lambda session: refused(session, b"hidden")) == errno.ENOENT
    assert dfs.inside(lambda session: refused(session, b"secret")) == errno.EACCES
    assert dfs.ok("snapshot", "access", "root") == ["root"]
    assert dfs.inside(count) == 0
    assert dfs.inside(lambda session: refused(session, b"open")) == errno.ENOENT
    assert len(dfs.json("versions", ":/f")) == 3
