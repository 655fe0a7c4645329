"""Quotas of directories, on two mounts of one cluster."""

import errno
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dfs.cli import main
from dfs.config import ENVIRONMENT_VARIABLE
from tests.local.driver import Local

pytestmark = pytest.mark.mount
MIB = 1 << 20
Quota = Callable[..., None]


@pytest.fixture
def quota(cluster: Local, monkeypatch: pytest.MonkeyPatch) -> Quota:
    """`dfs quota ...`, on a path below one of the mounts."""
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(cluster.root / "client.toml"))

    def run(verb: str, path: Path, *options: object) -> None:
        below = path.relative_to(cluster.root.parent)
        inside = "/" + "/".join(below.parts[1:])
        assert main.run(["quota", verb, inside, *map(str, options)]) == 0

    return run


@contextmanager
def suppress_full() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno != errno.EDQUOT:
            raise


def fill(path: Path, size: int) -> int:
    """Write so much; how much it was before there was no more room."""
    done = 0
    with path.open("wb", buffering=0) as file:
        with suppress_full():
            while done < size:
                done += file.write(bytes(min(128 << 10, size - done)))
        os.fsync(file.fileno())
    return done


def test_writing_ends_where_the_quota_does(sides: tuple[Path, Path], quota: Quota) -> None:
    a, b = sides
    quota("set", a, "--bytes", "10M")
    assert fill(a / "one", 6 * MIB) == 6 * MIB
    left = fill(b / "two", 6 * MIB)
    assert 3 * MIB <= left <= 4 * MIB
    assert fill(a / "three", MIB) <= 4 * MIB - left
    (a / "one").unlink()
    assert fill(b / "four", 5 * MIB) == 5 * MIB


def test_files_are_counted_exactly(sides: tuple[Path, Path], quota: Quota) -> None:
    a, b = sides
    quota("set", a, "--files", "41")  # itself is one
    for number in range(20):
        (a / f"a{number}").touch()
        (b / f"b{number}").touch()
    for side in sides:
        with pytest.raises(OSError, match="quota"):
            (side / "another").touch()
    assert len(list(a.iterdir())) == 40


def test_df_shows_the_quota_and_agrees_with_du(sides: tuple[Path, Path], quota: Quota) -> None:
    a, b = sides
    (a / "below").mkdir()
    (a / "below" / "old").write_bytes(bytes(3 * MIB))
    quota("set", a, "--bytes", "64M", "--files", "100")
    (a / "below" / "new").write_bytes(bytes(2 * MIB))
    (a / "small").write_bytes(b"x" * 5000)
    used = int(subprocess.check_output(["du", "-s", "--block-size=512", a]).split()[0])
    for side in (a, a / "below", b):
        figures = os.statvfs(side)
        assert figures.f_blocks * figures.f_frsize == 64 * MIB
        taken = (figures.f_blocks - figures.f_bfree) * figures.f_frsize
        assert abs(taken - used * 512) < figures.f_frsize
        assert (figures.f_files, figures.f_ffree) == (100, 95)
    assert os.statvfs(a.parent).f_blocks > figures.f_blocks


def test_a_file_is_renamed_out_and_the_quota_removed(
    sides: tuple[Path, Path], quota: Quota
) -> None:
    a, b = sides
    inside, outside = a / "inside", b / "outside"
    inside.mkdir()
    outside.mkdir()
    (inside / "file").write_bytes(b"moves")
    quota("set", inside, "--files", "10")
    inode = (inside / "file").stat().st_ino
    (inside / "file").rename(a / "outside" / "file")
    assert (outside / "file").stat().st_ino == inode
    assert (outside / "file").read_bytes() == b"moves"
    quota("remove", inside)
    (a / "outside" / "file").rename(inside / "file")
    assert (b / "inside" / "file").read_bytes() == b"moves"
