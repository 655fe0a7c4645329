"""Gives a file or tree the quota of the directory into which it is renamed.

All inodes change in the operation that moves the name, so nobody sees half of it. A directory with
a quota of its own keeps it, and is not entered. `master.state.quotas.quota_moves` checks what rows
do not show: the limits of quotas, volumes and holds.
"""

import errno
import stat
from collections import Counter

from dfs.errors import Code, Failure
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import Rename
from dfs.rules.namespace import flags, quotas
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may, owns
from dfs.rules.namespace.records import Inode, decode_index, range_of
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import DIRINDEX

# The most names of one operation. Masters do nothing else meanwhile, so it has to take much less
# than an election timeout.
NAMES_MAX = 1024
TOO_LARGE = "too large"  # detail of EXDEV


def reassign(rows: Rows, top: Inode, origin: Inode, directory: Inode, rename: Rename) -> None:
    """Count `top` and all below it against the quota of `directory`. Raises EXDEV.

    No time changes, so that backup programs and git do not read the files again.
    """
    names = _names_by_inode(rows, top, origin, rename)
    for number, count in names.items():
        inode = rows.inode(number)
        if inode.quota not in (number, directory.quota):
            if not stat.S_ISDIR(inode.mode) and inode.nlink > count:
                raise refusal(errno.EXDEV, f"inode {number}", "has a hard link that would stay")
            inode.quota = directory.quota
        rows.changed(inode)  # the record of a nested quota follows its directory's row


def _names_by_inode(rows: Rows, top: Inode, origin: Inode, rename: Rename) -> Counter[int]:
    names = Counter[int]()
    waiting = [top]
    total = 1
    while waiting:
        inode = waiting.pop()
        names[inode.number] += 1
        check_access(inode, rename.caller)
        if not stat.S_ISDIR(inode.mode) or inode.quota == inode.number:
            continue
        _check_directory(inode, origin)
        total += inode.entries
        if total > rename.reassigns_max:
            text = f"directory {top.number}: has too many names for a rename between quotas"
            raise Failure(Code.ERRNO, text, errno=errno.EXDEV, detail=TOO_LARGE)
        if inode.entries:
            entries = rows.scan(DIRINDEX, *range_of(inode.number))
            waiting += filter(None, (rows.find_inode(decode_index(one)[0]) for _, one in entries))
    return names


def check_access(entry: Inode | Attributes, caller: Credentials) -> None:
    """Raise EXDEV if the caller could not remove the entry, or copy and empty such a directory."""
    if entry.flags & flags.FIXED:
        raise refusal(errno.EXDEV, "an entry of the tree", f"is {flags.describe(entry.flags)}")
    if not stat.S_ISDIR(entry.mode) or owns(entry, caller):
        return
    if entry.mode & stat.S_ISVTX or not may(entry, caller, READ | WRITE | EXECUTE):
        raise refusal(errno.EXDEV, "a directory in the tree", "is closed to this user")


def _check_directory(directory: Inode, origin: Inode) -> None:
    about = f"directory {directory.number}"
    if directory.flags & flags.JUNCTION:
        raise refusal(errno.EXDEV, about, "a quota ends at its shard")
    if quotas.is_unassigned(directory, origin):
        raise refusal(errno.EXDEV, about, "a quota is being set just now")
