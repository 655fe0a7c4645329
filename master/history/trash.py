"""Answers requests about the trash: lists lost names, and purges them on request.

`master.state.trash` has the records and says how long they are kept. `restores` brings them back,
and `trash_limits` purges them when their time is over, or earlier.
"""

import copy
import errno
from collections.abc import AsyncIterator, Callable, Container, Iterable, Sequence
from functools import partial
from itertools import groupby, islice

import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure, os_failure
from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Credentials, Done, Refused
from dfs.messages.trash import (
    BroughtBack,
    EmptyTrash,
    FindLosses,
    FindLossesOf,
    GetKeep,
    GetSight,
    How,
    Judged,
    JudgePast,
    Kept,
    ListEmptied,
    ListLost,
    Losses,
    LossesOf,
    LostName,
    LostNames,
    PurgeLost,
    SetKeep,
    ShowLost,
    Sighted,
)
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may, owns, sticky_forbids
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import NUMBER_END, TIME_MAX_NS, Inode, key, key_number
from dfs.rules.namespace.snapshot_inodes import present_of
from dfs.rules.namespace.tables import Tables
from master.chunks.servers import Chunkservers
from master.history.private import (
    Asker,
    Earlier,
    Line,
    Sight,
    directories_of,
    has_been_closed,
    sight,
    wanting_names,
)
from master.history.restore_steps import entries, may_see
from master.history.restores import Restores
from master.history.trash_limits import TrashLimits
from master.leases.leases import Leases
from master.shared import Shared
from master.state import trash
from master.state.commands import ForgetLost, KeepLost, WakeKept
from master.state.trash import Found, Lost, Note, openings, records, trash_usage, trees

PAGE = 500  # names in an answer
AT_ONCE = 256  # names that are purged together
HOUR_NS = trees.PART_NS


