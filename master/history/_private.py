"""Decides what a user gets of the trash: only what was open then, and is open now.

`sight` hides what was lost while a directory was closed (`master.state.trash.openings`), and what a
mark of `dfs.namespace._private_history` covers. `has_been_closed` withholds the versions of a file
that has become private. `dfs.client.past` does the same for snapshots.
"""

from __future__ import annotations

from typing import NamedTuple

from dfs.messages.common import Credentials
from dfs.messages.trash import How
from dfs.namespace import _private_history
from dfs.namespace.permissions import READ, may, owns, still_allows
from dfs.namespace.queries import find_inode
from dfs.namespace.records import decode_entry, key
from dfs.namespace.tables import DENTRIES, Readable
from master.state import name_index
from master.state.trash import Found, Lost, openings, records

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
    times = [0]
    for directory in (one for holder in holders for one in _directories_of(tables, holder)):
        for above in openings.upwards(tables, directory):
            if above.uid == caller.uid:
                continue
            if above.xattr_names_bytes:
                times.append(_private_history.until_ns(tables, above.number))
            barriers, lists = openings.barriers(tables, above.number), above.number == directory
            times += (one.until_ns + 1 for one in barriers if not one.admits(caller, lists=lists))
    return Sight(caller.uid, max(times))


def has_been_closed(
    tables: Readable, caller: Credentials, holder: int, name: bytes, found: Found
) -> bool:
    """Whether a version would show the caller what the file's last permissions keep from them."""
    id, lost = found
    version = find_inode(tables, lost.inode)
    if version is None or owns(version, caller) or not may(version, caller, READ):
        return False  # its own permissions decide
    if lost.how == How.REMOVED or lost.has_moved_on:
        return False
    last = find_inode(tables, _last_file(tables, holder, name, id) if name else holder)
    return last is not None and not still_allows(last, caller, READ)


def _last_file(tables: Readable, directory: int, name: bytes, id: int) -> int:
    """Return the file that a replaced one has become: the next that was removed, or the present."""
    later = (lost for other, lost in records.of_name(tables, directory, name) if other > id)
    if removed := next((lost.inode for lost in later if lost.how == How.REMOVED), 0):
        return removed
    entry = tables.get(DENTRIES, key(directory) + name)
    return 0 if entry is None else decode_entry(entry)[0]


def _directories_of(tables: Readable, holder: int) -> list[int]:
    inode = find_inode(tables, holder)
    if inode is None:
        return []
    if inode.parent:
        return [holder]
    names = name_index.names_of(tables, holder, NAMES_MAX)
    names += records.lost_names(tables, holder, NAMES_MAX)
    return [directory for directory, _ in names]
