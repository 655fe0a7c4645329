"""Records what one session has answered and the masters have not committed: rules J5 to J7.

Changes of names and attributes wait in the commit queue anyway, so they only get a note of what
they have found. Writes are kept here. Changes are numbered in the order of the queue, and a write
says after which of them it came, and which of them makes it part of its file.

This module does no I/O.
"""

import math
import stat
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import Struct

from dfs.client.rows.cache import HeldRows
from dfs.messages import operations as ops
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials, Refused
from dfs.messages.metadata import Answer, ChunkMap, Numbered
from dfs.messages.remains import Predecessor
from dfs.rules.namespace.records import Inode
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.network import Buffer

ENTRY_BYTES = 256  # what an entry costs besides its data
UNKNOWN_VERSION = -1  # no file has it, so the file counts as changed by others
_MAKING = frozenset({ops.Create, ops.MakeDirectory, ops.MakeSymlink, ops.MakeNode})

Found = tuple[Inode | None, ...]  # rows that an operation has found: see `found_by`


@dataclass(slots=True, eq=False)
class Write:
    """One write. With a `clearing`, a call of fallocate(2) that ends at `stop`."""

    inode: int
    offset: int
    stop: int
    data: Buffer
    caller: Credentials
    appends: bool = False
    clearing: Clearing | None = None
    grows: bool = False  # as in `Fallocate`
    after: int = 0  # so many changes came before it
    last_part: float = math.inf  # its number in the file's `DirtyBuffer`
    covered_by: float = math.inf  # it is part of the file when so many changes are committed


class Change(Struct, gc=False):
    """A change of the commit queue. `noted` are the files in `found` with a deferred size."""

    numbered: Numbered
    found: Found
    noted: tuple[int, ...] = ()


Entry = Write | Change


class Origin(NamedTuple):
    """Where an inode is, as far as the mount knows, for the folder that may have to save it."""

    directory: int = 0
    name: bytes = b""
    storage_class: int = 0


def found_by(operation: ops.Operation, held: HeldRows) -> Found:
    """Return the inodes that an operation removes, moves, replaces or changes, as they are."""
    if type(operation) in _MAKING:
        return ()
    if type(operation) is ops.Rename:
        source = held.lead(operation.parent, operation.name)
        target = held.lead(operation.new_parent, operation.new_name)
        return held.inode(source or 0), held.inode(target) if target else None
    if type(operation) is ops.Unlink or type(operation) is ops.RemoveDirectory:
        return (held.inode(held.lead(operation.parent, operation.name) or 0),)
    return (held.inode(getattr(operation, "inode", 0)),)


def version_after(version: int, operation: ops.Operation, answer: Answer) -> int:
    """Return a file's `data_version` after the leader has carried out that operation."""
    match operation, answer:
        case _, Refused():
            return version
        case ops.CommitWrite(), _:
            return version + 1
        case ops.SetContents(writes=writes), _:
            return version + writes
        case ops.ReplaceChunk(caller=Credentials(), handle=handle), ChunkMap(chunks=chunks):
            return version + any(chunk.handle == handle for chunk in chunks)
        case (
            (ops.SetAttributes(size_bytes=int()) | ops.CloneChunks()),
            Attributes(data_version=now),
        ):
            return now
    return version


def _file_of(operation: ops.Operation) -> int:
    return (
        operation.target if type(operation) is ops.CloneChunks else getattr(operation, "inode", 0)
    )


@dataclass(slots=True)
class Versions:
    """The `data_version` that files have if nobody else changes them (J7)."""

    known: dict[int, int] = field(default_factory=dict)
    noted: dict[int, None] = field(default_factory=dict)  # files with a deferred size

    def note(self, operation: ops.Operation, inode: int, rise: int) -> None:
        """A change of this mount has raised the file's version by so much."""
        if not rise:
            return
        if inode in self.known:
            self.known[inode] += rise
        if type(operation) is ops.CommitWrite and operation.open_ended:
            self.noted[inode] = None
        else:
            self.noted.pop(inode, None)

    def note_answer(self, operation: ops.Operation, answer: Answer) -> None:
        """The leader has carried out an operation."""
        inode = _file_of(operation)
        before = self.known.get(inode, 0)
        self.note(operation, inode, version_after(before, operation, answer) - before)


