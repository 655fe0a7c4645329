"""Checks the snapshots' own records: their catalog, the old rows, and the index of these.

It counts the references to chunks that old extents hold, for the check of chunks. Each old name is
checked in the newest snapshot that has it. Other rows of one snapshot are not compared with each
other: that would walk all files for each snapshot.

An entry of the index whose record is lost is the only trace of a changed snapshot. So it stays.

No repair deletes an old row. One that is missing in the index is given to the sweep, which hands it
to the snapshot that needs it (`master.state.snapshots.past`).
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import MappingProxyType

from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import records as rows
from dfs.rules.namespace.records import FORMAT, NUMBER_END, Extent, Inode, key, key_number
from dfs.rules.namespace.tables import Readable
from master import tables as names
from master.check.contents import Extents
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.state import snapshots
from master.state.commands import MendRecords
from master.state.records import encode_number
from master.state.snapshots import (
    BY_NAME,
    BY_NUMBER,
    BY_SLOT,
    CATALOG,
    DELETING,
    Catalog,
    Record,
    past,
)
from master.state.snapshots.past import INDEX, PAST, Old
from master.tables import SETTINGS

_MARK = bytes([FORMAT])
_DECODERS: Mapping[str, Callable[[bytes], object]] = MappingProxyType(
    {
        names.INODES: partial(Inode.decode, 0),
        names.DENTRIES: rows.decode_entry,
        names.DIRINDEX: rows.decode_index,
        names.XATTRS: rows.decode_blob,
        names.SYMLINKS: rows.decode_blob,
        names.EXTENTS: Extent.decode,
        names.CONTENTS: rows.decode_contents,
    }
)


def starting_with(tables: Readable, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records of `settings` with that prefix: the rest of the key, and the value."""
    end = prefix[:-1] + bytes([prefix[-1] + 1])
    return ((at[len(prefix) :], value) for at, value in tables.scan(SETTINGS, prefix, end))


def _number(encoded: bytes) -> int:
    return key_number(encoded.ljust(8, b"\0"))


def _fault_of_name(then: Readable, old: Old, value: bytes) -> str:
    """Return what is wrong with an old name in a snapshot, or ""."""
    directory = key_number(old.row_key)
    if old.table == names.DENTRIES:
        (inode, cookie), name = rows.decode_entry(value), old.row_key[8:]
    else:
        (inode, name), cookie = rows.decode_index(value), key_number(old.row_key, 8)
    entry = then.get(names.DENTRIES, key(directory) + name)
    listed = then.get(names.DIRINDEX, rows.key2(directory, cookie))
    about = f"the old name {name!r} in directory {directory}"
    if (entry, listed) != (rows.encode_entry(inode, cookie), rows.encode_index(inode, name)):
        return f"{about} differs between look-ups and listings"
    return "" if past.is_named(then, inode) else f"{about} leads to no inode"


