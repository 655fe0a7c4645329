"""The storage class of an inode. `dfs.messages.classes` says what a class is.

Inodes and chunks have the number of their class. Its high bits say which key encrypts the class's
data, 0 for none, so the rules here need no table of classes.

A new inode inherits the class of its directory, and keeps it when it is renamed. So a file that was
moved into an encrypted directory would stay unencrypted. Such renames and links are refused with
EXDEV, and mv(1) copies. `master.state.packs.inode_classes` passes a class on to chunks.

A file that idleness has moved has a *home class*, to which it may return. It loses that when
somebody gives it a class, or a name in a directory with a key that the home lacks.
"""

import errno
import stat

from dfs.messages.classes import StorageClass
from dfs.messages.common import Done
from dfs.messages.operations import SetClass
from dfs.rules.namespace import flags
from dfs.rules.namespace.permissions import owns
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows

KEY_SHIFT = 16
NUMBER_END = 2**32


def key_of(storage_class: int) -> int:
    """Return a number that is the same for all classes with the same key."""
    return storage_class >> KEY_SHIFT


def have_same_key(one: Inode, other: Inode) -> bool:
    return key_of(one.storage_class) == key_of(other.storage_class)


def check_link(inode: Inode, directory: Inode) -> None:
    """Raise EXDEV unless the inode has the directory's key."""
    if not have_same_key(inode, directory):
        about = f"inode {inode.number} in directory {directory.number}"
        raise refusal(errno.EXDEV, about, "its storage class has another key")


def check_move(inode: Inode, origin: Inode, directory: Inode) -> None:
    """Raise EXDEV if the move would take the inode to a key that it does not have."""
    if not have_same_key(origin, directory):
        check_link(inode, directory)


def when_restored(own: int, directory: int) -> int:
    """Return the class of a restored inode: its own, unless it lacks the directory's key."""
    return own if key_of(directory) in (0, key_of(own)) else directory


def takes_back(home: StorageClass, storage_class: int) -> bool:
    """Whether files return from that class to their home class."""
    if home.returns is None:
        return False
    return bool(home.key) or not key_of(storage_class) or home.returns.may_decrypt


def keep_key_of(directory: Inode, inode: Inode) -> None:
    """The inode gets a name there, so it must not return to a class without that key."""
    home = inode.home_class
    if home is not None and when_restored(home, directory.storage_class) != home:
        inode.home_class = None


def set_class(rows: Rows, operation: SetClass) -> Done:
    """Change the inode's row. Only the masters know whether the class exists."""
    inode = rows.inode(operation.inode)
    about = f"storage class of inode {inode.number}"
    if not owns(inode, operation.caller):
        raise refusal(errno.EPERM, about)
    if operation.caller.uid:
        if operation.home_class is not None:
            raise refusal(errno.EPERM, about)
        flags.check(inode, flags.FIXED, about)
    if not 0 <= operation.storage_class < NUMBER_END or operation.first_index < 0:
        raise refusal(errno.EINVAL, about)
    home = operation.home_class
    if home is not None and not (0 <= home < NUMBER_END and stat.S_ISREG(inode.mode)):
        raise refusal(errno.EINVAL, about)
    assign(rows, inode, operation.storage_class, home)
    return Done()


def assign(rows: Rows, inode: Inode, storage_class: int, home_class: int | None = None) -> None:
    """No time changes, so that backup programs and git do not read the file again."""
    if home_class == storage_class:
        home_class = None
    if (inode.storage_class, inode.home_class) != (storage_class, home_class):
        inode.storage_class = storage_class
        inode.home_class = home_class
        rows.changed(inode)
