"""Opens at the cluster what was private only because of its local mode, once that mode is opened.

`cp -a`, tar and rsync keep a new file or folder private until it is complete, and a running client
uploads it before. What is private for any other reason is never opened (D11).

The table `private_here` has inode and birth time of each. Older databases get it when they are
opened.
"""

import sqlite3

from dfs.remote.drive.nodes import Place
from dfs.remote.drive.seams import Stat

SCHEMA = "CREATE TABLE IF NOT EXISTS private_here (inode, birth, UNIQUE (inode, birth))"
ROWS_MAX = 20_000


class LocalModes:
    """`opened` has those that the scanner has found readable for others."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._run = database.execute
        self._run(SCHEMA)
        rows = self._run("SELECT inode, birth FROM private_here ORDER BY rowid")
        self._private: dict[tuple[int, int], None] = dict.fromkeys(rows)
        self.opened: dict[Place, Stat] = {}

    def add(self, found: Stat) -> None:
        if found.birth:
            self._private[found.inode, found.birth] = None
            self._run("REPLACE INTO private_here VALUES (?, ?)", (found.inode, found.birth))
        if len(self._private) > ROWS_MAX:
            self.remove(next(iter(self._private)))

    def remove(self, identity: tuple[int, int]) -> None:
        if identity in self._private:
            del self._private[identity]
            self._run("DELETE FROM private_here WHERE inode=? AND birth=?", identity)

    def __contains__(self, identity: tuple[int, int]) -> bool:
        return identity in self._private

    def take(self, place: Place, found: Stat | None) -> None:
        """Take what a scan has found."""
        if found and found.mode & 0o040 and (found.inode, found.birth) in self._private:
            self.opened[place] = found
        else:
            self.opened.pop(place, None)
