"""The values that the library returns. Times are nanoseconds since 1970 UTC."""

import stat
from typing import Literal, NamedTuple

_KINDS = {
    stat.S_IFREG: "file",
    stat.S_IFDIR: "directory",
    stat.S_IFLNK: "symlink",
    stat.S_IFIFO: "fifo",
    stat.S_IFSOCK: "socket",
    stat.S_IFCHR: "character device",
    stat.S_IFBLK: "block device",
}


def kind(mode: int) -> str:
    """Return the type of an inode as a word."""
    return _KINDS.get(stat.S_IFMT(mode), "unknown")


class Stat(NamedTuple):
    """A file's attributes. `mode` has the type and the permissions, as in `os.stat`.

    `inode` and `data_version` together identify the contents. `btime_ns` is the time of creation.
    `owner` is the name of the owner's account, which only a gateway reports.
    """

    inode: int
    mode: int
    nlink: int
    uid: int
    gid: int
    size_bytes: int
    allocated_bytes: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int
    btime_ns: int
    data_version: int
    owner: str = ""

    @property
    def is_directory(self) -> bool:
        """Whether it is a directory."""
        return stat.S_ISDIR(self.mode)

    @property
    def is_file(self) -> bool:
        """Whether it is a regular file."""
        return stat.S_ISREG(self.mode)

    @property
    def is_symlink(self) -> bool:
        """Whether it is a symbolic link."""
        return stat.S_ISLNK(self.mode)


class Entry(NamedTuple):
    """One name in a directory. `stat` does not follow a symbolic link."""

    name: str
    path: str
    stat: Stat


class Version(NamedTuple):
    """An earlier file, in the trash or in a snapshot. `FileSystem.restore` takes its `id`.

    `lost_ns` is when it was lost, or when the snapshot was taken. The trash keeps it until
    `ends_ns`. Who removed or replaced it is in `uid` (cluster) or in `by` (gateway).
    """

    path: str
    id: int | str
    how: Literal["removed", "replaced", "emptied", "snapshot"]
    kind: str
    size_bytes: int
    mtime_ns: int
    lost_ns: int
    ends_ns: int | None = None
    uid: int | None = None
    by: str = ""


class Snapshot(NamedTuple):
    """The whole file system at one moment. Its files are below `path`, and are read-only."""

    name: str
    path: str
    taken_ns: int


class Change(NamedTuple):
    """What is at a path now. `stat` is None if nothing is. `parent` is the directory's inode."""

    path: str
    parent: int
    inode: int
    stat: Stat | None


class Changes(NamedTuple):
    """Changes, and the cursor with which to ask for the next ones."""

    changes: list[Change]
    cursor: str


class Matches(NamedTuple):
    """A page of a search. `cursor` asks for the next page, and is None on the last one.

    Unless it is `complete`, the index was behind for this page or an earlier one.
    """

    entries: list[Entry]
    cursor: str | None
    complete: bool
