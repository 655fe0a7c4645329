"""Applies the entries of a journal again, unless that would undo others' changes: J9 to J12.

Each entry is an ordinary call of a second client. It is checked in the step in which it takes
effect, while that client owns what it changes. An entry leaves `_todo` in the step in which it
enters that client's own journal, so it is in exactly one of the two if that session ends as well.
An entry for which there is no space moves to `postponed` (J19).
"""

import errno
import stat
from collections import deque
from collections.abc import Collection, Iterable
from functools import partial
from typing import NamedTuple

import trio
from msgspec.structs import replace

from dfs.client.client import Client
from dfs.client.file.open_file import OpenFile
from dfs.client.replay.journal import Change, Entry, Found, Journal, Settled, Versions, Write
from dfs.client.replay.postponed import Postponed, names_of, renumbered, subjects_of
from dfs.client.rows.local_changes import Repeated
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.rules.namespace.records import Inode

OPEN_FILES_MAX = 64
CHANGED = "another client has changed it"
REMOVED = "another client has removed it"
LOCK_LOST = "another client has got a lock that this user had"
FOLLOWS = "an earlier change of it was not applied"
TAKEN = "another client has taken the name"
GONE = "another client has removed it or its folder"
FULL = "space was lacking, and this user had a lock that may guard it"
_REASONS = {errno.EEXIST: TAKEN, errno.ENOENT: GONE}
# These only pass on what `Write` entries have.
_CARRIERS = (ops.AllocateChunks, ops.CommitWrite, ops.SetContents)
_OF_INODE = (ops.SetAttributes, ops.SetXattr, ops.RemoveXattr)
_ACLS = b"system."


class Unapplied(NamedTuple):
    """An entry that is left out, and why."""

    entry: Entry
    reason: str


def caller_of(entry: Entry) -> Credentials:
    if isinstance(entry, Write):
        return entry.caller
    caller: Credentials = getattr(entry.numbered.operation, "caller", ROOT)
    return caller


def is_carrier(entry: Entry) -> bool:
    return isinstance(entry, Change) and isinstance(entry.numbered.operation, _CARRIERS)


def _conflict(reason: str = CHANGED) -> Failure:
    return Failure(Code.ERRNO, reason, errno=errno.ESTALE)


class _Turn:
    """Keeps a file with the client that owns it, like a program's call. It is a `FileUser`."""

    def __init__(self, file: OpenFile) -> None:
        self.file, self._ended = file, trio.Event()
        file.lease.set_user(self)

    def end(self) -> None:
        self._ended.set()

    def is_in_call(self) -> bool:
        return not self._ended.is_set()

    async def until_call_ends(self) -> None:
        await self._ended.wait()

    def is_reading(self) -> bool:
        return False

    async def until_read(self) -> None:
        return None


