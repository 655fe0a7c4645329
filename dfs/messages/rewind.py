"""What a rewind asks of the leader. Wire ids 1760 to 1779.

None of these changes anything, and none is stored. Snapshots are named by their numbers, and 0 is
the present. `dfs.files.rewind` has the rules.
"""

import enum

from msgspec import field

from dfs.messages.common import Attributes, Credentials
from dfs.net.rpc.codec import Message

FILES_MAX = 256  # in one request


class ListDifferences(Message, tag=1760):
    """Answers `Differences`: a page of the names below `top` that differ between two snapshots.

    It leaves out hidden names, directories that are closed to the caller, and the contents of new
    directories. `holder` and `after` are from the page before.

    With `files`, the only page has the present names of these inodes instead, changed or not.
    """

    top: int
    caller: Credentials
    older: int
    newer: int = 0
    holder: int = 0
    after: bytes = b""
    files: tuple[int, ...] = ()


class Change(enum.StrEnum):
    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"
    OTHER = "other"  # such as its extended attributes, or a directory's entries


class Difference(Message, tag=1761):
    """`time_ns` is the last change of the file, or of the directory of a removed name."""

    directory: int
    name: bytes
    change: Change
    time_ns: int
    inode: int = 0  # that the name has, or had


class Differences(Message, tag=1762):
    """Several pages may have the same name. `holder` is 0 on the last one.

    `folders` has the present parent and name of the directories that lead to the differences.
    `common` are those of them that both sides have below the top. `removed` has the last
    parent and name of directories that are in the trash.
    """

    differences: tuple[Difference, ...]
    folders: dict[int, tuple[int, bytes]]
    common: tuple[int, ...]
    holder: int
    after: bytes
    removed: dict[int, tuple[int, bytes]] = field(default_factory=dict)


class TraceFiles(Message, tag=1763):
    """What has become of inodes that were below `top` in that snapshot? Answers `Traces`."""

    top: int
    caller: Credentials
    snapshot: int
    inodes: tuple[int, ...]


class TrashedFile(Message, tag=1764):
    """A record of the trash, as `dfs.messages.trash.BringBack` names it."""

    directory: int
    name: bytes
    id: int
    lost_ns: int
    attributes: Attributes


class Traces(Message, tag=1765):
    """By inode: the file that has replaced it by saves, and where the trash has it.

    `private` are those whose owner has since closed them to the caller, wherever they are.
    """

    successors: dict[int, int]
    trashed: dict[int, TrashedFile]
    private: tuple[int, ...] = ()


class CompareFiles(Message, tag=1766):
    """Compare inodes of snapshots with present ones, which may be 0. Answers `Comparisons`."""

    pairs: tuple[tuple[int, int], ...]


class Comparison(Message, tag=1767):
    """`is_other_file`: the present file has shares or comments, and is no version of the old one.

    `has_identity`: the old one had these. `lacks_identity`: they now lead to no file.

    The lists of extended attributes have those that only root can set. The description is
    what S3 keeps of an object's headers, metadata and tags.
    """

    same_contents: bool = False
    same_xattrs: bool = False
    same_default_acl: bool = True
    is_erased: bool = False
    is_other_file: bool = False
    has_identity: bool = False
    lacks_identity: bool = False
    missing_xattrs: tuple[bytes, ...] = ()
    changed_xattrs: tuple[bytes, ...] = ()
    added_xattrs: tuple[bytes, ...] = ()
    had_capability: bool = False
    same_description: bool = True


class Comparisons(Message, tag=1768):
    """One for each pair, or only for the first ones if their files are very large."""

    comparisons: tuple[Comparison, ...]


class CheckGrowth(Message, tag=1769):
    """Could quotas grow so much? Each has its directory, files and bytes. Answers Done.

    Raises EDQUOT, and EROFS at a mirror or in a volume that is being moved.
    """

    growth: tuple[tuple[int, int, int], ...]


class FindWriters(Message, tag=1770):
    """Which of these files are open for writing? Answers `Writers`.

    The leader passes it on to the clients that may have them open. `with_readers` also asks for
    those that are open for reading.
    """

    inodes: tuple[int, ...]
    with_readers: bool = False


class Writers(Message, tag=1771):
    """Inodes, each with the description of a client. A client leaves its own empty."""

    files: dict[int, str]
