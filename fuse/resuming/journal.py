"""Keeps each answered write on the local disk until the cluster has it.

Invariant: the journal has writes of a file only while this client owns that file. So nobody else
can change it before this client's lease has ended, and the entry `("valid",)` in `state.Facts` says
when that is at the earliest. A file whose ctime is older takes its writes again without harm
(`takeover`).

Writes that a replay has not stored yet, as for lack of space, stay here as well. Others may change
their file meanwhile, so the entry `("valid", INODE)` keeps the time of the lease that they had.

A file's writes are in segments `INODE.NUMBER.writes`, in the order of their numbers. A segment has
the magic `DFSWRITE` and the version 1, in one byte. Each write follows as `_HEAD` (offset, length,
the writer's uid, and whether it has appended) and its data. An incomplete one was not answered.
"""

import os
import struct
import time
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

from dfs.client import Client, OpenFile
from dfs.client.file.runs import Run
from dfs.errors import unknown_format
from dfs.messages.common import Credentials
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime import Buffer
from fuse.resuming.state import Facts

SEGMENT_BYTES = 32 << 20  # after so many, a file is flushed and its journal begins anew
LOOK_S, NS, DONE = 0.5, 10**9, -1
VALID, SESSION = ("valid",), ("session",)
_MAGIC, _HEAD = b"DFSWRITE\1", struct.Struct(">QII?")


class Write(NamedTuple):
    offset: int
    data: bytes
    uid: int
    appends: bool


def segments(directory: Path) -> dict[int, list[Path]]:
    """Return the segments of each inode, in order."""
    found: dict[int, list[Path]] = {}
    for path in sorted(directory.glob("*.writes")):
        found.setdefault(int(path.name.partition(".")[0]), []).append(path)
    return found


def writes_in(path: Path) -> Iterator[Write]:
    with path.open("rb") as file:
        if not _MAGIC.startswith(file.read(len(_MAGIC))):
            raise unknown_format(str(path), "it has another magic")
        while len(head := file.read(_HEAD.size)) == _HEAD.size:
            offset, length, uid, appends = _HEAD.unpack(head)
            if len(data := file.read(length)) == length:
                yield Write(offset, data, uid, appends)


def valid_until_ns(client: Client) -> int:
    """When the client's leases expire, rounded down to seconds so that it seldom changes."""
    return (client.now_ns() + int(client.shared.leases.left_s() * NS)) // NS * NS


@dataclass(slots=True)
class _File:
    paths: list[Path] = field(default_factory=list)
    descriptor: int | None = None  # of the last segment, while that takes writes
    size_bytes: int = 0


