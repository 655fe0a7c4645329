"""Which inode counts against which directory's quota.

`Inode.quota` is the nearest directory with a quota, from the inode itself upwards; 0 for none. A
new inode inherits it from its directory. A name never leads to an inode that counts against another
quota than the name's directory. A link that would do this is refused with EXDEV, and a rename
reassigns what it moves (`reassigning`). There is one exception: a file that had names on both
sides when a quota was set keeps them. It counts where it was assigned or moved last.

An inode counts as one file, and with the space that its data takes (`Inode.allocated_bytes`), until
its last name is removed. Programs may still have it open then, but `du` does not see it either.
`master.state.quotas.quota_rules` decides how much is allowed.
"""

import errno
import stat
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, FILE_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.operations import (
    ChargeDirectory,
    InheritQuota,
    QuotaState,
    SetQuota,
    TemporaryStep,
)
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.records import Inode, decode_index, key2
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import DIRINDEX

ENTRIES_AT_ONCE = 1024
OTHER_QUOTA = "other quota"  # detail of EXDEV if `Rename.reassigns_max` may help
PROMISED = "promised"  # detail of EDQUOT if clients may have reserved quota that they do not use


class Use(NamedTuple):
    """A change in the use of a quota."""

    quota: int
    files: int
    bytes: int


def uses(before: Inode | None, after: Inode | None) -> list[Use]:
    """How a change of an inode changes the use of quotas."""
    old, new = _use(before), _use(after)
    old = Use(old.quota, -old.files, -old.bytes)
    if old.quota == new.quota:
        both = Use(new.quota, old.files + new.files, old.bytes + new.bytes)
        return [both] if both.quota and (both.files or both.bytes) else []
    return [use for use in (old, new) if use.quota]


def _use(inode: Inode | None) -> Use:
    if inode is None or not inode.nlink:
        return Use(0, 0, 0)
    return Use(inode.quota, 1, inode.allocated_bytes)


def check_link(inode: Inode, directory: Inode) -> None:
    """Raise EXDEV unless the inode may have a name in that directory."""
    if inode.quota != directory.quota:
        raise refusal(errno.EXDEV, f"inode {inode.number} in directory {directory.number}")


def is_unassigned(inode: Inode, directory: Inode) -> bool:
    """Whether a quota is being set, and has not reached this inode in the directory yet.

    Entries are assigned to the quota in the order of their cookies (`InheritQuota`). None may move
    to a place that has been passed already.
    """
    return inode.quota not in (inode.number, directory.quota)


def check_move(inode: Inode, origin: Inode, directory: Inode) -> None:
    """Raise EXDEV unless the inode may move without reassigning anything below it.

    A file then counts against the quota of its new place.
    """
    if origin.quota != directory.quota:
        text = refusal(errno.EXDEV, f"inode {inode.number} to directory {directory.number}").message
        raise Failure(Code.ERRNO, text, errno=errno.EXDEV, detail=OTHER_QUOTA)
    if stat.S_ISDIR(inode.mode) and is_unassigned(inode, directory):
        raise refusal(errno.EXDEV, f"inode {inode.number} to directory {directory.number}")


def set_quota(rows: Rows, operation: SetQuota) -> Done:
    """Have the directory count against its own quota, or no longer."""
    if operation.temporary == TemporaryStep.END:
        return Done()
    directory = rows.inode(operation.inode)
    about = f"quota of inode {directory.number}"
    if operation.caller.uid != 0:
        raise refusal(errno.EPERM, about)
    if not stat.S_ISDIR(directory.mode):
        raise refusal(errno.ENOTDIR, about)
    if directory.nlink == 0:
        raise refusal(errno.ENOENT, about)
    quota = directory.number
    if operation.state == QuotaState.REMOVING:
        quota = 0 if quota == ROOT_INODE else rows.inode(directory.parent).quota
    if directory.quota != quota:
        directory.quota = quota
        rows.changed(directory)
    return Done()


def charge_directory(rows: Rows, operation: ChargeDirectory) -> Done:
    """See `ChargeDirectory`. No time changes."""
    directory = rows.inode(operation.inode)
    if not stat.S_ISDIR(directory.mode) or directory.flags & JUNCTION:
        raise refusal(errno.ENOTDIR, f"charge for inode {directory.number}")
    directory.rdev = min(max(directory.rdev + operation.more_bytes, 0), FILE_MAX_BYTES)
    directory.blocks = -(-directory.rdev // BLOCK_BYTES)
    rows.changed(directory)
    return Done()


def inherit_quota(rows: Rows, operation: InheritQuota) -> Done:
    """Assign entries of the directory to the directory's quota."""
    directory = rows.inode(operation.inode)
    for inode in list(children(rows, operation)):
        if is_unassigned(inode, directory):
            inode.quota = directory.quota
            rows.changed(inode)
    return Done()


def children(rows: Rows, operation: InheritQuota) -> Iterator[Inode]:
    """The inodes that the operation concerns."""
    number, after, until = operation.inode, operation.after_cookie, operation.until_cookie
    if not 0 <= after <= until < 2**63 or not stat.S_ISDIR(rows.inode(number).mode):
        raise refusal(errno.EINVAL, f"entries from {after} to {until} of inode {number}")
    entries = rows.scan(DIRINDEX, key2(number, after + 1), key2(number, until + 1))
    for _, value in islice(entries, ENTRIES_AT_ONCE):
        inode = rows.find_inode(decode_index(value)[0])
        if inode is not None:
            yield inode
