"""`dfs find`: what matches."""

import json
import stat

import pytest

from dfs.cli.files.find import matches
from dfs.library.trees import Visited
from dfs.messages.common import Attributes
from tests.cli.conftest import Dfs


def visited(path: bytes, kind: int = stat.S_IFREG) -> Visited:
    return Visited(path, Attributes(1, kind | 0o644, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1), 1)


def test_a_glob_is_about_the_last_name_alone() -> None:
    assert matches(visited(b"/a.py/b.py"), "*.py", None)
    assert not matches(visited(b"/a.py/b"), "*.py", None)
    assert matches(visited(b"/x/\xff.py"), "*.py", None)


def test_a_kind_is_exact() -> None:
    assert matches(visited(b"/d", stat.S_IFDIR), None, "d")
    assert not matches(visited(b"/s", stat.S_IFSOCK), None, "d")


@pytest.mark.mount
def test_what_is_missing_is_told_and_the_rest_found(dfs: Dfs) -> None:
    dfs.write(":/file")
    assert dfs("find", ":/none", ":/file", "--json") == 4
    assert dfs.err == f"dfs: {dfs.path(':/none')}: No such file or directory\n"
    assert [entry["path"] for entry in json.loads(dfs.out)] == [dfs.path(":/file")]
    assert dfs("find", ":/none") == 1
