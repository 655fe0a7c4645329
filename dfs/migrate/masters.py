"""Converts a master's data directory: `state.mdb`, with the `rows` and Raft's own tables.

    DIR/state.mdb                  the state, old or new: always a whole one
    DIR/state.mdb.upgraded         the new one while it is made
    DIR/state.mdb.before-upgrade   the old one, once it is replaced

Raft's tables, of which old and new ones have the same formats: `journal` (# index -> # term, u8
kind, body), `members`, and `raft` ("term": [term, vote], "applied", "commit", and more).
"""

import errno
import struct
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

import msgpack

from dfs.config import Raft
from dfs.errors import Code, Failure, ignoring
from dfs.migrate.rows import NEW_TABLES, OLD_TABLES, Rows
from dfs.runtime import Env, KeyValue, WriteBatch

STATE = "state.mdb"
KEPT, MADE = f"{STATE}.before-upgrade", f"{STATE}.upgraded"

_RAFT_TABLES = ("journal", "raft", "members")
_LOCK_SUFFIX = "-lock"  # LMDB's
_NO_OP = 1  # the kind of an entry without content
_BATCH_ROWS = 10_000
_REPORT_ROWS = 1_000_000

_U64 = struct.Struct(">Q")
_ENTRY = struct.Struct(">QB")

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class LogPosition:
    """An entry of the log. Equal states have equal positions on all masters."""

    index: int
    term: int
    previous_term: int


@dataclass(frozen=True, slots=True)
class Log:
    """What a master has of the log."""

    place: LogPosition  # of the last change that it has applied
    applied: int
    waiting: tuple[int, ...]  # the changes that it has not applied yet, by index
    members: int  # masters in its group


class MasterDirectory:
    """One master's data directory, which nobody else uses."""

    def __init__(self, env: Env, path: str) -> None:
        self.path, self._env, self._disk = path, env, env.disk
        self._state, self._kept = f"{path}/{STATE}", f"{path}/{KEPT}"
        self._made = f"{path}/{MADE}"

    # -- what is there

    def is_old(self) -> bool:
        """Whether the state has the old format. Changes nothing."""
        return self._disk.exists(self._state) and _is_old(self._env, self._state)

    def is_to_convert(self) -> bool:
        return self.is_old()

    def can_go_back(self) -> bool:
        return self._disk.exists(self._kept)

    def is_used(self) -> bool:
        """Whether a master of this version has taken part in a group with the new state."""
        with (
            closing(_open_new(self._env, self._state)) as new,
            closing(_open_old(self._env, self._kept)) as old,
        ):
            return new.get("raft", b"term") != old.get("raft", b"term")

    def log(self) -> Log | None:
        """What the old state has of the log; None if it was deleted. Raises Failure."""
        path = self._state if self.is_old() else self._kept
        if not self._disk.exists(path):
            return None
        with closing(_open_old(self._env, path)) as old:
            return _log(old, self.path)

    def check(self) -> None:
        """Raise Failure if the old state cannot be converted. `log` has another reason."""
        self._disk.verify_key_value(self._state)
        old = _open_old(self._env, self._state)
        needed_bytes = old.used_bytes()
        old.close()
        free_bytes = self._disk.space(self.path).free_bytes
        if free_bytes < needed_bytes:
            text = f"{self.path} has {free_bytes} bytes free, a second state needs {needed_bytes}"
            raise Failure(Code.DISK, f"{text}. Nothing was changed", errno=errno.ENOSPC)

    # -- conversion and rollback

    def convert(self, report: Progress) -> str:
        """Put a new state in the place of the old one. Returns what was done."""
        _remove(self._env, self._made)
        old, new = _open_old(self._env, self._state), _open_new(self._env, self._made)
        try:
            place = _log(old, self.path).place
            rows = Rows(old)
            _write_rows(new, rows, lambda count: report(f"{self.path}: {count} rows"))
            new.write(_raft_rows(old, place))
            _verify(new, rows.counts, self._made)
        except OSError, Failure:
            _remove(self._env, self._made)  # a full disk must not stay full
            raise
        finally:
            old.close()
            new.close()
        self._install()
        return f"{rows.counts['inodes']} inodes, at index {place.index}"

    def _install(self) -> None:
        if self._disk.exists(self._kept):  # the last attempt ended here
            self._disk.unlink(self._kept)
        self._disk.link(self._state, self._kept)
        self._disk.sync_directory(self.path)
        self._exchange(self._made)

    def _exchange(self, source: str) -> None:
        for path in (source, self._state):
            if self._disk.exists(path + _LOCK_SUFFIX):
                self._disk.unlink(path + _LOCK_SUFFIX)
        self._disk.rename(source, self._state)
        self._disk.sync_directory(self.path)

    def undo(self) -> None:
        """Put the old state back."""
        _remove(self._env, self._made)
        if self.is_old():  # it was not replaced yet, and the other name is its own, too
            _remove(self._env, self._kept)
            self._disk.sync_directory(self.path)
        elif self._disk.exists(self._kept):
            self._exchange(self._kept)

    def finish(self) -> None:
        """Delete the old state."""
        _remove(self._env, self._kept)
        self._disk.sync_directory(self.path)


