"""The client's database: the local tree, the remote tree, and what was last synced.

Only scans write the local tree, and only listings and the feed the remote one. Each change makes
its spot *dirty*, and the planner looks at nothing else. `commit` syncs the folder before the
database whenever the database says something new about the folder's files (D4).

It is SQLite with the application id "dfsd" and the user version 1. Records are those of
`dfs.remote.drive.nodes`. `SCHEMA` has the tables.
"""

import sqlite3
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import msgspec
import trio
from msgspec.msgpack import encode
from msgspec.structs import replace

from dfs.errors import unknown_format
from dfs.remote.drive.activity import Event
from dfs.remote.drive.local_modes import LocalModes
from dfs.remote.drive.merging import is_text_name
from dfs.remote.drive.names import CONFLICT_MARK, is_conflict_copy
from dfs.remote.drive.nodes import (
    LOCAL,
    REMOTE,
    TOP,
    Local,
    Note,
    Pair,
    Place,
    Remote,
    Spot,
    Synced,
    stricter,
)
from dfs.remote.drive.seams import Directory, Name
from dfs.remote.drive.tables import Table
from dfs.remote.drive.tree import Tree
from dfs.remote.sync_protocol.messages import Permissions

MAGIC, VERSION = int.from_bytes(b"dfsd", "big"), 1
SCHEMA = f"""
BEGIN;
CREATE TABLE settings (key TEXT PRIMARY KEY, value BLOB) WITHOUT ROWID;
-- The two trees. The top has the parent 0, and a detached folder NULL.
CREATE TABLE nodes (side, folder, name, node, PRIMARY KEY (side, folder, name)) WITHOUT ROWID;
CREATE TABLE folders (side, key, parent, name, node, incomplete, PRIMARY KEY (side, key));
CREATE INDEX subfolders ON folders (side, parent);
-- What was last synced. A text file has the sum of its `base` for merging.
CREATE TABLE pairs (key INTEGER PRIMARY KEY, pair);
CREATE TABLE synced (pair, name, synced, base, PRIMARY KEY (pair, name)) WITHOUT ROWID;
CREATE INDEX by_base ON synced (base) WHERE base IS NOT NULL;
CREATE TABLE bases (sum BLOB PRIMARY KEY, data);
CREATE TABLE notes (folder, name, note, PRIMARY KEY (folder, name)) WITHOUT ROWID;
CREATE TABLE made (side, model, pair, name, UNIQUE (side, model), UNIQUE (side, pair, name));
CREATE TABLE dirty (pair, name, PRIMARY KEY (pair, name)) WITHOUT ROWID;
-- See `dfs.remote.drive.trash`.
CREATE TABLE trash (name BLOB PRIMARY KEY, due_ns, size_bytes, record);
CREATE INDEX by_due ON trash (due_ns);
PRAGMA application_id = {MAGIC};
PRAGMA user_version = {VERSION};
COMMIT;
"""
# The permissions of local files and folders that are no longer synced, in case they come back.
# Older databases get the table when they are opened.
DEPARTED = "CREATE TABLE IF NOT EXISTS departed (inode, birth, mode, gid, UNIQUE (inode, birth))"
DEPARTED_MAX = 100_000
MADE = "made"  # a setting: the ids of the folders that unanswered batches have made
_NO_NOTE = Note()


