"""Implements `Disk` and `File` with the operating system's calls.

Every descriptor is O_CLOEXEC. Files are created with mode 0600 and directories with 0700, since
they contain users' data and the cluster's key. `write_file` leaves a `.tmp` sibling when the
process dies in the middle; the next `write_file` of that path overwrites it.

`sync_delay_s` makes every sync that much slower, in the calling thread. With this, tests and the
configuration key `debug_sync_delay_ms` show which operations wait for a slow disk.
"""

import ctypes
import errno
import fcntl
import mmap
import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property

import xxhash

from dfs.runtime.disk import DeviceActivity, DiskSpace, Encryption
from dfs.runtime.disk_errors import failed_close
from dfs.runtime.linux import pread_nowait, sync_file_range, syncfs
from dfs.runtime.network import Buffer, remaining
from dfs.runtime.real import devices
from dfs.runtime.real.encryption import encryption
from dfs.runtime.real.key_value import RealKeyValue, sync_directory, verify_file
from dfs.runtime.real.names import (
    changing_directory,
    close_unchanged,
    exists,
    lacks_inodes,
    name_lack_of_inodes,
)
from dfs.runtime.real.private_files import open_private

IOV_MAX = os.sysconf("SC_IOV_MAX")
TEMPORARY_SUFFIX = ".tmp"
_PUNCH_HOLE_KEEP_SIZE = 0x02 | 0x01
_ZERO_RANGE = 0x10
_ZEROS = bytes(1 << 16)
# The kernel caches files in pieces of up to this size. It drops a piece only as a whole.
_FOLIO_MAX_BYTES = 2 << 20
_BOOT_ID = "/proc/sys/kernel/random/boot_id"

_libc = ctypes.CDLL(None, use_errno=True)
_libc.fallocate.argtypes = [ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64]


def _has_sync_file_range() -> bool:
    """A sandbox refuses the call before the kernel can find fault with the descriptor."""
    try:
        sync_file_range(-1, 0, wait=False)
    except OSError as error:
        return error.errno == errno.EBADF
    return True


