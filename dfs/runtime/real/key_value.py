"""The key-value store, based on LMDB.

It has one data file, LMDB's `-lock` file beside it, and one named database per table.

All reads share one read transaction, so a read only has to descend a B-tree. The first read after a
write renews the transaction. `write` begins and commits its whole transaction in the calling
thread. Meanwhile, reads in the event loop see the older state.

Damage: LMDB trusts its file, which has no checksums. A truncated file would later end the process
with SIGBUS, and a bad page with an assertion. So before a file is opened, its meta pages are
compared with the file's size. A short file is not always damaged: LMDB leaves it shorter than its
meta page says if the last pages were allocated and freed in one transaction. So LMDB's offline
verifier reads short files to find out. `verify_file` lets it read any file. Keys have 1 to 511
bytes, which are LMDB's limits. The simulated store has the same ones.
"""

import errno
import os
import struct
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NoReturn

import lmdb
import lmdb.verify

from dfs.errors import Code, Failure, unknown_format
from dfs.runtime.disk import WriteBatch
from dfs.runtime.real.names import (
    FULL_BELOW_BYTES,
    changing_directory,
    close_unchanged,
    exists,
    name_lack_of_inodes,
)
from dfs.runtime.write_ahead_log import SUFFIX

LOCK_SUFFIX = "-lock"  # the suffix of LMDB's file with the table of readers
_MAGIC = 0xBEEFC0DE
_ENGINE = 0  # LMDB 0.9, whose format is read here; py-lmdb's default may be 1.0
_PAGE_HEADER_BYTES = 16  # in files of LMDB 0.9; 24 in 1.0
_META = struct.Struct("=IIQQ48s48sQQ")  # magic, version, address, map size, dbs, last page, txn
_PAGE_SIZE = struct.Struct("=I")  # md_pad of the free database has the page size
_FILE_MODE = 0o600


