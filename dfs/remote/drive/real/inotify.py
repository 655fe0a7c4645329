"""The changes below a folder on Linux, by inotify(7).

watchfiles, which serves other systems, also subscribes to every open of a file, and cannot leave
out the client's own directory. So the client's own work would wake its thread several times for
each file. Here events collect in the kernel, and are read together.

Invariant: once a new directory is watched, "DIRECTORY/." is passed on. The scanner may have listed
it before, and then lists it again. So whatever appears in it is either listed, or is an event.
"""

import ctypes
import errno
import os
import select
import struct
import threading
from collections.abc import Callable, Iterator

from dfs.remote.drive.seams import OWN

_MODIFY, _ATTRIB, _CLOSE_WRITE, _MOVED_FROM, _MOVED_TO = 0x2, 0x4, 0x8, 0x40, 0x80
_CREATE, _DELETE, _UNMOUNT, _OVERFLOW, _IGNORED = 0x100, 0x200, 0x2000, 0x4000, 0x8000
_ONLYDIR, _DONT_FOLLOW, _EXCL_UNLINK, _ISDIR = 1 << 24, 1 << 25, 1 << 26, 1 << 30
_CHANGES = _MODIFY | _ATTRIB | _CLOSE_WRITE | _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE
_EVENT = struct.Struct("=iIII")  # watch, mask, cookie, length of the name that follows
_READ_BYTES = 1 << 20
_IDLE_MS = 1000  # between two looks at `stop`
_NO_WATCHES = "there are more folders than the setting fs.inotify.max_user_watches allows"


def changes(
    top: bytes,
    stop: threading.Event,
    step_s: float,
    renamed: Callable[[list[tuple[bytes, bytes]]], None] | None = None,
) -> Iterator[list[bytes]]:
    """Yield changed paths, relative to `top`; first none, when all is watched. Raises OSError.

    The path b"" means that any name may have changed. `renamed` gets the old and new paths of
    renames, in their order, before these paths are yielded.
    """
    paths = list[bytes]()
    while not stop.is_set():
        watches = _Watches(top)
        try:
            watches.add(b"")
            yield paths
            while not (stop.wait(step_s) or watches.has_overflowed):
                paths = watches.read()
                if renamed is not None and watches.renames:
                    renamed(watches.renames)
                yield paths
        finally:
            watches.close()
        paths = [b""]


class _Watches:
    """One inotify instance, and the path of each of its watches."""

    def __init__(self, top: bytes) -> None:
        self._top, self._libc = os.path.join(top, b""), ctypes.CDLL(None, use_errno=True)
        self._device = os.stat(top).st_dev
        self._descriptor = _checked(self._libc.inotify_init1(os.O_CLOEXEC))
        self._poll = select.poll()
        self._poll.register(self._descriptor, select.POLLIN)
        self._prefixes: dict[int, bytes] = {}  # each ends with a slash, except the top's
        self.has_overflowed = self._has_unreadable = False
        self.renames: list[tuple[bytes, bytes]] = []  # of the last read
        self._sources: dict[int, bytes] = {}  # by cookie: old paths that await their new ones

    def add(self, top: bytes) -> list[bytes]:
        """Watch a directory and all below it, and return them. Old watches get their new paths."""
        found = [top]
        for path in found:
            try:
                found += self._add_one(path)
            except OSError as error:
                self._has_unreadable |= isinstance(error, PermissionError)
                if error.errno == errno.ENOSPC:
                    raise OSError(errno.ENOSPC, _NO_WATCHES) from None
                # Otherwise it is gone or unreadable, which the scanner finds out by itself.
                if not path or error.errno in (errno.ENOMEM, errno.EMFILE, errno.ENFILE):
                    raise
        return found

    def _add_one(self, path: bytes) -> list[bytes]:
        """Returns the subdirectories."""
        full, prefix = self._top + path, path and path + b"/"
        if os.path.basename(path) == OWN or os.lstat(full).st_dev != self._device:
            return []
        mask = _CHANGES | _ONLYDIR | _DONT_FOLLOW | _EXCL_UNLINK
        watch = _checked(self._libc.inotify_add_watch(self._descriptor, full, mask))
        self._prefixes[watch] = prefix
        with os.scandir(full) as entries:
            return [prefix + one.name for one in entries if one.is_dir(follow_symlinks=False)]

    def read(self) -> list[bytes]:
        """Wait a while for events, and return their paths."""
        data = os.read(self._descriptor, _READ_BYTES) if self._poll.poll(_IDLE_MS) else b""
        paths, left, come = dict[bytes, None](), set[bytes](), dict[bytes, None]()
        earlier_sources = self._sources  # a read may end between the two events of a rename
        self._sources = {}
        self.renames = []
        for watch, mask, cookie, name in _events(data):
            self.has_overflowed |= bool(mask & (_OVERFLOW | _UNMOUNT))
            if mask & _IGNORED:
                self._prefixes.pop(watch, None)
            elif name and watch in self._prefixes:
                paths[path := self._prefixes[watch] + name] = None
                if mask & _MOVED_FROM:
                    self._sources[cookie] = path
                elif source := self._sources.pop(cookie, None) or earlier_sources.get(cookie):
                    self.renames.append((source, path))
                if mask & _ISDIR and mask & _MOVED_FROM:
                    left.add(path)
                elif mask & _ISDIR and mask & (
                    _CREATE | _MOVED_TO | _ATTRIB * self._has_unreadable
                ):
                    come[path] = None
        added = [path + b"/." for path in self._follow(left, come)]
        return [path for path in (*paths, *added) if path.partition(b"/")[0] != OWN]

    def _follow(self, left: set[bytes], come: dict[bytes, None]) -> list[bytes]:
        """Adapt to the directories that have lost, and got, these paths. Returns as `add`."""
        known = self._prefixes.items() if left else ()
        moved = [watch for watch, prefix in known if not left.isdisjoint(_above(prefix))]
        for watch in moved:
            del self._prefixes[watch]
        tops = (path for path in come if come.keys().isdisjoint(_above(path)))
        added = [path for top in tops for path in self.add(top)]
        for watch in moved:
            if watch not in self._prefixes:
                self._libc.inotify_rm_watch(self._descriptor, watch)
        return added

    def close(self) -> None:
        os.close(self._descriptor)


def _above(path: bytes) -> Iterator[bytes]:
    while path := path.rpartition(b"/")[0]:
        yield path


def _events(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    at = 0
    while at < len(data):
        watch, mask, cookie, length = _EVENT.unpack_from(data, at)
        at += _EVENT.size + length
        yield watch, mask, cookie, data[at - length : at].rstrip(b"\0")


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
