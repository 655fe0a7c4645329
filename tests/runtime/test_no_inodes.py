"""The errors of a real file system that has free bytes, but no free inodes."""

import errno
import os
import subprocess
from contextlib import closing

import pytest

from dfs.runtime.real import RealDisk


@pytest.fixture
def directory(tmp_path):
    if os.geteuid():
        pytest.skip("needs root")
    mount = ["mount", "-t", "tmpfs", "-o", "size=8m,nr_inodes=8", "tmpfs", tmp_path]
    if subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("this root lacks capabilities")
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


@pytest.mark.mount
def test_each_way_to_create_a_file_names_the_inodes_unless_the_disk_is_full(directory):
    disk, new = RealDisk(), str(directory / "new")
    with closing(disk.open_key_value(str(directory / "state"), ["table"], 1 << 20)) as store:
        for number in range(os.statvfs(directory).f_favail):
            (directory / str(number)).touch()
        for create in (
            lambda: disk.write_file(new, b""),
            lambda: disk.make_directory(new),
            lambda: disk.open_key_value(new, ["table"], 1 << 20),
            lambda: store.copy_to(new),
        ):
            with pytest.raises(OSError, match=r"no free inodes; remove .*df -i") as caught:
                create()
            assert caught.value.errno == errno.ENOSPC
    with pytest.raises(OSError, match="No space"):
        (directory / "0").write_bytes(bytes(8 << 20))
    with pytest.raises(OSError, match="No space left on device: '"):
        disk.make_directory(new)
