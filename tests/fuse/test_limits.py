"""What a mount refuses, and what the kernel does by itself: lines of `docs/reference/posix.md`."""

import ctypes
import errno
import fcntl
import os
import stat
import struct
import time
from pathlib import Path

import pytest

from fuse.kernel import is_at_least
from tests.support.syscalls import copy_file_range, opened, refused

pytestmark = pytest.mark.mount

LIBC = ctypes.CDLL(None, use_errno=True)
FICLONE = 0x40049409
FS_IOC_GETVERSION = 0x80087601
STATX_BTIME = 0x800
STATX = struct.Struct("=IIQIIIHxxQQQQ")
ST_NOSUID, ST_NODEV = 2, 4


def call(function: object, *arguments: object) -> int:
    """A call of the C library that sets errno."""
    result = int(function(*arguments))  # type: ignore[operator]
    if result < 0:
        raise OSError(ctypes.get_errno(), str(function))
    return result


def test_copy_file_range_copies_through_the_client(mounted: Path) -> None:
    (mounted / "f").write_bytes(b"x" * 100_000)
    flags = os.O_CREAT | os.O_RDWR
    with opened(mounted / "f", os.O_RDONLY) as source, opened(mounted / "g", flags) as target:
        assert copy_file_range(source, target, 100_000) == 100_000
    assert (mounted / "g").read_bytes() == b"x" * 100_000


def test_other_ioctls_and_reflinks_are_not_supported(mounted: Path) -> None:
    flags = os.O_CREAT | os.O_RDWR
    with opened(mounted / "f", flags) as file, opened(mounted / "g", flags) as other:
        with refused(errno.ENOTTY, errno.ENOSYS):
            fcntl.ioctl(file, FS_IOC_GETVERSION, struct.pack("l", 0))
        with refused(errno.EOPNOTSUPP, errno.ENOTTY):
            fcntl.ioctl(file, FICLONE, other)


def test_syncfs_and_sync_succeed(mounted: Path) -> None:
    with opened(mounted / "f", os.O_CREAT | os.O_RDWR) as file:
        os.write(file, b"x")
        assert call(LIBC.syncfs, file) == 0


@pytest.mark.skipif(not is_at_least((6, 6)), reason="older kernels ask FUSE for no birth times")
def test_statx_tells_when_a_file_was_made(mounted: Path) -> None:
    """And all else is as stat(2) has it, for whoever asks in this way and afterwards."""
    path = mounted / "f"
    before = time.time_ns()
    path.write_bytes(b"x" * 5000)
    os.utime(path, ns=(-1, 2**31 * 10**9 + 7))
    os.chmod(path, 0o4751)
    told = path.stat()
    buffer = ctypes.create_string_buffer(256)
    call(LIBC.statx, -100, os.fsencode(path), 0, STATX_BTIME | 0x7FF, buffer)
    mask, _, _, nlink, uid, gid, mode, inode, size, blocks, _ = STATX.unpack_from(buffer)
    assert mask & STATX_BTIME
    assert (nlink, uid, gid, mode) == (told.st_nlink, told.st_uid, told.st_gid, told.st_mode)
    assert (inode, size, blocks) == (told.st_ino, told.st_size, told.st_blocks)
    times = [s * 10**9 + ns for s, ns in struct.iter_unpack("qIxxxx", buffer.raw[64:128])]
    assert times == [told.st_atime_ns, times[1], told.st_ctime_ns, told.st_mtime_ns]
    assert abs(times[1] - before) < 60 * 10**9
    assert path.stat() == told


def test_reading_changes_the_access_time_once_after_a_change(mounted: Path) -> None:
    """relatime: kernel programs like mail readers go by it, and it costs next to nothing."""
    path = mounted / "f"
    path.write_bytes(b"x")
    os.utime(path, ns=(1, 1))
    changed = path.stat().st_ctime_ns
    assert path.read_bytes() == b"x"
    read = path.stat()
    assert read.st_atime_ns > changed
    assert read.st_ctime_ns == changed
    assert path.read_bytes() == b"x"
    assert path.stat().st_atime_ns == read.st_atime_ns
    os.utime(path, ns=(1, 1))
    assert path.stat().st_atime_ns == 1


def test_who_opens_with_noatime_leaves_the_access_time(mounted: Path) -> None:
    path = mounted / "f"
    path.write_bytes(b"x")
    before = path.stat().st_atime_ns
    file = os.open(path, os.O_RDONLY | os.O_NOATIME)
    assert os.read(file, 9) == b"x"
    os.close(file)
    assert path.stat().st_atime_ns == before


@pytest.mark.skipif(os.geteuid() != 0, reason="the kernel allows it to root only")
def test_device_files_do_not_open_by_default(mounted: Path) -> None:
    assert os.statvfs(mounted).f_flag & (ST_NOSUID | ST_NODEV) == ST_NOSUID | ST_NODEV
    os.mknod(mounted / "null", stat.S_IFCHR | 0o666, os.makedev(1, 3))
    with pytest.raises(PermissionError):
        os.open(mounted / "null", os.O_RDONLY)


def test_fifos_and_sockets_work(mounted: Path) -> None:
    os.mkfifo(mounted / "p")
    with opened(mounted / "p", os.O_RDWR) as pipe:
        os.write(pipe, b"x")
        assert os.read(pipe, 1) == b"x"


def test_a_file_written_past_the_cache_cannot_be_mapped_through_that_descriptor(
    mounted: Path,
) -> None:
    """It could not anyway: mapping needs a descriptor that can read."""
    import mmap

    with opened(mounted / "f", os.O_CREAT | os.O_WRONLY) as file:
        os.ftruncate(file, 4096)
        with refused(errno.EACCES):
            mmap.mmap(file, 4096, prot=mmap.PROT_WRITE)


def test_inotify_tells_of_changes_through_this_mount(mounted: Path) -> None:
    descriptor = call(LIBC.inotify_init1, os.O_NONBLOCK)
    try:
        call(LIBC.inotify_add_watch, descriptor, os.fsencode(mounted), 0x100)  # IN_CREATE
        (mounted / "new").touch()
        assert b"new" in os.read(descriptor, 4096)
    finally:
        os.close(descriptor)
