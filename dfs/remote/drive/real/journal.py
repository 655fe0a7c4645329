"""A folder's recent events, and the former paths of the files in its local trash.

`.dfs/journal.db` is SQLite with the application id "dfsj" and the user version 1. Unlike the state,
commands can read it while the client runs. It is not synced to disk, and no failure of it stops the
client: a trashed file without its row has only lost its path.
"""

import sqlite3
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import NamedTuple

from dfs.remote.drive.activity import Event
from dfs.remote.drive.real.settings import Own
from dfs.remote.drive.trash import KEPT_NS

MAGIC, VERSION = int.from_bytes(b"dfsj", "big"), 1
EVENTS_MAX = 1000
BUSY_S = 2.0
SCHEMA = f"""
BEGIN;
CREATE TABLE events (time_ns, action, path, new_path);
CREATE TABLE trashed (time_ns, action, path, name);
CREATE INDEX by_time ON trashed (time_ns);
PRAGMA application_id = {MAGIC};
PRAGMA user_version = {VERSION};
COMMIT;
"""


class Entry(NamedTuple):
    time_ns: int
    event: Event


class Journal:
    """It keeps nothing open, so the folder's disk can be unmounted."""

    def __init__(self, own: Own) -> None:
        self._path = own.path / "journal.db"

    def add(self, events: Sequence[Event]) -> None:
        try:
            with closing(sqlite3.connect(self._path, timeout=BUSY_S)) as database:
                database.execute("PRAGMA synchronous=OFF")
                if _header(database) == (0, 0):
                    database.executescript(SCHEMA)
                if _header(database) == (MAGIC, VERSION):
                    _insert(database, events)
        except sqlite3.Error as error:
            if error.sqlite_errorname in ("SQLITE_CORRUPT", "SQLITE_NOTADB"):
                self._path.unlink(missing_ok=True)

    def recent(self, most: int) -> list[Entry]:
        """Return the newest first."""
        return self._read("events", min(most, EVENTS_MAX))

    def trashed(self) -> dict[bytes, Entry]:
        """Return the entries by the files' names in the trash."""
        return {one.event.to: one for one in self._read("trashed", most=-1)}

    def _read(self, table: str, most: int) -> list[Entry]:
        with suppress(sqlite3.Error):
            uri = f"{self._path.as_uri()}?mode=rw"  # which does not create it
            with closing(sqlite3.connect(uri, timeout=BUSY_S, uri=True)) as database:
                if _header(database) == (MAGIC, VERSION):
                    query = f"SELECT * FROM {table} ORDER BY rowid DESC LIMIT ?"
                    rows = database.execute(query, (most,)).fetchall()
                    return [Entry(time_ns, Event(*fields)) for time_ns, *fields in rows]
        return []


def _header(database: sqlite3.Connection) -> tuple[int, ...]:
    names = "application_id", "user_version"
    return tuple(database.execute(f"PRAGMA {name}").fetchone()[0] for name in names)


def _insert(database: sqlite3.Connection, events: Sequence[Event]) -> None:
    now_ns = time.time_ns()
    trashed = [(now_ns, *one) for one in events if one.action == "trashed"]
    others = [(now_ns, *one) for one in events if one.action != "trashed"]
    database.executemany("INSERT INTO trashed VALUES (?, ?, ?, ?)", trashed)
    database.executemany("INSERT INTO events VALUES (?, ?, ?, ?)", others)
    database.execute("DELETE FROM trashed WHERE time_ns < ?", (now_ns - 2 * KEPT_NS,))
    newest = "SELECT max(rowid) FROM events"
    database.execute(f"DELETE FROM events WHERE rowid <= ({newest}) - ?", (EVENTS_MAX,))
    database.commit()
