"""System calls on real mounts: making them, also as another user, and comparing their results."""

import ctypes
import os
import stat
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from dfs.messages.common import Credentials
from dfs.rules.namespace import acls
from dfs.rules.namespace.acls import GROUP_OWNER, MASK, OTHERS, OWNER, USER, AclEntry

CAPABILITY = bytes.fromhex("0100000200000000000000000000000000000000")
LIBC = ctypes.CDLL(None, use_errno=True)
HANDLE_BYTES = 128
RWF_DSYNC, RWF_APPEND = 0x02, 0x10
BOB = Credentials(1001, 1001)
ANY = 2**32 - 1  # what the kernel has for an id where there is none
READ_BY_BOB = acls.pack(
    (
        AclEntry(OWNER, 6, ANY),
        AclEntry(USER, 4, BOB.uid),
        AclEntry(GROUP_OWNER, 0, ANY),
        AclEntry(MASK, 4, ANY),
        AclEntry(OTHERS, 0, ANY),
    )
)


def outcome(action: Callable[[], Any]) -> Any:
    """The result, or the name of the error."""
    try:
        return action()
    except OSError as error:
        return type(error).__name__, error.errno


def described(found: os.stat_result) -> tuple[int, ...]:
    """What two file systems must agree on; the size of a directory is each one's own business."""
    size = -1 if stat.S_ISDIR(found.st_mode) else found.st_size
    return found.st_mode, found.st_nlink, found.st_uid, found.st_gid, size


@contextmanager
def opened(path: Path, flags: int, mode: int = 0o644) -> Iterator[int]:
    descriptor = os.open(path, flags, mode)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def refused(*numbers: int) -> Iterator[None]:
    """The body must fail with one of these errnos."""
    with pytest.raises(OSError) as caught:  # noqa: PT011  (the errno is checked below)
        yield
    assert caught.value.errno in numbers, caught.value


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def copy_file_range(source: int, target: int, count: int, *offsets: int) -> int:
    """As `os.copy_file_range`, which conda-forge's Python lacks. Give both offsets or none."""
    start, at = [ctypes.byref(ctypes.c_int64(one)) for one in offsets] or (None, None)
    return _checked(LIBC.copy_file_range(source, start, target, at, ctypes.c_size_t(count), 0))


def pwrite_with(flags: int, descriptor: int, data: bytes, offset: int) -> int:
    """pwritev2(2), which conda-forge's Python lacks."""
    buffer = ctypes.create_string_buffer(data, len(data))
    vector = (ctypes.c_size_t * 2)(ctypes.addressof(buffer), len(data))
    return _checked(LIBC.pwritev64v2(descriptor, vector, 1, ctypes.c_int64(offset), flags))


def rename_with(flags: int, old: Path, new: Path) -> None:
    """renameat2(2)."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.renameat2(-100, os.fsencode(old), -100, os.fsencode(new), flags) != 0:
        raise OSError(ctypes.get_errno(), "renameat2", str(old))


@contextmanager
def as_user(uid: int, gid: int, groups: list[int]) -> Iterator[None]:
    """The body runs under these ids (of the file system, for this process)."""
    before = os.getgroups()
    os.setgroups(groups)
    os.setegid(gid)
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.setgroups(before)


def handle_of(path: Path) -> bytes:
    """struct file_handle: the size that is there, a type, and what the file system says."""
    handle = ctypes.create_string_buffer(struct.pack("Ii", HANDLE_BYTES, 0), 8 + HANDLE_BYTES)
    mount_id = ctypes.c_int()
    failed = LIBC.name_to_handle_at(-100, os.fsencode(path), handle, ctypes.byref(mount_id), 0)
    assert not failed, os.strerror(ctypes.get_errno())
    return handle.raw


def open_by(handle: bytes, mount: Path) -> int:
    """Opened for reading, once the kernel has forgotten what it can. Raises OSError."""
    Path("/proc/sys/vm/drop_caches").write_text("2")
    directory = os.open(mount, os.O_RDONLY)
    try:
        file: int = LIBC.open_by_handle_at(directory, handle, os.O_RDONLY)
    finally:
        os.close(directory)
    if file < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return file


@contextmanager
def in_directory(path: Path) -> Iterator[None]:
    """What is above it may be nobody else's."""
    before = os.getcwd()
    os.chdir(path)
    try:
        yield
    finally:
        os.chdir(before)
