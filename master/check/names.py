"""Checks directories: their entries, the index of these, and their ancestors up to the root.

It reads one directory at a time, in the order of inode numbers. `links` counts the names of each
inode in separate passes.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.rules.namespace.records import (
    FIRST_COOKIE,
    Inode,
    decode_entry,
    decode_index,
    encode_entry,
    encode_index,
    key,
    key2,
    key_number,
    range_of,
)
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.check.volumes import check_border
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.scanning.table_reader import NUMBER_BYTES, find_inode, is_directory
from master.state.commands import AdjustInode, MendRecords, RecordChange

KNOWN_MAX = 65_536  # directories remembered as part of the tree
Record = tuple[bytes, bytes]


@dataclass(slots=True)
class Misplaced:
    """A name of a directory whose own record has another parent."""

    parent: int
    name: bytes
    cookie: int


@dataclass(slots=True)
class Names:
    """Checks all directories, one after another."""

    tables: Tables
    most: int  # limit of `misplaced`
    misplaced: dict[int, Misplaced] = field(default_factory=dict)  # by the directory named
    _known: dict[int, None] = field(default_factory=dict)  # directories that are part of the tree

    def check(
        self, number: int, inode: Inode | None, entries: Iterator[Record], index: Iterator[Record]
    ) -> Iterator[Event]:
        """Check one directory, or any other inode with entries."""
        if not is_directory(inode):
            yield from self._of_no_directory(number, entries, index)
            return
        assert inode is not None
        count, subdirectories = 0, 0
        for name, value in entries:
            count += 1
            try:
                child_number, cookie = decoded(decode_entry, value)
            except Unreadable as why:
                yield findings.unreadable(names.DENTRIES, key(number) + name, why, number)
                continue
            child = find_inode(self.tables, child_number)
            subdirectories += is_directory(child)
            yield from self._entry(inode, name, child_number, cookie, child)
        for cookie_key, value in index:
            yield from self._indexed(inode, cookie_key, value)
        yield from self._counts(inode, count, subdirectories)
        yield from self._reaches_root(inode)

    def _of_no_directory(
        self, number: int, entries: Iterator[Record], index: Iterator[Record]
    ) -> Iterator[Event]:
        """Report entries of an inode that is no directory. They are deleted.

        The inodes that they name are then found as unreachable. Entries of the root are kept: only
        the root's record is missing there, and without a root nothing could be attached.
        """
        for table, rows in ((names.DENTRIES, entries), (names.DIRINDEX, index)):
            for rest, value in rows:
                text = f"table {table}: {rest!r} stands in inode {number}, which is no directory"
                if number == ROOT_INODE:
                    yield Found(Kind.NO_DIRECTORY, text, inode=number)
                    continue
                change = findings.drop(table, key(number) + rest, value)
                yield findings.corrected(Kind.NO_DIRECTORY, text, change, number)

    # -- an entry

    def _entry(
        self, directory: Inode, name: bytes, number: int, cookie: int, child: Inode | None
    ) -> Iterator[Event]:
        yield 1
        parent = directory.number
        if not 0 < len(name) <= NAME_MAX_BYTES or b"/" in name or name in (b".", b".."):
            text = f"directory {parent} has an entry with the impossible name {name!r}"
            yield Found(Kind.BAD_NAME, text, inode=number, name=(parent, name))
        if child is None:
            yield self._dangling(parent, name, number, cookie)
            return
        if is_directory(child) and child.parent != parent and len(self.misplaced) < self.most:
            self.misplaced[number] = Misplaced(parent, name, cookie)
        if child.quota not in (directory.quota, number):
            yield from check_border(self.tables, directory, name, child)
        yield from self._in_index(directory, name, number, cookie)

    def _dangling(self, parent: int, name: bytes, number: int, cookie: int) -> Found:
        """Report a name whose inode is missing or unreadable.

        Only the name of a missing one is deleted.
        """
        changes = drop_name(self.tables, parent, name, number, cookie)
        remedy = MendRecords(changes, adjust=(AdjustInode(parent, entries=-1),))
        gone = self.tables.get(names.INODES, key(number)) is None
        return Found(
            Kind.DANGLING_NAME,
            f"{name!r} in directory {parent} leads to inode {number}, which is not there",
            inode=number,
            name=(parent, name),
            remedy=remedy if gone else None,
            saved=findings.saved(*changes) if gone else b"",
        )

    def _in_index(self, directory: Inode, name: bytes, number: int, cookie: int) -> Iterator[Found]:
        parent, expected = directory.number, encode_index(number, name)
        if not FIRST_COOKIE <= cookie < directory.next_cookie:
            text = f"{name!r} in directory {parent} has cookie {cookie}, never given out there"
            lacks = cookie + 1 - directory.next_cookie
            remedy = AdjustInode(parent, next_cookie=lacks) if lacks > 0 else None
            yield Found(Kind.BAD_COOKIE, text, inode=number, name=(parent, name), remedy=remedy)
        indexed = self.tables.get(names.DIRINDEX, key2(parent, cookie))
        if indexed == expected:
            return
        free = indexed is None or not self._claims(parent, cookie, indexed)
        change = findings.put(names.DIRINDEX, key2(parent, cookie), indexed, expected)
        yield Found(
            Kind.UNINDEXED_NAME,
            f"{name!r} in directory {parent} is not listed under its cookie {cookie}",
            inode=number,
            name=(parent, name),
            remedy=MendRecords((change,)) if free else self._move(directory, name, number, cookie),
            saved=findings.saved(change),
        )

    def _claims(self, parent: int, cookie: int, indexed: bytes) -> bool:
        """Whether that index record belongs to another entry."""
        try:
            number, name = decoded(decode_index, indexed)
        except Unreadable:
            return False
        stored = self.tables.get(names.DENTRIES, key(parent) + name)
        return stored == encode_entry(number, cookie)

    def _move(self, directory: Inode, name: bytes, number: int, cookie: int) -> MendRecords:
        """Return the repair that gives the entry the directory's next cookie."""
        parent, new = directory.number, directory.next_cookie
        before = encode_entry(number, cookie)
        after = encode_entry(number, new)
        index_key = key2(parent, new)
        changes = (
            findings.put(names.DENTRIES, key(parent) + name, before, after),
            findings.put(names.DIRINDEX, index_key, None, encode_index(number, name)),
        )
        return MendRecords(changes, adjust=(AdjustInode(parent, next_cookie=1),))

    def _indexed(self, directory: Inode, cookie_key: bytes, value: bytes) -> Iterator[Event]:
        """Report an index record without an entry.

        It is restored if its inode exists, otherwise deleted.
        """
        yield 1
        parent = directory.number
        try:
            number, name = decoded(decode_index, value)
        except Unreadable as why:
            yield findings.unreadable(names.DIRINDEX, key(parent) + cookie_key, why, parent)
            return
        cookie = key_number(cookie_key)
        entry = self.tables.get(names.DENTRIES, key(parent) + name)
        if entry == encode_entry(number, cookie):
            return
        change = findings.drop(names.DIRINDEX, key(parent) + cookie_key, value)
        adjust: tuple[AdjustInode, ...] = ()
        child = find_inode(self.tables, number)
        if entry is None and child is not None:
            expected = encode_entry(number, cookie)
            change = findings.put(names.DENTRIES, key(parent) + name, None, expected)
            adjust = (AdjustInode(parent, entries=1, nlink=int(is_directory(child))),)
        yield Found(
            Kind.STRAY_INDEX,
            f"directory {parent} lists {name!r} (inode {number}), but it has no such entry",
            inode=number,
            name=(parent, name),
            remedy=MendRecords((change,), adjust=adjust),
            saved=findings.saved(change),
        )

    # -- the directory

    def _counts(self, inode: Inode, entries: int, subdirectories: int) -> Iterator[Found]:
        number = inode.number
        if inode.entries != entries:
            text = f"directory {number} has {entries} entries, its record says {inode.entries}"
            remedy = AdjustInode(number, entries=entries - inode.entries)
            yield Found(Kind.ENTRY_COUNT, text, inode=number, remedy=remedy)
        if inode.nlink and inode.nlink != 2 + subdirectories:
            text = f"directory {number} has {subdirectories} directories and {inode.nlink} links"
            remedy = AdjustInode(number, nlink=2 + subdirectories - inode.nlink)
            yield Found(Kind.LINK_COUNT, text, inode=number, remedy=remedy)

    def _reaches_root(self, inode: Inode) -> Iterator[Event]:
        """Check that the directory's parents lead to the root.

        Only the first directory without a parent is reported, and each loop once.
        """
        if inode.nlink == 0:
            return
        at, ancestors = inode, list[int]()
        seen: dict[int, None] = {}
        while at.number != ROOT_INODE and at.number not in self._known:
            if at.number in seen:
                yield from self._loop(at.number, seen, inode.number)
                return
            seen[at.number] = None
            ancestors.append(at.number)
            parent = find_inode(self.tables, at.parent)
            if parent is None or not is_directory(parent):
                if at is inode:
                    text = f"the parent {at.parent} of directory {at.number} is no directory"
                    yield Found(Kind.WRONG_PARENT, text, inode=at.number)
                return
            at = parent
            yield 1
        if len(self._known) + len(ancestors) > KNOWN_MAX:
            self._known.clear()
        self._known.update(dict.fromkeys(ancestors))

    def _loop(self, meets: int, seen: dict[int, None], begun_at: int) -> Iterator[Found]:
        """Report a loop: the part of `seen` from `meets` on. Only its lowest member reports it."""
        order = list(seen)
        loop = order[order.index(meets) :]
        if begun_at != min(loop):
            return
        text = f"directories {', '.join(map(str, sorted(loop)[:8]))} stand in each other"
        changes, parent = self._name_of(begun_at)
        remedy = unname(changes, parent) if changes else None
        saved = findings.saved(*changes)
        yield Found(Kind.DIRECTORY_LOOP, text, inode=begun_at, remedy=remedy, saved=saved)

    def _name_of(self, number: int) -> tuple[tuple[RecordChange, ...], int]:
        """Return the changes that delete a directory's name in its parent, and the parent."""
        inode = find_inode(self.tables, number)
        assert inode is not None
        for entry_key, value in self.tables.scan(names.DENTRIES, *range_of(inode.parent)):
            try:
                child, cookie = decoded(decode_entry, value)
            except Unreadable:
                continue  # reported by the check of that table
            if child == number:
                name = entry_key[NUMBER_BYTES:]
                return drop_name(self.tables, inode.parent, name, number, cookie), inode.parent
        return (), inode.parent


def drop_name(
    tables: Tables, parent: int, name: bytes, number: int, cookie: int
) -> tuple[RecordChange, ...]:
    """Return the changes that delete an entry, and its index record if that belongs to it."""
    entry = encode_entry(number, cookie)
    changes = [findings.drop(names.DENTRIES, key(parent) + name, entry)]
    indexed = tables.get(names.DIRINDEX, key2(parent, cookie))
    if indexed == encode_index(number, name):
        changes.append(findings.drop(names.DIRINDEX, key2(parent, cookie), indexed))
    return tuple(changes)


def unname(changes: tuple[RecordChange, ...], parent: int) -> MendRecords:
    """Return the repair that deletes a directory's name. It is then attached to /lost+found."""
    return MendRecords(changes, adjust=(AdjustInode(parent, entries=-1, nlink=-1),))
