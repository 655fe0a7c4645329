"""Tells a restore which names are locks and journals, also in an encrypted folder.

The leader cannot read encrypted names. So before it works on a page of them, it hands them to a
client that has the key, and gets a `NameHint` for each. Without the key it can only go by age.
"""

from __future__ import annotations

from collections.abc import Iterable

from dfs.crypt.marks import MARK, looks_encrypted
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.trash import How, RestorePage
from dfs.namespace import xattrs
from dfs.namespace._program_names import COMPANIONS
from dfs.namespace.queries import find_inode
from master.history.restore_choice import LOCK_LIFETIME_NS, is_transient
from master.state.trash import Lost
from master.tables import Tables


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
        if looks_encrypted(name) and self._was_brief(lost) and self._is_encrypted():
            return True
        return is_transient(name, lost)

    def _was_brief(self, lost: Lost) -> bool:
        """Whether the file was made after the restore's time, and removed as soon as a lock is."""
        file = find_inode(self._tables, lost.inode)
        if file is None or lost.how != How.REMOVED:
            return False
        return file.btime_ns > max(self._asked.since_ns, lost.lost_ns - LOCK_LIFETIME_NS)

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