class Repetition:
    """One replay, which may take several sessions."""

    def __init__(self, removed: Collection[int]) -> None:
        self._removed = set(removed)  # files whose last name the mount has removed itself
        self.versions = Versions()  # the second client's journal keeps them current
        self.unapplied: list[Unapplied] = []
        self.set_aside: dict[int, None] = {}  # inodes of which nothing more is applied
        self.errors: dict[int, Failure] = {}  # of files whose data could not be written
        self.barred: set[int] = set()  # uids (J12)
        self.lockers: dict[int, list[int]] = {}  # uids, by a file with an exclusive lock
        self.postponed = Postponed()
        self.is_late = False  # the session that has inherited the mount's is the mount's again
        self.numbers: dict[int, int] = {}  # that postponed inodes have got, by their earlier ones
        self._unmade: set[int] = set()  # the numbers of postponed inodes
        self.is_full = False  # a write was refused, so no other of this attempt waits for that
        self.dropped: set[int] = set()  # files that were removed while their contents waited
        self._crowded_out: set[int] = set()  # those of `barred` that have lost no lock
        self._todo: deque[Entry] = deque()
        self._changed: set[int] = set()  # files whose data others have changed
        self._doubtful: set[int] = set()  # see `Settled`
        self._spared: set[int] = set()  # inodes that must not be removed
        self._mtimes: dict[int, tuple[int, Credentials]] = {}
        self._files: dict[int, OpenFile] = {}  # last used last
        self._entered: int | None = None  # of the journal, before the write in progress
        self._turn: _Turn | None = None

    def put_first(self, settled: Settled, *, has_times: bool) -> None:
        """Have these entries applied next. `has_times`: they are the programs' own."""
        kept = (entry for entry in settled.entries if has_times or not is_carrier(entry))
        self._todo.extendleft(reversed(_with_appends_together(kept)))
        self.versions.known.update(settled.versions)
        self.versions.noted.clear()
        self._doubtful |= settled.doubtful

    def interrupt(self, journal: Journal) -> None:
        """The second client's session ends in this step."""
        if self._entered is not None and journal.entered != self._entered:
            self._todo.popleft()
        self._entered, self._files, self._turn = None, {}, None
        self.take_up_postponed()

    def take_up_postponed(self) -> None:
        """Have the postponed entries tried next."""
        self._todo.extendleft(reversed(self.postponed.entries))
        self.postponed = Postponed()

    def give_up(self, reason: str) -> None:
        """Apply nothing more."""
        self.take_up_postponed()
        while self._todo:
            self._leave_out(renumbered(self._todo.popleft(), self.numbers), reason)
        self._mtimes.clear()

    async def run(self, client: Client) -> None:
        """Return when all entries are applied and durable, postponed, or left out."""
        while self._todo:
            if self.numbers:
                self._todo[0] = renumbered(self._todo[0], self.numbers)
            entry = self._todo[0]
            try:
                if self.postponed.holds_back(entry):
                    self._postpone(entry)
                else:
                    await self._apply(client, entry)
            except Failure as failure:
                if failure.code is Code.NO_SESSION:
                    raise
                if _waits_for_space(entry, failure):
                    self.is_full |= failure.errno == errno.ENOSPC
                    self.postponed.errno = failure.errno
                    self._postpone(entry)
                else:
                    self._leave_out(entry, _REASONS.get(failure.errno, failure.message))
            self._todo.popleft()
            self._entered = None
            if self._turn and not (
                self._todo and _appended(self._todo[0]) == self._turn.file.inode
            ):
                self._turn.end()
                self._turn = None
        for inode in list(self._files):
            await self._close(inode)
        for inode, (mtime_ns, caller) in list(self._mtimes.items()):
            await self._set_mtime(client, inode, mtime_ns, caller)
            del self._mtimes[inode]

    def _postpone(self, entry: Entry) -> None:
        """A lock may be released before there is space, so what it may guard cannot wait."""
        uid = caller_of(entry).uid
        if uid in self.barred and uid not in self._crowded_out:
            self._leave_out(entry, LOCK_LOST)
        elif not is_carrier(entry) and any(uid in uids for uids in self.lockers.values()):
            self.barred.add(uid)
            self._crowded_out.add(uid)
            self._leave_out(entry, FULL)
        else:
            self.postponed.add(entry)
            if isinstance(entry, Change) and entry.numbered.number:
                self._unmade.add(entry.numbered.number)

    def _is_dropped(self, entry: Entry) -> bool:
        if not self.dropped or (isinstance(entry, Change) and names_of(entry.numbered.operation)):
            return False
        return not self.dropped.isdisjoint(subjects_of(entry))

    def _leave_out(self, entry: Entry, reason: str) -> None:
        if is_carrier(entry) or self._is_dropped(entry):
            return
        self.unapplied.append(Unapplied(entry, reason))
        if isinstance(entry, Write):
            self.set_aside[entry.inode] = None
        elif entry.numbered.number:
            self.set_aside[entry.numbered.number] = None
            self.barred.update(self.lockers.get(entry.numbered.number, ()))  # it guards nothing
        elif _guards_data(entry.numbered.operation):
            self.set_aside.update(dict.fromkeys(_numbers(entry.found)))
        else:
            self._spared.update(_numbers(entry.found))

    async def _apply(self, client: Client, entry: Entry) -> None:
        if self._is_dropped(entry):
            return
        if isinstance(entry, Change) and is_carrier(entry):
            self._note_mtime(entry)
            return
        inodes = (entry.inode,) if isinstance(entry, Write) else _numbers(entry.found)
        if (uid := caller_of(entry).uid) in self.barred:
            raise _conflict(FULL if uid in self._crowded_out else LOCK_LOST)
        if any(inode in self.set_aside for inode in inodes):
            raise _conflict(FOLLOWS)
        await (self._write if isinstance(entry, Write) else self._change)(client, entry)  # type: ignore[arg-type]

    def _has_changed(self, inode: int, version: int) -> bool:
        if self.versions.known.get(inode, version) != version:
            self._changed.add(inode)
        return inode in self._changed

    # -- data

    async def _open(self, client: Client, inode: int) -> OpenFile:
        if inode not in self._files and len(self._files) >= OPEN_FILES_MAX:
            await self._close(next(iter(self._files)))
        file = self._files.pop(inode, None) or await client.open_file(inode, ROOT, write=True)
        self._files[inode] = file
        return file

    async def _keep(self, client: Client, file: OpenFile) -> None:
        """Own the file until the end of this entry, and of the appends that follow it."""
        if self._turn is None:
            await client.shared.patiently(partial(client.shared.rows.begin_write, file.inode))
            self._turn = _Turn(file)
            client.shared.leases.writes.end(file.inode)

    async def _close(self, inode: int) -> None:
        if (file := self._files.pop(inode, None)) is None:
            return
        try:
            await file.flush()
        except Failure as failure:
            self.errors[inode], self.set_aside[inode] = failure, None
        with ignoring(*Code):  # `flush` has reported it
            await file.close()

    async def _write(self, client: Client, write: Write) -> None:
        inode, shared = write.inode, client.shared
        if self.is_full and (write.stop > CONTENTS_MAX_BYTES or write.clearing is not None):
            raise os_failure(errno.ENOSPC)
        try:
            file = await self._open(client, inode)
        except Failure as failure:
            if failure.errno == errno.ENOENT and inode in self._removed:
                return
            raise
        await self._keep(client, file)
        row = await client.attributes(inode)
        if not row.nlink and inode not in self._removed:
            raise _conflict(REMOVED)
        is_changed = self._has_changed(inode, row.data_version)
        if is_changed and not write.appends:
            raise _conflict()
        if is_changed and await self._has_landed(file, write):
            return
        assert shared.sessions.current.journal is not None
        self._entered = shared.sessions.current.journal.entered
        await self._put(file, write, row, is_changed=is_changed)

    async def _has_landed(self, file: OpenFile, append: Write) -> bool:
        """Whether an append of a file whose last commit is in doubt has become part of it."""
        if file.inode in self._doubtful:
            if await file.read(append.offset, len(append.data)) == append.data:
                return True
            self._doubtful.remove(file.inode)
        return False

    async def _put(
        self, file: OpenFile, write: Write, row: Attributes, *, is_changed: bool
    ) -> None:
        if write.clearing is not None:
            self._entered = None  # it enters in parts, and can be repeated
            length_bytes, how = write.stop - write.offset, write.clearing
            await file.clear(write.offset, length_bytes, how, write.caller, grows=write.grows)
        elif write.appends and (is_changed or row.size_bytes == write.offset):
            write.offset, write.stop = row.size_bytes, row.size_bytes + len(write.data)
            await file.append(write.data, write.caller)
        else:
            await file.write(write.offset, write.data, write.caller)

    def _note_mtime(self, change: Change) -> None:
        operation = change.numbered.operation
        if isinstance(operation, ops.CommitWrite | ops.SetContents):
            mtime_ns = change.numbered.at_ns if operation.mtime_ns is None else operation.mtime_ns
            if operation.caller.uid not in self.barred:
                self._mtimes[operation.inode] = mtime_ns, operation.caller

    async def _set_mtime(
        self, client: Client, inode: int, mtime_ns: int, caller: Credentials
    ) -> None:
        """Only a file's owner may set it. Otherwise the file keeps the time of the replay."""

        def check(found: Found) -> None:
            if any(row and self._has_changed(inode, row.data_version) for row in found):
                raise _conflict()

        if inode not in self.set_aside:
            operation = ops.SetAttributes(inode, caller, mtime_ns=mtime_ns)
            with ignoring(Code.ERRNO, Code.UNAVAILABLE, Code.OVERLOADED):
                if (await client.attributes(inode)).nlink:
                    await client.repeat(operation, Repeated(0, check))

    # -- names and attributes

    async def _change(self, client: Client, change: Change) -> None:
        operation, number = change.numbered.operation, change.numbered.number
        for inode in _numbers(change.found):
            await self._close(inode)
            if inode in self.errors:
                raise _conflict(FOLLOWS)
        if isinstance(operation, ops.SetAttributes) and operation.size_bytes is not None:
            await self._truncate(client, operation)
            return
        is_number_lost = number in self._unmade and client.rights is not None  # see `_note_made`
        if is_number_lost and not self.is_late:
            raise os_failure(errno.ENOSPC)
        if isinstance(operation, ops.Create):
            operation = replace(operation, exclusive=True)
        if (
            isinstance(operation, _OF_INODE)
            and not (await client.attributes(operation.inode)).nlink
        ):
            if change.found[0] is not None and change.found[0].nlink:
                raise _conflict(REMOVED)
            await self._open(client, operation.inode)  # or the masters may be freeing it
        try:
            how = Repeated(0 if is_number_lost else number, partial(self._check, change))
            answer = await client.repeat(operation, how)
        except Failure as failure:
            is_removal = isinstance(operation, ops.Unlink | ops.RemoveDirectory)
            if is_removal and failure.errno == errno.ENOENT:
                return  # somebody else has removed it, too
            raise
        if number and isinstance(answer, Attributes):
            self._note_made(number, answer)
        if isinstance(operation, ops.SetAttributes) and _sets_mtime(operation):
            self._mtimes.pop(operation.inode, None)
        if isinstance(operation, ops.Unlink) and (row := change.found[0]) and row.nlink == 1:
            now = client.known_row(row.number)  # others may have linked it since
            if not (now and now.nlink):
                self.dropped |= self.postponed.inodes & {row.number}

    def _note_made(self, number: int, row: Attributes) -> None:
        """A credential may use a number only in the session that has it, and in rising order."""
        self.versions.known[row.inode] = row.data_version
        if row.inode != number:
            self.numbers[number] = row.inode
            self._unmade.add(row.inode)
            if number in self._removed:
                self._removed.add(row.inode)

    async def _truncate(self, client: Client, operation: ops.SetAttributes) -> None:
        inode = operation.inode
        await self._keep(client, await self._open(client, inode))
        if self._has_changed(inode, (await client.attributes(inode)).data_version):
            raise _conflict()
        await client.set_attributes(replace(operation, keep_tail=False))
        self._mtimes.pop(inode, None)

    def _check(self, change: Change, found: Found) -> None:
        """Raise ESTALE unless the operation finds what it has found before."""
        operation = change.numbered.operation
        changed = [
            row is not None
            and stat.S_ISREG(row.mode)
            and self._has_changed(row.number, row.data_version)
            for row in found
        ]
        same = [_is_same(*pair) for pair in zip(change.found, found, strict=True)]
        match operation:
            case ops.Unlink() | ops.RemoveDirectory():
                if self._spared.intersection(_numbers(found)):
                    raise _conflict(FOLLOWS)
                is_allowed = same[0] and not changed[0]
            case ops.Rename():
                if self._spared.intersection(_numbers(found[1:])):
                    raise _conflict(FOLLOWS)
                if same[0] and found[1] is not None and not same[1]:
                    raise _conflict(TAKEN)
                is_allowed = same[0] and not changed[1]
            case ops.SetAttributes():
                is_allowed = not _replaces_others(operation, change.found[0], found[0])
                is_allowed &= not (changed[0] and _sets_mtime(operation))
            case ops.SetXattr(name=name) | ops.RemoveXattr(name=name) if name.startswith(_ACLS):
                is_allowed = _permissions(change.found[0]) == _permissions(found[0])
            case _:
                is_allowed = True
        if not is_allowed:
            raise _conflict()