class RealFile:
    """One file descriptor."""

    def __init__(self, path: str, descriptor: int, slow_sync: Callable[[], None]) -> None:
        self._path = path
        self._fd = descriptor
        self._slow_sync = slow_sync
        self._may_read_cached = True
        # Set after a change and cleared before a sync, since both may run at the same time.
        self._is_unsynced = False

    def fileno(self) -> int:
        return self._fd

    def pread_into(self, buffer: memoryview, offset: int) -> int:
        got = filled = os.preadv(self._fd, [buffer], offset) if len(buffer) else 0
        while got and filled < len(buffer):
            got = os.preadv(self._fd, [buffer[filled:]], offset + filled)
            filled += got
        return filled

    def pread_cached(self, buffer: memoryview, offset: int) -> int | None:
        """Also returns None if the file system lacks RWF_NOWAIT (overlayfs, old tmpfs)."""
        filled = 0
        while self._may_read_cached and filled < len(buffer):
            try:
                got = pread_nowait(self._fd, buffer[filled:], offset + filled)
            except BlockingIOError:
                return None
            except OSError as error:
                if error.errno != errno.EOPNOTSUPP:
                    raise
                self._may_read_cached = False
                return None
            if got == 0:  # Linux 5.9 and 5.10 may say so before the end, in place of EAGAIN
                return filled if offset + filled >= self.size() else None
            filled += got
        return filled if self._may_read_cached else None

    def pread_uncached(self, buffer: memoryview, offset: int) -> int:
        """Uses O_DIRECT. A file system without it has the range dropped from the page cache."""
        try:
            return self._pread_direct(buffer, offset) if len(buffer) else 0
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        self.forget(offset, len(buffer))
        got = self.pread_into(buffer, offset)
        self.forget(offset, len(buffer))
        return got

    def _pread_direct(self, buffer: memoryview, offset: int) -> int:
        """O_DIRECT needs aligned offsets and memory. No other thread may use the file now."""
        skipped = offset % mmap.PAGESIZE
        wanted = skipped + len(buffer)
        pages = memoryview(mmap.mmap(-1, wanted + -wanted % mmap.PAGESIZE, mmap.MAP_PRIVATE))
        flags = fcntl.fcntl(self._fd, fcntl.F_GETFL)
        fcntl.fcntl(self._fd, fcntl.F_SETFL, flags | os.O_DIRECT)
        try:
            got = filled = os.preadv(self._fd, [pages], offset - skipped)
            while got and filled < wanted and filled % mmap.PAGESIZE == 0:
                got = os.preadv(self._fd, [pages[filled:]], offset - skipped + filled)
                filled += got
        finally:
            fcntl.fcntl(self._fd, fcntl.F_SETFL, flags)
        found = pages[skipped : min(filled, wanted)]
        buffer[: len(found)] = found
        return len(found)

    def load(self, offset: int, length_bytes: int) -> None:
        """Unlike fadvise(2) this waits, and lets the kernel read ahead in large pieces."""
        nowhere, end = os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC), offset + length_bytes
        try:
            while offset < end and (sent := os.sendfile(nowhere, self._fd, offset, end - offset)):
                offset += sent
        finally:
            os.close(nowhere)

    def pwrite(self, buffers: Sequence[Buffer], offset: int) -> None:
        try:
            self._pwrite(buffers, offset)
        finally:
            self._is_unsynced = True

    def _pwrite(self, buffers: Sequence[Buffer], offset: int) -> None:
        written = os.pwrite(self._fd, buffers[0], offset) if len(buffers) == 1 else 0
        if written and written == len(buffers[0]):
            return
        rest, offset = remaining([b for b in buffers if len(b)], written), offset + written
        while rest:
            written = os.pwritev(self._fd, rest[:IOV_MAX], offset)
            offset += written
            rest = remaining(rest, written)

    def datasync(self) -> None:
        self._slow_sync()
        if self._fd < 0:  # Python would raise ValueError, not an error of the system
            raise OSError(errno.EBADF, os.strerror(errno.EBADF), self._path)
        self._is_unsynced = False  # if this fails, the caller knows of the loss
        os.fdatasync(self._fd)

    def write_out(self, offset: int = 0, *, wait: bool) -> None:
        try:
            sync_file_range(self._fd, offset, wait=wait)
        except OSError as error:
            is_refusal = error.errno in (errno.ENOSYS, errno.EOPNOTSUPP, errno.EPERM)
            if not is_refusal or _has_sync_file_range():  # then the disk has said so
                raise

    def truncate(self, length_bytes: int) -> None:
        os.ftruncate(self._fd, length_bytes)
        self._is_unsynced = True

    def punch(self, offset: int, length_bytes: int) -> None:
        if not self._allocate(_PUNCH_HOLE_KEEP_SIZE, offset, length_bytes):
            self._write_zeros(offset, min(offset + length_bytes, self.size()))

    def put_zeros(self, offset: int, length_bytes: int) -> None:
        if not self._allocate(_ZERO_RANGE, offset, length_bytes):
            self._write_zeros(offset, offset + length_bytes)

    def _allocate(self, mode: int, offset: int, length_bytes: int) -> bool:
        """Call fallocate(2). Returns False if the file system does not support it."""
        if length_bytes <= 0 or _libc.fallocate(self._fd, mode, offset, length_bytes) == 0:
            self._is_unsynced = True
            return True
        code = ctypes.get_errno()
        if code != errno.EOPNOTSUPP:
            raise OSError(code, os.strerror(code), self._path)
        return False

    def _write_zeros(self, start: int, end: int) -> None:
        while start < end:
            step = min(len(_ZEROS), end - start)
            self.pwrite([memoryview(_ZEROS)[:step]], start)
            start += step

    def forget(self, offset: int, length_bytes: int) -> None:
        start = offset - offset % _FOLIO_MAX_BYTES
        end = offset + length_bytes
        end += -end % _FOLIO_MAX_BYTES
        try:
            os.posix_fadvise(self._fd, start, end - start, os.POSIX_FADV_DONTNEED)
        except OSError as error:
            if error.errno not in (errno.EINVAL, errno.ESPIPE, errno.ENOSYS):
                raise  # EBADF: an error in this program

    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd < 0:
            return
        if not self._is_unsynced:
            close_unchanged(fd, self._path)
            return
        try:
            os.close(fd)
        except OSError as error:
            raise failed_close(error) from error


class RealSharedFile(RealFile):
    """Its lock is flock(2), which also keeps the openers within one process apart."""

    def lock(self) -> None:
        fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def unlock(self) -> None:
        fcntl.flock(self._fd, fcntl.LOCK_UN)

    def is_deleted(self) -> bool:
        try:
            return not os.path.samestat(os.fstat(self._fd), os.stat(self._path))
        except FileNotFoundError:
            return True


