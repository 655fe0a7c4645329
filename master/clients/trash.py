"""The leader's part of the trash: it lists lost names, brings them back, and forgets them if asked.

`master.state.trash` has the records and says how long they are kept. `trash_limits` forgets them
when that time is over, or earlier.

Names are brought back by the leader itself. First all clients forget the rows that will change, as
for a repair by `dfs fsck`.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import AsyncIterator, Container, Iterable, Sequence
from itertools import compress, groupby, islice
from typing import Any

import trio

from dfs.errors import Code, Failure, os_failure
from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Credentials, Done, Refused
from dfs.messages.trash import (
    BringBack,
    BroughtBack,
    EmptyTrash,
    FindLosses,
    GetKeep,
    How,
    Kept,
    ListLost,
    Losses,
    LostName,
    LostNames,
    SetKeep,
    ShowLost,
)
from dfs.namespace.permissions import EXECUTE, READ, WRITE, may, owns, sticky_forbids
from dfs.namespace.records import (
    NUMBER_END,
    TIME_MAX_NS,
    Inode,
    decode_entry,
    key,
    range_of,
)
from dfs.namespace.tables import DENTRIES, INODES
from dfs.rpc import Handlers, Request
from master.chunks.servers import Chunkservers
from master.clients.trash_limits import TrashLimits
from master.leases.leases import Leases
from master.raft.proposals import Waiter
from master.shared import Shared
from master.state import trash
from master.state.commands import ForgetLost, KeepLost, RestoreName, WakeKept
from master.state.trash import Lost

PAGE = 500  # names in an answer
AT_ONCE = 256  # names that are brought back or forgotten together
Restoring = tuple[Lost, RestoreName]
HOUR_NS = 3600 * 10**9  # a directory comes back with what it lost in this time before


class Trash:
    """The handlers of the trash, and the task that empties it."""

    def __init__(self, shared: Shared, leases: Leases, chunkservers: Chunkservers) -> None:
        self._tables, self._leases = shared.tables, leases
        self.limits = TrashLimits(shared, leases, chunkservers)
        self.run, self.lacks_room = self.limits.run, self.limits.lacks_room
        chunkservers.makes_room = self.limits.makes_room

    def handlers(self) -> Handlers:
        return {
            ListLost: self._list,
            FindLosses: self._find_losses,
            ShowLost: self._show,
            BringBack: self._bring_back,
            EmptyTrash: self._empty,
            SetKeep: self._set_keep,
            GetKeep: self._get_keep,
        }

    # -- looking

    def _list(self, request: Request) -> LostNames:
        message: ListLost = request.message
        if self._require(message.directory, message.caller, READ).parent:
            self._require(message.directory, message.caller, EXECUTE)
        if message.name is not None:
            found = trash.of_name(self._tables, message.directory, message.name)
            told = [self._told(message.name, id, lost) for id, lost in found]
            return LostNames(tuple(filter(None, told)), True)
        names: list[LostName] = []
        lost = trash.in_directory(self._tables, message.directory, message.after)
        for name, versions in groupby(lost, key=lambda one: one[0]):
            if len(names) >= PAGE:  # pages end between two names
                return LostNames(tuple(names), False)
            names += filter(None, (self._told(name, id, record) for _, id, record in versions))
        return LostNames(tuple(names), True)

    def _find_losses(self, request: Request) -> Losses:
        asked: FindLosses = request.message
        at, found, known = asked.after, [], {ROOT_INODE: False, asked.top: True}
        for _ in range(PAGE):
            at = trash.next_holder(self._tables, at) if 0 <= at < NUMBER_END else 0
            if not at:
                break
            if self._is_below(at, known):
                found.append(at)
        return Losses(tuple(found), at)

    def _is_below(self, number: int, known: dict[int, bool]) -> bool:
        """Climb to a directory for which the answer is known, and note it for those on the way."""
        way = list[int]()
        while number not in known:
            inode = self._inode(number)
            if inode is None or not (inode.nlink and inode.parent) or len(way) > PATH_MAX_BYTES:
                return False
            way.append(number)
            number = inode.parent
        known.update(dict.fromkeys(way, known[number]))
        return known[number]

    async def _show(self, request: Request) -> Done:
        asked: ShowLost = request.message
        lost = dict(trash.of_name(self._tables, asked.directory, asked.name)).get(asked.id)
        if lost is None:
            raise os_failure(errno.ENOENT, f"name {asked.name!r} is not in the trash any more")
        self._require(lost.inode, asked.caller, READ)
        if trash.is_kept(self._tables, lost.inode):
            await self._leases.propose(WakeKept(lost.inode))
        return Done()

    def _told(self, name: bytes, id: int, lost: Lost) -> LostName | None:
        inode = self._inode(lost.inode)
        if inode is None:
            return None
        about = inode.number, inode.mode, inode.size_bytes, inode.mtime_ns
        loss = lost.lost_ns, lost.ends_ns, lost.uid, lost.since_ns
        return LostName(name, id, How(lost.how), *about, *loss)

    def _inode(self, number: int) -> Inode | None:
        row = self._tables.get(INODES, key(number)) if 0 < number < NUMBER_END else None
        return None if row is None else Inode.decode(number, row)

    def _require(self, number: int, caller: Credentials, access: int) -> Inode:
        inode = self._inode(number)
        if inode is None:
            raise os_failure(errno.ENOENT, f"inode {number}")
        if not may(inode, caller, access):
            raise os_failure(errno.EACCES, f"the trash of inode {number}")
        return inode

    # -- bringing back

    async def _bring_back(self, request: Request) -> BroughtBack:
        asked: BringBack = request.message
        lost = dict(trash.of_name(self._tables, asked.directory, asked.name)).get(asked.id)
        if lost is not None:
            place = asked.to_directory, asked.to_name, asked.caller, asked.replaces
            top = RestoreName(asked.directory, asked.name, asked.id, *place, keep=asked.keep)
            [answer] = await self._restore([(lost, top)])
            if isinstance(answer, Refused):
                raise Failure(Code(answer.code), answer.message, errno=answer.errno)
            return await self._bring_back_below(request, lost.inode, lost.lost_ns)
        if asked.inode and self._at(asked.to_directory, asked.to_name) == asked.inode:
            # It is back already: a leader has begun this, and then lost its office.
            return await self._bring_back_below(request, asked.inode, asked.lost_ns, goes_on=True)
        raise os_failure(errno.ENOENT, f"name {asked.name!r} is not in the trash any more")

    async def _bring_back_below(
        self, request: Request, inode: int, lost_ns: int, *, goes_on: bool = False
    ) -> BroughtBack:
        """Bring back what a directory, which is back itself, had in it.

        `goes_on`: some of that is back already, and directories among it may lack names.
        """
        names, failed, back = 1, 0, deque([(inode, lost_ns)])
        while back:
            directory, until_ns = back.popleft()
            async for batch in self._lost_with(directory, until_ns, request.message.caller):
                answers = await self._restore(batch)
                request.is_at_work()
                done = [isinstance(answer, Attributes) for answer in answers]
                names, failed = names + done.count(True), failed + done.count(False)
                if not goes_on:
                    back += [(child.inode, child.lost_ns) for child, _ in compress(batch, done)]
            if goes_on:
                back += [(number, until_ns) async for number in self._directories_in(directory)]
        return BroughtBack(names, failed)

    async def _lost_with(
        self, directory: int, until_ns: int, caller: Credentials
    ) -> AsyncIterator[list[Restoring]]:
        """Yield what a directory lost in the hour before it was lost itself, at `until_ns`.

        Of each name that is the newest, unless a person has removed it by itself. The directory
        gets the time that it had before.
        """
        first_ns, directory_ns = TIME_MAX_NS, 0
        async for page in self._pages(directory):
            found: list[tuple[bytes, int, Lost]] = []
            for name, versions in page:
                within = [v for v in versions if until_ns - HOUR_NS <= v[1].lost_ns <= until_ns]
                found += [(name, *v) for v in within[-1:] if not v[1].is_alone]
                for _, lost in within:
                    if lost.lost_ns < first_ns and not lost.is_alone:
                        first_ns, directory_ns = lost.lost_ns, lost.directory_ns
            about = caller, False, directory_ns
            yield [
                (lost, RestoreName(directory, name, id, directory, name, *about))
                for name, id, lost in found
            ]

    async def _pages(self, directory: int) -> AsyncIterator[trash.Page]:
        """Yield what a directory has lost, a few names at a time."""
        after = b""
        while page := trash.page(self._tables, directory, after, AT_ONCE):
            yield page
            after = page[-1][0]
            await trio.lowlevel.checkpoint()

    async def _directories_in(self, directory: int) -> AsyncIterator[int]:
        """Yield the directories that have a name in this one."""
        async for inodes in self._inodes_in(directory):
            for inode in inodes:
                if inode.parent:
                    yield inode.number

    async def _inodes_in(self, directory: int) -> AsyncIterator[list[Inode]]:
        """Yield the inodes that have a name in a directory, a few at a time."""
        start, end = range_of(directory)
        while page := list(islice(self._tables.scan(DENTRIES, start, end), AT_ONCE)):
            found = (self._inode(decode_entry(value)[0]) for _, value in page)
            yield [inode for inode in found if inode is not None]
            start = page[-1][0] + b"\0"
            await trio.lowlevel.checkpoint()

    async def _restore(self, wanted: Sequence[Restoring]) -> list[Any]:
        """Commit commands once no client caches the rows that they change."""
        changing = {i for lost, command in wanted for i in (lost.inode, command.to_directory)}
        busy = list[int]()
        await self._leases.until_told()
        try:
            await self._clear(changing, busy)
            # Only now is it certain what is there.
            names = [command for _, command in wanted if command.replaces]
            replaced = {self._at(command.to_directory, command.to_name) for command in names}
            await self._clear(replaced - changing - {0}, busy)
            waiters = [self._submit(lost, command) for lost, command in wanted]
            return [await waiter.wait() for waiter in waiters]
        finally:
            self._leases.release(busy)

    def _submit(self, lost: Lost, command: RestoreName) -> Waiter:
        replaced = self._at(command.to_directory, command.to_name) if command.replaces else 0
        return self._leases.submit(command, {lost.inode, command.to_directory, replaced} - {0})

    async def _clear(self, inodes: set[int], busy: list[int]) -> None:
        """Have all clients forget these inodes, and add them to those that stay busy."""
        self._leases.occupy(inodes)
        busy += sorted(inodes)
        await self._leases.clear(inodes)

    def _at(self, directory: int, name: bytes) -> int:
        """Return the inode that has this name; 0 for none."""
        if not 0 < directory < NUMBER_END:
            return 0
        entry = self._tables.get(DENTRIES, key(directory) + name)
        return 0 if entry is None else decode_entry(entry)[0]

    # -- emptying

    async def _empty(self, request: Request) -> BroughtBack:
        message: EmptyTrash = request.message
        if message.directory:
            self._require(message.directory, message.caller, WRITE | EXECUTE)
            return BroughtBack(await self._empty_below(request))
        if message.caller.uid != ROOT.uid:
            raise os_failure(errno.EPERM, "only root empties the whole trash")
        forgotten, most = 0, trash.count(self._tables)
        while forgotten < most:
            batch = trash.ending(self._tables, TIME_MAX_NS, AT_ONCE)
            if not batch:
                break
            forgotten += await self._forget(request, batch)
        return BroughtBack(forgotten)

    async def _empty_below(self, request: Request) -> int:
        """Forget what a directory and its files have lost, and what removed directories had."""
        top, caller = request.message.directory, request.message.caller
        directories, forgotten = [top], 0
        for directory in directories:  # it grows meanwhile
            async for page in self._pages(directory):
                found = (self._inode(lost.inode) for _, versions in page for _, lost in versions)
                inner = (one for one in found if one is not None and one.parent)
                directories += [one.number for one in inner if may(one, caller, EXECUTE)]
        async for inodes in self._inodes_in(top):
            mine = (inode.number for inode in inodes if _may_write(inode, caller))
            forgotten += await self._forget(request, self._contents_of(mine))
        for directory in reversed(directories):
            async for page in self._pages(directory):
                forgotten += await self._forget(request, self._to_forget(directory, page, caller))
        return forgotten

    def _to_forget(self, directory: int, page: trash.Page, caller: Credentials) -> list[bytes]:
        """Return the records of a page that the caller may forget, after those of their files."""
        names = {
            key(directory) + name + b"\0" + key(id): lost.inode
            for name, versions in page
            for id, lost in versions
            if self._may_forget(directory, lost, caller)
        }
        files = (n for n in dict.fromkeys(names.values()) if self._is_given_up(n, names, caller))
        return [*self._contents_of(files), *names]

    def _is_given_up(self, file: int, going: Container[bytes], caller: Credentials) -> bool:
        """Whether the caller may write the file, or only the records in `going` lead to it."""
        inode = self._inode(file)
        if inode is None or _may_write(inode, caller):
            return True
        records = trash.records_of(self._tables, file, AT_ONCE + 1)
        return not inode.nlink and all(at in going for at in records)

    def _contents_of(self, files: Iterable[int]) -> list[bytes]:
        """Return the records of what these files had before they were emptied."""
        found = ((file, trash.of_name(self._tables, file, b"")) for file in files)
        return [key(file) + b"\0" + key(id) for file, versions in found for id, _ in versions]

    def _may_forget(self, directory: int, lost: Lost, caller: Credentials) -> bool:
        """Whether the caller could have removed that name, with all that was in it."""
        parent, victim = self._inode(directory), self._inode(lost.inode)
        if parent is None or victim is None:
            return True
        if not may(parent, caller, WRITE | EXECUTE) or sticky_forbids(parent, victim, caller):
            return False
        return not trash.holds_names(self._tables, victim.number)

    async def _forget(self, request: Request, records: Sequence[bytes]) -> int:
        for start in range(0, len(records), AT_ONCE):
            batch = tuple(records[start : start + AT_ONCE])
            await self._leases.propose(ForgetLost(batch, wholly=True))
            request.is_at_work()
        return len(records)

    # -- for how long

    async def _set_keep(self, request: Request) -> Done:
        message: SetKeep = request.message
        directory = self._require(message.directory, message.caller, 0)
        if not directory.parent:
            raise os_failure(errno.ENOTDIR, f"inode {directory.number}")
        if not owns(directory, message.caller):
            raise os_failure(errno.EPERM, f"directory {directory.number}")
        answer = await self._leases.propose(KeepLost(directory.number, message.days))
        if isinstance(answer, Refused):
            raise Failure(Code(answer.code), answer.message, errno=answer.errno)
        return Done()

    def _get_keep(self, request: Request) -> Kept:
        message: GetKeep = request.message
        days = trash.days_of(self._tables, message.directory)
        return Kept(days, trash.count(self._tables))


def _may_write(inode: Inode, caller: Credentials) -> bool:
    """Whether the caller may write the inode, or could change its mode to that end."""
    return may(inode, caller, WRITE) or owns(inode, caller)
