"""Recognizes a version that a save has moved to a backup name, and removed there (X1).

Nothing brings back what an erasure takes. So in doubt the answer is no, and the file is reported.
"""

import re
import stat
from collections import defaultdict
from collections.abc import Iterable

from dfs.rules.namespace import saves
from dfs.rules.namespace.program_names import document_of
from master.erasure.names import History, Name
from master.state import trash
from master.state.snapshots import past

# Microsoft Office's names, such as ~WRL0002.tmp and 5A1C93F0.tmp, do not name the document.
_RANDOM_BACKUP = re.compile(rb"(?:.*~\w+|[0-9a-f]{1,8})\.tmp", re.IGNORECASE)


def was_removed_by_save(history: History, document: Name, names: Iterable[Name]) -> bool:
    """`document` is an old name of a removed file, and `names` are all of its old names."""
    if history.is_directory(document.inode):
        return False
    later = (one for one in names if one.rank >= document.rank and one.spot != document.spot)
    return all(_is_step_of_save(history, one, document) for one in later)


async def possible_backups(history: History, documents: Iterable[Name]) -> list[int]:
    """Return the removed files that may be backups from saves of these documents (X10).

    The trash does not record their earlier names. Times do not rule one out either, since the
    versions between it and the document may have expired.
    """
    names_by_directory = defaultdict[int, set[bytes]](set)
    for document in documents:
        if not history.is_directory(document.inode):
            names_by_directory[document.directory].add(document.name)
    found = []
    for directory, names in names_by_directory.items():
        async for one in history.names_in(directory):
            has_backup_name = _RANDOM_BACKUP.fullmatch(one.name) or document_of(one.name) in names
            if has_backup_name and _is_removed_file(history, one.inode):
                found.append(one.inode)
    return found


def _is_removed_file(history: History, inode: int) -> bool:
    row = history.newest_row(inode)
    return row is not None and stat.S_ISREG(row.mode) and not past.is_named(history.tables, inode)


def _is_step_of_save(history: History, backup: Name, document: Name) -> bool:
    if backup.directory != document.directory or not _is_backup_name(backup.name, document.name):
        return False
    if not all(one.lost for one in history.names_at(*backup.spot)):
        return False  # somebody has kept a file under that name, and its versions follow it
    record = trash.find(history.tables, backup.lost)
    return record is not None and _got_new_file(history, document, around_ns=record.lost_ns)


def _is_backup_name(name: bytes, document: bytes) -> bool:
    has_random_stem = name.lower().endswith(b".tmp")  # as Microsoft Office makes them
    return saves.is_temporary(name) and (has_random_stem or document_of(name) in (b"", document))


def _got_new_file(history: History, document: Name, *, around_ns: int) -> bool:
    later = (one.inode for one in history.names_at(*document.spot) if one.rank > document.rank)
    rows = (history.newest_row(inode) for inode in later if inode != document.inode)
    return any(row and -saves.NEW_NS <= row.btime_ns - around_ns <= saves.GAP_NS for row in rows)
