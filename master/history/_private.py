"""Decides what a user gets of the past: only what was open then, and is open now.

`is_still_open` judges what has become of a file, for snapshots, the trash and versions alike.
`sight` hides what was lost while a directory was closed (`master.state.trash.openings`), and what a
mark of `dfs.namespace._private_history` covers. A snapshot needs none: it has the old directories.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator
from itertools import dropwhile
from typing import NamedTuple

from dfs.messages.common import Credentials
from dfs.messages.trash import How
from dfs.namespace import _private_history
from dfs.namespace.permissions import EXECUTE, READ, may, owns, still_allows
from dfs.namespace.queries import find_inode
from dfs.namespace.records import decode_entry, key
from dfs.namespace.tables import DENTRIES, Readable
from master.state import name_index
from master.state.trash import Found, Lost, closings, openings, records

NAMES_MAX = 16  # of one file


class Sight(NamedTuple):
    """What one user may see of the records of one directory or file."""

    uid: int = 0
    closed_until_ns: int = 0

    def includes(self, lost: Lost) -> bool:
        return lost.lost_ns >= self.closed_until_ns or lost.uid == self.uid


class Earlier(NamedTuple):
    """A file or directory that had a name in `holder` at the time `since_ns`.

    With the empty name it has the lost contents of the file `holder`.
    """

    inode: int
    mode: int
    uid: int
    holder: int
    name: bytes
    since_ns: int


def sight(tables: Readable, caller: Credentials, *holders: int, above_ns: int = 0) -> Sight:
    """For a file, also pass its directory if that is known: the index of names may be off.

    `above_ns` is the time that shard 0 has found for the directories above the volume.
    """
    if caller.uid == 0:
        return Sight()
    times = [above_ns]
    for directory in (one for holder in holders for one in directories_of(tables, holder)):
        for above in openings.upwards(tables, directory):
            if above.uid == caller.uid:
                continue
            if above.xattr_names_bytes:
                times.append(_private_history.until_ns(tables, above.number))
            barriers, lists = openings.barriers(tables, above.number), above.number == directory
            times += (one.until_ns + 1 for one in barriers if not one.admits(caller, lists=lists))
    return Sight(caller.uid, max(times))


def is_still_open(tables: Readable, caller: Credentials, earlier: Earlier, want: int) -> bool:
    """Whether the caller has a permission for all that has become of an inode, or owns it."""
    own = find_inode(tables, earlier.inode)
    last = [] if own and own.nlink else closings.barriers(tables, earlier.inode)
    owners = (one.uid for one in last if one.until_ns == closings.OWN)
    if caller.uid == (own.uid if own else next(owners, earlier.uid)):
        return True
    later = (find_inode(tables, one) for one in _successors(tables, earlier))
    alike = (one for one in later if one and stat.S_IFMT(one.mode) == stat.S_IFMT(earlier.mode))
    if not all(still_allows(one, caller, want) for one in (own, *alike) if one):
        return False
    return all(still_allows(one, caller, EXECUTE if one.is_above else want) for one in last)


def has_been_closed(
    tables: Readable, caller: Credentials, holder: int, name: bytes, found: Found
) -> bool:
    """Whether a lost file would show the caller what its last permissions keep from them."""
    _, lost = found
    version = find_inode(tables, lost.inode)
    if version is None or owns(version, caller) or not may(version, caller, READ):
        return False  # its own permissions decide
    if stat.S_ISDIR(version.mode):
        return False  # each of its files is judged
    earlier = Earlier(version.number, version.mode, version.uid, holder, name, lost.lost_ns)
    return not is_still_open(tables, caller, earlier, READ)


def _successors(tables: Readable, earlier: Earlier) -> Iterator[int]:
    """Editors save a file as another inode, and a later `chmod` reaches only the last one.

    Some remove the old one first. So only a certain deletion ends the line.
    """
    if not earlier.name:
        yield earlier.holder
        return

    def is_before(lost: Lost) -> bool:
        return lost.inode != earlier.inode and lost.lost_ns <= earlier.since_ns

    losses = (lost for _, lost in records.of_name(tables, earlier.holder, earlier.name))
    for lost in dropwhile(is_before, losses):
        if lost.has_moved_on and lost.inode == earlier.inode:
            return
        if lost.how == How.REMOVED:
            yield lost.inode
            if lost.is_deleted:
                return
    if entry := tables.get(DENTRIES, key(earlier.holder) + earlier.name):
        yield decode_entry(entry)[0]


def directories_of(tables: Readable, holder: int) -> list[int]:
    """Return a directory itself, or those in which a file has or had a name."""
    inode = find_inode(tables, holder)
    if inode is None:
        return []
    if inode.parent:
        return [holder]
    names = name_index.names_of(tables, holder, NAMES_MAX)
    names += records.lost_names(tables, holder, NAMES_MAX)
    return [directory for directory, _ in names]
