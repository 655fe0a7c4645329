"""The trash: what users ask the leader about lost names. Wire ids 260 to 269, 335, 337 and 338.

`master.state.trash` explains what is kept, and for how long.
"""

from __future__ import annotations

import enum

from dfs.messages.common import Credentials
from dfs.rpc.codec import Message


class How(enum.IntEnum):
    """How a name or a file's contents were lost."""

    REMOVED = 0
    REPLACED = 1  # the name leads to another file since then
    EMPTIED = 2  # the file was cut to 0 bytes


class ListLost(Message, tag=260):
    """List what a directory has lost. Answers `LostNames`, by name, the oldest first.

    `after`: only names that follow this one. `name`: only this one; the empty name means the lost
    contents of a file, whose inode is `directory` then. Raises EACCES unless the caller may read
    and search the directory, or read the file.
    """

    directory: int
    caller: Credentials
    name: bytes | None = None
    after: bytes = b""


class LostName(Message, tag=261):
    """One lost name, and the inode that it led to. Times are in ns since 1970 UTC."""

    name: bytes
    id: int
    how: How
    inode: int
    mode: int
    size_bytes: int
    mtime_ns: int
    lost_ns: int
    ends_ns: int  # it is kept until then
    uid: int  # who has lost it
    since_ns: int = 0  # the directory had the name since then, with one file or another


class LostNames(Message, tag=262):
    """A page of lost names. `complete`: no name follows."""

    lost: tuple[LostName, ...]
    complete: bool


class FindLosses(Message, tag=337):
    """Which directories at or below `top` have lost names? Answers `Losses`.

    Removed directories are left out. It checks no permissions, and so tells only numbers.
    """

    top: int
    after: int = 0


class Losses(Message, tag=338):
    """Some of these directories. `after` goes into the next request; 0: these are the last ones."""

    directories: tuple[int, ...]
    after: int


class BringBack(Message, tag=263):
    """Bring a lost name back, at another place if wanted. Answers `BroughtBack`.

    A directory comes back with what it lost in the hour before, and so on down. `replaces`: an
    existing file at that place is lost in turn; otherwise that is EEXIST. The caller needs the
    rights to remove and create names in both directories. Raises ENOENT if nothing is kept under
    `id`. `inode` and `lost_ns` are those of the `LostName`. So a new leader recognizes a request
    that another one has begun to carry out, and goes on with it.
    """

    directory: int
    name: bytes
    id: int
    to_directory: int
    to_name: bytes
    caller: Credentials
    replaces: bool = False
    inode: int = 0
    lost_ns: int = 0
    keep: int = 0  # an `operations.Keep`, for the file that is replaced


class BroughtBack(Message, tag=264):
    """How many names are back. `failed`: how many of a directory's names are not."""

    names: int
    failed: int = 0


class ShowLost(Message, tag=335):
    """Let clients open a lost file by its inode for a moment. Answers Done.

    It stays in the trash. Raises ENOENT, and EACCES unless the caller may read the file.
    """

    directory: int
    name: bytes
    id: int
    caller: Credentials


class EmptyTrash(Message, tag=265):
    """Forget what a directory has lost for good, or all there is if `directory` is 0 (only root).

    Names that the caller could not have removed stay. Answers `BroughtBack` with the number of
    names that are forgotten.
    """

    directory: int
    caller: Credentials


class SetKeep(Message, tag=266):
    """Keep what is lost in a directory, and below it, for so many days at most. Answers Done.

    -1: as the directory above it. Only for the owner of the directory, and root.
    """

    directory: int
    days: int
    caller: Credentials


class GetKeep(Message, tag=267):
    """Answers `Kept`."""

    directory: int


class Kept(Message, tag=268):
    """For how many days a directory's names are kept at most; how many names the trash has."""

    days: int
    names: int