class Journal:
    """The journal of one session. `on_growth` is called when it should be committed (J6).

    With `versions` it follows those files, and goes on when their writes are committed.
    """

    def __init__(
        self, limit_bytes: int, on_growth: Callable[[], None], versions: Versions | None = None
    ) -> None:
        self._limit_bytes, self._on_growth = limit_bytes, on_growth
        self.versions, self._forgets = versions or Versions(), versions is None
        self.size_bytes = 0
        self._trimmed = Broadcast()
        self.entered = 0  # writes, since the session began
        self.batch_sequence = 0  # of the first change in flight; 0 for none
        self.asked: dict[int, ops.Operation] = {}  # of the leader, by sequence number
        self._writes: dict[Write, int] = {}  # each with `entered` before it
        self._covered: deque[Write] = deque()  # by rising `covered_by`
        self._counts: dict[int, int] = {}  # of each file's writes
        self._origins: dict[int, Origin] = {}  # of the same files
        self._removed: dict[int, None] = {}  # those whose last name this mount has removed

    @property
    def free_bytes(self) -> int:
        """How much may be written before writers have to wait."""
        return max(0, 2 * self._limit_bytes - self.size_bytes)

    @property
    def is_large(self) -> bool:
        return 2 * self.size_bytes > self._limit_bytes

    def has_one_of(self, first: int) -> bool:
        """Whether any of the session's first so many writes is still here."""
        return next(iter(self._writes.values()), first) < first

    async def until_trimmed(self) -> None:
        """Return when a write has left the journal, or the session has ended."""
        self._on_growth()
        await self._trimmed.wait()

    def change(self, numbered: Numbered, held: HeldRows, touched: Iterable[Inode]) -> Change:
        """Return the entry of an operation that is about to change these rows here."""
        operation, versions = numbered.operation, self.versions
        found = found_by(operation, held)
        noted: tuple[int, ...] = ()
        if versions.noted:
            noted = tuple(row.number for row in found if row and row.number in versions.noted)
        if found and (before := found[0]) is not None:
            for after in touched:
                if after.number == before.number and after.data_version != before.data_version:
                    versions.note(operation, after.number, after.data_version - before.data_version)
        return Change(numbered, found, noted)

    def note_request(self, operation: ops.Operation, held: HeldRows) -> None:
        """The leader is about to be asked. Only it removes the last name of an open file."""
        match operation:
            case (
                ops.Unlink(parent=parent, name=name) | ops.Rename(new_parent=parent, new_name=name)
            ):
                if (inode := held.lead(parent, name)) in self._counts:
                    self._removed[inode] = None

    def enter(
        self, write: Write, version: int | None, origin: Callable[[], Origin], *, is_nameless: bool
    ) -> None:
        """Keep a write. The other arguments say what is known of its file."""
        inode = write.inode
        if inode not in self._counts:
            self._counts[inode], self._origins[inode] = 0, origin()
            self.versions.known.setdefault(inode, UNKNOWN_VERSION if version is None else version)
            if is_nameless:
                self._removed[inode] = None
        self._counts[inode] += 1
        self._writes[write] = self.entered
        self.entered += 1
        self.size_bytes += len(write.data) + ENTRY_BYTES
        if self.is_large:
            self._on_growth()

    def cover(self, write: Write, changes: int) -> None:
        """The write is part of its file when so many changes are committed; 0: it is now."""
        write.covered_by = changes
        (self._covered.append if changes else self.drop)(write)

    def trim(self, committed: int) -> None:
        """So many changes are committed."""
        while self._covered and self._covered[0].covered_by <= committed:
            self.drop(self._covered.popleft())

    def drop(self, write: Write) -> None:
        """The write needs no replay."""
        inode = write.inode
        del self._writes[write]
        self.size_bytes -= len(write.data) + ENTRY_BYTES
        self._trimmed.notify_all()
        self._counts[inode] -= 1
        if not self._counts[inode]:
            del self._counts[inode], self._origins[inode]
            self._removed.pop(inode, None)
            if self._forgets:
                del self.versions.known[inode]

    def close(
        self, session: int, following: int, changes: list[Change], committed: int, in_flight: int
    ) -> Leftover:
        """The session is over. `changes` follow the `committed` ones; the first are `in_flight`."""
        self._trimmed.notify_all()
        batch = range(self.batch_sequence, self.batch_sequence + in_flight)
        batch = batch if self.batch_sequence else range(0)
        return Leftover(
            predecessor=Predecessor(session, following, (*batch, *self.asked)),
            batch=batch,
            asked=dict(self.asked),
            changes=dict(enumerate(changes, committed + 1)),
            writes=[write for write in self._writes if write.covered_by > committed],
            committed=committed,
            versions=Versions(dict(self.versions.known), dict(self.versions.noted)),
            origins=dict(self._origins),
            removed=dict(self._removed),
        )


class Settled(NamedTuple):
    """What is left to do, once the outcome of all requests is known.

    `versions` are those that the files have unless others have changed them. The writes of the
    `doubtful` files may be part of them already.
    """

    entries: list[Entry]
    versions: dict[int, int]
    doubtful: set[int]


@dataclass(slots=True)
class Leftover:
    """The journal of a session that is over."""

    predecessor: Predecessor
    batch: range  # sequence numbers of the changes in flight
    asked: dict[int, ops.Operation]
    changes: dict[int, Change]  # by their number in the queue
    writes: list[Write]
    committed: int
    versions: Versions
    origins: dict[int, Origin]
    removed: dict[int, None]

    def is_refused(self, answers: Mapping[int, Answer]) -> bool:
        """Whether the masters have refused a change that was answered here."""
        known = [answers[at] for at in self.batch if at in answers]
        is_whole = len(known) in (0, len(self.batch))
        return not is_whole or any(type(answer) is Refused for answer in known)

    def settle(self, answers: Mapping[int, Answer]) -> Settled:
        """`answers` has the requests in flight that the masters have carried out."""
        done = self.committed + sum(at in answers for at in self.batch)
        doubtful = set(self.versions.noted)
        for sequence, operation in self.asked.items():
            if sequence in answers:
                self.versions.note_answer(operation, answers[sequence])
                doubtful.add(_file_of(operation))
        noted = self.versions.noted
        versions = {inode: at + (inode in noted) for inode, at in self.versions.known.items()}
        changes = [(number, change) for number, change in self.changes.items() if number > done]
        for _, change in reversed(changes):
            doubtful.update(change.noted)
            for row in change.found:
                if row is not None and stat.S_ISREG(row.mode):
                    versions[row.number] = row.data_version + (row.number in change.noted)
        placed: list[tuple[float, Entry]] = [*changes]
        placed += ((one.after + 0.5, one) for one in self.writes if one.covered_by > done)
        placed.sort(key=lambda pair: pair[0])
        return Settled([entry for _, entry in placed], versions, doubtful)
