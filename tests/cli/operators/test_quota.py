"""`dfs quota` on a real cluster."""

from typing import Any

from dfs.cli.exits import Exit
from tests.cli.conftest import Dfs


def shown(dfs: Dfs) -> dict[str, Any]:
    found = [quota for quota in dfs.json("quota", "list") if quota["path"] == dfs.here]
    return found[0] if found else {}


def test_a_tree_gets_a_quota_and_loses_it(dfs: Dfs) -> None:
    dfs.ok("mkdir", "-p", ":/a/b")
    dfs.write(":/a/b/f", b"x" * 3000)
    dfs.ok("quota", "set", ":", "--bytes", "1.5M")
    dfs.ok("quota", "set", ":", "--files", "5")
    found = shown(dfs)
    del found["inode"], found["path"]
    assert found == {
        "bytes": 3072,
        "bytes_max": 3 << 19,
        "files": 4,
        "files_max": 5,
        "state": "in-force",
    }
    assert any("80%" in line for line in dfs.ok("quota", "list"))
    dfs.write(":/a/fifth")
    assert dfs("mkdir", ":/a/sixth") == Exit.FAILURE
    assert "quota" in dfs.err
    dfs.ok("quota", "remove", ":")
    assert not shown(dfs)
    dfs.ok("mkdir", ":/a/sixth")


def test_mistakes_get_a_line_each(dfs: Dfs) -> None:
    dfs.write(":/f")
    assert dfs("quota", "set", ":") == Exit.USAGE
    assert dfs("quota", "set", ":", "--bytes", "much") == Exit.USAGE
    assert "500M" in dfs.err
    assert dfs("quota", "set", ":/f", "--files", "1") == Exit.FAILURE
    assert "not a directory" in dfs.err.lower()
    assert dfs("quota", "remove", ":") == Exit.FAILURE
    assert "no quota" in dfs.err