class RealKeyValue:
    """One open LMDB environment."""

    def __init__(
        self, path: str, tables: Sequence[str], map_size_bytes: int, slow_sync: Callable[[], None]
    ) -> None:
        self._path = path
        self._names = tuple(tables)
        self._map_size_bytes = map_size_bytes
        self._slow_sync = slow_sync
        # Excludes reads in the event loop while a thread is in `replace_with`.
        self._guard = threading.Lock()
        self._renew = True
        self._reader: lmdb.Transaction[bytes] | None = None
        self._open()

    def _open(self) -> None:
        fresh = not exists(self._path)
        if not fresh:
            check_file(self._path)
            _check_tables(self._path, self._names)
        try:
            self._environment = lmdb.open(
                self._path,
                map_size=self._map_size_bytes,
                subdir=False,
                max_dbs=len(self._names),
                mode=_FILE_MODE,
                max_spare_txns=1,
                lib_version=_ENGINE,
                readahead=fresh or _fits_in_memory(self._path),
            )
            self._tables = {n: self._environment.open_db(n.encode()) for n in self._names}
        except lmdb.Error as error:
            _raise(error, self._path)
        if fresh:
            sync_directory(os.path.dirname(self._path))

    def get(self, table: str, key: bytes) -> bytes | None:
        with self._guard:
            reader = self._reader
            if self._renew or reader is None:
                reader = self._renewed()
            try:
                return reader.get(key, db=self._tables[table])
            except lmdb.Error as error:
                _raise(error, self._path)

    def _renewed(self) -> lmdb.Transaction[bytes]:
        """Return a read transaction on the newest state. The caller holds the guard."""
        self._renew = False  # before the transaction begins: a write that ends later sets it again
        if self._reader is not None:
            self._reader.abort()
            self._reader = None
        try:
            self._reader = self._environment.begin()
        except lmdb.Error as error:
            _raise(error, self._path)
        return self._reader

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        with self._guard:
            reader = self._reader
            if self._renew or reader is None:
                reader = self._renewed()
            cursor = reader.cursor(db=self._tables[table])
        try:
            if not (cursor.set_range(start) if start else cursor.first()):
                return
            for key, value in cursor:
                if end is not None and key >= end:
                    return
                yield key, value
                if self._reader is not reader:
                    raise RuntimeError(f"{self._path}: table {table!r} was written while scanned")
        except lmdb.Error as error:
            _raise(error, self._path)
        finally:
            cursor.close()

    def write(self, batch: WriteBatch) -> None:
        self._slow_sync()
        try:
            with self._environment.begin(write=True) as transaction:
                for table, changes in batch.tables.items():
                    self._apply(transaction, table, changes)
        except lmdb.Error as error:
            _raise(error, self._path)
        self._renew = True

    def _apply(
        self,
        transaction: lmdb.Transaction[bytes],
        table: str,
        changes: dict[bytes, bytes | None],
    ) -> None:
        handle = self._tables[table]
        pairs = []
        for key in sorted(changes):  # sorted, so that neighbouring pages are written together
            value = changes[key]
            if value is None:
                transaction.delete(key, db=handle)
            else:
                pairs.append((key, value))
        with transaction.cursor(db=handle) as cursor:  # it mostly stays on its page
            cursor.putmulti(pairs)

    def copy_to(self, path: str) -> None:
        if exists(path):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), path)
        try:
            self._environment.copy(path, compact=True)
        except lmdb.Error as error:
            _raise(error, path)
        self._slow_sync()
        _sync_file(path)
        sync_directory(os.path.dirname(path))

    def replace_with(self, path: str) -> None:
        check_file(path)
        _check_tables(path, self._names)
        self._slow_sync()
        _sync_file(path)
        with self._guard:
            os.rename(path, self._path)  # the open environment still uses the old file
            sync_directory(os.path.dirname(self._path))
            self._close()
            # The old file's table of readers is not valid for the new one.
            if exists(self._path + LOCK_SUFFIX):
                os.unlink(self._path + LOCK_SUFFIX)
            self._open()
            self._renew = True

    def used_bytes(self) -> int:
        """The size to which the file has grown: pages in use and pages free for reuse."""
        try:
            page_bytes = self._environment.stat()["psize"]
            return (self._environment.info()["last_pgno"] + 1) * page_bytes
        except lmdb.Error as error:
            _raise(error, self._path)

    def spare_bytes(self) -> int:
        with self._guard:
            reader = self._reader
            if self._renew or reader is None:
                reader = self._renewed()
            try:
                found = [reader.stat(db) for db in self._tables.values()]
            except lmdb.Error as error:
                _raise(error, self._path)
        pages = sum(s["branch_pages"] + s["leaf_pages"] + s["overflow_pages"] for s in found)
        return max(0, self.used_bytes() - pages * found[0]["psize"])

    def close(self) -> None:
        with self._guard:
            self._close()

    def _close(self) -> None:
        if self._reader is not None:
            self._reader.abort()
            self._reader = None
        self._environment.close()


@dataclass(frozen=True, slots=True)
class _MetaPage:
    last_page: int
    transaction: int
    page_bytes: int


