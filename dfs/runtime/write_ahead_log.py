"""A write-ahead log for a key-value file: a write costs one short append and one sync.

LMDB writes a page for each table that a transaction touches, and syncs twice. `LoggedKeyValue`
appends the changes to a log instead, syncs that, and keeps them in memory. When the log is full,
all changes go to the file in one transaction (a *checkpoint*), most rows once for many writes.
Reads look into memory first.

The log is PATH-ahead, beside the file. Its space is allocated once, since a sync of a growing file
takes longer. It is a sequence of records; integers are big-endian:

     0       4  magic "dfsA"
     4       8  epoch: one more than that of the last checkpoint
    12       4  number within the epoch, from 0 on
    16       4  length of the body
    20       8  xxh3_64 of the bytes before and of the body
    28          the body: a msgpack map, table -> key -> value, or nil for a deleted key

Once a record is synced, an *end mark* is written behind it: a record without a body, with the magic
"dfsE" and the next number. It is not synced, and the next record overwrites it. Releases before
0.4.0 wrote none.

The file names the epoch of its last checkpoint in one of its tables, under "ahead" (#). After a
stop, the records of the next epoch are applied, up to the first that does not match. That one may
be an interrupted write, which was never acknowledged. But nothing is written before the previous
record is synced. So a record or end mark of this epoch with a higher number proves damage, and so
does a log that was truncated, or is of a later epoch than the file. Then the store is not opened.
Only damage to the very last record, together with a power loss that takes its end mark, looks like
an interrupted write.

Programs that do not know the log would miss what is in it. So the log is used only once the
file has a format that they refuse (`may_log`).
"""

import logging
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import msgpack
import msgspec
import xxhash
from sortedcontainers import SortedDict

from dfs.errors import Code, Failure
from dfs.runtime.disk import Disk, File, KeyValue, WriteBatch

_logger = logging.getLogger(__name__)

SUFFIX = "-ahead"
LOG_BYTES = 2 << 20
MAGIC, END_MAGIC = b"dfsA", b"dfsE"
EPOCH_KEY = b"ahead"

_HEADER, _CHECKSUM, _EPOCH = struct.Struct(">4sQII"), struct.Struct(">Q"), struct.Struct(">Q")
_OVERHEAD = _HEADER.size + _CHECKSUM.size
_EPOCHS_OF_A_FILE = 1 << 32  # the first epochs of different files are further apart

Overlay = dict[str, dict[bytes, bytes | None]]  # a table's changes are sorted once it was scanned
Pair = tuple[bytes, bytes]