def _is_old(env: Env, path: str) -> bool:
    """Opening creates tables that are missing. So the new ones are tried first: a state without any
    table is a new one."""
    return not _opens(_open_new, env, path) and _opens(_open_old, env, path)


def _opens(open_store: Callable[[Env, str], KeyValue], env: Env, path: str) -> bool:
    with ignoring(Code.CONFIG):
        open_store(env, path).close()
        return True
    return False  # it has other tables


def _open_old(env: Env, path: str) -> KeyValue:
    return env.disk.open_key_value(path, (*OLD_TABLES, *_RAFT_TABLES), Raft().map_size_bytes)


def _open_new(env: Env, path: str) -> KeyValue:
    return env.disk.open_key_value(path, (*NEW_TABLES, *_RAFT_TABLES), Raft().map_size_bytes)


def _remove(env: Env, path: str) -> None:
    for name in (path, path + _LOCK_SUFFIX):
        if env.disk.exists(name):
            env.disk.unlink(name)


def _log(old: KeyValue, path: str) -> Log:
    """Raises Failure if the log does not show the last change that was applied."""
    stored = old.get("raft", b"applied")
    applied = _U64.unpack(stored)[0] if stored else 1
    found = [(_U64.unpack(k)[0], *_ENTRY.unpack_from(v)) for k, v in old.scan("journal")]
    terms = {index: term for index, term, _ in found}
    changes = [index for index, _, kind in found if kind != _NO_OP]
    index = max((change for change in changes if change <= applied), default=1)
    if index == 1 < min(terms, default=1):
        raise unready(f"{path}: this master has fetched its state, and nothing was changed since")
    term = terms.get(index, 0)
    place = LogPosition(index, term, terms.get(index - 1, term))
    present = [msgpack.unpackb(value)[2] for _, value in old.scan("members")]
    return Log(place, applied, tuple(c for c in changes if c > applied), sum(present))


def unready(text: str) -> Failure:
    """The error for a master that only the old version can make ready."""
    remedy = "Start all servers of the old version once more, mount, unmount, and stop them"
    return Failure(Code.CONFIG, f"{text}. Nothing was changed. {remedy} in order")


def _write_rows(new: KeyValue, rows: Rows, report: Callable[[int], None]) -> None:
    batch, count = WriteBatch(), 0
    for count, (table, key, value) in enumerate(rows, 1):
        batch.put(table, key, value)
        if count % _BATCH_ROWS == 0:
            new.write(batch)
            batch = WriteBatch()
        if count % _REPORT_ROWS == 0:
            report(count)
    new.write(batch)


def _raft_rows(old: KeyValue, place: LogPosition) -> WriteBatch:
    """The same master of the same group, with a log that begins at that position."""
    batch = WriteBatch()
    for table in ("raft", "members"):
        for key, value in old.scan(table):
            batch.put(table, key, value)
    for key in (b"applied", b"commit"):
        batch.put("raft", key, _U64.pack(place.index))
    if place.index > 2:  # entry 1 is the same in all logs, also in that of an empty master
        entry = _ENTRY.pack(place.previous_term, _NO_OP)
        batch.put("journal", _U64.pack(place.index - 1), entry)
    batch.put("journal", _U64.pack(place.index), _ENTRY.pack(place.term, _NO_OP))
    return batch


def _verify(new: KeyValue, counts: Counter[str], path: str) -> None:
    """Read everything back. Raises Failure."""
    found = {table: sum(1 for _ in new.scan(table)) for table in NEW_TABLES}
    wrong = [table for table in NEW_TABLES if found[table] != counts[table]]
    if wrong:
        text = f"{path}: table {wrong[0]} has {found[wrong[0]]} rows, not {counts[wrong[0]]}"
        raise Failure(Code.DISK, f"{text}. The old state is as it was")
