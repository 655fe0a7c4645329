"""Compares the number of each inode's names with its link count, in bounded memory.

Inode numbers are divided into windows. Each has one sum: a hash of the inode for each name, less
the same for each link that an inode claims. Only a window whose sum is not 0, or that has another
fault, is counted inode by inode, which takes one more pass over all names. So the check of a sound
state is linear.

`names` must run first: it records directories whose own parent differs from the directory that has
their name.
"""

import array
from collections import defaultdict
from collections.abc import Iterator, Mapping

from xxhash import xxh3_64_intdigest

from dfs.layout import ROOT_INODE
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_entry, key, key_number, range_of
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.check.names import Misplaced, drop_name, unname
from master.scanning import findings
from master.scanning.findings import RECORDS_PER_TICK, Event, Found, Kind, Unreadable, decoded
from master.scanning.table_reader import END, find_inode, is_directory
from master.state import trash
from master.state.commands import AdjustInode, AttachInode
from master.state.records import Orphan, OrphanKind


class Links:
    """Call `expect` for every inode, then `check`."""

    def __init__(self, tables: Tables, window: int) -> None:
        self._tables, self._window = tables, window
        self._sums = defaultdict[int, int](int)  # by window: of names, less those expected
        self._suspects: set[int] = set()  # windows

    def expect(self, inode: Inode) -> None:
        number, links = inode.number, min(inode.nlink, 1) if is_directory(inode) else inode.nlink
        if number == ROOT_INODE:
            is_sound, links = not any(_check_root(inode, 0)), 0
        else:
            is_sound = links > 0 or _noted(self._tables, number)
        self._sums[number // self._window] -= links * _hashed(number)
        if not is_sound:
            self._suspects.add(number // self._window)

    def check(self, misplaced: Mapping[int, Misplaced]) -> Iterator[Event]:
        tables, sums, window = self._tables, self._sums, self._window
        for seen, number in enumerate(_named(tables), 1):
            if seen % RECORDS_PER_TICK == 0:
                yield RECORDS_PER_TICK
            if number // window in sums:  # else there is no such inode, which `names` reports
                sums[number // window] += _hashed(number)
        for orphan_key, _ in tables.scan(names.ORPHANS):
            yield 1
            inode = find_inode(tables, key_number(orphan_key) % NUMBER_END)
            if inode is not None and inode.nlink:
                self._suspects.add(inode.number // window)
        self._suspects.update(number // window for number in misplaced)
        for at in sorted(self._suspects | {at for at, total in sums.items() if total}):
            yield from self._check_window(at * window, misplaced)

    def _check_window(self, first: int, misplaced: Mapping[int, Misplaced]) -> Iterator[Event]:
        tables, counts = self._tables, array.array("I", bytes(4 * self._window))
        for seen, number in enumerate(_named(tables), 1):
            if seen % RECORDS_PER_TICK == 0:
                yield RECORDS_PER_TICK
            if 0 <= number - first < len(counts):
                counts[number - first] += 1
        end = key(first + self._window) if first + self._window < END else None
        for seen, (inode_key, value) in enumerate(tables.scan(names.INODES, key(first), end), 1):
            if seen % RECORDS_PER_TICK == 0:
                yield RECORDS_PER_TICK
            number = key_number(inode_key)
            yield from _check(tables, number, value, counts[number - first], misplaced)


def _hashed(number: int) -> int:
    return xxh3_64_intdigest(key(number))


def _named(tables: Tables) -> Iterator[int]:
    """Yield the inode of each name."""
    for _, value in tables.scan(names.DENTRIES):
        try:
            yield decoded(decode_entry, value)[0]
        except Unreadable:
            continue  # reported by the check of that table


def _check(
    tables: Tables, number: int, value: bytes, links: int, misplaced: Mapping[int, Misplaced]
) -> Iterator[Found]:
    try:
        inode = decoded(lambda raw: Inode.decode(number, raw), value)
    except Unreadable:
        return  # reported by the check of that table
    noted = _noted(tables, number)
    if number == ROOT_INODE:
        yield from _check_root(inode, links)
    elif links == 0 and (inode.nlink or not noted):
        yield _unreachable(inode, noted)
    elif links and inode.nlink == 0:
        yield _named_orphan(tables, inode, links)
    elif is_directory(inode):
        yield from _check_directory(tables, inode, links, misplaced)
    elif inode.nlink != links:
        text = f"inode {number} has {links} names and {inode.nlink} links"
        remedy = AdjustInode(number, nlink=links - inode.nlink)
        yield Found(Kind.LINK_COUNT, text, inode=number, remedy=remedy)
    if noted and inode.nlink and links:
        yield _false_orphan(tables, number)


def _noted(tables: Tables, number: int) -> bool:
    """Whether the inode is recorded as an orphan, or is in the trash."""
    if trash.is_kept(tables, number):
        return True
    stored = tables.get(names.ORPHANS, key(number))
    try:
        return stored is not None and decoded(Orphan.decode, stored).kind == OrphanKind.INODE
    except Unreadable:
        return True  # no other kind of orphan is stored under an inode's number


def _check_root(inode: Inode, links: int) -> Iterator[Found]:
    if not is_directory(inode) or inode.parent != ROOT_INODE or not inode.nlink:
        yield Found(Kind.NO_ROOT, "the root is no living directory, or not its own parent")
    if links:
        yield Found(Kind.SECOND_NAME, f"the root has {links} names", inode=ROOT_INODE)


def _unreachable(inode: Inode, noted: bool) -> Found:
    number = inode.number
    kind = Kind.UNREACHABLE if inode.nlink else Kind.UNNOTED_ORPHAN
    text = f"inode {number} has {inode.nlink} links and no name"
    if not inode.nlink:
        text = f"inode {number} has no name and is not noted as one to be freed"
    own = 2 if is_directory(inode) and inode.nlink else 0
    too_many = 0 if own else inode.nlink
    return Found(kind, text, inode=number, remedy=AttachInode(number, too_many))


def _false_orphan(tables: Tables, number: int) -> Found:
    at = key(NUMBER_END + number if trash.is_kept(tables, number) else number)
    stored = tables.get(names.ORPHANS, at)
    assert stored is not None
    change = findings.drop(names.ORPHANS, at, stored)
    text = f"inode {number} has names and is noted as one to be freed"
    return findings.corrected(Kind.FALSE_ORPHAN, text, change, number)


def _named_orphan(tables: Tables, inode: Inode, links: int) -> Found:
    """Repair the link count, not the names: an inode that can be reached must not be freed."""
    number, expected = inode.number, links
    if is_directory(inode):
        expected = 2 + _subdirectories(tables, number)
    text = f"inode {number} has {links} names and no links: it would be freed"
    return Found(Kind.NAMED_ORPHAN, text, inode=number, remedy=AdjustInode(number, nlink=expected))


def _subdirectories(tables: Tables, number: int) -> int:
    found = 0
    for _, value in tables.scan(names.DENTRIES, *range_of(number)):
        try:
            child = decoded(decode_entry, value)[0]
        except Unreadable:
            continue  # reported by the check of that table
        found += is_directory(find_inode(tables, child))
    return found


def _check_directory(
    tables: Tables, inode: Inode, links: int, misplaced: Mapping[int, Misplaced]
) -> Iterator[Found]:
    number, other = inode.number, misplaced.get(inode.number)
    if links == 1 and other is not None:
        text = f"directory {number} stands in {other.parent} and names as its parent {inode.parent}"
        remedy = AdjustInode(number, parent=other.parent)
        yield Found(
            Kind.WRONG_PARENT, text, inode=number, name=(other.parent, other.name), remedy=remedy
        )
    if links < 2:
        return
    text = f"directory {number} has {links} names"
    if other is None:
        yield Found(Kind.SECOND_NAME, text, inode=number)
        return
    changes = drop_name(tables, other.parent, other.name, number, other.cookie)
    yield Found(
        Kind.SECOND_NAME,
        f"{text}; {other.name!r} in {other.parent} is not the one it knows",
        inode=number,
        name=(other.parent, other.name),
        remedy=unname(changes, other.parent),
        saved=findings.saved(*changes),
    )