def _waits_for_space(entry: Entry, failure: Failure) -> bool:
    """For an extended attribute, ENOSPC also means that its file has too many."""
    is_xattr = isinstance(entry, Change) and isinstance(entry.numbered.operation, ops.SetXattr)
    return failure.errno in (errno.ENOSPC, errno.EDQUOT) and not is_xattr


def _appended(entry: Entry) -> int:
    """The file to which the entry appends; 0 for none."""
    return entry.inode if isinstance(entry, Write) and entry.appends else 0


def _with_appends_together(entries: Iterable[Entry]) -> list[Entry]:
    """The kernel divides calls, and no other client's append may land between their parts."""
    groups, growing = list[list[Entry]](), dict[int, list[Entry]]()
    for entry in entries:
        if (inode := _appended(entry)) in growing:
            growing[inode].append(entry)
            continue
        groups.append([entry])
        if inode:
            growing[inode] = groups[-1]
        elif not is_carrier(entry):
            for inode in (entry.inode,) if isinstance(entry, Write) else _numbers(entry.found):
                growing.pop(inode, None)
    return [entry for group in groups for entry in group]


def _numbers(found: Found) -> Iterable[int]:
    return [row.number for row in found if row is not None]


def _is_same(before: Inode | None, now: Inode | None) -> bool:
    return (before and before.number) == (now and now.number)


def _sets_mtime(operation: ops.SetAttributes) -> bool:
    return operation.mtime_now or operation.mtime_ns is not None


def _permissions(row: Inode | None) -> object:
    return row and (row.mode, row.acl, row.default_acl)


def _replaces_others(operation: ops.SetAttributes, before: Inode | None, now: Inode | None) -> bool:
    """Whether the operation would replace a value that somebody else has set meanwhile."""
    if before is None or now is None:
        return True
    mode = None if operation.mode is None else stat.S_IMODE(operation.mode)
    triples = (
        (mode, stat.S_IMODE(before.mode), stat.S_IMODE(now.mode)),
        (operation.uid, before.uid, now.uid),
        (operation.gid, before.gid, now.gid),
        (operation.flags, before.flags, now.flags),
    )
    return any(new is not None and present not in (old, new) for new, old, present in triples)


def _guards_data(operation: ops.Operation) -> bool:
    """Whether later writes depend on it: it sets a size, or who may read the file."""
    match operation:
        case ops.SetAttributes(size_bytes=None, mode=None, uid=None, gid=None):
            return False
        case ops.SetXattr(name=name) | ops.RemoveXattr(name=name):
            return name.startswith(_ACLS)
    return isinstance(operation, ops.SetAttributes)