class State:
    """All that the client knows of one folder. `sync` makes that folder durable.

    `record` gets the `events` at each commit.
    """

    def __init__(
        self,
        database: sqlite3.Connection,
        sync: Callable[[], Awaitable[None]],
        record: Callable[[list[Event]], None] | None = None,
    ) -> None:
        self._record = record
        self.events: list[Event] = []
        self.run, self._database, self._sync = database.execute, database, sync
        _prepare(database)
        self.modes = LocalModes(database)
        self._synced = Table(database, "synced", ("pair", "synced"), Synced, more=_base_of)
        self._notes = Table(database, "notes", ("folder", "note"), Note)
        self._newly_dirty: dict[Spot, None] = {}  # not in the database yet
        self.local = Tree(database, LOCAL, Local, self._changed, self._moved)
        self.remote = Tree(database, REMOTE, Remote, self._changed, self._moved)
        self.trees: tuple[Tree[Any], Tree[Any]] = self.local, self.remote
        rows = self.run("SELECT key, pair FROM pairs")
        self.pairs = {key: msgspec.msgpack.decode(pair, type=Pair) for key, pair in rows}
        self.paired = tuple({p.keys[side]: k for k, p in self.pairs.items()} for side in (0, 1))
        self.dirty_pairs, self._committing = dict.fromkeys(self.pairs), trio.Lock()
        self.needs_sync = False
        self.has_erased_text = False  # SQLite's log may still have the base of an erased file
        self.in_the_way: set[Place] = set()  # local names that were taken for another spelling
        self.newly_private: dict[Place, None] = {}  # local names, after a chmod at the cluster
        self.newly_of_team: dict[Place, None] = {}
        self.exposed_pairs: list[int] = []  # folders above a team's files that could not be closed
        # What saved files have become since the last rest: ids at the cluster, and identities here.
        self.saved_there: dict[int, int] = {}
        self.saved_here: dict[tuple[int, int], tuple[int, int]] = {}
        self.saved_with_events: set[tuple[int, int]] = set()  # those that it has seen happen
        query = "SELECT folder, name FROM nodes WHERE side=? AND instr(name, ?)"
        self._copies: dict[Place, None] = dict.fromkeys(self.run(query, (LOCAL, CONFLICT_MARK)))

    async def commit(self) -> None:
        """Make all changes durable."""
        async with self._committing:  # a job's commit must not overtake a round's sync
            while self.needs_sync:
                self.needs_sync = False
                try:
                    await self._sync()
                except BaseException:
                    self.needs_sync = True
                    raise
            self._flush()
            self._database.commit()
            if self.has_erased_text:
                self.run("PRAGMA wal_checkpoint(TRUNCATE)")
                self.has_erased_text = False
            events, self.events = self.events, []
            if events and self._record is not None:
                self._record(events)

    def drop_caches(self) -> None:
        for table in (self.local.nodes, self.remote.nodes, self._synced, self._notes):
            table.drop_cache()
        self.run("PRAGMA shrink_memory")

    def _flush(self) -> None:
        for table in (self.local.nodes, self.remote.nodes, self._synced, self._notes):
            table.flush()
        if self._newly_dirty:
            insert = "INSERT OR IGNORE INTO dirty VALUES (?, ?)"
            self._database.executemany(insert, self._newly_dirty)
            self._newly_dirty.clear()

    def _query(self, statement: str, *values: object) -> sqlite3.Cursor:
        """Like `run`, for the tables whose changes are written later."""
        self._flush()
        return self.run(statement, values)

    def setting[T](self, key: str, kind: type[T], default: T) -> T:
        row = self.run("SELECT value FROM settings WHERE key=?", (key,)).fetchone()
        return default if row is None else msgspec.msgpack.decode(row[0], type=kind)

    def set_setting(self, key: str, value: object) -> None:
        self.run("REPLACE INTO settings VALUES (?, ?)", (key, encode(value)))

    def new_key(self) -> int:
        """Return a number that was never used."""
        key = self.setting("last key", int, TOP) + 1
        self.set_setting("last key", key)
        return key

    def directory(self, key: int) -> Directory:
        """Return where a local folder was last seen."""
        path = self.local.path(self.local.where[key]) if key in self.local.where else b""
        return Directory(path, self.local.folders[key].inode if key in self.local.folders else -1)

    def name(self, place: Place) -> Name:
        return Name(self.directory(place[0]), place[1])

    def conflict_copies(self) -> list[bytes]:
        """Return their paths, whichever device has made them."""
        tree = self.local
        self._copies = {at: None for at in self._copies if is_conflict_copy(at[1]) and tree.get(at)}
        return sorted(tree.path(at) for at in self._copies if tree.is_attached(at[0]))

    # -- synced files

    def synced(self, spot: Spot) -> Synced | None:
        return self._synced.get(spot)

    def synced_in(self, pair: int) -> dict[bytes, Synced]:
        return self._synced.in_folder(pair)

    def count_synced(self) -> int:
        return int(self._query("SELECT count(*) FROM synced").fetchone()[0])

    def set_synced(self, spot: Spot, synced: Synced | None) -> None:
        before = self._synced.get(spot)
        if before and synced and _has_lost_readers(before.remote.permissions, synced.remote):
            self.newly_private[Place((self.pairs[spot[0]].keys[LOCAL], spot[1]))] = None
        if before and synced and before.remote.is_of_team != synced.remote.is_of_team:
            self.note_team(Place((self.pairs[spot[0]].keys[LOCAL], spot[1])), synced.remote)
        (old,) = _base_of(spot[1], before)
        self._synced.put(spot, synced)
        if old and not self._query("SELECT 1 FROM synced WHERE base=?", old).fetchone():
            self.run("DELETE FROM bases WHERE sum=?", (old,))
        self.set_dirty(spot)

    def note_team(self, place: Place, now: Remote) -> None:
        """A local name has begun or ceased to be a team's."""
        self.newly_of_team.pop(place, None)
        if now.is_of_team:
            self.newly_of_team[place] = None
        elif not now.is_public:
            self.newly_private[place] = None

    def base(self, sum: bytes) -> bytes | None:
        row = self.run("SELECT data FROM bases WHERE sum=?", (sum,)).fetchone()
        return None if row is None else bytes(row[0])

    def set_base(self, sum: bytes, data: bytes) -> None:
        self.run("INSERT OR IGNORE INTO bases VALUES (?, ?)", (sum, data))

    def note(self, place: Place) -> Note:
        return self._notes.get(place) or _NO_NOTE

    def set_note(self, place: Place, note: Note = _NO_NOTE) -> None:
        self._notes.put(place, None if note == _NO_NOTE else note)

    def set_made(self, side: int, model: int, spot: Spot | None) -> None:
        """Note where the client may have made a copy of a folder of the other side (D4)."""
        self.run("DELETE FROM made WHERE side=? AND model=?", (side, model))
        if spot is not None:
            self.run("REPLACE INTO made VALUES (?, ?, ?, ?)", (side, model, *spot))

    def made_for(self, side: int, model: int) -> Spot | None:
        query = "SELECT pair, name FROM made WHERE side=? AND model=?"
        spot: Spot | None = self.run(query, (side, model)).fetchone()
        return spot

    def model_at(self, side: int, spot: Spot) -> int:
        query = "SELECT model FROM made WHERE side=? AND pair=? AND name=?"
        row = self.run(query, (side, *spot)).fetchone()
        return 0 if row is None else int(row[0])

    def permissions(self, place: Place) -> Permissions | None:
        """Return those of the original of a local name that is new to the cluster."""
        noted = (
            self.note(place).permissions
            or self.note(Place((0, self.local.path(place)))).permissions
        )
        node = self.local.get(place)
        query = "SELECT mode, gid FROM departed WHERE inode=? AND birth=?"
        former = node and self.run(query, (node.inode, node.birth)).fetchone()
        return stricter(noted or former, former) if former else noted

    def set_departed(self, identity: tuple[int, int], permissions: Permissions | None) -> None:
        """Remember the permissions for an inode and birth time, unless they let all read (D11)."""
        if identity[1] and permissions and permissions[0] & 0o044 != 0o044:
            row = self.run("REPLACE INTO departed VALUES (?, ?, ?, ?)", (*identity, *permissions))
            self.run("DELETE FROM departed WHERE rowid <= ? - ?", (row.lastrowid, DEPARTED_MAX))

    def reset_local(self) -> None:
        """Forget the local tree. Its folders get new keys, so notes go by their paths now."""
        for place in self._query("SELECT folder, name FROM notes WHERE folder != 0").fetchall():
            self.set_note(
                Place((0, self.local.path(place))), Note(permissions=self.permissions(place))
            )
            self.set_note(place)
        self.local.reset(Local(TOP, 0))

    def tidy_bases(self) -> None:
        """Remove the bases of uploads that have come to nothing."""
        self._query("DELETE FROM bases WHERE sum NOT IN (SELECT base FROM synced WHERE base > '')")

    def tidy_made(self) -> None:
        """Forget the new folders that have not turned up."""
        if self.run("SELECT 1 FROM made").fetchone():
            self.run("DELETE FROM made")

    def tidy_begun(self) -> None:
        """Forget the steps that had no effect on a clean spot. A user may do the same later."""
        query = "SELECT 1 FROM dirty WHERE pair=? AND name=?"
        for folder, name in self._with_begun_steps():
            key = self.paired[LOCAL].get(folder)
            if key and not self.run(query, (key, name)).fetchone():
                self._forget_begun(Place((folder, name)))

    def forget_history(self) -> None:
        """Forget all that was synced, and the begun steps, which would count as synced (D7)."""
        for key in list(self.pairs):
            self.forget_pair(key)
        for place in self._with_begun_steps():
            self._forget_begun(place)
        self.tidy_made()

    def _with_begun_steps(self) -> list[Place]:
        places = self._query("SELECT folder, name FROM notes").fetchall()
        return [place for place in places if (note := self.note(place)).sent or note.fetched]

    def _forget_begun(self, place: Place) -> None:
        self.set_note(place, Note(permissions=self.note(place).permissions))

    def tidy_notes(self) -> None:
        """Remove the notes of work that has come to nothing."""
        for place in self._query("SELECT folder, name FROM notes").fetchall():
            if self.local.get(place) is None:
                self.set_note(place)

    # -- synced folders

    def set_pair(self, key: int, pair: Pair) -> None:
        old = self.pairs.get(key)
        if local := self.local.folders.get(pair.keys[LOCAL]):
            pair = replace(pair, identity=local.identity)
        place = self.local.where.get(pair.keys[LOCAL])
        remote = self.remote.folders.get(pair.keys[REMOTE])
        if old and place and remote and _has_lost_readers(old.permissions, remote):
            self.newly_private[place] = None
        self.pairs[key], self.dirty_pairs[key] = pair, None
        self.run("REPLACE INTO pairs VALUES (?, ?)", (key, encode(pair)))
        self.set_dirty(pair.home)
        if old is None or old.keys != pair.keys:
            for side, paired in enumerate(self.paired):
                if old is not None and old.keys[side] != pair.keys[side]:
                    self._unpair(side, old)
                paired[pair.keys[side]] = key
                self.set_made(1 - side, pair.keys[side], None)
            self._set_all_dirty(key)
        if old is not None and old.keys[LOCAL] != pair.keys[LOCAL]:
            self._copy_sent(old.keys[LOCAL], pair.keys[LOCAL])

    def _copy_sent(self, old: int, new: int) -> None:
        """What was sent to the cluster's folder is still there when the local one is replaced."""
        for name, note in self._notes.in_folder(old).items():
            self.set_note(
                Place((new, name)), replace(self.note(Place((new, name))), sent=note.sent)
            )

    def forget_pair(self, key: int) -> None:
        """Forget that a folder and its files were synced. They keep their permissions."""
        pair = self.pairs.pop(key)
        self.dirty_pairs.pop(key, None)
        folder = pair.keys[LOCAL]
        self.set_departed(pair.identity, pair.permissions)
        for name, synced in self.synced_in(key).items():
            self.set_departed(synced.local.identity, synced.remote.permissions)
            if folder in self.local.folders:
                self.set_note(Place((folder, name)), Note(permissions=synced.remote.permissions))
        self._synced.remove_folder(key)
        self._query("DELETE FROM dirty WHERE pair=?", key)
        self.run("DELETE FROM pairs WHERE key=?", (key,))
        for side in (LOCAL, REMOTE):
            self._unpair(side, pair)

    def _unpair(self, side: int, pair: Pair) -> None:
        folder = pair.keys[side]
        self.paired[side].pop(folder, None)
        if side == LOCAL and folder in self.local.where:
            self.set_note(self.local.where[folder], Note(permissions=pair.permissions))
        if folder in self.trees[side].where:
            self._changed(side, self.trees[side].where[folder])

    # -- what the planner has to look at

    def dirty(self) -> list[Spot]:
        return self._query("SELECT pair, name FROM dirty").fetchall()

    def set_dirty(self, spot: Spot) -> None:
        if spot[0] in self.pairs:
            self._newly_dirty[spot] = self.dirty_pairs[spot[0]] = None

    def set_clean(self, spots: Iterable[Spot], pairs: Iterable[int]) -> None:
        self._flush()
        self._database.executemany("DELETE FROM dirty WHERE pair=? AND name=?", spots)
        for key in pairs:
            del self.dirty_pairs[key]

    def _set_all_dirty(self, key: int) -> None:
        self.dirty_pairs[key] = None
        insert = "INSERT OR IGNORE INTO dirty SELECT ?, name FROM"
        self._query(f"{insert} synced WHERE pair=?", key, key)
        for side, folder in enumerate(self.pairs[key].keys):
            self.run(f"{insert} nodes WHERE side=? AND folder=?", (key, side, folder))

    def _changed(self, side: int, place: Place) -> None:
        if side == LOCAL and CONFLICT_MARK in place[1]:
            self._copies[place] = None
        self.set_dirty(Spot((self.paired[side].get(place[0], 0), place[1])))

    def _moved(self, side: int, folder: int, with_contents: bool) -> None:
        if key := self.paired[side].get(folder):
            self.dirty_pairs[key] = None
            if with_contents:
                self._set_all_dirty(key)


def _has_lost_readers(before: Permissions | None, now: Remote) -> bool:
    if before is None or now.is_of_team:
        return False
    return bool(before[0] & ~now.permissions[0] & 0o044)


def _base_of(name: bytes, synced: Synced | None) -> tuple[bytes | None]:
    return (synced.local.sum if synced is not None and is_text_name(name) else None,)


def _prepare(database: sqlite3.Connection) -> None:
    found = [database.execute(f"PRAGMA {what}").fetchone()[0] for what in _HEADER]
    if found == [0, 0]:
        database.executescript(SCHEMA)
    elif found != [MAGIC, VERSION]:
        raise unknown_format("the folder's .dfs/state.db", f"its version is {found[1]}")
    database.execute(DEPARTED)


_HEADER = "application_id", "user_version"
