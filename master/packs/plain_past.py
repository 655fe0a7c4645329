"""Finds the snapshots and the trash that keep small files of a class with a key in plain text.

Such a file was a row of the masters before it had the key, or before level 22. Masters have no
keys, and only an erasure changes the past. So these rows stay until their keepers are removed.
The records of services are left out: they are rows in any class.
"""

import stat
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from dfs.layout import ROOT_INODE
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import (
    NUMBER_END,
    Inode,
    decode_contents,
    decode_entry,
    decode_index,
    key,
    key_number,
)
from dfs.rules.namespace.storage_classes import key_of
from dfs.rules.namespace.tables import CONTENTS, DENTRIES, DIRINDEX, INODES, Tables
from master.packs.walks import walk
from master.shared import Shared
from master.state import snapshots
from master.state.packs import storage_classes
from master.state.snapshots import past
from master.tables import ORPHANS, SETTINGS

_VERSIONS = b"versions"  # S3's old versions are no records, although they lie among them


class Keepers(NamedTuple):
    """`snapshots` are names, the oldest first. A mark that only a mirror has is called b""."""

    snapshots: tuple[bytes, ...] = ()
    trash: bool = False


async def keepers(shared: Shared, inodes: Sequence[int] | None) -> Keepers:
    """Return who has plain contents of these files, or of any."""
    search = _Search(shared)
    if not any(map(key_of, storage_classes.by_number(shared.tables))):
        return Keepers()
    if inodes is not None:
        ordered = sorted(inodes)
        await walk(
            shared.env, lambda after: ((n, key(n)) for n in ordered if n > after), search.visit
        )
    else:
        recorded = SETTINGS, past.range_of_table(CONTENTS)[0]
        for table, prefix in (recorded, (CONTENTS, b"")):
            await walk(
                shared.env, partial(_inodes_after, shared.tables, table, prefix), search.visit
            )
    return Keepers(tuple(name for _, name in sorted(search.names.items())), search.in_trash)


def _inodes_after(
    tables: Tables, table: str, prefix: bytes, after: int
) -> Iterator[tuple[int, bytes]]:
    for at, _ in tables.scan(table, prefix + key(after + 1), prefix + b"\xff"):
        inode = key_number(at, len(prefix))
        yield inode, key(inode)


def _latest(tables: Tables, inode: int) -> Inode | None:
    """Return the inode as it is now, or as the newest snapshot has it."""
    row = tables.get(INODES, key(inode))
    if row is None:
        recorded = reversed(past.values_of(tables, INODES, key(inode)))
        row = next((value for _, value in recorded if value), None)
    return None if row is None else Inode.decode(inode, row)


def _has_bytes(row: bytes | None) -> bool:
    return row is not None and bool(decode_contents(row)[0])


class _Search:
    """One search. `names` are those of the snapshots that it has found, by their numbers."""

    def __init__(self, shared: Shared) -> None:
        self._shared, self._tables = shared, shared.tables
        self._snapshots = list(snapshots.up_to(self._tables))
        self._records: set[int] | None = None
        self.names: dict[int, bytes] = {}
        self.in_trash = False

    async def visit(self, row_key: bytes) -> None:
        tables, inode = self._tables, key_number(row_key)
        file = _latest(tables, inode)
        if file is None or not key_of(file.storage_class):
            return
        is_row = _has_bytes(tables.get(CONTENTS, row_key))
        recorded = (n for n, row in past.values_of(tables, CONTENTS, row_key) if _has_bytes(row))
        last = NUMBER_END if is_row else max(recorded, default=0)
        if not last or inode in await self._all_records():
            return
        if is_row and tables.get(ORPHANS, key(NUMBER_END + inode)) is not None:
            self.in_trash = True
        for one in self._snapshots:
            if one.number <= last and inode < one.next_inode and one.number not in self.names:
                then = past.AsOf(tables, one.number)
                if past.is_named(then, inode) and _has_bytes(then.get(CONTENTS, row_key)):
                    self.names[one.number] = one.name if one.shown else b""

    async def _all_records(self) -> set[int]:
        """Return the inodes of the services' records, also of those that only snapshots have."""
        if self._records is not None:
            return self._records
        tables, found, directories = self._tables, set[int](), list[int]()

        async def visit(entry: bytes) -> None:
            inode, name = decode_index(entry)
            if inode not in found and (file := _latest(tables, inode)):
                found.add(inode)
                if stat.S_ISDIR(file.mode) and name != _VERSIONS:
                    directories.append(inode)

        if top := tables.get(DENTRIES, key(ROOT_INODE) + HIDDEN):
            directories.append(decode_entry(top)[0])
        while directories:
            directory = directories.pop()
            for entries in (_present_entries, _recorded_entries):
                await walk(self._shared.env, partial(entries, tables, directory), visit)
        self._records = found
        return found


def _present_entries(tables: Tables, directory: int, after: int) -> Iterator[tuple[int, bytes]]:
    for at, entry in tables.scan(DIRINDEX, key(directory) + key(after + 1), key(directory + 1)):
        yield key_number(at, 8), entry


def _recorded_entries(tables: Tables, directory: int, after: int) -> Iterator[tuple[int, bytes]]:
    """A record's position is the end of its key: the cookie, NUL, and its number."""
    start, end = past.range_of_inode(DIRINDEX, directory)
    for at, stored in tables.scan(SETTINGS, start + (after + 1).to_bytes(17), end):
        if entry := past.value_of(stored):
            yield int.from_bytes(at[len(start) :]), entry
