"""`dfs get`."""

import os
import resource
import stat
import subprocess
from pathlib import Path

import pytest

from tests.cli.conftest import Dfs

pytestmark = pytest.mark.mount
DATA = bytes(range(256)) * 10_000


@pytest.fixture
def tree(dfs: Dfs, tmp_path: Path) -> Dfs:
    local = tmp_path / "origin"
    (local / "sub").mkdir(parents=True)
    (local / "sub" / "data").write_bytes(DATA)
    os.chmod(local / "sub" / "data", 0o604)
    os.utime(local / "sub" / "data", ns=(5, 6))
    os.symlink("nowhere", local / "dangling")
    dfs.ok("put", "-r", "-p", local, ":/tree")
    return dfs


def test_a_file_comes_back(tree: Dfs, tmp_path: Path) -> None:
    tree.ok("get", ":/tree/sub/data", tmp_path / "back")
    assert (tmp_path / "back").read_bytes() == DATA
    assert sorted(os.listdir(tmp_path)) == ["back", "origin"]


def test_a_tree_comes_back_as_it_was(tree: Dfs, tmp_path: Path) -> None:
    tree.ok("get", "-r", "-p", ":/tree", tmp_path / "back")
    back = tmp_path / "back" / "sub" / "data"
    assert back.read_bytes() == DATA
    assert (stat.S_IMODE(back.stat().st_mode), back.stat().st_mtime_ns) == (0o604, 6)
    assert os.readlink(tmp_path / "back" / "dangling") == "nowhere"


def test_standard_output(tree: Dfs) -> None:
    assert tree("get", ":/tree/sub/data", "-") == 0
    assert tree.out == DATA


def test_what_is_missing_leaves_no_file(tree: Dfs, tmp_path: Path) -> None:
    assert tree("get", ":/none", tmp_path / "back") == 1
    assert os.listdir(tmp_path) == ["origin"]


def test_a_directory_that_is_not_there_is_told_by_its_name(tree: Dfs, tmp_path: Path) -> None:
    target = tmp_path / "none" / "back"
    assert tree("get", ":/tree/sub/data", target) == 1
    assert tree.err == f"dfs: {target}: No such file or directory\n"


def test_a_fifo_is_written_into(dfs: Dfs, tmp_path: Path) -> None:
    dfs.write(":/file", b"text")
    os.mkfifo(tmp_path / "fifo")
    reader = os.open(tmp_path / "fifo", os.O_RDONLY | os.O_NONBLOCK)
    dfs.ok("get", ":/file", tmp_path / "fifo")
    assert os.read(reader, 100) == b"text"
    os.close(reader)
    assert (tmp_path / "fifo").is_fifo()


def test_holes_stay_holes_both_ways(dfs: Dfs, tmp_path: Path) -> None:
    sparse, back = tmp_path / "sparse", tmp_path / "back"
    with sparse.open("wb") as file:
        for offset in (3 << 20, 70 << 20):
            file.seek(offset)
            file.write(DATA)
        file.truncate(100 << 20)
    dfs.ok("put", sparse, ":/sparse")
    found = dfs.json("stat", ":/sparse")[0]
    assert found["size_bytes"] == 100 << 20
    assert found["allocated_bytes"] < 8 << 20
    dfs.ok("get", ":/sparse", back)
    assert back.stat().st_blocks * 512 < 8 << 20
    subprocess.run(["cmp", sparse, back], check=True)


def test_what_cannot_be_written_here_is_not_told_of_the_cluster(dfs: Dfs, tmp_path: Path) -> None:
    dfs.write(":/file", bytes(range(250)) * 20)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1000, before[1]))
    try:
        assert dfs("get", ":/file", tmp_path / "copy") == 1
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert dfs.err == f"dfs: {tmp_path}/copy: File too large\n"
    assert not any(tmp_path.iterdir())
