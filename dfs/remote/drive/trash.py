"""The local trash, through which every replaced or removed file passes (D2).

A program may save a file just before the client takes it away, or write on through a descriptor. So
each file is summed in the trash: at once, after a minute, before it is deleted, and when a review
finds its stat changed. One that is not what the cluster has got returns to the folder. Its record
is durable before the file arrives.

Files stay for `KEPT_NS`, as long as they take less than a tenth of the free space, and unless the
cluster erases them (`dfs.remote.drive.erasures`).
"""

import errno
import math
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from dfs.remote.drive import reading
from dfs.remote.drive.activity import Event
from dfs.remote.drive.jobs import Jobs
from dfs.remote.drive.nodes import TOP, Local, Note, Place, Record
from dfs.remote.drive.seams import TRASH, Env, Folder, Name
from dfs.remote.drive.state import State
from dfs.remote.sync_protocol.messages import SMALL_BYTES, Permissions

AGAIN_NS = 60 * 10**9
KEPT_NS = 30 * 86_400 * 10**9
NAME_BYTES = 200
AT_ONCE = 2000
_NEW, _CHECKED, _KEPT = range(3)


class Trashed(Record, frozen=True):
    """A file that was at `place`, and may have any of these sums. `verified`: its stat then.

    `id` is that of the cluster's file, if it is known.
    """

    place: Place
    sums: tuple[bytes, ...]
    permissions: Permissions
    is_removal: bool
    stage: int = _NEW
    verified: Local | None = None
    id: int = 0
    trashed_ns: int = 0


