"""Checks the records of the trash: lost names, their indexes and counts, and those of directories.

The record of a lost name is authoritative, and all others follow from it. A repair drops it only if
it cannot be read or its inode is gone. An inode that was kept for such a record gets a name in
/lost+found with the next repairs, like any other that nothing leads to.
"""

from collections.abc import Callable, Iterator

from dfs.rules.namespace.records import key, key_number
from dfs.rules.namespace.tables import INODES, Readable
from master.check.past import starting_with
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.state.activity import evictions
from master.state.trash import Lost, name_ages, openings, records, trash_usage, trees
from master.state.trash.trash_usage import Share
from master.tables import SETTINGS

_INDEXES = (records.BY_TIME, records.BY_INODE, trash_usage.BY_USER)
_OF_DIRECTORIES: tuple[tuple[bytes, Callable[[bytes], object]], ...] = (
    (records.KEEPS, records.decode_number),
    (trees.REMOVALS, trees.Removals.decode),
    (trees.RESTORED, trees.Restored.decode),
    (trees.ARRIVALS, records.decode_number),
    (openings.OPENINGS, openings.decode),
)


class TrashRecords:
    """One check of the trash."""

    def __init__(self, tables: Readable) -> None:
        self._tables = tables
        self._names = 0
        self._shares: dict[bytes, Share] = {}
        self._corrected: set[bytes] = set()  # entries of indexes that have a finding

    def check(self) -> Iterator[Event]:
        """Yield all findings, and between them the number of records read."""
        for at, value in starting_with(self._tables, records.NAMES):
            yield 1
            yield from self._check_name(at, value)
        for prefix in _INDEXES:
            yield from self._check_index(prefix)
        yield from self._check_counts()
        for prefix, decode in _OF_DIRECTORIES:
            yield from self._check_readable(prefix, decode, of_directory=True)
        yield from self._check_readable(name_ages.MOVED, name_ages.Age.decode)
        yield from self._check_readable(evictions.PREFIX, lambda v: evictions.decode(b"\0", v))

    def _check_name(self, at: bytes, value: bytes) -> Iterator[Found]:
        try:
            lost = decoded(Lost.decode, value)
            entries = decoded(lambda _: records.index_keys(at, lost), b"")
        except Unreadable as why:
            yield _unreadable(records.NAMES + at, value, why)
            return
        about = f"the lost name {at[8:-9]!r} of inode {key_number(at)}"
        if not lost.note and self._tables.get(INODES, key(lost.inode)) is None:
            text = f"{about} leads to inode {lost.inode}, which is gone"
            yield _correction(Kind.TRASH_RECORD, text, records.NAMES + at, value, b"")
            return
        self._names += not lost.note
        owner = trash_usage.share_key(lost.load, lost.owner)
        names, load_bytes = self._shares.get(owner, Share())
        self._shares[owner] = Share(names + 1, load_bytes + lost.load_bytes)
        for entry in entries:
            stored, expected = self._tables.get(SETTINGS, entry), records.index_value(at)
            if stored != expected:
                self._corrected.add(entry)
                text = f"{about} is missing in an index of the trash"
                yield _correction(Kind.TRASH_INDEX, text, entry, stored, expected)

    def _check_index(self, prefix: bytes) -> Iterator[Event]:
        for rest, value in starting_with(self._tables, prefix):
            yield 1
            entry = prefix + rest
            if entry not in self._corrected and entry not in self._entries_of(value[1:]):
                text = f"the entry {entry.hex()} of an index of the trash belongs to no lost name"
                yield _correction(Kind.TRASH_INDEX, text, entry, value, b"")

    def _entries_of(self, at: bytes) -> list[bytes]:
        """Return the entries that a record should have; none if it is to be dropped."""
        try:
            lost = decoded(lambda _: records.find(self._tables, at), b"")
            if lost is None or not (lost.note or self._tables.get(INODES, key(lost.inode))):
                return []
            return decoded(lambda _: records.index_keys(at, lost), b"")
        except Unreadable:
            return []

    def _check_counts(self) -> Iterator[Found]:
        expected = {owner: share.encode() for owner, share in self._shares.items()}
        for rest, _ in starting_with(self._tables, trash_usage.SHARES):
            expected.setdefault(trash_usage.SHARES + rest, b"")
        if self._names or self._tables.get(SETTINGS, records.COUNT) is not None:
            expected[records.COUNT] = records.encode_number(self._names)
        for at, value in expected.items():
            if (stored := self._tables.get(SETTINGS, at)) != (value or None):
                text = f"the count {at.hex()} of the trash does not agree with its lost names"
                yield _correction(Kind.TRASH_INDEX, text, at, stored, value)

    def _check_readable(
        self, prefix: bytes, decode: Callable[[bytes], object], *, of_directory: bool = False
    ) -> Iterator[Event]:
        for rest, value in starting_with(self._tables, prefix):
            yield 1
            try:
                decoded(decode, value)
            except Unreadable as why:
                yield _unreadable(prefix + rest, value, why)
                continue
            if of_directory and self._tables.get(INODES, rest) is None:
                text = f"the trash has the record {(prefix + rest).hex()} of no directory"
                yield _correction(Kind.TRASH_RECORD, text, prefix + rest, value, b"")


def _unreadable(at: bytes, value: bytes, why: Unreadable) -> Found:
    return findings.unreadable(SETTINGS, at, why, change=findings.drop(SETTINGS, at, value))


def _correction(kind: Kind, text: str, at: bytes, before: bytes | None, after: bytes) -> Found:
    return findings.corrected(kind, text, findings.put(SETTINGS, at, before, after))
