"""Mountpoints as the operating system sees them: unmounting, read-ahead, and their processes.

What is mounted is read from the kernel's table (`dfs.daemon.mountinfo`), and never by looking at
the mountpoint itself. That would send a request to the process that waits for the answer.
"""

import ctypes
import errno
import json
import os
import select
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from dfs.daemon.mountinfo import Mounted, mount_table, parse
from dfs.daemon.mountinfo import mounted_at as mounted_at
from dfs.errors import Code, Failure, os_failure

FILE_SYSTEM_TYPE = "fuse.dfs"
# The extended attributes that a mount answers itself (`fuse.handlers.xattrs`). They are in
# `system.` because the kernel then asks for nothing else first. So the answer comes even without a
# master.
MOUNT_NAME = b"system.dfs.mount"
SYNC_NAME = b"system.dfs.sync"
# `struct file_handle`, with the contents of the kernel's fuse_encode_fh.
FILE_HANDLE = struct.Struct("=IiIII")
INODE_AND_GENERATION = 0x81  # FILEID_INO64_GEN
MNT_FORCE = 1
MNT_DETACH = 2
MS_REMOUNT, MS_BIND = 32, 4096
FLAGS = {  # of mount(2)
    "ro": 1,
    "nosuid": 2,
    "nodev": 4,
    "noexec": 8,
    "dirsync": 128,
    "noatime": 1024,
    "nodiratime": 2048,
}
USERS_MAX = 5
SYMLINKS_MAX = 40


def resolved(directory: str) -> str:
    """The absolute path without symlinks. The last component gets readlink(2), but no stat(2).

    It may be the mount of a dead process, or of one that does not answer.
    """
    directory = os.path.expanduser(directory)
    if ".." in (names := directory.split("/")):  # after a symlink it leads above the link's target
        count = len(names) - names[::-1].index("..")
        directory = os.path.join(os.path.realpath("/".join(names[:count])), *names[count:])
    path = os.path.abspath(directory)
    for _ in range(SYMLINKS_MAX):
        parent = os.path.realpath(os.path.dirname(path))
        path = os.path.join(parent, os.path.basename(path))
        try:
            path = os.path.normpath(os.path.join(parent, os.readlink(path)))
        except OSError:
            break
    return path


def describe(mountpoint: str) -> dict[str, str | int] | None:
    """A dfs mount's description of itself; None if its process is gone.

    The mount answers even while its cluster cannot be reached. Raises OSError.
    """
    try:
        answer = json.loads(os.getxattr(mountpoint, MOUNT_NAME))
    except OSError as error:
        # "Transport endpoint is not connected": the process was killed. "Software caused ...": the
        # mount was aborted.
        if error.errno in (errno.ENOTCONN, errno.ECONNABORTED):
            return None
        raise
    return dict(answer)


