"""A local folder in memory that behaves like ext4, APFS or NTFS, with their faults.

Inodes are reused at once. Names become durable in order, at any moment; data only by a sync. So a
power cut can leave a new name with an empty file. `before_call` runs before each of the client's
system calls: that is where users write and processes die.
"""

import copy
import errno
import itertools
import os
import unicodedata
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs.remote.drive.seams import OWN, Directory, Name, Stat


class Flavour(NamedTuple):
    folds: bool = False
    exchanges: bool = True
    tick_ns: int = 4_000_000  # of its times
    refused: bytes = b""
    has_births: bool = True


FLAVOURS = {
    "ext4": Flavour(),
    "ext3": Flavour(has_births=False),
    "apfs": Flavour(folds=True, tick_ns=1),
    "ntfs": Flavour(folds=True, exchanges=False, tick_ns=10**9, refused=b":"),
}


def error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


@dataclass(eq=False)
class Inode:
    number: int
    kind: str
    mtime_ns: int
    ctime_ns: int
    mode: int = 0o644
    data: bytes = b""
    durable: bytes = b""
    entries: dict[bytes, Inode] = field(default_factory=dict)
    is_locked: bool = False
    birth: int = 0
    links: int = 1

    def stat(self) -> Stat:
        return Stat(
            self.kind,
            self.number,
            len(self.data),
            self.mtime_ns,
            self.ctime_ns,
            self.mode,
            self.birth,
            self.links,
        )

    def walk(self, path: bytes = b"") -> Iterator[tuple[bytes, Inode, Inode]]:
        """Yield path, directory and inode of all that is below."""
        for name, child in list(self.entries.items()):
            yield path + name, self, child
            yield from child.walk(path + name + b"/")


