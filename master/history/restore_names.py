"""Tells a restore which names are locks and journals, also in an encrypted folder.

The leader cannot read encrypted names. So before it works on a page of them, it hands them to a
client that has the key, and gets a `NameHint` for each.

Without the key it has only sizes and times. A file that lived for under a minute may be a lock. A
log can roll back only a database that was written as the log went, or later, and SQLite's formats
restrict the sizes of both. Whatever fits stays in the trash, and is named.
"""

import heapq
import stat
from collections.abc import Iterable
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from dfs.layout import PATH_MAX_BYTES
from dfs.messages.trash import How, RestorePage
from dfs.remote.crypt.contents import plain_size
from dfs.remote.crypt.marks import MARK
from dfs.rules.namespace import xattrs
from dfs.rules.namespace.encrypted_names import looks_encrypted
from dfs.rules.namespace.program_names import COMPANIONS
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, decode_entry, range_of
from dfs.rules.namespace.tables import DENTRIES, Tables
from master.history.restore_choice import LOCK_LIFETIME_NS, is_transient
from master.state.trash import Lost, records
from master.state.trash.trees import RUN_GAP_NS

NEIGHBOURS_MAX = 4096  # present names, and lost ones; among more, a database is assumed
DATABASES_MAX = 64  # those written last; the leader compares each possible log with each of them
COMMIT_NS = 60 * 10**9  # from a database's last write until its journal is gone
PAGE_BYTES, LOG_UNIT_BYTES = 512, 8  # the sizes of databases and of logs are multiples of these


class _File(NamedTuple):
    name: bytes
    row: Inode
    lost: Lost | None  # None: it is present


class RestoreNames:
    """The names in the directory of one request."""

    def __init__(self, tables: Tables, asked: RestorePage) -> None:
        self._tables, self._asked = tables, asked
        self._hints = {hint.name: hint for hint in asked.hints or ()}

    def to_explain(self, names: Iterable[bytes]) -> tuple[bytes, ...]:
        """Return all of a page's names if the client has to explain any of them, or else ()."""
        if self._asked.hints is None:
            return ()
        names = tuple(names)
        return () if all(name in self._hints for name in names) else names

    def databases_first(self, names: Iterable[bytes]) -> list[bytes]:
        """Plain names are in that order already."""
        return sorted(
            names, key=lambda name: name in self._hints and bool(self._hints[name].ending)
        )

    def companions(self, database: bytes) -> dict[bytes, bytes]:
        """Return the names that a database's logs would have, by their plain endings."""
        if (hint := self._hints.get(database)) is not None:
            pairs = zip(COMPANIONS, hint.companions, strict=False)
            return {ending: name for ending, name in pairs if name}
        return {ending: database + ending for ending in COMPANIONS}

    def is_transient(self, name: bytes, lost: Lost) -> bool:
        if (hint := self._hints.get(name)) is not None:
            return is_transient(hint.ending, lost)
        if looks_encrypted(name) and self._was_brief(lost) and self._is_encrypted:
            return True
        return is_transient(name, lost)

    def _was_brief(self, lost: Lost) -> bool:
        """Whether the file was made after the restore's time, and removed as soon as a lock is."""
        file = find_inode(self._tables, lost.inode)
        if file is None or lost.how != How.REMOVED:
            return False
        return file.btime_ns > max(self._asked.since_ns, lost.lost_ns - LOCK_LIFETIME_NS)

    def is_in_doubt(self, name: bytes, lost: Lost) -> bool:
        """Whether only the folder's key could tell if restoring that file damages a database."""
        if name in self._hints or not looks_encrypted(name):
            return False
        file = find_inode(self._tables, lost.inode)
        if file is None or not _consists_of(file, LOG_UNIT_BYTES) or not self._is_encrypted:
            return False
        return self._may_be_stale_log(_File(name, file, lost)) or self._may_lack_its_log(file, lost)

    def _may_be_stale_log(self, log: _File) -> bool:
        """SQLite replaces no log. Whoever does so replaces the database too, and both go back."""
        if log.lost is None or log.lost.how == How.REPLACED:
            return False
        if self._neighbours is None:  # so its database, whose size fits too, stays with it
            return True
        earliest_ns = max(log.row.mtime_ns, log.lost.lost_ns - COMMIT_NS)
        return any(
            # A younger file that was removed too is rather the `-shm` of a removed database.
            name != log.name and (row.nlink or row.btime_ns <= log.row.btime_ns)
            for name, row, _ in self._databases
            if row.mtime_ns >= earliest_ns
        )

    def _may_lack_its_log(self, database: Inode, lost: Lost) -> bool:
        """A log that was removed with its database may be needed. So both stay, or neither."""
        if lost.how != How.REMOVED or not _consists_of(database, PAGE_BYTES):
            return False
        return any(abs(at_ns - lost.lost_ns) <= RUN_GAP_NS for at_ns in self._logs_removed_ns)

    @cached_property
    def _logs_removed_ns(self) -> list[int]:
        """When those files were removed that stay in the trash as possible logs."""
        return [
            one.lost.lost_ns
            for one in self._neighbours or ()
            if one.lost and one.lost.how == How.REMOVED and self._may_be_stale_log(one)
        ]

    @cached_property
    def _databases(self) -> list[_File]:
        fitting = (one for one in self._neighbours or () if _consists_of(one.row, PAGE_BYTES))
        return heapq.nlargest(DATABASES_MAX, fitting, key=lambda one: one.row.mtime_ns)

    @cached_property
    def _neighbours(self) -> list[_File] | None:
        """The directory's possible databases and logs; None if it has too many names."""
        tables, directory = self._tables, self._asked.step.directory
        entries = islice(tables.scan(DENTRIES, *range_of(directory)), NEIGHBOURS_MAX)
        present = [(at[8:], decode_entry(entry)[0], None) for at, entry in entries]
        found = records.in_directory(tables, self._asked.step.source or directory, b"")
        gone = [(name, one.inode, one) for name, _, one in islice(found, NEIGHBOURS_MAX)]
        if NEIGHBOURS_MAX in (len(present), len(gone)):
            return None
        return [
            _File(name, row, lost)
            for name, inode, lost in (*present, *gone)
            if (row := find_inode(tables, inode)) and _consists_of(row, LOG_UNIT_BYTES)
        ]

    @cached_property
    def _is_encrypted(self) -> bool:
        number = self._asked.step.directory
        for _ in range(PATH_MAX_BYTES):
            directory = find_inode(self._tables, number)
            if directory is None or directory.parent == number:
                break
            if xattrs.find(self._tables, directory, MARK) is not None:
                return True
            number = directory.parent
        return False


def _consists_of(file: Inode, unit_bytes: int) -> bool:
    size_bytes = plain_size(file.size_bytes)
    return stat.S_ISREG(file.mode) and size_bytes >= PAGE_BYTES and not size_bytes % unit_bytes
