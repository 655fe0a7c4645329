"""A table of the client's database that has a record for each name, with a write-back cache.

One statement costs as much as several rows. So a folder that is asked for again and again is read
at once, and changes are written together.

Invariants: `flush` comes before every commit, and before any other statement reads the table. Only
this class changes the table. So the cache alters nothing about what is durable, or when.
"""

import sqlite3
from collections.abc import Callable

import msgspec
from msgspec.msgpack import encode

from dfs.remote.drive.nodes import Place, Spot

CACHED_MAX = 4096  # names; with more, the cache begins again
# After so many names of a folder were cached one by one, it is read whole, up to that many names.
_WHOLE_UP_TO = {4: 128, 16: 512, 64: 2048}


class Table[R]:
    """`columns` name a row's folder and record. `side`, if any, is the first column of all rows.

    `more` returns the columns that follow the record.
    """

    def __init__(
        self,
        database: sqlite3.Connection,
        table: str,
        columns: tuple[str, str],
        kind: type[R],
        *,
        side: int | None = None,
        more: Callable[[bytes, R], tuple[object, ...]] = lambda name, record: (),
    ) -> None:
        self._database, self._more = database, more
        self._decode = msgspec.msgpack.Decoder(kind).decode
        self._all = f"FROM {table} WHERE {1 if side is None else f'side={side}'}"
        self._in_folder = f"{self._all} AND {columns[0]}=?"
        self._select = f"SELECT name, {columns[1]} {self._in_folder}"
        self._replace = f"REPLACE INTO {table} VALUES ({'' if side is None else f'{side},'}"
        self._folders: dict[int, dict[bytes, R | None]] = {}
        self._whole: set[int] = set()  # folders that have no other names than the cached ones
        self._cached = 0
        self._unwritten: dict[Place | Spot, R | None] = {}  # these are cached, too

    def get(self, place: Place | Spot) -> R | None:
        folder, name = place
        known = self._folders.get(folder)
        if known is not None and (name in known or folder in self._whole):
            return known.get(name)
        known = self._with_space(folder)
        if most := _WHOLE_UP_TO.get(len(known)):
            rows = self._database.execute(f"{self._select} LIMIT ?", (folder, most)).fetchall()
            if len(rows) < most:
                known.update({one: self._decode(data) for one, data in rows if one not in known})
                self._whole.add(folder)
                self._cached += len(rows)
                return known.get(name)
        row = self._database.execute(f"{self._select} AND name=?", place).fetchone()
        known[name] = record = None if row is None else self._decode(row[1])
        return record

    def put(self, place: Place | Spot, record: R | None) -> None:
        """Set the record of a name, or remove it."""
        self._with_space(place[0])[place[1]] = record
        self._unwritten[place] = record

    def in_folder(self, folder: int) -> dict[bytes, R]:
        self.flush()
        rows = self._database.execute(self._select, (folder,))
        return {name: self._decode(data) for name, data in rows}

    def names(self, folder: int, limit: int) -> list[bytes]:
        self.flush()
        rows = self._database.execute(f"SELECT name {self._in_folder} LIMIT ?", (folder, limit))
        return [name for (name,) in rows]

    def remove_folder(self, folder: int) -> None:
        self.drop_cache()
        self._database.execute(f"DELETE {self._in_folder}", (folder,))

    def remove_all(self) -> None:
        self.drop_cache()
        self._database.execute(f"DELETE {self._all}")

    def flush(self) -> None:
        """Write the changes into the database's open transaction."""
        changes, more = self._unwritten.items(), self._more
        if gone := [place for place, record in changes if record is None]:
            self._database.executemany(f"DELETE {self._in_folder} AND name=?", gone)
        if rows := [(*at, encode(one), *more(at[1], one)) for at, one in changes if one]:
            self._database.executemany(f"{self._replace}{','.join('?' * len(rows[0]))})", rows)
        self._unwritten.clear()

    def drop_cache(self) -> None:
        self.flush()
        self._folders, self._whole, self._cached = {}, set(), 0

    def _with_space(self, folder: int) -> dict[bytes, R | None]:
        """Return the cached names of a folder, to which one will be added."""
        if self._cached >= CACHED_MAX:
            self.drop_cache()
        self._cached += 1
        return self._folders.setdefault(folder, {})