def unmount(mountpoint: str, *, lazy: bool) -> None:
    """Unmount. With `lazy` the mount is hidden at once, and ends when nothing uses it any more.

    Raises Failure with errno EBUSY if the mount is in use, and EINVAL if nothing is mounted there.
    """
    if os.geteuid() == 0:
        _umount2(mountpoint, MNT_DETACH if lazy else 0)
        return
    program = shutil.which("fusermount3") or shutil.which("fusermount")
    if program is None:
        raise Failure(Code.CONFIG, "fusermount3 is not installed")
    arguments = [program, "-u", *(["-z"] if lazy else []), "--", mountpoint]
    ended = subprocess.run(arguments, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    if not ended.returncode:
        return
    if not mounted_at(mountpoint):
        raise os_failure(errno.EINVAL, mountpoint)
    refusal = ended.stderr.decode(errors="replace").strip()
    if not refusal or os.strerror(errno.EBUSY) in refusal:
        raise os_failure(errno.EBUSY, mountpoint)
    text = f"{mountpoint} stays mounted ({refusal.splitlines()[-1]}); run `umount` on it as root"
    raise Failure(Code.ERRNO, text, errno=errno.EPERM)


def _umount2(mountpoint: str, flags: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.umount2(os.fsencode(mountpoint), flags) != 0:
        raise os_failure(ctypes.get_errno(), mountpoint)


def remount(mountpoint: str, options: Collection[str]) -> None:
    """Have the kernel apply exactly these options from now on. Raises Failure."""
    _mount(None, mountpoint, MS_REMOUNT | _flags(options))


def bind(source: str, mountpoint: str, options: Collection[str]) -> None:
    """Show a mount at another place, too, with other options. Raises Failure.

    A new mount reaches other mount namespaces, but a later change of its options does not. So it
    gets them at a third place first.
    """
    third = tempfile.mkdtemp()
    try:
        _mount(source, third, MS_BIND)
        try:
            _mount(None, third, MS_REMOUNT | MS_BIND | _flags(options))
            _mount(third, mountpoint, MS_BIND)
        finally:
            _umount2(third, MNT_DETACH)
    finally:
        os.rmdir(third)


def connect(mountpoint: str, source: str, options: Collection[str]) -> int:
    """Mount for all users, and return the descriptor that a process is to serve. Needs root."""
    device = os.open("/dev/fuse", os.O_RDWR)
    data = f"fd={device},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions"
    try:
        _mount(source, mountpoint, _flags(options), FILE_SYSTEM_TYPE.encode(), data.encode())
    except Failure:
        os.close(device)
        raise
    return device


def _flags(options: Collection[str]) -> int:
    return sum(FLAGS[option] for option in options)


def _mount(
    source: str | None, at: str, flags: int, kind: bytes | None = None, data: bytes | None = None
) -> None:
    libc, what = ctypes.CDLL(None, use_errno=True), source and os.fsencode(source)
    if libc.mount(what, os.fsencode(at), kind, ctypes.c_ulong(flags), data) != 0:
        raise os_failure(ctypes.get_errno(), at)


def users_of(mountpoint: str) -> list[tuple[int, str]]:
    """The pid and name of some programs that use the mount, of those visible to this process."""
    found: list[tuple[int, str]] = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if len(found) < USERS_MAX and _uses(pid, mountpoint):
            with suppress(OSError):
                found.append((pid, Path(f"/proc/{pid}/comm").read_text().strip()))
    return found


def _uses(pid: int, mountpoint: str) -> bool:
    links = [f"/proc/{pid}/{name}" for name in ("cwd", "root", "exe")]
    try:
        links += [f"/proc/{pid}/fd/{name}" for name in os.listdir(f"/proc/{pid}/fd")]
    except OSError:
        return False  # the process has ended, or belongs to another user
    for link in links:
        with suppress(OSError):
            if f"{os.readlink(link)}/".startswith(f"{mountpoint}/"):
                return True
    return False


def kept_by(device: str) -> list[tuple[int, str]]:
    """The pid and name of one visible process in each other mount namespace with that device."""
    found: list[tuple[int, str]] = []
    seen = [os.readlink("/proc/self/ns/mnt")]
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):
            namespace = os.readlink(f"/proc/{pid}/ns/mnt")
            if namespace in seen:
                continue
            seen.append(namespace)
            table = os.fsdecode(Path(f"/proc/{pid}/mountinfo").read_bytes())
            if any(entry.device == device for entry in parse(table)):
                found.append((pid, Path(f"/proc/{pid}/comm").read_text().strip()))
    return found[:USERS_MAX]


def is_anywhere(device: str) -> bool:
    """Whether the device is still mounted: bound to another place, or in another namespace."""
    return any(entry.device == device for entry in mount_table()) or bool(kept_by(device))


def has_ended(device: int) -> bool:
    """Whether the kernel has ended the connection of a descriptor of /dev/fuse."""
    poll = select.poll()
    poll.register(device, 0)
    return bool(poll.poll(0))


def look_at(mountpoint: str) -> None:
    """Ask what `umount` and `df` ask first.

    The mount keeps the answers for when no master answers.
    """
    os.stat(mountpoint)
    os.statvfs(mountpoint)


def sync_file_system(mountpoint: str) -> None:
    """Have the kernel write all its dirty pages of the mount, as far as it can. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    descriptor = os.open(mountpoint, os.O_RDONLY | os.O_NONBLOCK)  # a bind mount may be a file
    try:
        if libc.syncfs(descriptor) != 0:
            raise OSError(ctypes.get_errno(), "syncfs", mountpoint)
    finally:
        os.close(descriptor)


def sync_all(mountpoint: str) -> None:
    """Have a mount make everything durable that was written through it. Raises OSError."""
    sync_file_system(mountpoint)
    mounted = mounted_at(mountpoint)
    # The mount may have become read-only; nothing can be set on it.
    if mounted is not None and "ro" in mounted.options:
        os.getxattr(mountpoint, SYNC_NAME)
    else:
        os.setxattr(mountpoint, SYNC_NAME, b"")


def set_read_ahead(device: str, read_ahead_kb: int) -> None:
    """Raise the kernel's read-ahead of the device `major:minor`. Raises OSError."""
    Path(f"/sys/class/bdi/{device}/read_ahead_kb").write_text(f"{read_ahead_kb}\n")


def abort(mounted: Mounted) -> None:
    """End a mount by force. Programs that wait for it get an error.

    This is the last resort for a mount whose process does not answer. Data that was not flushed is
    lost. Raises Failure or OSError.
    """
    if os.geteuid() == 0:
        _umount2(mounted.mountpoint, MNT_FORCE | MNT_DETACH)
        return
    minor = mounted.device.partition(":")[2]
    Path(f"/sys/fs/fuse/connections/{minor}/abort").write_text("1\n")
    unmount(mounted.mountpoint, lazy=True)
