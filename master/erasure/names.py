"""Reads the names that inodes have or had: in the present, in the trash and in snapshots.

Walks go page by page while the state changes, so their results are hints. Commands check again.
There is no index from inodes to their old names, so `names_of` reads all of these.
"""

import errno
import stat
import struct
from bisect import bisect_right
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable, Iterator
from contextlib import contextmanager
from itertools import accumulate, islice
from typing import NamedTuple

import trio

from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_entry, key, key_number, range_of
from dfs.rules.namespace.tables import DENTRIES, INODES, Readable
from master.state import snapshots, trash
from master.state.erasure.records import Spot
from master.state.files import name_index
from master.state.snapshots import past
from master.state.snapshots.past import Old
from master.state.trash import records as lost_names
from master.tables import SETTINGS

PAGE = 256  # rows between two turns of the event loop
LINKS_MAX = 65536  # names of one inode that are looked up
DEPTH_MAX = 2048  # of a path that is shown
PRESENT = NUMBER_END, 0

Values = list[tuple[int, bytes | None]]  # a row's records: number and value


class Name(NamedTuple):
    """A name with a higher `rank` has existed later. `lost` is the key of its record in the trash.

    The earlier contents of an emptied file have the empty name, with that file as `directory`.
    """

    directory: int
    name: bytes
    inode: int
    rank: tuple[int, int]
    lost: bytes = b""

    @property
    def spot(self) -> Spot:
        return self.directory, self.name

    @property
    def is_present(self) -> bool:
        return self.rank == PRESENT


async def paged(
    tables: Readable, table: str, start: bytes = b"", end: bytes | None = None
) -> AsyncIterator[tuple[bytes, bytes]]:
    """Like `scan`, but other tasks run between its pages."""
    while True:
        page = list(islice(tables.scan(table, start, end), PAGE))
        for pair in page:
            yield pair
        if len(page) < PAGE:
            return
        start = page[-1][0] + b"\0"
        await trio.lowlevel.checkpoint()


