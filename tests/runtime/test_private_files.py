"""The directory of a disk cache is private, and no other directory is made so."""

import os
from pathlib import Path

import pytest

from dfs.runtime.real.private_files import open_private

as_root = pytest.mark.skipif(os.getuid() != 0, reason="only root changes owners")


@pytest.mark.parametrize("exists", [False, True])
def test_a_new_or_empty_directory_gets_mode_0700(tmp_path: Path, exists: bool) -> None:
    directory = tmp_path / "above/cache"
    if exists:
        directory.mkdir(0o755, parents=True)
    os.close(open_private(str(directory), "file"))
    assert directory.stat().st_mode & 0o777 == 0o700
    assert (directory / "file").stat().st_mode & 0o777 == 0o600


def test_a_directory_with_other_files_is_left_alone(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    (tmp_path / "letter").touch()
    with pytest.raises(PermissionError, match="other files"):
        open_private(str(tmp_path), "file")
    assert (tmp_path.stat().st_mode & 0o777, os.listdir(tmp_path)) == (0o755, ["letter"])


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_link_is_not_taken_for_the_file(tmp_path: Path, link) -> None:
    (tmp_path / "letter").touch()
    link(tmp_path / "letter", tmp_path / "file")
    with pytest.raises(OSError, match=r"not made by dfs|symbolic links"):
        open_private(str(tmp_path), "file")


@as_root
def test_root_shares_a_services_directory_only_in_a_place_of_its_own(tmp_path: Path) -> None:
    directory = tmp_path / "cache"
    directory.mkdir(0o700)
    os.chown(directory, 7000, 7000)
    os.close(open_private(str(directory), "file"))
    assert (directory / "file").stat().st_uid == 7000
    tmp_path.chmod(0o1777)
    with pytest.raises(PermissionError, match="belongs to user 7000"):
        open_private(str(directory), "file")
