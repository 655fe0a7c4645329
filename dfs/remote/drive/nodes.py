"""The records of the client's database (`dfs.remote.drive.state`). Each is a msgpack array.

A folder has a *key* on each side: its id in the cluster, and a number that the scanner gives it
here. A file has the key 0. A node with a `problem` is *unknown*: it is not synced, and causes
nothing on the other side (D5).
"""

import stat
from typing import Final, NewType

from msgspec import Struct

from dfs.remote.drive.seams import Stat
from dfs.remote.sync_protocol.messages import Permissions

LOCAL: Final = 0
REMOTE: Final = 1
SIDES = LOCAL, REMOTE  # the other side is `1 - side`
TOP = 1  # the local key of the synced folder, and the key of its pair

IGNORED, EXCLUDED = "ignored", "excluded"  # problems that the user has asked for

Place = NewType("Place", tuple[int, bytes])  # a folder's key on one side, and a name in it
Spot = NewType("Spot", tuple[int, bytes])  # the key of a pair, and a name in both of its folders


class Record(Struct, frozen=True, array_like=True, gc=False):
    """Fields may be added at the end, with defaults."""


class Local(Record, frozen=True):
    """What the last scan has found. `sum` is b"" while it is being computed.

    `is_racy`: the file may have changed since without a change of its times (D9).
    """

    key: int
    inode: int
    size_bytes: int = 0
    mtime_ns: int = 0
    ctime_ns: int = 0
    is_executable: bool = False
    sum: bytes = b""
    is_racy: bool = False
    problem: str = ""
    birth: int = 0

    @classmethod
    def of(cls, found: Stat, sum: bytes = b"", *, is_racy: bool = False) -> Local:
        """Return the node of a file."""
        times, is_executable = (found.mtime_ns, found.ctime_ns), bool(found.mode & stat.S_IXUSR)
        return cls(
            0, found.inode, found.size_bytes, *times, is_executable, sum, is_racy, birth=found.birth
        )

    @property
    def identity(self) -> tuple[int, int]:
        return self.inode, self.birth

    def may_be(self, other: Local | Stat) -> bool:
        """Whether neither the inode nor the birth time says that it is another file (D8)."""
        is_reused = self.birth and other.birth and self.birth != other.birth
        return self.inode == other.inode and not is_reused

    def is_as(self, found: Stat | None) -> bool:
        """Whether that is the file's stat, unchanged."""
        own = "file", self.inode, self.size_bytes, self.mtime_ns, self.ctime_ns
        return found is not None and found[:5] == own


class Remote(Record, frozen=True):
    """What the gateway has said last."""

    key: int
    id: int
    data_version: int = 0
    size_bytes: int = 0
    mtime_ns: int = 0
    permissions: Permissions = (0o644, 0)
    problem: str = ""
    has_usual_acl: bool = False
    is_of_team: bool = False  # see `dfs.remote.drive.team_modes`

    @property
    def version(self) -> tuple[int, int]:
        return self.id, self.data_version

    @property
    def is_executable(self) -> bool:
        return bool(self.permissions[0] & stat.S_IXUSR)

    @property
    def local_mask(self) -> int:
        """The most that a local copy may allow. Its group is not the cluster's (D11)."""
        return 0o777 if self.is_public or self.is_of_team else 0o700

    @property
    def has_usual_readers(self) -> bool:
        """Whether it is known to be no more private than its folder, whatever its mode says."""
        return self.has_usual_acl or self.is_of_team

    @property
    def is_public(self) -> bool:
        return self.permissions[0] & 0o044 == 0o044


class Synced(Record, frozen=True):
    """Both sides of a file when they last had the same bytes.

    `removing`: the side on which the client has begun to remove it. If it is gone there, then that
    was no user's doing (D4).
    """

    local: Local
    remote: Remote
    removing: int | None = None


class Pair(Record, frozen=True):
    """A synced folder: its keys on both sides, and where both last were.

    `moving`: the side on which the client has begun to move it, and where to (D4).
    `identity`: inode and birth time of the local folder.
    """

    keys: tuple[int, int]
    home: Spot
    permissions: Permissions | None = None
    moving: tuple[int, Spot] | None = None
    identity: tuple[int, int] = (0, 0)


class Note(Record, frozen=True):
    """What the client has begun for a local name, so that it recognizes its own work (D4).

    `sent`: versions that the cluster may have got. `fetched`: the sums of files that may have got
    the name here, each with what is synced then. `permissions`: those of its original.
    A move is noted at its new name, and a chmod as a version with the synced bytes.
    """

    sent: tuple[Local, ...] = ()
    fetched: tuple[tuple[bytes, Synced], ...] = ()
    permissions: Permissions | None = None


def stricter(one: Permissions, other: Permissions) -> Permissions:
    """Return permissions that give group and others no more than either does."""
    mode = one[0] & (other[0] | 0o700)
    if one[1] != other[1]:  # each group's members are mere others to the second file
        everybody = mode & mode >> 3 & 0o007
        mode = mode & 0o700 | everybody << 3 | everybody
    return mode, one[1]