async def paced[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items as they are now, and let other tasks run now and then."""
    for count, item in enumerate(list(items), 1):
        yield item
        if not count % PAGE:
            await trio.lowlevel.checkpoint()


@contextmanager
def damage_as_failure() -> Iterator[None]:
    """Raise Failure for a record that cannot be decoded. It would end one leader after another."""
    try:
        yield
    except struct.error, IndexError:
        text = "a record of the masters is damaged: see `dfs fsck`"
        raise Failure(Code.ERRNO, text, errno=errno.EIO) from None


def prefixed(prefix: bytes) -> tuple[bytes, bytes]:
    """Return the range of the keys that go on after a prefix of letters."""
    return prefix, prefix[:-1] + bytes([prefix[-1] + 1])


async def old_rows(
    tables: Readable, start: bytes, end: bytes
) -> AsyncIterator[tuple[bytes, Values]]:
    """Yield the keys of the rows that have records in that range of the past, with these."""
    row_key, values = b"", Values()
    async for at, stored in paged(tables, SETTINGS, start, end):
        old = Old.decode(at[len(past.PAST) :])
        if values and old.row_key != row_key:
            yield row_key, values
            values = []
        row_key = old.row_key
        values.append((old.number, past.value_of(stored)))
    if values:
        yield row_key, values


async def every_value(
    tables: Readable, table: str, inode: int = 0
) -> AsyncIterator[tuple[bytes, bytes]]:
    """Yield key and value of a table's rows, present and old; with `inode` only of its rows."""
    async for pair in paged(tables, table, *(range_of(inode) if inode else ())):
        yield pair
    old_range = past.range_of_inode(table, inode) if inode else past.range_of_table(table)
    async for row_key, values in old_rows(tables, *old_range):
        for _, value in values:
            if value is not None:
                yield row_key, value


class History:
    """The names of all times."""

    def __init__(self, tables: Readable) -> None:
        self.tables = tables
        self._last = -1
        self._snapshots: list[snapshots.Record] = []  # the oldest first
        self._numbers: list[int] = []

    def _refresh(self) -> None:
        self._last = snapshots.catalog(self.tables).last
        self._snapshots = list(snapshots.up_to(self.tables))[::-1]
        self._numbers = [one.number for one in self._snapshots]

    def old_names(self, row_key: bytes, values: Values) -> list[Name]:
        """Return the names in the records of a row of `dentries` that some snapshot reads."""
        if values and values[-1][0] > self._last:
            self._refresh()
        found, before = list[Name](), 0
        for number, value in values:
            place = bisect_right(self._numbers, number)
            if value is not None and place and self._numbers[place - 1] > before:
                newest = self._snapshots[place - 1]
                # The ids of the trash come from the same counter, so no clock matters.
                rank = newest.next_inode, newest.number
                found.append(Name(key_number(row_key), row_key[8:], decode_entry(value)[0], rank))
            before = number
        return found

    def names_at(self, directory: int, name: bytes) -> list[Name]:
        """Return all that has had this name."""
        tables, row_key = self.tables, key(directory) + name
        found = self.old_names(row_key, past.values_of(tables, DENTRIES, row_key))
        for id, lost in trash.of_name(tables, directory, name):
            found.append(_lost_name(lost_names.key_of(directory, name, id), lost.inode))
        if (entry := tables.get(DENTRIES, row_key)) is not None:
            found.append(_present_name(row_key, entry))
        return found

    async def names_in(self, directory: int) -> AsyncIterator[Name]:
        """Yield all names that a directory has or had, or the earlier contents of a file."""
        tables = self.tables
        async for row_key, entry in paged(tables, DENTRIES, *range_of(directory)):
            yield _present_name(row_key, entry)
        async for row_key, values in old_rows(tables, *past.range_of_inode(DENTRIES, directory)):
            for name in self.old_names(row_key, values):
                yield name
        async for at, lost in self.records_in(directory):
            if not lost.note:
                yield _lost_name(at, lost.inode)

    async def records_in(self, directory: int) -> AsyncIterator[tuple[bytes, trash.Lost]]:
        """Yield the records of the trash that stand under an inode, with notes."""
        start, end = (trash.NAMES + border for border in range_of(directory))
        async for at, value in paged(self.tables, SETTINGS, start, end):
            yield at[len(trash.NAMES) :], trash.Lost.decode(value)

    async def names_of(self, inodes: Collection[int]) -> dict[int, list[Name]]:
        """Return the names that these inodes have in snapshots' own records and in the trash."""
        found = defaultdict[int, list[Name]](list)
        if not inodes:
            return found
        async for row_key, values in old_rows(self.tables, *past.range_of_table(DENTRIES)):
            for name in self.old_names(row_key, values):
                if name.inode in inodes:
                    found[name.inode].append(name)
        async for inode in paced(inodes):
            for at in trash.records_of(self.tables, inode, LINKS_MAX):
                found[inode].append(_lost_name(at, inode))
        return found

    def directories_at(self, names: Iterable[bytes]) -> list[int]:
        """Return all that a path has led to, with each component at any time."""
        found = [ROOT_INODE]
        for name in names:
            below = (one.inode for above in found for one in self.names_at(above, name))
            found = list(dict.fromkeys(below))
        return found

    def newest_row(self, inode: int) -> Inode | None:
        """Return an inode as it is, or as it last was in a snapshot."""
        if (row := find_inode(self.tables, inode)) is not None:
            return row
        values = [value for _, value in past.values_of(self.tables, INODES, key(inode)) if value]
        return Inode.decode(inode, values[-1]) if values else None

    def is_directory(self, inode: int) -> bool:
        row = self.newest_row(inode)
        return row is not None and stat.S_ISDIR(row.mode)

    async def snapshots_with(self, inodes: Iterable[int]) -> list[snapshots.Record]:
        """Return the snapshots, hidden ones too, in which any of these inodes has a name."""
        self._refresh()
        listed, numbers = self._snapshots, self._numbers
        steps = [0] * (len(listed) + 1)
        async for inode in paced(inodes):
            first = bisect_right(listed, inode, key=lambda one: one.next_inode)
            now = NUMBER_END, self.tables.get(INODES, key(inode))
            for number, row in (*past.values_of(self.tables, INODES, key(inode)), now):
                end = bisect_right(numbers, number)
                if row is not None and Inode.links_of(row) and first < end:
                    steps[first] += 1
                    steps[end] -= 1
                first = max(first, end)
        return [one for one, count in zip(listed, accumulate(steps), strict=False) if count]

    # -- paths, for people

    async def paths_of(
        self, inodes: Iterable[int], leaving: Collection[Spot] = ()
    ) -> dict[int, bytes]:
        """Return the last path of each inode; b"" if it has none.

        Of several hard links, one is preferred that is not `leaving`.
        """
        wanted, last = list(inodes), dict[int, Name | None]({ROOT_INODE: None})
        missing = dict.fromkeys(inode for inode in wanted if inode not in last)
        while missing:
            found = await self._last_names(missing, leaving)
            last |= {inode: found.get(inode) for inode in missing}
            above = (name.directory for name in found.values())
            missing = dict.fromkeys(inode for inode in above if inode not in last)
        return {inode: _path(inode, last) for inode in wanted}

    async def _last_names(
        self, inodes: Collection[int], leaving: Collection[Spot]
    ) -> dict[int, Name]:
        tables, found = self.tables, dict[int, Name]()
        rows = (find_inode(tables, inode) for inode in inodes)
        named = {row.number: row for row in rows if row is not None and row.nlink}
        if name_index.is_whole(tables):
            for inode in named:
                spots = name_index.names_of(tables, inode, len(leaving) + 1)
                if spots := tuple(one for one in spots if one not in leaving) or spots:
                    found[inode] = Name(*spots[0], inode, PRESENT)
        else:
            parents = dict.fromkeys(row.parent for row in named.values())  # 0 for files
            for start, end in [(b"", None)] if 0 in parents else map(range_of, parents):
                async for row_key, entry in paged(tables, DENTRIES, start, end):
                    name = _present_name(row_key, entry)
                    is_worse = name.inode in found and name.spot in leaving
                    if name.inode in named and not is_worse:
                        found[name.inode] = name
        others = await self.names_of(dict.fromkeys(one for one in inodes if one not in named))
        return found | {inode: last_of(names)[0] for inode, names in others.items()}


def last_of(names: list[Name]) -> list[Name]:
    """Return the newest of an inode's names. It has several if it is linked in a snapshot."""
    newest = max((name.rank for name in names), default=PRESENT)
    return [name for name in names if name.rank == newest]


def _present_name(row_key: bytes, entry: bytes) -> Name:
    return Name(key_number(row_key), row_key[8:], decode_entry(entry)[0], PRESENT)


def _lost_name(at: bytes, inode: int) -> Name:
    return Name(key_number(at), at[8:-9], inode, (lost_names.id_of(at), NUMBER_END), at)


def _path(inode: int, last: dict[int, Name | None]) -> bytes:
    names = list[bytes]()
    while inode != ROOT_INODE:
        name = last[inode]
        if name is None or len(names) > DEPTH_MAX:
            return b""
        names.append(name.name)
        inode = name.directory
    return b"/" + b"/".join(filter(None, reversed(names)))
