"""Remembers the last permissions of a file that snapshots show as more open, when it loses a name.

Otherwise its past would open again once it has left the trash. The same goes for the files that it
has replaced. If it has moved since a snapshot, the closed directories above it count, too.

The record is `past.CLOSINGS`, from level 22 on. It has barriers in the format of `openings`, and
goes with the last snapshot that has the inode. In place of a time, each has `OWN` or `OTHER`.
"""

from __future__ import annotations

from dfs.namespace.queries import find_inode
from dfs.namespace.records import Inode, decode_entry, key, key_number
from dfs.namespace.tables import DENTRIES, INODES, Readable
from master.state import past, snapshots
from master.state.trash import openings
from master.state.trash.openings import Barrier
from master.tables import SETTINGS, Tables

OWN, OTHER = 0, 1  # the inode's own permissions; those of a successor or a directory


def barriers(tables: Readable, inode: int) -> list[Barrier]:
    stored = tables.get(SETTINGS, past.CLOSINGS + key(inode))
    return [] if stored is None else openings.decode(stored)


def follow(tables: Tables, at: bytes, number: int, *, is_replaced: bool) -> None:
    """Note that an inode loses the name `at`. The changes are not written yet."""
    next_inode = snapshots.catalog(tables).next_inode
    if min(key_number(at), number) >= next_inode or not (last := find_inode(tables, number)):
        return
    if number < next_inode and (states := _states(tables, number)):
        found = _if_stricter(last, states, OWN)
        found += (one for one in barriers(tables, number) if _is_of_successor(one))
        if not all(_had_name(tables, one, at, number) for one in states):
            above = openings.upwards(tables, key_number(at))
            found += openings.in_the_way(openings.barrier(one, OTHER) for one in above)
        _put(tables, number, found)
    if not is_replaced and not openings.admits_all(last):
        before = (_inode_in(entry) for _, entry in past.values_of(tables, DENTRIES, at))
        for other in dict.fromkeys(one for one in before if one not in (0, number)):
            if found := _if_stricter(last, _states(tables, other), OTHER):
                _put(tables, other, [*barriers(tables, other), *found])


def _states(tables: Readable, number: int) -> dict[int, Inode]:
    """Return how snapshots have an inode, if it has changed since."""
    rows = past.values_of(tables, INODES, key(number))
    return {one: Inode.decode(number, row) for one, row in rows if row and Inode.links_of(row)}


def _had_name(tables: Readable, snapshot: int, at: bytes, number: int) -> bool:
    """The names of a directory that the snapshot lacks have no past."""
    record = next(snapshots.up_to(tables, snapshot), None)
    if record is None:
        return True
    then, directory = past.AsOf(tables, record.number), key_number(at)
    has_directory = directory < record.next_inode and past.is_named(then, directory)
    return has_directory and _inode_in(then.get(DENTRIES, at)) == number


def _if_stricter(last: Inode, states: dict[int, Inode], whose: int) -> list[Barrier]:
    was_more_open = any(openings.may_admit_more(last, one) for one in states.values())
    return [openings.barrier(last, whose)] if was_more_open else []


def _is_of_successor(barrier: Barrier) -> bool:
    return barrier.until_ns == OTHER and not barrier.is_above


def _inode_in(entry: bytes | None) -> int:
    return decode_entry(entry)[0] if entry else 0


def _put(tables: Tables, inode: int, found: list[Barrier]) -> None:
    if found:
        tables.put(SETTINGS, past.CLOSINGS + key(inode), openings.encode(found))
    elif barriers(tables, inode):
        tables.delete(SETTINGS, past.CLOSINGS + key(inode))