class Trash:
    """`give_back` moves a file to a free name beside a place, and returns its new place.

    Its last argument says whether the place's own name may be used.
    """

    def __init__(
        self,
        env: Env,
        state: State,
        folder: Folder,
        jobs: Jobs,
        give_back: Callable[[Name, Place, Note, bool], object],
    ) -> None:
        self._env, self._state, self._folder = env, state, folder
        self._jobs, self._give_back = jobs, give_back
        self._is_limited = self._is_reviewed = False

    def reserve(self, record: Trashed, size_bytes: int) -> Name:
        """Return a name in the trash. It may be used once the state is committed."""
        own = record.place[1]
        own = own if len(own) <= NAME_BYTES else own[-NAME_BYTES:].decode(errors="ignore").encode()
        name = self._env.random.token(5).hex().encode() + b" " + own
        self.allow(Name(TRASH, name), record, size_bytes)
        self._state.events.append(Event("trashed", self._state.local.path(record.place), name))
        return Name(TRASH, name)

    def allow(self, name: Name, record: Trashed, size_bytes: int) -> None:
        """Change the record of a file that has just arrived."""
        record = replace(record, trashed_ns=self._env.clock.wall_ns())
        self._store(name.name, record, 0, size_bytes)

    @property
    def has_files(self) -> bool:
        return self._state.run("SELECT 1 FROM trash").fetchone() is not None

    def ids(self, *, only_new: bool = False) -> list[int]:
        """Return the ids that the files had at the cluster."""
        return sorted({record.id for _, record, _ in self._records(only_new=only_new)} - {0})

    def expire(self, ids: Collection[int]) -> None:
        """Have the next `check` delete these files, and all that had their places before them.

        The cluster may have forgotten such earlier versions. What it has never got returns (D2).
        """
        wanted, until_ns = set(ids), dict[Place, int]()
        rows = list(self._records()) if wanted else []
        for _, record, _ in rows:
            if record.id in wanted:
                until_ns[record.place] = max(until_ns.get(record.place, 0), record.trashed_ns)
        for name, record, size_bytes in rows:
            if record.trashed_ns <= until_ns.get(record.place, -1):
                self._store(name, replace(record, stage=_KEPT), 0, size_bytes)

    def _records(self, *, only_new: bool = False) -> Iterator[tuple[bytes, Trashed, int]]:
        query = "SELECT name, record, size_bytes FROM trash" + " WHERE due_ns=0" * only_new
        for name, stored, size_bytes in self._state.run(query):
            yield name, msgspec.msgpack.decode(stored, type=Trashed), size_bytes

    @property
    def is_busy(self) -> bool:
        """Whether a file has not been checked yet."""
        return self._state.run("SELECT 1 FROM trash WHERE due_ns=0").fetchone() is not None

    def seconds_until_due(self) -> float:
        due_ns = self._state.run("SELECT min(due_ns) FROM trash").fetchone()[0]
        is_waiting = due_ns is None or len(self._jobs)
        return math.inf if is_waiting else float(due_ns - self._env.clock.wall_ns()) / 1e9

    def check(self) -> None:
        """Look at the files that are due."""
        now_ns = self._env.clock.wall_ns()
        if not self._is_reviewed:
            self._review()
            self._adopt()
        query = (
            "SELECT name, record, size_bytes FROM trash WHERE due_ns <= ? ORDER BY due_ns LIMIT ?"
        )
        for name, stored, size_bytes in self._state.run(query, (now_ns, AT_ONCE)).fetchall():
            record = msgspec.msgpack.decode(stored, type=Trashed)
            try:
                self._check(Name(TRASH, name), record, now_ns)
            except OSError as error:
                is_written = error.errno == errno.ESTALE
                with suppress(OSError):
                    if is_written:
                        self._return(Name(TRASH, name), record)
                        continue
                self._store(name, record, now_ns + AGAIN_NS, size_bytes)
        self._jobs.drop_unwanted()
        if not self._is_limited:
            self._limit(now_ns)

    def _review(self) -> None:
        """Have the files that were written to since their last check summed again."""
        self._is_reviewed, written = True, list[tuple[bytes, Trashed, int]]()
        cursor = self._state.run("SELECT name, record FROM trash")
        while rows := cursor.fetchmany(AT_ONCE):
            stats = self._folder.stats(TRASH, [name for name, _ in rows])
            for (name, stored), found in zip(rows, stats, strict=True):
                record = msgspec.msgpack.decode(stored, type=Trashed)
                if found and record.verified and not record.verified.is_as(found):
                    written.append((name, record, found.size_bytes))
        for name, record, size_bytes in written:
            self._store(name, replace(record, stage=_NEW), 0, size_bytes)

    def _adopt(self) -> None:
        """Let the files expire that an earlier database has left."""
        query = "SELECT 1 FROM trash WHERE name=?"
        names = [
            n for n in self._folder.names(TRASH) if not self._state.run(query, (n,)).fetchone()
        ]
        for name, found in zip(names, self._folder.stats(TRASH, names), strict=True):
            if found is not None and found.kind == "file":
                self._store(
                    name, Trashed(Place((TOP, name)), (), (0o600, 0), False), 0, found.size_bytes
                )

    def _check(self, name: Name, record: Trashed, now_ns: int) -> None:
        (found,) = self._folder.stats(TRASH, [name.name])
        if found is None:
            self._forget(name)
            return
        node = Local.of(found)
        if record.stage != _KEPT or record.verified is None or not record.verified.is_as(found):
            sum = self._sum(name, node) if found.kind == "file" else b""
            if sum is None:
                return
            record = replace(record, sums=record.sums or (sum,))  # it was adopted
            if sum not in record.sums:
                self._return(name, record)
                return
        if record.stage == _KEPT:
            self._folder.unlink(name)
            self._forget(name)
            return
        due_ns = now_ns + (AGAIN_NS if record.stage == _NEW else KEPT_NS)
        record = replace(record, stage=record.stage + 1, verified=node)
        self._store(name.name, record, due_ns, found.size_bytes)
        self._is_limited &= record.stage != _KEPT

    def _sum(self, name: Name, node: Local) -> bytes | None:
        if node.size_bytes < SMALL_BYTES:
            return reading.read_small(self._folder, name, node)[1]
        work = partial(reading.sum_of, self._env, self._folder, name, node)
        return self._jobs.result((name, node), work)

    def _return(self, name: Name, record: Trashed) -> None:
        place, note = record.place, Note(permissions=record.permissions)
        if not self._state.local.is_attached(place[0]):  # its folder may have been private
            place, note = Place((TOP, place[1])), Note(permissions=(0o600, record.permissions[1]))
        self._give_back(name, place, note, record.is_removal and place == record.place)
        self._forget(name)

    def _limit(self, now_ns: int) -> None:
        """Let the oldest files expire early if the trash is too large."""
        self._is_limited, run = True, self._state.run
        size_bytes = run(
            "SELECT total(size_bytes) FROM trash WHERE due_ns > ?", (now_ns,)
        ).fetchone()[0]
        excess = size_bytes and size_bytes - self._folder.free_bytes() // 10
        query = "SELECT name, size_bytes FROM trash WHERE due_ns > ? ORDER BY due_ns"
        for name, size_bytes in run(query, (now_ns + AGAIN_NS,)).fetchall() if excess > 0 else ():
            if excess > 0:
                run("UPDATE trash SET due_ns=? WHERE name=?", (now_ns, name))
                excess -= size_bytes

    def review_soon(self) -> None:
        """Files may have been written to, and the free space may have shrunk."""
        self._is_limited = self._is_reviewed = False

    def _store(self, name: bytes, record: Trashed, due_ns: int, size_bytes: int) -> None:
        row = name, due_ns, size_bytes, msgspec.msgpack.encode(record)
        self._state.run("REPLACE INTO trash VALUES (?, ?, ?, ?)", row)

    def _forget(self, name: Name) -> None:
        """A power cut must not bring the file back, even if a killed process has taken it out."""
        self._state.needs_sync = True
        self._state.run("DELETE FROM trash WHERE name=?", (name.name,))