class Trash:
    """The handlers of the trash, and the task that empties it."""

    def __init__(
        self,
        shared: Shared,
        leases: Leases,
        chunkservers: Chunkservers,
        want_names: Callable[[], None],
    ) -> None:
        self._want_names = want_names
        self._tables, self._leases = shared.tables, leases
        self.limits = TrashLimits(shared, leases, chunkservers)
        self.restores = Restores(shared, leases, want_names)
        self.run, self.lacks_space = self.limits.run, self.limits.lacks_space
        chunkservers.frees_space = self.limits.frees_space

    def handlers(self) -> Handlers:
        return {
            ListLost: self._list,
            ListEmptied: self._list_emptied,
            FindLosses: self._find_losses,
            FindLossesOf: self._find_losses_of,
            ShowLost: self._show,
            JudgePast: self._judge,
            GetSight: self._get_sight,
            EmptyTrash: self._empty,
            PurgeLost: self._purge_named,
            SetKeep: self._set_keep,
            GetKeep: self._get_keep,
            **self.restores.handlers(),
        }

    def seeing(self, tables: Tables) -> Trash:
        """Return this service for a credential, with its view of the records."""
        other = copy.copy(self)
        other._tables = tables
        other.restores = self.restores.seeing(tables)
        return other

    # -- looking

    def _list(self, request: Request) -> LostNames:
        message: ListLost = request.message
        if self._require(message.directory, message.caller, READ).parent:
            self._require(message.directory, message.caller, EXECUTE)
        shown = self._showing(message)
        if message.name is not None:
            found = trash.of_name(self._tables, message.directory, message.name, notes=True)
            arrived_ns = self._arrived_ns(message)
            visible = sight(
                self._tables, message.caller, message.directory, above_ns=message.above_ns
            )
            closed_ns = visible.closed_until_ns
            names = list(shown(message.name, found))
            return LostNames(tuple(names), True, arrived_ns=arrived_ns, closed_until_ns=closed_ns)
        names, after, seen = list[LostName](), b"", 0
        lost = trash.in_directory(self._tables, message.directory, message.after, notes=True)
        for name, versions in groupby(lost, key=lambda one: one[0]):
            # Pages end between two names.
            if seen >= PAGE and (names or message.moved or message.below):
                return LostNames(tuple(names), False, after)
            found = [(id, record) for _, id, record in versions]
            names += shown(name, found)
            after, seen = name, seen + len(found)
        return LostNames(tuple(names), True)

    def _list_emptied(self, request: Request) -> LostNames:
        asked: ListEmptied = request.message
        self._require(asked.directory, asked.caller, READ | EXECUTE)
        found, page = list[LostName](), entries(self._tables, asked.directory, asked.after, PAGE)
        for name, file in page:
            versions = [] if file.parent else trash.of_name(self._tables, file.number, b"")
            if versions and may(file, asked.caller, READ):
                of_file = ListLost(
                    file.number,
                    asked.caller,
                    moved=True,
                    place=asked.directory,
                    above_ns=asked.above_ns,
                )
                shown = self._showing(of_file)
                found += (replace(one, file=file.number) for one in shown(name, versions))
        return LostNames(tuple(found), len(page) < PAGE, page[-1][0] if page else b"")

    def _showing(self, asked: ListLost) -> Callable[[bytes, list[Found]], Iterable[LostName]]:
        """Return a filter for the records of a name that were requested, and may be seen."""
        extension = trees.extension(self._tables, asked.directory)
        since_ns = max(asked.since_ns, self._arrived_ns(asked))
        visible = sight(
            self._tables, asked.caller, asked.directory, asked.place, above_ns=asked.above_ns
        )

        def shown(name: bytes, versions: list[Found]) -> Iterable[LostName]:
            for id, lost in versions:
                is_within = lost.lost_ns >= since_ns and visible.includes(lost)
                if is_within and self._is_shown(asked, name, lost):
                    yield from self._listed(asked, name, (id, lost), extension.end_of(id, lost))

        return shown

    def _arrived_ns(self, asked: ListLost) -> int:
        return asked.below and trees.arrived_ns(self._tables, asked.place, asked.below)

    def _is_shown(self, asked: ListLost, name: bytes, lost: Lost) -> bool:
        if lost.note and not (asked.evicted and lost.note == Note.EVICTED and name != records.MANY):
            return False
        is_moved = lost.origin == records.Origin.OTHER_DIRECTORY
        return not is_moved or (asked.moved and may_see(self._tables, lost, asked.caller))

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

    def _find_losses_of(self, request: Request) -> LossesOf:
        asked: FindLossesOf = request.message
        found = trash_usage.lost_by(self._tables, asked.uid % 2**32, asked.after)
        page, known = list(islice(found, 8 * PAGE)), {ROOT_INODE: True}
        holders = dict.fromkeys(key_number(at) for _, at in page)
        directories = tuple(number for number in holders if self._is_below(number, known))
        return LossesOf(directories, page[-1][0] if len(page) == 8 * PAGE else b"")

    def _is_below(self, number: int, known: dict[int, bool]) -> bool:
        """Climb to a directory for which the answer is known, and note it for those passed."""
        ancestors = list[int]()
        while number not in known:
            inode = self._inode(number)
            if (
                inode is None
                or not (inode.nlink and inode.parent)
                or len(ancestors) > PATH_MAX_BYTES
            ):
                return False
            ancestors.append(number)
            number = inode.parent
        known.update(dict.fromkeys(ancestors, known[number]))
        return known[number]

    async def _show(self, request: Request) -> Done:
        asked: ShowLost = request.message
        lost = dict(trash.of_name(self._tables, asked.directory, asked.name)).get(asked.id)
        visible = sight(self._tables, asked.caller, asked.directory, above_ns=asked.above_ns)
        if lost is None or not visible.includes(lost):
            raise os_failure(errno.ENOENT, f"name {asked.name!r} is not in the trash any more")
        self._require(lost.inode, asked.caller, READ)
        place = asked.directory, asked.name
        with wanting_names(self._want_names):
            if has_been_closed(self._tables, asked.caller, *place, (asked.id, lost)):
                raise os_failure(errno.EACCES, f"the versions of name {asked.name!r}")
        if trash.is_kept(self._tables, lost.inode):
            await self._leases.propose(WakeKept(lost.inode))
        return Done()

    def _judge(self, request: Request) -> Judged:
        asked: JudgePast = request.message
        inode, holder = present_of(asked.inode), present_of(asked.directory)
        earlier = Earlier(inode, asked.mode, asked.uid, holder, asked.name, asked.since_ns)
        line = Line(self._tables, Asker.of(asked.caller), earlier, present_of(asked.top))
        with wanting_names(self._want_names):
            permissions = sum(filter(line.is_open, (READ, EXECUTE)))
        return Judged(permissions, tuple(line.seen.items()))

    def _get_sight(self, request: Request) -> Sighted:
        asked: GetSight = request.message
        directories = directories_of(self._tables, asked.directory)
        above = (one for at in directories[:1] for one in openings.upwards(self._tables, at))
        top = next((one.number for one in above if one.parent == ROOT_INODE), 0)
        return Sighted(sight(self._tables, asked.caller, asked.directory).closed_until_ns, top)

    def _listed(
        self, asked: ListLost, name: bytes, found: Found, ends_ns: int
    ) -> Iterable[LostName]:
        id, lost = found
        inode = self._inode(lost.inode)
        record = partial(
            LostName,
            name=name,
            id=id,
            how=How(lost.how),
            lost_ns=lost.lost_ns,
            ends_ns=ends_ns,
            uid=lost.uid,
            since_ns=lost.since_ns,
        )
        if lost.note:
            yield record(inode=0, mode=0, size_bytes=0, mtime_ns=0)
        elif inode is not None:
            yield record(
                inode=inode.number,
                mode=inode.mode,
                size_bytes=inode.size_bytes,
                mtime_ns=inode.mtime_ns,
                renamed=bool(lost.origin and name),
                has_moved_on=lost.has_moved_on,
                is_deleted=lost.is_deleted,
                born_ns=inode.btime_ns,
                attributes=inode.attributes() if asked.with_attributes else None,
            )

    def _inode(self, number: int) -> Inode | None:
        return find_inode(self._tables, number)

    def _require(self, number: int, caller: Credentials, access: int) -> Inode:
        inode = self._inode(number)
        if inode is None:
            raise os_failure(errno.ENOENT, f"inode {number}")
        if not may(inode, caller, access):
            raise os_failure(errno.EACCES, f"the trash of inode {number}")
        return inode

    # -- emptying

    async def _pages(self, directory: int) -> AsyncIterator[trash.Page]:
        """Yield what a directory has lost, a few names at a time."""
        after = b""
        while page := trash.page(self._tables, directory, after, AT_ONCE):
            yield page
            after = page[-1][0]
            await trio.lowlevel.checkpoint()

    async def _inodes_in(self, directory: int) -> AsyncIterator[list[Inode]]:
        """Yield the inodes that have a name in a directory, a few at a time."""
        after = b""
        while page := entries(self._tables, directory, after, AT_ONCE):
            yield [inode for _, inode in page]
            after = page[-1][0]
            await trio.lowlevel.checkpoint()

    async def _empty(self, request: Request) -> BroughtBack:
        message: EmptyTrash = request.message
        if message.directory:
            self._require(message.directory, message.caller, WRITE | EXECUTE)
            return BroughtBack(await self._empty_below(request))
        if message.caller.uid != ROOT.uid:
            raise os_failure(errno.EPERM, "only root empties the whole trash")
        forgotten, after, left = 0, b"", trash_usage.total(self._tables)
        while left > 0:  # names are lost meanwhile, so this might never end otherwise
            page = list(islice(records.by_end(self._tables, TIME_MAX_NS, after), AT_ONCE))
            if not page:
                break
            keys = [at for _, at in page if trash.find(self._tables, at) is not None]
            after, left = page[-1][0], left - len(keys)
            forgotten += await self._purge(request, keys)
        return BroughtBack(forgotten)

    async def _empty_below(self, request: Request) -> int:
        """Purge what a directory and its files have lost, and what removed directories had."""
        top, caller = request.message.directory, request.message.caller
        forgotten, visible = 0, sight(self._tables, caller, top)
        async for inodes in self._inodes_in(top):
            mine = (inode.number for inode in inodes if _may_write(inode, caller))
            forgotten += await self._purge(request, self._contents_of(mine, visible))
        return forgotten + await self._purge_trees(request, [top], caller)

    async def _purge_named(self, request: Request) -> BroughtBack:
        asked: PurgeLost = request.message
        forgotten, above = 0, self._require(asked.directory, asked.caller, WRITE | EXECUTE)
        for start in range(0, len(asked.lost), AT_ONCE):
            page = [
                (
                    name,
                    [
                        one
                        for one in trash.of_name(self._tables, above.number, name)
                        if one[0] == id
                    ],
                )
                for name, id in asked.lost[start : start + AT_ONCE]
            ]
            found = (self._inode(lost.inode) for _, versions in page for _, lost in versions)
            removed = [
                one.number
                for one in found
                if one and one.parent and not one.nlink
                if may(one, asked.caller, EXECUTE) and not sticky_forbids(above, one, asked.caller)
            ]
            await self._purge_trees(request, removed, asked.caller)
            keys = self._to_purge(above.number, page, asked.caller, only_last=True)
            await self._purge(request, keys)
            forgotten += sum(key_number(at) == above.number for at in keys)
        return BroughtBack(forgotten)

    async def _purge_trees(
        self, request: Request, directories: list[int], caller: Credentials
    ) -> int:
        """Purge what these directories have lost, and what the removed ones among that had."""
        forgotten = 0
        for directory in directories:  # it grows meanwhile
            async for page in self._pages(directory):
                found = (self._inode(lost.inode) for _, versions in page for _, lost in versions)
                inner = (one for one in found if one is not None and one.parent)
                directories += [one.number for one in inner if may(one, caller, EXECUTE)]
        for directory in reversed(directories):
            async for page in self._pages(directory):
                forgotten += await self._purge(request, self._to_purge(directory, page, caller))
        return forgotten

    def _to_purge(
        self, directory: int, page: trash.Page, caller: Credentials, *, only_last: bool = False
    ) -> list[bytes]:
        """Return the records of a page that the caller may purge, after those of their files.

        `only_last`: a file that still has a name keeps its earlier contents.
        """
        visible = sight(self._tables, caller, directory)
        names = {
            key(directory) + name + b"\0" + key(id): lost.inode
            for name, versions in page
            for id, lost in versions
            if visible.includes(lost) and self._may_purge(directory, lost, caller)
        }
        files = (n for n in dict.fromkeys(names.values()) if self._is_given_up(n, names, caller))
        if only_last:
            files = (n for n in files if not ((inode := self._inode(n)) and inode.nlink))
        return [*self._contents_of(files, visible), *names]

    def _is_given_up(self, file: int, purged: Container[bytes], caller: Credentials) -> bool:
        """Whether the caller may write the file, or only the records in `purged` lead to it."""
        inode = self._inode(file)
        if inode is None or _may_write(inode, caller):
            return True
        names = trash.records_of(self._tables, file, AT_ONCE + 1)
        return not inode.nlink and all(at in purged for at in names)

    def _contents_of(self, files: Iterable[int], visible: Sight) -> list[bytes]:
        """Return the records of what these files had before they were emptied."""
        found = ((file, trash.of_name(self._tables, file, b"", notes=True)) for file in files)
        return [
            key(file) + b"\0" + key(id)
            for file, versions in found
            for id, lost in versions
            if visible.includes(lost)
        ]

    def _may_purge(self, directory: int, lost: Lost, caller: Credentials) -> bool:
        """Whether the caller could have removed that name, with all that was in it."""
        parent, victim = self._inode(directory), self._inode(lost.inode)
        if parent is None or victim is None:
            return True
        if not may(parent, caller, WRITE | EXECUTE) or sticky_forbids(parent, victim, caller):
            return False
        return not trash.holds_names(self._tables, victim.number)

    async def _purge(self, request: Request, keys: Sequence[bytes]) -> int:
        """Purge records. Returns how many of them were names that are kept."""
        found = (trash.find(self._tables, at) for at in keys)
        names = sum(lost is not None and not lost.note for lost in found)
        if names:
            self.limits.note_emptied()
        for start in range(0, len(keys), AT_ONCE):
            batch = tuple(keys[start : start + AT_ONCE])
            await self._leases.propose(ForgetLost(batch, wholly=True))
            request.is_at_work()
        return names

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