class RealDisk:
    """The machine's file systems."""

    def __init__(self, sync_delay_s: float = 0.0) -> None:
        self._sync_delay_s = sync_delay_s
        self._locks: list[int] = []
        self._storage = devices.StorageNames()

    def boot(self) -> int:
        with open(_BOOT_ID, "rb") as file:
            return xxhash.xxh3_64_intdigest(file.read().strip()) or 1

    def open(self, path: str, *, write: bool = False, create: bool = False) -> RealFile:
        flags = os.O_CLOEXEC | (os.O_RDWR if write else os.O_RDONLY) | (os.O_CREAT if create else 0)
        try:  # a new access time would cost a read a write to the journal
            descriptor = os.open(path, flags | os.O_NOATIME, 0o600)
        except PermissionError:  # only the file's owner may use that flag
            descriptor = os.open(path, flags, 0o600)
        except OSError as error:
            name_lack_of_inodes(error, path)
            raise
        return RealFile(path, descriptor, self._slow_sync)

    def open_shared(self, directory: str, name: str) -> RealSharedFile:
        descriptor = open_private(directory, name)
        return RealSharedFile(os.path.join(directory, name), descriptor, self._slow_sync)

    def read_file(self, path: str) -> bytes:
        file = self.open(path)
        try:
            data = bytearray(file.size())
            got = file.pread_into(memoryview(data), 0)
            return bytes(data[:got])
        finally:
            file.close()

    def write_file(self, path: str, data: bytes) -> None:
        temporary = path + TEMPORARY_SUFFIX
        file = self.open(temporary, write=True, create=True)
        try:
            file.truncate(0)
            file.pwrite([data], 0)
            file.datasync()
        finally:
            file.close()
        os.rename(temporary, path)
        sync_directory(os.path.dirname(path))

    def rename(self, old: str, new: str) -> None:
        os.rename(old, new)

    def link(self, old: str, new: str) -> None:
        os.link(old, new)

    def unlink(self, path: str) -> None:
        os.unlink(path)

    def make_directory(self, path: str) -> None:
        """Create a directory and its parents, each of them durably."""
        path = os.path.abspath(path)
        if os.path.isdir(path):
            return
        self.make_directory(os.path.dirname(path))
        with changing_directory(os.path.dirname(path)):
            try:
                os.mkdir(path, 0o700)
            except FileExistsError:
                if not os.path.isdir(path):
                    raise
            except OSError as error:
                name_lack_of_inodes(error, path)
                raise

    def remove_directory(self, path: str) -> None:
        os.rmdir(path)

    def list_directory(self, path: str) -> list[str]:
        return sorted(os.listdir(path))

    def exists(self, path: str) -> bool:
        return exists(path)

    def sync_directory(self, path: str) -> None:
        self._slow_sync()
        sync_directory(path)

    def sync_file_system(self, path: str) -> None:
        self._slow_sync()
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            syncfs(descriptor)
        finally:
            close_unchanged(descriptor, path)

    def space(self, path: str) -> DiskSpace:
        status = os.statvfs(path)
        device = os.stat(path).st_dev
        storage = self._storage.name_of(path, device=device, file_system_id=status.f_fsid)
        return DiskSpace(
            total_bytes=status.f_blocks * status.f_frsize,
            free_bytes=status.f_bavail * status.f_frsize,
            lacks_inodes=lacks_inodes(status),
            file_system=f"{self._kernel:x}:{storage}",
        )

    def activity(self, file_system: str) -> DeviceActivity | None:
        return devices.activity(file_system)

    @cached_property
    def _kernel(self) -> int:
        return self.boot()

    def allocated_sizes(self, path: str) -> Iterator[int]:
        return (size_bytes for _, size_bytes in self.allocated_files(path))

    def allocated_files(self, path: str) -> Iterator[tuple[str, int]]:
        for directory, _, names in os.walk(path):
            within = os.path.relpath(directory, path)
            yield within, 0  # so that the caller can pause among empty directories
            for name in names:
                with suppress(OSError):
                    size_bytes = 512 * os.lstat(os.path.join(directory, name)).st_blocks
                    yield name if within == os.curdir else f"{within}/{name}", size_bytes

    def encryption(self, path: str) -> Encryption:
        return encryption(path)

    def lock(self, path: str) -> None:
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            close_unchanged(fd, path)
            is_held = isinstance(error, BlockingIOError)
            why = "another process holds this lock" if is_held else error.strerror
            raise OSError(error.errno, why, path) from None
        self._locks.append(fd)

    def unlock_all(self) -> None:
        """Release all locks, as the end of the process does."""
        while self._locks:
            close_unchanged(self._locks.pop(), "a lock file")

    def open_key_value(self, path: str, tables: Sequence[str], map_size_bytes: int) -> RealKeyValue:
        return RealKeyValue(path, tables, map_size_bytes, self._slow_sync)

    def verify_key_value(self, path: str) -> None:
        verify_file(path)

    def _slow_sync(self) -> None:
        if self._sync_delay_s > 0:
            time.sleep(self._sync_delay_s)
