"""Files without a name: open(O_TMPFILE), and linkat(2) for those that are to stay."""

import errno
import os
from pathlib import Path

import pytest

from tests.support.syscalls import opened, refused

pytestmark = pytest.mark.mount

TEMPORARY = os.O_TMPFILE | os.O_RDWR


def give_name(file: int, path: Path) -> None:
    """As open(2) has it, for those who are not root."""
    source = f"/proc/self/fd/{file}"
    os.link(source, path, src_dir_fd=file, follow_symlinks=True)  # without one it is link(2)


def test_a_file_without_a_name_is_a_file_nobody_finds(mounted: Path) -> None:
    with opened(mounted, TEMPORARY) as file:
        os.write(file, b"x" * 100_000)
        assert os.pread(file, 100_001, 0) == b"x" * 100_000
        assert os.fstat(file).st_nlink == 0
        assert os.fstat(file).st_size == 100_000
        assert os.listdir(mounted) == []


def test_it_gets_a_name_with_all_that_was_written_and_no_second_first_one(mounted: Path) -> None:
    path = mounted / "f"
    with opened(mounted, TEMPORARY) as file:
        os.fchmod(file, 0o640)
        os.write(file, b"whole")
        give_name(file, path)
        assert path.read_bytes() == b"whole"
        assert (path.stat().st_nlink, path.stat().st_mode & 0o777) == (1, 0o640)
        assert path.stat().st_ino == os.fstat(file).st_ino
        with refused(errno.EEXIST):
            give_name(file, path)
        path.unlink()
        with refused(errno.ENOENT):
            give_name(file, path)
        assert os.pread(file, 9, 0) == b"whole"


def test_a_name_that_is_there_is_kept_and_another_one_will_do(mounted: Path) -> None:
    (mounted / "f").write_bytes(b"old")
    with opened(mounted, TEMPORARY) as file:
        os.write(file, b"new")
        with refused(errno.EEXIST):
            give_name(file, mounted / "f")
        give_name(file, mounted / "g")
    assert ((mounted / "f").read_bytes(), (mounted / "g").read_bytes()) == (b"old", b"new")


def test_who_wants_it_never_to_have_a_name_can_say_so(mounted: Path) -> None:
    with opened(mounted, TEMPORARY | os.O_EXCL) as file, refused(errno.ENOENT):
        give_name(file, mounted / "f")


def test_only_where_a_file_could_be_made(mounted: Path) -> None:
    (mounted / "f").touch()
    with refused(errno.ENOTDIR):
        os.open(mounted / "f", TEMPORARY)
    with refused(errno.ENOENT):
        os.open(mounted / "none", TEMPORARY)
