"""`dfs volume` and `dfs usage` on a real cluster, and a volume through commands and fsspec."""

import os
from pathlib import Path

import pytest

from dfs.cli.target import CommandSession
from dfs.fsspec import DfsFileSystem
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from tests.cli.conftest import Dfs

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root makes volumes")


def test_a_volume_is_created_listed_counted_and_removed(dfs: Dfs) -> None:
    path = dfs.path(":/tenants/acme")
    dfs.ok("volume", "create", path, "--bytes", "1M")
    dfs.ok("volume", "create", path, "--files", 9)
    dfs.write(f"{path}/file", bytes(1024))
    (listed,) = (one for one in dfs.json("volume", "list") if one["path"] == path)
    assert (listed["bytes_max"], listed["files_max"], listed["retained_max"]) == (
        1 << 20,
        9,
        3 << 20,
    )
    (counted,) = (one for one in dfs.json("usage")["volumes"] if one["path"] == path)
    assert (counted["files"], counted["bytes"]) == (2, 1024)
    for words in (("usage",), ("volume", "list")):
        assert any(line.startswith(path) for line in dfs.ok(*words))
    assert dfs("user", "create", "ursula", "--uid", 47110, "--home", dfs.path(":/ursula")) == 0
    assert {"root", "ursula"} <= {line.partition(" ")[0] for line in dfs.ok("usage")}
    assert dfs("user", "delete", "ursula") == 0
    for words, text in (
        (("volume", "create", "/"), "cannot be a volume"),
        (("volume", "create", f"{path}/file"), "Not a directory"),
        (("volume", "remove", ":/tenants"), "is no volume"),
        (("quota", "remove", path), "dfs volume remove"),
    ):
        assert dfs(*words) != 0
        assert text in dfs.err
    dfs.ok("volume", "remove", path)
    dfs.ok("quota", "remove", path)


def test_one_user_works_in_a_volume_with_its_history(dfs: Dfs, tmp_path: Path) -> None:
    config, data = tmp_path / "one-user.toml", tmp_path / "data"
    tenant = "--config", config
    dfs.ok("volume", "create", ":")
    dfs.write(":/roots", b"old")

    async def open_to_all(session: CommandSession) -> int:
        for path in (":", ":/roots"):
            found = await session.tree.find(dfs.path(path).encode())
            await session.client.perform(SetAttributes(found.inode, ROOT, mode=0o777))
        return 0

    dfs.inside(open_to_all)
    dfs.ok(
        "credential",
        "create",
        "one-user",
        "--volume",
        ":",
        "--user",
        "7:7",
        "--client-config",
        config,
    )
    data.write_text("x" * 100_000)
    dfs.ok("mkdir", "/folder", *tenant)
    for path in ("/folder/data", "/folder/data", "/roots"):
        dfs.ok("put", data, path, *tenant)
    dfs.ok("cp", "-r", "/folder", "/copy", *tenant)
    dfs.ok("mv", "/copy", "/folder/moved", *tenant)
    dfs.ok("snapshot", "create", "of-one-user")
    dfs.ok("rm", "-r", "/folder", *tenant)
    assert any("folder" in line for line in dfs.ok("trash", "list", "/", *tenant))
    assert dfs("trash", "restore", "/folder", *tenant) == 0, dfs.err
    assert any("of-one-user" in line for line in dfs.ok("snapshot", "list", *tenant))
    for words in ("ls -l /", "du /", "find /", "stat /folder/data", "versions /folder/data"):
        dfs.ok(*words.split(), *tenant)
    volume = DfsFileSystem(config=str(config), skip_instance_cache=True)
    try:
        for path in ("/folder/moved/data", "/.snapshots/of-one-user/folder/data"):
            assert volume.cat(path) == data.read_bytes()
        assert volume.info("/roots")["uid"] == 7
    finally:
        volume.fs.close()
    dfs.ok("snapshot", "remove", "of-one-user")
