"""The tree of one side, as the client has last seen it. All its folders are in memory.

Neither a scan nor the feed sees all names at one moment, so absence is not yet removal (D5):

- A name that has vanished is `unsure`, until its observer has looked again.
- A folder that has lost its name is `detached`, with all that is in it. It may turn up elsewhere.
- A folder is `incomplete` until it has been listed. Its subfolders become incomplete then.
"""

import math
import sqlite3
from collections.abc import Callable, Iterator

import msgspec

from dfs.remote.drive.nodes import Local, Place, Remote
from dfs.remote.drive.tables import Table

NOT_LOOKED = math.inf  # in `unsure`: the client itself has changed the name


class Tree[N: (Local, Remote)]:
    """`unsure` and `detached` say since when, by the observer's own measure.

    `changed` is called with each place that changes, and `moved` with the key of each folder that
    gets or loses a name, and whether that may matter to everything below it.
    """

    def __init__(
        self,
        database: sqlite3.Connection,
        side: int,
        kind: type[N],
        changed: Callable[[int, Place], None],
        moved: Callable[[int, int, bool], None],
    ) -> None:
        self._run, self._side = database.execute, side
        self._changed, self._moved = changed, moved
        self.nodes: Table[N] = Table(database, "nodes", ("folder", "node"), kind, side=side)
        self.top = 0
        self.folders: dict[int, N] = {}
        self.where: dict[int, Place] = {}
        self.incomplete: dict[int, None] = {}
        self.detached: dict[int, float] = {}
        self.unsure: dict[Place, float] = {}
        query = "SELECT key, parent, name, node, incomplete FROM folders WHERE side=?"
        for key, parent, name, node, incomplete in self._run(query, (side,)):
            self.folders[key] = msgspec.msgpack.decode(node, type=kind)
            if parent:
                self.where[key] = Place((parent, name))
            elif parent is None:
                self.detached[key] = NOT_LOOKED
            else:
                self.top = key
            if incomplete:
                self.incomplete[key] = None

    def get(self, place: Place) -> N | None:
        return self.nodes.get(place)

    def children(self, key: int) -> dict[bytes, N]:
        return self.nodes.in_folder(key)

    def names(self, key: int, limit: int = -1) -> list[bytes]:
        return self.nodes.names(key, limit)

    def below(self, key: int) -> list[int]:
        """Return a folder and all folders in it."""
        found = [key]
        for one in found:
            query = "SELECT key FROM folders WHERE side=? AND parent=?"
            found += [inner for (inner,) in self._run(query, (self._side, one))]
        return found

    def above(self, key: int) -> Iterator[int]:
        """Yield a folder and its ancestors, up to the top or a detached one."""
        yield key
        while key in self.where:
            yield (key := self.where[key][0])

    def path(self, place: Place) -> bytes:
        """Return the path from the top, or from a detached folder."""
        (key, path), where = place, self.where
        while key in where:
            key, name = where[key]
            path = name + b"/" + path
        return path

    def is_attached(self, key: int) -> bool:
        return self.top in self.above(key)

    # -- changes

    def reset(self, top: N) -> None:
        """Forget all, and begin with a top that has to be listed."""
        self.nodes.remove_all()
        self._run("DELETE FROM folders WHERE side=?", (self._side,))
        for known in (self.folders, self.where, self.incomplete, self.detached, self.unsure):
            known.clear()
        self.top, self.folders[top.key], self.incomplete[top.key] = top.key, top, None
        self._store(top.key)

    def put(self, place: Place, node: N | None, now: float) -> None:
        """Record what a name leads to. A new folder is incomplete."""
        old = self.get(place)
        if node is not None:
            self.unsure.pop(place, None)
        elif old is not None or self.unsure.get(place) == NOT_LOOKED:
            self.unsure[place] = now
        if old == node:
            return
        if old is not None and old.key and (node is None or node.key != old.key):
            self._detach(old.key, now)
        if node is not None and node.key:
            self._attach(place, node, now)
        self._write(place, node)

    def set_incomplete(self, key: int, is_incomplete: bool) -> None:
        if is_incomplete != (key in self.incomplete):
            if is_incomplete:
                self.incomplete[key] = None
            else:
                del self.incomplete[key]
            self._store(key)

    def drop(self, key: int) -> None:
        """A detached folder has not turned up: forget it, and all that is in it."""
        del self.detached[key]
        for one in self.below(key):
            self._moved(self._side, one, True)
            self.nodes.remove_folder(one)
            self._run("DELETE FROM folders WHERE side=? AND key=?", (self._side, one))
            del self.folders[one]
            self.where.pop(one, None)
            self.incomplete.pop(one, None)

    def _attach(self, place: Place, node: N, now: float) -> None:
        key, chain = node.key, list(self.above(place[0]))
        if key in chain[1:]:  # seen inside its former subfolder, whose move is not known yet
            self.put(self.where[chain[chain.index(key) - 1]], None, now)
        if self.where.get(key, place) != place:
            self._write(self.where[key], None)
        old = self.folders.get(key)
        if old is None:
            self.incomplete[key] = None
        problem = self.problem(key)
        self.folders[key], self.where[key] = node, place
        self.detached.pop(key, None)
        self._store(key)
        self._moved(self._side, key, False)
        for one in self.below(key) if old is not None and problem != self.problem(key) else ():
            self._moved(self._side, one, True)

    def problem(self, key: int) -> str:
        """Return the problem of a folder, or of the highest folder above it that has one."""
        found = [self.folders[one].problem for one in self.above(key) if one in self.folders]
        return next(filter(None, reversed(found)), "")

    def _detach(self, key: int, now: float) -> None:
        del self.where[key]
        self.detached[key] = now
        self._store(key)
        self._moved(self._side, key, False)

    def _write(self, place: Place, node: N | None) -> None:
        self.nodes.put(place, node)
        self._changed(self._side, place)

    def _store(self, key: int) -> None:
        place: tuple[int | None, bytes] = self.where.get(key, (0 if key == self.top else None, b""))
        node = msgspec.msgpack.encode(self.folders[key])
        row = self._side, key, *place, node, key in self.incomplete
        self._run("REPLACE INTO folders VALUES (?, ?, ?, ?, ?, ?)", row)