def check_file(path: str) -> None:
    """Check that LMDB can open the file and will not read beyond its end.

    An empty file counts as a new store. Raises Failure(DISK), or OSError when it cannot be read.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        with open(fd, "rb", closefd=False) as file:
            size_bytes = os.fstat(fd).st_size
            if size_bytes == 0:
                return
            first = _read_meta(file.read(_PAGE_HEADER_BYTES + _META.size), path)
            file.seek(first.page_bytes)
            second = _read_meta(file.read(_PAGE_HEADER_BYTES + _META.size), path)
    finally:
        close_unchanged(fd, path)
    newest = max(first, second, key=lambda meta: meta.transaction)
    if (newest.last_page + 1) * newest.page_bytes > size_bytes:
        _verify(path, size_bytes)


def _check_tables(path: str, names: Sequence[str]) -> None:
    """Check that the file has no other tables than these. Raises Failure(CONFIG)."""
    if os.path.getsize(path) == 0:
        return
    try:
        with (
            lmdb.open(path, subdir=False, readonly=True, lock=False) as environment,
            environment.begin() as transaction,
        ):
            found = [bytes(name).decode(errors="replace") for name, _ in transaction.cursor()]
    except lmdb.Error as error:
        _raise(error, path)
    unknown = [name for name in found if name not in names]
    if unknown:
        raise unknown_format(path, f"it has the table {unknown[0]!r}")


def _fits_in_memory(path: str) -> bool:
    """If so, read-ahead fills the page cache quickly. If not, it evicts what look-ups need."""
    return os.path.getsize(path) < os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2


def _read_meta(page: bytes, path: str) -> _MetaPage:
    if len(page) < _PAGE_HEADER_BYTES + _META.size:
        raise Failure(Code.DISK, f"the store {path} is truncated within its meta pages")
    magic, _, _, _, free, _, last_page, transaction = _META.unpack_from(page, _PAGE_HEADER_BYTES)
    (page_bytes,) = _PAGE_SIZE.unpack_from(free, 0)
    if magic != _MAGIC or not 256 <= page_bytes <= 1 << 16:
        raise Failure(Code.DISK, f"{path} is not a store of this program, or its head is damaged")
    return _MetaPage(last_page, transaction, page_bytes)


def verify_file(path: str) -> None:
    """Read every page of a file that is not open, at about 50 MB/s. Raises Failure(DISK), OSError.

    LMDB has no checksums, and ends the process with an assertion when it finds a bad page. So a
    file that may be damaged is verified before it is opened.
    """
    check_file(path)
    size_bytes = os.path.getsize(path)
    if size_bytes:
        _verify(path, size_bytes)
    elif exists(path + SUFFIX):  # the log is made only after the file's first commit
        raise Failure(Code.DISK, f"the store {path} is truncated: it is empty, but has a log")


def _verify(path: str, size_bytes: int) -> None:
    try:
        problems = lmdb.verify.verify(path, subdir=False)  # type: ignore[no-untyped-call]
    except lmdb.verify.VerifyError as error:
        problems = [str(error)]
    if problems:
        raise Failure(
            Code.DISK,
            f"the store {path} of {size_bytes} bytes is truncated or damaged: {problems[0]}",
        )


def _is_full(path: str) -> bool:
    status = os.statvfs(os.path.dirname(path) or ".")
    return status.f_bavail * status.f_frsize < FULL_BELOW_BYTES


def _sync_file(path: str) -> None:
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        os.fchmod(fd, _FILE_MODE)
        os.fsync(fd)
    finally:
        close_unchanged(fd, path)


def sync_directory(path: str) -> None:
    """Make the names in a directory durable."""
    with changing_directory(path):
        pass


def _raise(error: lmdb.Error, path: str) -> NoReturn:
    """Convert an error of LMDB: OSError for errors of the system, Failure for damage."""
    if isinstance(error, lmdb.BadValsizeError):
        raise ValueError(f"{path}: keys are 1 to 511 bytes") from error
    if isinstance(error, lmdb.MapFullError):
        raise OSError(errno.ENOSPC, f"the store {path} has reached its map size") from error
    if error.code == 0:  # an error of the Python binding: used after `close`
        raise OSError(errno.EBADF, "the store is closed", path) from error
    if error.code == errno.EIO and _is_full(path):
        # When a disk becomes full, LMDB reports the incomplete write as an I/O error.
        raise OSError(errno.ENOSPC, f"{os.strerror(errno.ENOSPC)} for the store", path) from error
    if error.code > 0:
        converted = OSError(error.code, f"{os.strerror(error.code)} in the store", path)
        name_lack_of_inodes(converted, path)
        raise converted from error
    raise Failure(Code.DISK, f"the store {path} is damaged: {error}") from error