class LoggedKeyValue:
    """A `KeyValue` whose writes go to a log first. It applies what an earlier log has."""

    def __init__(
        self,
        disk: Disk,
        path: str,
        file: KeyValue,
        table: str,
        may_log: Callable[[KeyValue], bool],
        first_epoch: int,
    ) -> None:
        """`table` gets the number of the epoch. `may_log` says whether the file as it is on the
        disk is refused by all programs that do not know the log. `first_epoch` is a number that no
        other file at this path has had, such as the time. Raises Failure DISK if the log is
        damaged, and then closes the file unchanged.
        """
        self._disk, self._path, self._file = disk, path + SUFFIX, file
        self._table, self._first_epoch = table, first_epoch
        self._is_refused = may_log
        self._log: File | None = None
        self._writing = threading.Lock()  # held by a write or a checkpoint, in any thread
        self._guard = threading.Lock()  # held while `_changes` is scanned or changed
        self._changes: Overlay = {}
        self._at = self._number = 0  # where the next record goes, and its number
        self._may_log = False
        self._epoch = self._stored_epoch() + 1
        try:
            self._replay()
        except Failure:
            file.close()
            raise

    def _stored_epoch(self) -> int:
        stored = self._file.get(self._table, EPOCH_KEY)
        return 0 if stored is None else int(_EPOCH.unpack(stored)[0])

    # -- reading

    def get(self, table: str, key: bytes) -> bytes | None:
        changes = self._changes.get(table)  # no lock: a key that is there is never taken out
        if changes is not None and key in changes:
            return changes[key]
        return self._file.get(table, key)

    def scan(self, table: str, start: bytes = b"", end: bytes | None = None) -> Iterator[Pair]:
        with self._guard:
            over = changes_in_range(self._changes, table, start, end)
        below = self._file.scan(table, start, end)
        return merged(below, over) if over else below

    # -- writing

    def write(self, batch: WriteBatch) -> None:
        with self._writing:
            if not self._logs():
                self._file.write(batch)
                return
            record = self._record(MAGIC, msgspec.msgpack.encode(batch.tables))
            if self._at + len(record) + _OVERHEAD > LOG_BYTES:
                self._checkpoint(batch)
                return
            assert self._log is not None
            self._log.pwrite([record], self._at)
            self._log.datasync()
            self._at, self._number = self._at + len(record), self._number + 1
            self._take(batch)
            self._log.pwrite([self._record(END_MAGIC, b"")], self._at)

    def _logs(self) -> bool:
        if not self._may_log and self._is_refused(self._file):
            self._begin_log()
        return self._may_log

    def _begin_log(self) -> None:
        is_new = not self._disk.exists(self._path)
        self._log = self._log or self._disk.open(self._path, write=True, create=True)
        if is_new or self._log.size() < LOG_BYTES:
            self._log.pwrite([bytes(LOG_BYTES)], 0)
            self._log.datasync()
            self._disk.sync_directory(self._path.rpartition("/")[0] or "/")
        if self._epoch == 1:  # else the log of an earlier file could be taken for this one's
            self._file.write(WriteBatch({self._table: {EPOCH_KEY: _EPOCH.pack(self._first_epoch)}}))
            self._epoch = self._first_epoch + 1
        self._may_log = True

    def _record(self, magic: bytes, body: bytes) -> bytes:
        header = _HEADER.pack(magic, self._epoch, self._number, len(body))
        return header + _CHECKSUM.pack(_digest(header, body)) + body

    def _take(self, batch: WriteBatch) -> None:
        with self._guard:
            for table, changes in batch.tables.items():
                self._changes.setdefault(table, {}).update(changes)

    def _checkpoint(self, batch: WriteBatch | None = None) -> None:
        """Write all changes to the file, with those of a batch. The log is empty then."""
        if batch is not None:
            self._take(batch)
        if not self._changes:
            return
        with self._guard:
            tables = {table: dict(changes) for table, changes in self._changes.items()}
        tables.setdefault(self._table, {})[EPOCH_KEY] = _EPOCH.pack(self._epoch)
        self._file.write(WriteBatch(tables))
        self._epoch, self._at, self._number = self._epoch + 1, 0, 0
        with self._guard:
            self._changes = {}

    # -- after a stop

    def _replay(self) -> None:
        try:
            log = self._read_log() if self._disk.exists(self._path) else b""
        except OSError as error:
            why = f"the log {self._path} cannot be read: {error.strerror or error}"
            raise Failure(Code.DISK, why) from error
        for tables, after in records(lambda at, length: log[at : at + length], self._epoch):
            self._take(WriteBatch(tables))
            self._at, self._number = after, self._number + 1
        if damage := _damage(log, self._epoch, self._at, self._number):
            raise Failure(Code.DISK, f"the log {self._path} is damaged: {damage}")
        if self._number:  # the last record may have been written and not synced
            self._begin_log()
            assert self._log is not None
            self._log.datasync()

    def _read_log(self) -> bytes:
        """Return the log as the disk has it.

        After a failed sync the page cache may have data that is not on the disk, and takes it for
        clean. So that is dropped first. What is merely not synced yet stays.
        """
        file = self._disk.open(self._path)
        try:
            file.forget(0, file.size())
        finally:
            file.close()
        return self._disk.read_file(self._path)

    # -- copies

    def copy_to(self, path: str) -> None:
        with self._writing:
            self._checkpoint()
        self._file.copy_to(path)

    def replace_with(self, path: str) -> None:
        with self._writing:
            self._checkpoint()
            if self._disk.exists(self._path):  # the other file may name any epoch
                self._log = self._log or self._disk.open(self._path, write=True)
                self._log.pwrite([bytes(LOG_BYTES)], 0)
                self._log.datasync()
            self._file.replace_with(path)
            self._epoch, self._at, self._number = self._stored_epoch() + 1, 0, 0

    def used_bytes(self) -> int:
        return self._file.used_bytes()

    def spare_bytes(self) -> int:
        return self._file.spare_bytes()

    def close(self) -> None:
        """Close the file, which then has everything: an operator may copy it alone."""
        with self._writing, closing(self._file):
            try:
                self._checkpoint()
            finally:
                self._close_log()

    def _close_log(self) -> None:
        """Its records are synced. Only the end mark is not, and a stop may take that anyway."""
        try:
            if self._log is not None:
                self._log.close()
        except OSError as error:
            _logger.info("%s may lack its end mark, but nothing is lost: %s", self._path, error)


