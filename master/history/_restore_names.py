"""Tells a restore which names are locks and journals, also in an encrypted folder.

The leader cannot read encrypted names. So before it works on a page of them, it hands them to a
client that has the key, and gets a `NameHint` for each.

Without the key it has only sizes and times. A file that lived for under a minute may be a lock. A
log can roll back only a database that was written as the log went, or later, and SQLite's formats
restrict the sizes of both. Whatever fits stays in the trash, and is named.
"""

from __future__ import annotations

import stat
from collections.abc import Iterable
from functools import cached_property
from itertools import islice

from dfs.crypt.contents import plain_size
from dfs.crypt.marks import MARK, looks_encrypted
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.trash import How, RestorePage
from dfs.namespace import xattrs
from dfs.namespace._program_names import COMPANIONS
from dfs.namespace.queries import find_inode
from dfs.namespace.records import Inode, decode_entry, range_of
from dfs.namespace.tables import DENTRIES
from master.history.restore_choice import LOCK_LIFETIME_NS, is_transient
from master.state.trash import Lost, records
from master.tables import Tables

NEIGHBOURS_MAX = 4096  # present names, and lost ones; among more, a database is assumed
COMMIT_NS = 60 * 10**9  # from a database's last write until its journal is gone
PAGE_BYTES, LOG_UNIT_BYTES = 512, 8  # the sizes of databases and of logs are multiples of these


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

    def may_be_stale_log(self, name: bytes, lost: Lost) -> bool:
        """Whether an unexplained encrypted file could roll back a database beside it.

        SQLite replaces no log. Whoever does so replaces the database too, and both go back.
        """
        if name in self._hints or lost.how == How.REPLACED or not looks_encrypted(name):
            return False
        log = find_inode(self._tables, lost.inode)
        if log is None or not _consists_of(log, LOG_UNIT_BYTES) or not self._is_encrypted:
            return False
        if self._databases is None:
            return True
        earliest_ns = max(log.mtime_ns, lost.lost_ns - COMMIT_NS)
        return any(
            # A younger file that was removed too is rather the `-shm` of a removed database.
            other != name and (one.nlink or one.btime_ns <= log.btime_ns)
            for other, one in self._databases
            if one.mtime_ns >= earliest_ns
        )

    @cached_property
    def _databases(self) -> list[tuple[bytes, Inode]] | None:
        """The directory's present and lost files that may be one; None if there are too many."""
        tables, directory = self._tables, self._asked.step.directory
        entries = islice(tables.scan(DENTRIES, *range_of(directory)), NEIGHBOURS_MAX)
        present = [(at[8:], decode_entry(entry)[0]) for at, entry in entries]
        found = records.in_directory(tables, self._asked.step.source or directory, b"")
        lost = [(name, one.inode) for name, _, one in islice(found, NEIGHBOURS_MAX)]
        if NEIGHBOURS_MAX in (len(present), len(lost)):
            return None
        files = ((name, find_inode(tables, inode)) for name, inode in present + lost)
        return [(name, file) for name, file in files if file and _consists_of(file, PAGE_BYTES)]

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
