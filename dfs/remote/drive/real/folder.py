"""The local folder (`dfs.remote.drive.seams.Folder`).

Each call opens the directory, checks its inode, and works relative to that descriptor. So nothing
happens in another directory that has taken the path, and no symlink leads out of the folder.
Windows has no such descriptors, and only the check.
"""

import errno
import os
import shutil
import stat
import sys
import unicodedata
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from dfs.remote import windows
from dfs.remote.drive.real import renames
from dfs.remote.drive.real.births import birth_of
from dfs.remote.drive.real.renames import Path
from dfs.remote.drive.seams import OWN, STAGING, TRASH, Directory, Name, Stat

_KINDS: dict[int, Any] = {stat.S_IFREG: "file", stat.S_IFDIR: "folder", stat.S_IFLNK: "link"}
_FLAGS = sum(getattr(os, flag, 0) for flag in ("O_BINARY", "O_NOFOLLOW", "O_NONBLOCK"))
_HAS_DESCRIPTORS = os.open in os.supports_dir_fd
# Where a directory can be opened as a mere path, that causes no event for the watcher to drop.
_AS_PATH = getattr(os, "O_PATH", os.O_RDONLY)
_NUMBER_MASK, _TIME_MAX = 2**63 - 1, 2**63 - 1
_OF_DEAD_MOUNTS = errno.ENOTCONN, errno.ESTALE, errno.EACCES, errno.EHOSTDOWN, errno.ETIMEDOUT
_PROBE = "\N{LATIN SMALL LETTER E WITH ACUTE}".encode()


class _Opened(Path):
    """A context that closes the directory. One made by `contextlib` costs more than the calls."""

    __slots__ = ()

    def __enter__(self) -> Path:
        return self

    def __exit__(self, *_: object) -> None:
        if self.directory is not None:
            os.close(self.directory)


class RealFolder:
    """Raises OSError unless the directory has the client's own one."""

    def __init__(self, path: str) -> None:
        self._root = os.fsencode(windows.long_path(path))
        self._prefix = os.path.join(self._root, b"")
        self._own = os.lstat(os.path.join(self._root, OWN))
        self._top_inode = os.stat(self._root).st_ino & _NUMBER_MASK
        if self._own.st_mode & 0o077:  # a restore may have opened it; it has copies of all files
            with suppress(OSError):
                os.chmod(os.path.join(self._root, OWN), 0o700)
        self.identity()
        self._mode_mask, self._decomposes = 0o7777, False
        self._probe()

    def _probe(self) -> None:
        """Find out whether the file system has an executable bit, and changes names."""
        name = Name(STAGING, _PROBE)
        with suppress(FileNotFoundError):
            self.unlink(name)
        file = self.create(name)
        try:
            file.set(None, 0o600)
            # Python on Windows derives the bit from a name's ending.
            lacks_bit = file.stat().mode & stat.S_IXUSR or windows.is_windows()
            self._mode_mask = 0o7666 if lacks_bit else 0o7777
        finally:
            file.close()
        self._decomposes = _PROBE not in self.names(STAGING)
        self.unlink(name)

    def identity(self) -> int:
        if not os.path.samestat(self._own, os.lstat(os.path.join(self._root, OWN))):
            raise OSError(errno.ESTALE, "another directory has taken the folder's path")
        for directory in (TRASH, STAGING):  # users empty the trash by removing it
            with suppress(FileExistsError):
                os.mkdir(self._path_of(directory), 0o700)
        return self._own.st_ino & _NUMBER_MASK

    def refusal(self, name: bytes) -> str:
        text = name.decode(errors="surrogateescape")
        if self._decomposes and not unicodedata.is_normalized("NFD", text):
            return "this file system would change the accents in its name"
        return windows.name_refusal(name)

    def _path_of(self, directory: Directory) -> bytes:
        return self._prefix + directory.path.replace(b"/", os.sep.encode())

    def _opened(self, directory: Directory, how: int = _AS_PATH, name: bytes = b"") -> _Opened:
        """Open a directory. Without a descriptor the name is a whole path."""
        path, descriptor, is_expected = self._path_of(directory), None, False
        try:
            if _HAS_DESCRIPTORS:
                flags = os.O_DIRECTORY | (os.O_NOFOLLOW if directory.path else 0)
                descriptor = os.open(path, how | flags)
            found = os.stat(path if descriptor is None else descriptor)
            inode = directory.inode if directory.path else self._top_inode
            is_same = inode in (0, found.st_ino & _NUMBER_MASK)
            is_expected = is_same and self._kind(found) == "folder"
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                raise
        finally:
            if descriptor is not None and not is_expected:
                os.close(descriptor)
        if not is_expected:
            raise OSError(errno.ESTALE, "its folder has been moved")
        return _Opened(descriptor, os.path.join(path, name) if descriptor is None else name)

    def _at(self, name: Name) -> _Opened:
        return self._opened(name.directory, _AS_PATH, name.name)

    def _kind(self, found: os.stat_result) -> Any:
        kind = _KINDS.get(stat.S_IFMT(found.st_mode), "special")
        if sys.platform == "win32" and found.st_reparse_tag == 0xA0000003:  # a junction
            return "link"
        return "mount" if kind == "folder" and found.st_dev != self._own.st_dev else kind

    def _stat(self, found: os.stat_result, path: Path) -> Stat:
        mtime_ns = max(-_TIME_MAX, min(found.st_mtime_ns, _TIME_MAX))
        kind, mode = self._kind(found), found.st_mode & self._mode_mask
        return Stat(
            kind,
            found.st_ino & _NUMBER_MASK,
            found.st_size,
            mtime_ns,
            found.st_ctime_ns,
            mode,
            birth=birth_of(found, path),
            links=found.st_nlink,
        )

    def names(self, directory: Directory) -> list[bytes]:
        with self._opened(directory, os.O_RDONLY) as (descriptor, path):
            listed = os.listdir(path) if descriptor is None else os.listdir(descriptor)
            return [os.fsencode(name) for name in listed]

    def stats(self, directory: Directory, names: Iterable[bytes]) -> list[Stat | None]:
        found = list[Stat | None]()
        with self._opened(directory) as (descriptor, path):
            for name in names:
                try:
                    at = os.path.join(path, name) if path else name
                    found.append(self._stat(os.lstat(at, dir_fd=descriptor), Path(descriptor, at)))
                except FileNotFoundError:
                    found.append(None)
                except OSError as error:
                    if error.errno not in _OF_DEAD_MOUNTS:
                        raise
                    os.lstat(path or b".", dir_fd=descriptor)  # or the directory itself has failed
                    found.append(Stat("mount", 0, 0, 0, 0, 0))
        return found

    def open(self, name: Name) -> _File:
        return self._open(name, os.O_RDONLY)

    def create(self, name: Name) -> _File:
        return self._open(name, os.O_RDWR | os.O_CREAT | os.O_EXCL)

    def reopen(self, name: Name) -> _File:
        return self._open(name, os.O_RDWR)

    def _open(self, name: Name, flags: int) -> _File:
        with self._at(name) as at:
            if sys.platform == "win32" and flags == os.O_RDONLY:
                descriptor = windows.open_shared(at.name)
            else:
                descriptor = os.open(at.name, flags | _FLAGS, 0o666, dir_fd=at.directory)
            file = _File(self, descriptor, at.name, is_new=bool(flags & os.O_RDWR))
            with suppress(OSError):
                file.align_ctime(at)
            return file

    def rename(self, old: Name, new: Name) -> None:
        with self._at(old) as source, self._at(new) as target:
            renames.rename(source, target, is_own=old.directory in (TRASH, STAGING))

    def exchange(self, one: Name, other: Name) -> None:
        with self._at(one) as first, self._at(other) as second:
            renames.exchange(first, second)

    def unlink(self, name: Name) -> None:
        with self._at(name) as at:
            if windows.is_windows():  # which removes no read-only file
                os.chmod(at.name, stat.S_IWRITE)
            os.unlink(at.name, dir_fd=at.directory)

    def make_directory(self, name: Name, mode: int = 0o777) -> None:
        with self._at(name) as at:
            os.mkdir(at.name, mode, dir_fd=at.directory)

    def remove_directory(self, name: Name) -> None:
        with self._at(name) as at:
            os.rmdir(at.name, dir_fd=at.directory)

    def sync(self) -> None:
        with self._opened(STAGING, os.O_RDONLY) as (descriptor, _):
            renames.sync_file_system(descriptor)

    def is_writable(self, directory: Directory) -> bool:
        return os.access(self._path_of(directory), os.W_OK)

    def free_bytes(self) -> int:
        return shutil.disk_usage(self._root).free