class Journal:
    """The journal of one process. `run` must be running while it is used."""

    def __init__(self, client: Client, directory: Path, facts: Facts) -> None:
        self._client, self._leases = client, client.shared.leases
        self._directory, self._facts = directory, facts
        self._files: dict[int, _File] = {}
        self._unstored: dict[int, list[Path]] = {}  # segments from an earlier session
        self.open: dict[int, list[OpenFile]] = {}  # by inode
        self._session = client.shared.sessions.current
        self._leases.around_release = self.settle
        self.on_next_session: Callable[[], None] = lambda: None

    async def run(self) -> NoReturn:
        while True:
            await self._client.shared.env.clock.sleep(LOOK_S)
            self._follow_session()
            if self._files:
                self.note_validity()

    def _follow_session(self) -> None:
        if self._follow_replay():
            self._facts.put(SESSION, self._session.number)

    def _follow_replay(self) -> bool:
        """Drop the writes that a replay has stored. False while the mount waits for one."""
        if self._client.shared.leader.holds_requests:
            return False
        if self._session is not (current := self._client.shared.sessions.current):
            self._session = current
            for inode in list(self._files):
                self._facts.put(("valid", inode), self._facts.get(int, *VALID))
                self._unstored[inode] = self._seal(inode)
                del self._files[inode]
            self.on_next_session()
        recovery = self._client.shared.recovery
        for inode in [one for one in self._unstored if not (recovery and recovery.holds(one))]:
            self._drop_unstored(inode)
        return True

    def _drop_unstored(self, inode: int) -> None:
        for path in self._unstored.pop(inode):
            path.unlink(missing_ok=True)
        self._facts.put(("valid", inode), None)

    def note_validity(self) -> None:
        """Record until when nobody else can change what this client owns."""
        self._follow_session()
        if self._leases.left_s():
            self._facts.put(VALID, valid_until_ns(self._client))

    async def add(self, inode: int, offset: int, data: Buffer, uid: int, *, appends: bool) -> None:
        """Keep a write that the client has just taken. If it cannot be kept, it is flushed."""
        self.note_validity()
        if inode in self._unstored:  # they wait for a rescue, and must not undo this write
            self._drop_unstored(inode)
        if self._leases.is_ours(inode) and self._leases.left_s() > 1 and self._may_keep(inode):
            file = self._files.setdefault(inode, _File())
            with suppress(OSError):
                self._append(inode, file, _HEAD.pack(offset, len(data), uid, appends), data)
                if file.size_bytes < SEGMENT_BYTES:
                    return
        await self.settle((inode,))

    def _may_keep(self, inode: int) -> bool:
        """Whether the file may be journaled. Encrypted ones may not: the journal is plain."""
        row = self._leases.held.inode(inode)
        return row is not None and not key_of(row.storage_class)

    def _append(self, inode: int, file: _File, head: bytes, data: Buffer) -> None:
        if file.descriptor is None:
            path = self._directory / f"{inode}.{time.monotonic_ns():020}.writes"
            file.descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            file.paths.append(path)
            file.size_bytes, head = 0, _MAGIC + head
        file.size_bytes += len(head) + len(data)
        if os.writev(file.descriptor, (head, data)) != len(head) + len(data):
            raise OSError("the disk is full")

    def has(self, inode: int) -> bool:
        return inode in self._files

    async def settle(
        self, inodes: Collection[int], commit: Callable[[], Awaitable[None]] | None = None
    ) -> None:
        """Return when the cluster has all writes so far, and the journal has them no more."""
        sealed = {inode: self._seal(inode) for inode in inodes if inode in self._files}
        try:
            await (self._leases.commit(inodes) if commit is None else commit())
        finally:
            for inode in inodes:
                self.note_errors(inode)
        if self._follow_replay():
            for inode, paths in sealed.items():
                self._drop(inode, paths)

    def note_errors(self, inode: int) -> None:
        has_failed = any(file.fails_sync for file in self.open.get(inode, ()))
        self._facts.put(("failed", inode), has_failed or None)

    async def settle_all(self) -> None:
        await self.settle([*self._files.keys() | self.open.keys()])

    def _seal(self, inode: int) -> list[Path]:
        file = self._files[inode]
        if file.descriptor is not None:
            os.close(file.descriptor)
            file.descriptor = None
        return list(file.paths)

    def _drop(self, inode: int, paths: list[Path]) -> None:
        """Delete segments, oldest first: replaying an old one alone would undo the later ones."""
        if (file := self._files.get(inode)) is None:
            return
        while file.paths and file.paths[0] in paths:
            file.paths.pop(0).unlink(missing_ok=True)
        if not file.paths:
            del self._files[inode]


class JournaledFile:
    """An open file whose writes are journaled. Other changes settle the journal first."""

    def __init__(self, file: OpenFile, journal: Journal) -> None:
        self._file, self._journal = file, journal
        self.inode, self.attributes, self.unchanged = file.inode, file.attributes, file.unchanged
        self.must_be_usable, self.seek = file.must_be_usable, file.seek
        self.read, self.read_at_once = file.read, file.read_at_once
        self.settled, self.lease, self.caller = file.settled, file.lease, file.caller
        self.leave, self.flush = file.leave, file.flush
        journal.open.setdefault(self.inode, []).append(file)
        # request -> the data of an append, and a callback that gets its offset and then DONE
        self.announce: dict[int, tuple[Buffer, Callable[[int], None]]] = {}

    def write_at_once(
        self, offset: int, data: Buffer, caller: Credentials | None = None, appends: bool = False
    ) -> bool:
        return False

    def write_run(self, run: Run, caller: Credentials) -> bool:
        return False

    async def write(self, offset: int, data: Buffer, caller: Credentials | None = None) -> None:
        await self._file.write(offset, data, caller)
        await self._journal.add(self.inode, offset, data, _uid(caller), appends=False)

    async def append(self, data: Buffer, caller: Credentials | None = None) -> int:
        found = (tell for own, tell in self.announce.values() if own is data)
        announce = next(found, lambda _: None)
        offset = await self._file.append(data, caller, announce)
        await self._journal.add(self.inode, offset, data, _uid(caller), appends=True)
        announce(DONE)
        return offset

    async def clear(self, *arguments: Any, **how: Any) -> None:
        await self._settle()
        await self._file.clear(*arguments, **how)
        await self._file.flush()

    async def clone(self, source: JournaledFile, *arguments: Any, **how: Any) -> int | None:
        await self._settle()
        return await self._file.clone(source._file, *arguments, **how)

    async def sync(self, *, only_data: bool = False) -> None:
        await self._journal.settle((self.inode,), self._file.sync)

    async def close(self) -> None:
        """Empty the journal and close. A closed file may lose its lease without a recall."""
        try:
            await self._settle()
        finally:
            self._journal.open[self.inode].remove(self._file)
            if not self._journal.open[self.inode]:
                del self._journal.open[self.inode]
            self._journal.note_errors(self.inode)
            await self._file.close()

    async def _settle(self) -> None:
        if self._journal.has(self.inode):
            await self._journal.settle((self.inode,))


def _uid(caller: Credentials | None) -> int:
    return caller.uid if caller else 0