class FakeFolder:
    def __init__(self, now_ns: Callable[[], int], flavour: Flavour = FLAVOURS["ext4"]) -> None:
        self._now_ns, self.flavour = now_ns, flavour
        self.before_call: Callable[[], None] = lambda: None
        self.at_risk: Callable[[Inode], None] = lambda _: None  # the worst moment for a write
        self.on_event: Callable[[bytes], None] = lambda _: None
        self.is_mounted, self.is_full = True, False
        self.unreadable: Inode | None = None
        self.was_missed = False  # by a call, while it was unmounted
        self._opened: list[Inode] = []
        self._births = itertools.count(1)
        self._journal: dict[Inode, tuple[dict[bytes, Inode], int, int, int]] = {}
        self.top = Inode(2, "folder", 0, 0)
        self.new_own_directory()

    def new_own_directory(self, number: int = 3) -> None:
        own = self.top.entries[OWN] = Inode(number, "folder", 0, 0)
        own.entries = {
            name: Inode(4 + n, "folder", 0, 0) for n, name in enumerate((b"trash", b"staging"))
        }
        self.flush()

    # -- what users do

    def now(self) -> int:
        return self._now_ns() // self.flavour.tick_ns * self.flavour.tick_ns

    def new(self, kind: str) -> Inode:
        used = {one.number for _, _, one in self.top.walk()} | {o.number for o in self._opened}
        number = next(n for n in range(10, 20 + len(used)) if n not in used)
        birth = next(self._births) if self.flavour.has_births else 0
        return Inode(number, kind, self.now(), self.now(), birth=birth)

    def spelled(self, directory: Inode, name: bytes) -> bytes | None:
        """Return how a directory spells a name that it has."""
        if not self.flavour.folds:
            return name if name in directory.entries else None
        return next((one for one in directory.entries if _folded(one) == _folded(name)), None)

    def child(self, directory: Inode, name: bytes) -> Inode | None:
        return directory.entries.get(self.spelled(directory, name))

    def link(self, directory: Inode, name: bytes, inode: Inode | None) -> None:
        """Set or remove a name."""
        if (old := self.spelled(directory, name)) is not None:
            self._event(directory, old)
            del directory.entries[old]
        if inode is not None:
            directory.entries[name], inode.ctime_ns = inode, self.now()
            self._event(directory, name)

    def change(self, inode: Inode, data: bytes) -> None:
        inode.data, inode.mtime_ns = data, self.now()
        self.touched(inode)

    def touched(self, inode: Inode) -> None:
        inode.ctime_ns = self.now()
        for path, _, one in self.top.walk():
            if one is inode and not _is_own(path):
                self.on_event(path)

    def _event(self, directory: Inode, name: bytes) -> None:
        paths = [path + b"/" for path, _, one in self.top.walk() if one is directory]
        for above in [b""] if directory is self.top else paths:
            if not _is_own(above):
                self.on_event(above + name)

    def hold(self, inode: Inode) -> None:
        self._opened.append(inode)

    def is_held(self, inode: Inode) -> bool:
        return inode in self._opened

    def release(self, inode: Inode) -> None:
        if inode in self._opened:
            self._opened.remove(inode)

    def visible(self) -> list[tuple[bytes, Inode, Inode]]:
        return [one for one in self.top.walk() if not _is_own(one[0])]

    def tree(self) -> dict[bytes, bytes | None]:
        """Return the bytes of each file, and None for each folder."""
        return {path: None if one.kind == "folder" else one.data for path, _, one in self.visible()}

    def commit_names(self) -> None:
        inodes = (self.top, *(one for _, _, one in self.top.walk()))
        self._journal = {i: (dict(i.entries), i.mtime_ns, i.ctime_ns, i.mode) for i in inodes}

    def flush(self) -> None:
        self.commit_names()
        for inode in self._journal:
            inode.durable = inode.data

    def image(self) -> tuple[Inode, dict]:
        """Return a copy of the disk, for `restore`."""
        return copy.deepcopy((self.top, self._journal))

    def restore(self, image: tuple[Inode, dict], *, keeps_inodes: bool) -> None:
        """Go back to an image, as a snapshot of the disk does or as a copy of all files."""
        self.top, self._journal = copy.deepcopy(image)
        self._opened.clear()
        for _, _, inode in self.top.walk():
            inode.is_locked = False
            if not keeps_inodes:
                inode.number, inode.ctime_ns = inode.number + 1000, self.now()
        self.flush()

    def would_empty(self, inode: Inode) -> bool:
        """Whether a power cut would leave that file's name, but none of its data."""
        return inode in self._journal and not inode.durable

    def cut_power(self) -> None:
        self._opened.clear()
        for inode, (entries, *facts) in self._journal.items():
            inode.entries, inode.data, inode.is_locked = dict(entries), inode.durable, False
            inode.mtime_ns, inode.ctime_ns, inode.mode = facts

    # -- what the client calls

    def _directory(self, directory: Directory) -> Inode:
        at = self.top if self.is_mounted else None
        self.was_missed |= at is None
        for name in filter(None, directory.path.split(b"/")):
            at = at and self.child(at, name)
        if at is None or at.kind != "folder" or directory.inode not in (0, at.number):
            raise error(errno.ESTALE)
        if not at.mode & 0o400 or at is self.unreadable:
            raise error(errno.EACCES)
        return at

    def _existing(self, name: Name) -> tuple[Inode, Inode]:
        directory = self._directory(name.directory)
        if (inode := self.child(directory, name.name)) is None:
            raise error(errno.ENOENT)
        if inode.is_locked:
            raise error(errno.EBUSY)
        return directory, inode

    def _free(self, name: Name, but: Inode | None = None) -> Inode:
        directory = self._directory(name.directory)
        there = self.child(directory, name.name)
        if there is not None and (there is not but or name.name in directory.entries):
            raise error(errno.EEXIST)
        return directory

    def identity(self) -> int:
        self.before_call()
        if not self.is_mounted or OWN not in self.top.entries:
            self.was_missed = True
            raise error(errno.ENOENT)
        return self.top.entries[OWN].number

    def refusal(self, name: bytes) -> str:
        return "its name is not allowed" if set(name) & set(self.flavour.refused) else ""

    def names(self, directory: Directory) -> list[bytes]:
        self.before_call()
        return list(self._directory(directory).entries)

    def stats(self, directory: Directory, names) -> list[Stat | None]:
        self.before_call()
        at, found = self._directory(directory), []
        for name in names:
            self.before_call()
            found.append((inode := self.child(at, name)) and inode.stat())
        return found

    def open(self, name: Name) -> FakeFile:
        self.before_call()
        inode = self._existing(name)[1]
        if inode.kind == "link" or not inode.mode & 0o400:
            raise error(errno.ELOOP if inode.kind == "link" else errno.EACCES)
        return FakeFile(self, inode)

    reopen = open

    def create(self, name: Name) -> FakeFile:
        self.before_call()
        self.link(self._free(name), name.name, inode := self.new("file"))
        return FakeFile(self, inode)

    def rename(self, old: Name, new: Name) -> None:
        self.before_call()
        source, inode = self._existing(old)
        self.at_risk(inode)
        target = self._free(new, but=inode)
        if target is inode or any(target is one for _, _, one in inode.walk()):
            raise error(errno.EINVAL)
        self.link(source, old.name, None)
        self.link(target, new.name, inode)

    def exchange(self, one: Name, other: Name) -> None:
        self.before_call()
        if not self.flavour.exchanges:
            raise error(errno.ENOTSUP)
        (here, first), (there, second) = self._existing(one), self._existing(other)
        self.at_risk(second)
        self.link(here, self.spelled(here, one.name), second)
        self.link(there, self.spelled(there, other.name), first)

    def unlink(self, name: Name) -> None:
        self.before_call()
        assert name.directory.path.startswith(OWN), "the client unlinks a user's file"
        self.link(self._existing(name)[0], name.name, None)

    def make_directory(self, name: Name, mode: int = 0o777) -> None:
        self.before_call()
        self.link(self._free(name), name.name, inode := self.new("folder"))
        inode.mode &= mode

    def remove_directory(self, name: Name) -> None:
        self.before_call()
        directory, inode = self._existing(name)
        if inode.kind != "folder" or inode.entries:
            raise error(errno.ENOTEMPTY if inode.entries else errno.ENOTDIR)
        self.link(directory, name.name, None)

    def sync(self) -> None:
        self.before_call()
        self.flush()

    def is_writable(self, directory: Directory) -> bool:
        return True

    def free_bytes(self) -> int:
        self.before_call()
        return 1 << 40


