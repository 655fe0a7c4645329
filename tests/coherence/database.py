"""Programs that share a database of sqlite with a rollback journal.

Each transaction raises a counter and adds a row with its value. Only the newest rows are kept.
"""

import os
import random
import sqlite3
from contextlib import closing

from tests.coherence.history import Act
from tests.coherence.programs import Program

KEPT_ROWS, ROW_MAX_BYTES = 500, 6000
BUSY_S = 1.0  # sqlite's own retries slow down to ten a second; a new attempt begins faster
COMMIT_S = 600  # a commit waits for programs that only look whether they can begin


def _connect(me: Program) -> sqlite3.Connection:
    connection = sqlite3.connect(me.file, timeout=COMMIT_S, isolation_level=None)
    connection.execute("PRAGMA journal_mode = DELETE")
    connection.execute("PRAGMA synchronous = EXTRA")  # a commit also syncs the journal's removal
    return connection


def creates(me: Program) -> None:
    me.file.touch(0o666)  # sqlite would let only its creator write
    with closing(_connect(me)) as connection:
        connection.execute("CREATE TABLE counter AS SELECT 0 AS value")
        connection.execute("CREATE TABLE rows (value INTEGER PRIMARY KEY, filling BLOB)")


def transacts(me: Program, commits: memoryview) -> None:
    """`commits` has the last value that any program has committed."""
    with closing(_connect(me)) as connection:
        for _ in me.turns(0.02, weight=10):
            _begin(me, connection, commits)
            commits[0] = _count(me, connection)


def _begin(me: Program, connection: sqlite3.Connection, commits: memoryview) -> None:
    """sqlite has no queue, so a program is stuck only if the others commit nothing either."""
    connection.execute(f"PRAGMA busy_timeout = {BUSY_S * 1000:.0f}")
    while not connection.in_transaction:
        before = commits[0]
        try:
            connection.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
                raise
        if commits[0] != before:
            me.advance()
    connection.execute(f"PRAGMA busy_timeout = {COMMIT_S * 1000}")


def _count(me: Program, connection: sqlite3.Connection) -> int:
    value = connection.execute("SELECT value + 1 FROM counter").fetchone()[0]
    with me.calling(Act.COUNT, value=value):
        filling = os.urandom(random.randrange(ROW_MAX_BYTES))
        connection.execute("UPDATE counter SET value = ?", (value,))
        connection.execute("INSERT INTO rows VALUES (?, ?)", (value, filling))
        connection.execute("DELETE FROM rows WHERE value <= ?", (value - KEPT_ROWS,))
        connection.execute("COMMIT")
    with me.calling(Act.SYNC):
        pass  # the commit was one
    return value


def checks(me: Program) -> None:
    with closing(_connect(me)) as connection:
        verdict = connection.execute("PRAGMA integrity_check").fetchall()
        assert verdict == [("ok",)], verdict
        connection.execute("BEGIN IMMEDIATE")
        last = _count(me, connection)
        values = [value for (value,) in connection.execute("SELECT value FROM rows ORDER BY value")]
        assert values == list(range(1, last + 1))[-KEPT_ROWS:], f"rows are missing below {last}"
