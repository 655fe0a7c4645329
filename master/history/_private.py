"""Decides which records of the trash a mark of `dfs.namespace._private_history` hides from a user.

It reads a bounded number of rows. Removed directories count, since they remember their parent.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from dfs.layout import ROOT_INODE
from dfs.messages.common import Credentials
from dfs.namespace import _private_history
from dfs.namespace.queries import find_inode
from dfs.namespace.records import Inode
from dfs.namespace.tables import Readable
from master.history._places import DEPTH_MAX
from master.state import name_index
from master.state.trash import Lost, records

NAMES_MAX = 16  # of one file


class Sight(NamedTuple):
    """What one user may see of the records of one directory or file."""

    uid: int = 0
    closed_until_ns: int = 0

    def includes(self, lost: Lost) -> bool:
        return lost.lost_ns >= self.closed_until_ns or lost.uid == self.uid


def sight(tables: Readable, caller: Credentials, *holders: int) -> Sight:
    """For a file, also pass its directory if that is known: the index of names may be off."""
    if caller.uid == 0:
        return Sight()
    directories = (one for holder in holders for one in _directories_of(tables, holder))
    times = (
        _private_history.until_ns(tables, above.number)
        for directory in directories
        for above in _upwards(tables, directory)
        if above.xattr_names_bytes and above.uid != caller.uid
    )
    return Sight(caller.uid, max(times, default=0))


def _directories_of(tables: Readable, holder: int) -> list[int]:
    inode = find_inode(tables, holder)
    if inode is None:
        return []
    if inode.parent:
        return [holder]
    names = name_index.names_of(tables, holder, NAMES_MAX)
    names += records.lost_names(tables, holder, NAMES_MAX)
    return [directory for directory, _ in names]


def _upwards(tables: Readable, directory: int) -> Iterator[Inode]:
    for _ in range(DEPTH_MAX):
        if (inode := find_inode(tables, directory)) is None:
            return
        yield inode
        if directory == ROOT_INODE:
            return
        directory = inode.parent