def records(
    read: Callable[[int, int], bytes], epoch: int, at: int = 0, number: int = 0
) -> Iterator[tuple[dict[str, Any], int]]:
    """Yield the changes of an epoch's records, and where the next record begins.

    `read` returns so many bytes of the log from an offset on, or fewer at its end.
    """
    while True:
        start = read(at, _OVERHEAD)
        if len(start) < _OVERHEAD:
            return
        magic, found_epoch, found, length = _HEADER.unpack_from(start)
        if (magic, found_epoch, found) != (MAGIC, epoch, number):
            return
        body = read(at + _OVERHEAD, length)
        (expected,) = _CHECKSUM.unpack_from(start, _HEADER.size)
        if expected != _digest(start[: _HEADER.size], body):
            return
        at, number = at + _OVERHEAD + length, number + 1
        yield msgpack.unpackb(body), at


def _damage(log: bytes, epoch: int, at: int, count: int) -> str:
    """Return what proves that the log has had more than these `count` records, or ""."""
    if epoch == 1:  # the file has never had a log: this one is another file's
        return ""
    first = _intact(log, 0)
    if first is not None and 0 < first[0] - epoch < _EPOCHS_OF_A_FILE:
        return "the file beside it lacks earlier commits: it is damaged, or an older copy"
    if len(log) < LOG_BYTES and any(log):
        return f"it is truncated to {len(log)} bytes"
    wanted = _EPOCH.pack(epoch)
    found = log.find(wanted, at + len(MAGIC))
    while found >= 0:
        later = _intact(log, found - len(MAGIC))
        if later is not None and later[1] > count:
            return f"commit {count} at byte {at} was synced, and does not match its checksum"
        found = log.find(wanted, found + 1)
    return ""


def _intact(log: bytes, at: int) -> tuple[int, int] | None:
    """Return epoch and number of the record or end mark at that offset, if there is a valid one."""
    if at + _OVERHEAD > len(log):
        return None
    magic, epoch, number, length = _HEADER.unpack_from(log, at)
    if magic not in (MAGIC, END_MAGIC):
        return None
    (expected,) = _CHECKSUM.unpack_from(log, at + _HEADER.size)
    body = log[at + _OVERHEAD : at + _OVERHEAD + length]
    return (epoch, number) if expected == _digest(log[at : at + _HEADER.size], body) else None


def _digest(header: bytes, body: bytes) -> int:
    return xxhash.xxh3_64_intdigest(body, seed=xxhash.xxh3_64_intdigest(header) & 0xFFFFFFFF)


def in_order(overlay: Overlay, table: str) -> SortedDict[bytes, bytes | None]:
    """Return the table's changes as a sorted dictionary. Most tables are never scanned."""
    changes = overlay[table]
    if not isinstance(changes, SortedDict):
        changes = overlay[table] = SortedDict(changes)
    return changes


def changes_in_range(
    overlay: Overlay, table: str, start: bytes, end: bytes | None
) -> list[tuple[bytes, bytes | None]]:
    """Return the table's changes with start <= key < end, in key order."""
    if table not in overlay:
        return []
    changes = in_order(overlay, table)
    return [(key, changes[key]) for key in changes.irange(start, end, (True, False))]


def merged(below: Iterator[Pair], over: list[tuple[bytes, bytes | None]]) -> Iterator[Pair]:
    """Merge both in key order. A value in `over` replaces the one below; None removes it."""
    pair = next(below, None)
    for key, value in over:
        while pair is not None and pair[0] < key:
            yield pair
            pair = next(below, None)
        if pair is not None and pair[0] == key:
            pair = next(below, None)
        if value is not None:
            yield key, value
    if pair is not None:
        yield pair
        yield from below