class Snapshots:
    """One check of all that snapshots keep. It adds their references to `extents`."""

    def __init__(self, tables: Readable, extents: Extents, next_handle: int) -> None:
        self._tables, self._extents, self._next_handle = tables, extents, next_handle
        self._records: dict[int, Record] = {}  # the newest first
        self._damaged: dict[int, None] = {}  # snapshots whose record is lost or unreadable
        self._holders: list[int] = []  # all numbers under which records stand, in rising order
        self._unheld: dict[int, None] = {}  # numbers of records that are not in the index
        self._contents_bytes = self._top = 0

    def check(self) -> Iterator[Event]:
        """Yield all findings, and between them the number of records read."""
        yield from self._check_records()
        yield from self._check_lookups(BY_NAME, lambda record: record.name)
        yield from self._check_lookups(BY_SLOT, lambda record: key(record.slot))
        self._holders = list(self._in_index())
        yield from self._check_rows()
        yield from self._check_index()
        yield from self._check_holders()
        yield from self._check_catalog()

    # -- the catalog

    def _check_records(self) -> Iterator[Event]:
        for at, value in starting_with(self._tables, BY_NUMBER):
            yield 1
            number = NUMBER_END - _number(at)
            try:
                self._records[number] = decoded(Record.decode, value)
            except Unreadable as why:
                self._damaged[number] = None
                yield findings.unreadable(SETTINGS, BY_NUMBER + at, why)

    def _check_lookups(self, prefix: bytes, key_of: Callable[[Record], bytes]) -> Iterator[Event]:
        """Each snapshot must be found by its name and by its slot, and nothing else."""
        expected = {key_of(record): record for record in self._records.values() if record.name}
        for at, value in starting_with(self._tables, prefix):
            yield 1
            number = _number(value[1:])
            if at in expected or number in self._damaged:
                continue
            if number in self._records or prefix == BY_SLOT:
                text = f"the catalog has a false entry {prefix + at!r} for snapshot {number}"
                yield self._corrected(Kind.SNAPSHOT_CATALOG, text, prefix + at, b"")
            else:
                self._damaged[number] = None
                yield Found(Kind.SNAPSHOT_CATALOG, f"snapshot {at!r} has lost its record")
        for at, record in expected.items():
            value = encode_number(record.number)
            if self._tables.get(SETTINGS, prefix + at) != value:
                text = f"snapshot {record.name!r} cannot be looked up"
                yield self._corrected(Kind.SNAPSHOT_CATALOG, text, prefix + at, value)

    def _check_catalog(self) -> Iterator[Found]:
        if self._damaged:
            return
        try:
            stored, is_read = decoded(lambda _: snapshots.catalog(self._tables), b""), True
        except Unreadable:
            stored, is_read = Catalog(root_only=True), False  # so the repair lets nobody new in
        last = max(stored.last, self._top, *self._records)
        expected = stored._replace(
            last=last, kept=len(self._records), contents_bytes=self._contents_bytes
        )
        if expected.frontier > self._next_handle:
            expected = expected._replace(frontier=0)
        expected = snapshots.with_newest(expected, next(iter(self._records.values()), None))
        if expected != stored or not is_read:
            fields = zip(Catalog._fields, stored, expected, strict=True)
            wrong = ", ".join(f"{name} is {has}, not {to}" for name, has, to in fields if has != to)
            text = f"the catalog of snapshots is wrong: {wrong if is_read else 'it is unreadable'}"
            yield self._corrected(Kind.SNAPSHOT_CATALOG, text, CATALOG, expected.encode())

    # -- old rows

    def _check_rows(self) -> Iterator[Event]:
        for at, stored in starting_with(self._tables, PAST):
            yield 1
            try:
                old = decoded(Old.decode, at)
                yield from self._check_place(old)
                yield from self._check_value(old, decoded(past.value_of, stored))
            except Unreadable as why:
                self._extents.unreadable += 1  # it may be an extent
                yield findings.unreadable(SETTINGS, PAST + at, why)

    def _check_place(self, old: Old) -> Iterator[Found]:
        self._top = max(self._top, old.number)
        if not self._holder_of(old):
            self._unheld[old.number] = None
            text = f"{self._about(old)} is not in the index, and would never be freed"
            at = INDEX + key(old.number) + old.encode()
            yield self._corrected(Kind.SNAPSHOT_INDEX, text, at, _MARK)

    def _check_value(self, old: Old, value: bytes | None) -> Iterator[Found]:
        if value is None:
            return
        if old.table == names.CONTENTS:
            self._contents_bytes += len(value)
        row = decoded(_DECODERS[old.table], value)
        if isinstance(row, Extent):
            yield from self._check_extent(old, row)
        elif old.table in (names.DENTRIES, names.DIRINDEX):
            yield from self._check_name(old, value)
        elif old.table == names.CONTENTS:
            data, written = rows.decode_contents(value)
            if checksum(data) != written:
                text = f"the {len(data)} bytes of a small file are not what was written"
                yield Found(Kind.BAD_CONTENTS, text, inode=_number(old.row_key), old=old)

    def _check_name(self, old: Old, value: bytes) -> Iterator[Found]:
        holder, directory = self._holder_of(old), _number(old.row_key)
        if holder in self._records and not self._damaged:
            with suppress(Unreadable):  # reported with that row
                then = past.AsOf(self._tables, holder)
                if text := decoded(partial(_fault_of_name, then, old), value):
                    yield Found(Kind.DAMAGED_SNAPSHOT, text, inode=directory, old=old)

    def _check_extent(self, old: Old, extent: Extent) -> Iterator[Found]:
        self._extents.note_elsewhere(extent.handle)
        if self._tables.get(names.CHUNKS, key(extent.handle)) is None:
            inode, index = _number(old.row_key), _number(old.row_key[8:])
            about = f"chunk {extent.handle:x} (chunk {index} of inode {inode})"
            yield Found(
                Kind.DANGLING_EXTENT,
                f"{about} is not in the chunk map: what it held is lost",
                inode=inode,
                offset=index * CHUNK_BYTES,
                length_bytes=CHUNK_BYTES,
                handle=extent.handle,
                old=old,
            )

    def _about(self, old: Old) -> str:
        record = self._records.get(old.number)
        snapshot = old.number if record is None else repr(record.name)
        return f"a row of inode {_number(old.row_key)} in {old.table} of snapshot {snapshot}"

    # -- the index

    def _in_index(self) -> Iterator[int]:
        """Yield each number under which a record stands, without reading all entries."""
        number = 0
        while number < NUMBER_END:
            first = next(self._tables.scan(SETTINGS, INDEX + key(number), INDEX + b"\x80"), None)
            if first is None:
                return
            number = _number(first[0][len(INDEX) :]) + 1
            yield number - 1

    def _holder_of(self, old: Old) -> int:
        """Return the highest number under which the record stands; 0 for none."""
        encoded = old.encode()
        for at in reversed(range(bisect_right(self._holders, old.number))):
            if self._tables.get(SETTINGS, INDEX + key(self._holders[at]) + encoded) is not None:
                return self._holders[at]
        return 0

    def _check_index(self) -> Iterator[Event]:
        for at, _ in starting_with(self._tables, INDEX):
            yield 1
            if self._tables.get(SETTINGS, PAST + at[8:]) is None:
                yield from self._check_lost(at)
            elif self._is_second(at):
                text = f"the index of snapshot {_number(at)} names a row of another snapshot"
                yield self._corrected(Kind.SNAPSHOT_INDEX, text, INDEX + at, b"")

    def _check_lost(self, entry: bytes) -> Iterator[Found]:
        """Report an entry without a record. It is dropped only if no snapshot has needed one."""
        with suppress(Unreadable):
            old = decoded(Old.decode, entry[8:])
            if decoded(lambda _: past.newest_with(self._tables, old), b""):
                text = f"an old row of inode {_number(old.row_key)} in {old.table} is lost"
                yield Found(Kind.DAMAGED_SNAPSHOT, text, inode=_number(old.row_key), old=old)
                return
        text = f"the index of snapshot {_number(entry)} names a row that is not there"
        yield self._corrected(Kind.SNAPSHOT_INDEX, text, INDEX + entry, b"")

    def _is_second(self, entry: bytes) -> bool:
        try:
            return self._holder_of(decoded(Old.decode, entry[8:])) != _number(entry)
        except Unreadable:
            return False  # reported with the row

    def _check_holders(self) -> Iterator[Found]:
        """Records must stand under a snapshot that exists, or that is being swept."""
        for number in dict.fromkeys((*self._holders, *self._unheld)):
            is_there = number in self._records or number in self._damaged
            if not is_there and self._tables.get(SETTINGS, DELETING + key(number)) is None:
                text = f"snapshot {number} is gone, but its rows are not freed"
                yield self._corrected(Kind.SNAPSHOT_INDEX, text, DELETING + key(number), _MARK)

    def _corrected(self, kind: Kind, text: str, at: bytes, after: bytes) -> Found:
        change = findings.put(SETTINGS, at, self._tables.get(SETTINGS, at), after)
        saved = findings.saved(change) if change.before else b""
        return Found(kind, text, remedy=MendRecords((change,)), saved=saved)
