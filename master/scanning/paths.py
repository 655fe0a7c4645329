"""Finds the paths of inodes, since findings are about inodes and chunks, but people know paths.

One pass over all entries finds a name for each of a limited number of inodes. The rest of the path
follows the parents of directories, and only these parents are searched for the directories' names.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.rules.namespace.records import decode_entry, key_number, range_of
from dfs.rules.namespace.tables import Readable
from master import tables as names
from master.scanning.findings import RECORDS_PER_TICK, Found, Unreadable, decoded
from master.scanning.table_reader import NUMBER_BYTES, find_inode, is_directory

DEPTH_MAX = PATH_MAX_BYTES // 2 + 1
Name = tuple[int, bytes]  # parent, name


@dataclass(slots=True)
class Paths:
    """The paths for some findings. Call `want` for each, then `search` once, then `of`."""

    tables: Readable
    _names: dict[int, Name | None] = field(default_factory=dict)  # of inodes; None: unknown
    _begun: list[Name] = field(default_factory=list)  # entries that findings name

    def want(self, found: Found) -> None:
        """Request the path of a finding: of its entry, or of its inode."""
        if found.name is not None:
            self._begun.append(found.name)
        elif found.inode:
            self.want_inode(found.inode)

    def want_inode(self, inode: int) -> None:
        """Request a path of the inode."""
        self._names.setdefault(inode, None)

    def search(self) -> Iterator[int]:
        """Find all requested paths. Yields the number of records read, as it goes on."""
        if self._names:
            yield from self._find_names()
        yield from self._climb_all()

    def search_some(self, entries: int) -> Iterator[int]:
        """Like `search`, but read at most `entries` entries to find names of files."""
        for inode in tuple(self._names):
            yield from self._climb(inode)
        if None in self._names.values():
            yield from self._find_names(entries)
        yield from self._climb_all()

    def _climb_all(self) -> Iterator[int]:
        for parent, _ in [*self._begun, *filter(None, self._names.values())]:
            yield from self._climb(parent)

    def _find_names(self, entries: int | None = None) -> Iterator[int]:
        found = islice(self.tables.scan(names.DENTRIES), entries)
        for seen, (entry_key, value) in enumerate(found, 1):
            if seen % RECORDS_PER_TICK == 0:
                yield RECORDS_PER_TICK
            number = _entry_number(value)
            if number in self._names and self._names[number] is None:
                self._names[number] = (key_number(entry_key), entry_key[NUMBER_BYTES:])

    def _climb(self, directory: int) -> Iterator[int]:
        """Find the names of a directory and of all directories above it."""
        while directory != ROOT_INODE and self._names.get(directory) is None:
            inode = find_inode(self.tables, directory)
            if inode is None or not is_directory(inode):
                return
            found: Name | None = None
            entries = self.tables.scan(names.DENTRIES, *range_of(inode.parent))
            for seen, (entry_key, value) in enumerate(entries, 1):
                if seen % RECORDS_PER_TICK == 0:
                    yield RECORDS_PER_TICK
                if _entry_number(value) == directory:
                    found = (inode.parent, entry_key[NUMBER_BYTES:])
                    break
            if found is None:
                return
            self._names[directory] = found
            directory = inode.parent

    # -- after the search

    def of(self, found: Found) -> bytes:
        """Return the path for a finding, or b"" if none leads to the root."""
        return self.of_inode(found.inode) if found.name is None else self._joined(found.name)

    def of_inode(self, inode: int) -> bytes:
        """Return the path of an inode, or b""."""
        return b"/" if inode == ROOT_INODE else self._joined(self._names.get(inode))

    def _joined(self, name: Name | None) -> bytes:
        ancestors = list(self._ancestors(name))
        if not ancestors or ancestors[-1][0] != ROOT_INODE:
            return b""
        return b"/" + b"/".join(name for _, name in reversed(ancestors))

    def _ancestors(self, name: Name | None) -> Iterator[Name]:
        """Yield the known entries from that one up to the root."""
        for _ in range(DEPTH_MAX):
            if name is None:
                return
            yield name
            name = None if name[0] == ROOT_INODE else self._names.get(name[0])


def find_below(tables: Readable, top: int, found: dict[int, None]) -> Iterator[int]:
    """Add the inode and everything below it to `found`. Yields the number of entries read."""
    found[top] = None
    pending = [top]
    while pending:
        directory = pending.pop()
        for seen, (_, value) in enumerate(tables.scan(names.DENTRIES, *range_of(directory)), 1):
            if seen % RECORDS_PER_TICK == 0:
                yield RECORDS_PER_TICK
            number = _entry_number(value)
            if number and number not in found:
                found[number] = None
                if is_directory(find_inode(tables, number)):
                    pending.append(number)
        yield 1


def _entry_number(value: bytes) -> int:
    """Return the inode to which an entry leads; 0 for an unreadable one."""
    try:
        return decoded(decode_entry, value)[0]
    except Unreadable:
        return 0  # reported by the check of names
