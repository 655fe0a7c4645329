"""Remembers which names a contended directory may have, while other clients own it.

A program that creates a file first asks whether the name exists. Only a client that knows all names
of the directory can answer that by itself. So it keeps the names, without their inodes, when it
loses the directory, and the next grant brings the names that were added since. Kept names prove
only absence.

Invariant: a directory has no name with a cookie below `_Kept.cookie` that is not in `_Kept.names`.
That stays true without a lease, because every name that is added gets a new cookie. The exception
is a repair by fsck, after which all is forgotten (`Rows.repairs`).
"""

from dataclasses import dataclass, field

from dfs.caches.lru import LruCache
from dfs.client.rows.cache import HeldRows
from dfs.messages.rows import KEPT_NAMES_MAX, InodeRows
from dfs.rules.namespace.records import FIRST_COOKIE

DIRECTORIES_MAX = 64


@dataclass(slots=True)
class _Kept:
    cookie: int = FIRST_COOKIE
    names: set[bytes] = field(default_factory=set)


class KeptNames:
    """The kept names of one client: at most `KEPT_NAMES_MAX` in all."""

    def __init__(self, held: HeldRows) -> None:
        self._held = held
        self._kept = LruCache[int, _Kept](most_entries=DIRECTORIES_MAX, most_bytes=KEPT_NAMES_MAX)
        self._repairs = 0

    def keep(self, directory: int) -> None:
        """Keep the names of a directory that is about to be dropped. It must be fully committed."""
        row, names = self._held.inode(directory), self._held.names_in(directory)
        if row is not None and names is not None and names.whole:
            names.unsure.update(names.entries)
            self._put(directory, _Kept(row.next_cookie, names.unsure))

    def cookie(self, directory: int) -> int:
        """From which cookie on the names have to be asked for."""
        row, names = self._held.inode(directory), self._held.names_in(directory)
        if row is not None and names is not None and names.whole:
            return row.next_cookie  # they are kept if a recall comes before the answer
        return (self._kept.get(directory) or _Kept()).cookie

    def add(self, rows: InodeRows) -> None:
        """Take the names that have come with a directory's row, which is held now."""
        kept = self._kept.pop(rows.inode) or _Kept()
        if rows.added_from <= kept.cookie <= rows.added_to:
            kept.names.update(rows.added)
            kept.cookie = rows.added_to
        row = self._held.inode(rows.inode)
        if row is not None and kept.cookie == row.next_cookie:
            self._held.learn_possible_names(rows.inode, kept.names)
        else:
            self._put(rows.inode, kept)

    def note_repairs(self, repairs: int) -> None:
        if repairs != self._repairs:
            self._repairs = repairs
            self.forget()

    def forget(self) -> None:
        self._kept.clear()

    def _put(self, directory: int, kept: _Kept) -> None:
        self._kept.put(directory, kept, len(kept.names))