class FakeFile:
    def __init__(self, folder: FakeFolder, inode: Inode) -> None:
        self._folder, self._inode = folder, inode
        folder.hold(inode)

    def stat(self) -> Stat:
        self._folder.before_call()
        return self._inode.stat()

    def read(self, offset: int, length_bytes: int) -> bytes:
        """A write may come between its two halves."""
        self._folder.before_call()
        middle = offset + length_bytes // 2
        first = self._inode.data[offset:middle]
        self._folder.at_risk(self._inode)
        self._folder.before_call()
        return first + self._inode.data[middle : offset + length_bytes]

    def write(self, offset: int, data: bytes) -> None:
        self._folder.before_call()
        if self._folder.is_full:
            raise error(errno.ENOSPC)
        old = self._inode.data.ljust(offset, b"\0")
        self._folder.change(self._inode, old[:offset] + data + old[offset + len(data) :])

    def set(self, mtime_ns: int | None, mode: int | None) -> None:
        self._folder.before_call()
        inode, tick_ns = self._inode, self._folder.flavour.tick_ns
        inode.mtime_ns = inode.mtime_ns if mtime_ns is None else mtime_ns // tick_ns * tick_ns
        inode.mode = inode.mode if mode is None else mode
        self._folder.touched(inode)

    def close(self) -> None:
        self._folder.release(self._inode)


def _is_own(path: bytes) -> bool:
    return path.partition(b"/")[0] == OWN


def _folded(name: bytes) -> str:
    return unicodedata.normalize("NFD", name.decode(errors="surrogateescape")).casefold()