class _File:
    """One thread uses it at a time. `path` is used only where descriptors cannot be."""

    def __init__(self, folder: RealFolder, descriptor: int, path: bytes, *, is_new: bool) -> None:
        self._folder, self._descriptor, self._path, self._is_new = folder, descriptor, path, is_new
        self._position = 0
        self._ctimes: dict[int, int] = {}  # lstat's, by fstat's

    def align_ctime(self, at: Path) -> None:
        """Report the ctime of lstat until the file changes.

        On Windows, lstat gives the time of creation and fstat that of the change.
        """
        opened = os.fstat(self._descriptor)
        named = os.lstat(at.name, dir_fd=at.directory)
        if opened.st_ino == named.st_ino:
            self._ctimes = {opened.st_ctime_ns: named.st_ctime_ns}

    def _seek(self, offset: int) -> None:
        """A small file is read or written by one call, which needs no seek."""
        if offset != self._position:
            os.lseek(self._descriptor, offset, os.SEEK_SET)
        self._position = -1

    def stat(self) -> Stat:
        found = self._folder._stat(os.fstat(self._descriptor), Path(self._descriptor, b""))
        return found._replace(ctime_ns=self._ctimes.get(found.ctime_ns, found.ctime_ns))

    def read(self, offset: int, length_bytes: int) -> bytes:
        self._seek(offset)
        data = os.read(self._descriptor, length_bytes)
        while len(data) < length_bytes and (
            more := os.read(self._descriptor, length_bytes - len(data))
        ):
            data += more
        return data

    def write(self, offset: int, data: bytes) -> None:
        self._seek(offset)
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]

    def set(self, mtime_ns: int | None, mode: int | None) -> None:
        if self._is_new and windows.is_windows():  # or a delayed write sets the time again
            os.fsync(self._descriptor)
        with suppress(PermissionError):
            if mtime_ns is not None:
                target = self._descriptor if os.utime in os.supports_fd else self._path
                os.utime(target, ns=(os.fstat(self._descriptor).st_atime_ns, mtime_ns))
        with suppress(PermissionError, NotImplementedError):
            if mode is not None and sys.platform != "win32":
                os.fchmod(self._descriptor, mode)

    def close(self) -> None:
        try:
            if self._is_new and not renames.HAS_SYNCFS:
                os.fsync(self._descriptor)
        finally:
            os.close(self._descriptor)
