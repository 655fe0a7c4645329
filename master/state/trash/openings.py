"""Remembers who was kept out of a directory, so that opening it does not open its trash.

A directory is opened by a change of its mode, owner or ACL, or by a move out of a closed one. It
then gets a *barrier*: the permissions that stood in the way, and the time until which they did.
What was lost in it or below it until then stays closed to those whom a barrier does not admit
(`master.history.private`).

The record is in `settings`, from level 22 on, and goes with its directory. `#` is a number of 64
bits:

    "lost p", # directory    the byte of the format, 1, then up to `BARRIERS_MAX` barriers, the
                             oldest first. Each has the fields of `Barrier` in a fixed layout, with
                             the length of the ACL in its place, and then the ACL
"""

import stat
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Credentials
from dfs.rules.namespace.permissions import EXECUTE, READ, still_allows
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import FORMAT, Inode, check_format, key, key_number
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import INODES, Readable, Tables
from master.state.trash import records
from master.tables import SETTINGS

OPENINGS = b"lost p"
BARRIERS_MAX = 8  # older ones are merged into one that admits nobody
# A younger directory without records or subdirectories has nothing to hide. `cp -a` and `tar` make
# each one private at first.
YOUNG_NS = 2 * 10**9
_BARRIER = struct.Struct(">q?IIHH")
_LISTED_BY_ALL, _READ_BY_ALL, _SEARCHED_BY_ALL = 0o055, 0o044, 0o011


class Barrier(NamedTuple):
    """`is_above`: these are the permissions of a directory further up, which had to be searched."""

    until_ns: int
    is_above: bool
    uid: int
    gid: int
    mode: int
    acl: bytes

    def admits(self, caller: Credentials, *, lists: bool) -> bool:
        """`lists`: the loss was in the directory itself, and not further down."""
        return still_allows(self, caller, EXECUTE | READ * (lists and not self.is_above))


def barriers(tables: Readable, directory: int) -> list[Barrier]:
    stored = tables.get(SETTINGS, OPENINGS + key(directory))
    return [] if stored is None else decode(stored)


def decode(value: bytes) -> list[Barrier]:
    check_format(value, "settings")
    found, at = [], 1
    while at + _BARRIER.size <= len(value):
        until_ns, is_above, uid, gid, mode, acl_bytes = _BARRIER.unpack_from(value, at)
        at += _BARRIER.size + acl_bytes
        found.append(Barrier(until_ns, is_above, uid, gid, mode, bytes(value[at - acl_bytes : at])))
    return found


def upwards(tables: Readable, directory: int) -> Iterator[Inode]:
    """Yield a directory and those above it. Removed ones count: they remember their parent."""
    for _ in range(PATH_MAX_BYTES):  # a damaged state may have a loop
        if (inode := find_inode(tables, directory)) is None:
            return
        yield inode
        if directory == ROOT_INODE:
            return
        directory = inode.parent


def follow(tables: Tables, changes: Changes, at_ns: int) -> None:
    """Note the directories that an operation opens. Its changes are not written yet."""
    for at, row in changes.get(INODES, {}).items():
        if row is None or not stat.S_ISDIR(Inode.mode_of(row)):
            continue
        before, after = find_inode(tables, key_number(at)), Inode.decode(key_number(at), row)
        if before is None:
            continue
        new = [barrier(before, at_ns)] if may_admit_more(before, after) else []
        if before.parent != after.parent:
            new += _left_behind(tables, before.parent, after.parent, at_ns)
        if new and _may_hide_anything(tables, before, at_ns):
            _add(tables, before.number, new)


def barrier(inode: Inode, until_ns: int) -> Barrier:
    return Barrier(until_ns, False, inode.uid, inode.gid, inode.mode & 0o777, inode.acl)


def admits_all(inode: Inode | Barrier) -> bool:
    needed = _LISTED_BY_ALL if stat.S_ISDIR(inode.mode) else _READ_BY_ALL
    return not inode.acl and inode.mode & needed == needed


def may_admit_more(before: Inode, after: Inode) -> bool:
    if admits_all(before):
        return False
    is_for_the_same = (before.uid, before.gid, before.acl) == (after.uid, after.gid, after.acl)
    return not is_for_the_same or bool(after.mode & ~before.mode & _LISTED_BY_ALL)


def _left_behind(tables: Readable, old_parent: int, new_parent: int, at_ns: int) -> list[Barrier]:
    """Return what has protected a directory at its old place, and does not at the new one."""
    staying, found = {one.number for one in upwards(tables, new_parent)}, []
    for above in upwards(tables, old_parent):
        if above.number in staying:
            break
        found += [*barriers(tables, above.number), barrier(above, at_ns)]
    return in_the_way(found)


def in_the_way(found: Iterable[Barrier]) -> list[Barrier]:
    """Return those that keep somebody from what lies below their directories."""
    closed = (one for one in found if one.acl or one.mode & _SEARCHED_BY_ALL != _SEARCHED_BY_ALL)
    return [one._replace(is_above=True) for one in closed]


def _may_hide_anything(tables: Readable, directory: Inode, at_ns: int) -> bool:
    if directory.nlink > 2 or at_ns - directory.btime_ns >= YOUNG_NS:
        return True
    return records.holds_names(tables, directory.number)


def _add(tables: Tables, directory: int, new: Iterable[Barrier]) -> None:
    tables.put(SETTINGS, OPENINGS + key(directory), encode([*barriers(tables, directory), *new]))


def encode(found: Iterable[Barrier]) -> bytes:
    by_permissions = {one[1:]: one for one in sorted(found)}
    kept = sorted(by_permissions.values())[-BARRIERS_MAX:]
    if len(by_permissions) > BARRIERS_MAX:
        kept[0] = Barrier(kept[0].until_ns, False, 0, 0, 0, b"")
    encoded = (_BARRIER.pack(*one[:-1], len(one.acl)) + one.acl for one in kept)
    return bytes([FORMAT]) + b"".join(encoded)
