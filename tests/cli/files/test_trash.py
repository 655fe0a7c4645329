"""`dfs trash empty` purges only what is named, and in a script only with --yes."""

import pytest

from tests.cli.conftest import Dfs

pytestmark = pytest.mark.mount


def test_a_script_needs_a_target_and_yes(dfs: Dfs) -> None:
    dfs.ok("mkdir", ":/work")
    dfs.write(":/work/thesis", b"text")
    dfs.ok("rm", "-r", ":/work")
    for words in ((), ("-y",), ("-y", ""), ("--all",), (":",), ("-y", "--all", ":")):
        assert dfs("trash", "empty", *words) == 2
        assert len(dfs.json("trash", "list", ":")) == 1
    assert dfs("trash", "empty", "--yes", ":") == 0
    assert dfs.json("trash", "list", ":") == []
