"""Saves the entries that a replay has left out, in folders of their writers: rule J14.

A *rescue folder* is `dfs-unsaved-HOST-TIME`, with mode 0700, at the top of its writer's own
directories around the entry, so that it is outside of trees that programs manage, such as `.git`.
If the writer may make none there, it is further up. Its file `REPORT` lists what was not applied,
and why. Nothing outside of these folders is changed, but that a writer's own file moves into one if
it could not get its new name.

These are ordinary calls of the mount, so a further pause does not disturb them.
"""

import errno
import logging
import os
import re
import stat
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from itertools import count, pairwise, takewhile
from typing import Any

from msgspec.structs import replace

from dfs.client.client import Client
from dfs.client.file.open_file import OpenFile
from dfs.client.replay.journal import Change, Entry, Origin, Write
from dfs.client.replay.repetition import CHANGED, GONE, TAKEN, Unapplied, caller_of
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.layout import NAME_MAX_BYTES
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.erasure import Erased, FindErased
from dfs.messages.metadata import Answer
from dfs.messages.rows import Wanted
from dfs.rules.levels import ERASED_INODES
from dfs.rules.namespace import permissions, queries
from dfs.rules.namespace.storage_classes import key_of, when_restored

log = logging.getLogger(__name__)

REPORT = b"NOT-APPLIED.txt"
PREFIX = "dfs-unsaved-"
SPACE_AGAIN_S = 10.0  # between two attempts while space or quota is lacking
_DEPTH_MAX = 4096
_PAGE = 1024  # names
_PIECE_BYTES = 1 << 20
_NO_KEY = "its storage class has a key, which no copy can get"
_HEAD = """\
The mount on {host} was cut off from the cluster. When it returned, it could not apply these
changes of yours without undoing somebody else's. What they had written is in this folder.

"""


@dataclass(slots=True)
class Circumstances:
    """What the mount knew when its session ended."""

    origins: Mapping[int, Origin]
    versions: Mapping[int, int]  # that files have after the replay, unless others have changed them
    knows_inodes: bool = True  # their numbers still mean the same files
    was_erased: bool = False  # an erasure has run since


@dataclass(slots=True)
class _Folder:
    inode: int
    caller: Credentials
    path: str
    lines: dict[str, None] = field(default_factory=dict)


class Rescue:
    """The rescue of one replay's entries. `paths` are the folders that it has made."""

    def __init__(self, client: Client, host: str, known: Circumstances, top: int = 0) -> None:
        self._top = top or client.root_inode  # of what the mount shows
        self._client, self._known, self._host = client, known, host
        now = datetime.fromtimestamp(client.now_ns() // 10**9, UTC)
        self._name = f"{PREFIX}{re.sub(r'[^\w.-]', '_', host)[:64]}-{now:%Y%m%dT%H%M%SZ}".encode()
        self._folders: dict[tuple[int, int], _Folder] = {}  # by uid and the entries' directory
        self._copies: dict[int, int] = {}  # by the inode that programs have used
        self._new: set[int] = set()  # those that exist only in a rescue folder
        self._takes_data: dict[int, bool] = {}  # likewise: whether its copy has the right key
        # Where the names are that programs have made.
        self._places: dict[tuple[int, bytes], tuple[int, bytes]] = {}
        self._file: OpenFile | None = None
        self._was_erased = known.was_erased
        self.lost = 0  # entries that could not be saved

    @property
    def folders(self) -> dict[int, str]:
        """The paths of the rescue folders, by their inodes."""
        return {folder.inode: folder.path for folder in self._folders.values()}

    async def run(self, unapplied: Iterable[Unapplied]) -> None:
        for one in unapplied:
            await self._patiently(partial(self._save, *one))
        for folder in {folder.inode: folder for folder in self._folders.values()}.values():
            await self._patiently(partial(self._write_report, folder))
        await self._patiently(self._close)

    async def _patiently(self, work: Callable[[], Awaitable[None]]) -> None:
        for attempt in count():
            try:
                await work()
                break
            except Failure as failure:
                if failure.errno not in (errno.ENOSPC, errno.EDQUOT):
                    self.lost += 1
                    level = logging.ERROR if self.lost == 1 else logging.DEBUG
                    log.log(level, "%s: a change is lost: %s", self._host, failure.message)
                    break
                if not attempt:
                    text = "%s: changes that have to be saved aside wait for space: %s"
                    log.warning(text, self._host, failure.message)
            await self._client.env.clock.sleep(SPACE_AGAIN_S)

    async def _save(self, entry: Entry, reason: str) -> None:
        if await self._may_be_erased(entry):
            self.lost += 1
            log.warning("%s: a change is dropped, since its file may have been erased", self._host)
        elif isinstance(entry, Write):
            await self._write(entry, reason)
        else:
            await self._change(entry, reason)

    async def _may_be_erased(self, entry: Entry) -> bool:
        """After one erased inode all count that are gone: the masters never had those below it."""
        about = [entry.inode] if isinstance(entry, Write) else ops.named(entry.numbered.operation)
        for inode in about if self._was_erased or self._known.knows_inodes else ():
            if inode not in self._copies and not (
                (row := await self._attributes(inode)) and row.nlink
            ):
                self._was_erased = self._was_erased or await self._is_erased(inode)
                if self._was_erased:
                    return True
        return False

    async def _is_erased(self, inode: int) -> bool:
        """Heartbeats show an erasure only from its cleaning on, so the leader is asked."""
        client = self._client.known_client(inode)
        if client.level >= ERASED_INODES:
            with ignoring(*Code):
                return bool((await client.cluster_call(FindErased((inode,)), Erased)).inodes)
        return False

    async def _attributes(self, inode: int) -> Attributes | None:
        with ignoring(Code.ERRNO):
            return await self._client.attributes(inode) if inode else None
        return None

    # -- data

    async def _write(self, write: Write, reason: str) -> None:
        copy, caller = await self._copy_of(write.inode, write, reason), write.caller
        if not await self._has_key(write.inode, caller):
            raise Failure(Code.ERRNO, f"inode {write.inode}: {_NO_KEY}", errno=errno.EXDEV)
        file = await self._open(copy)
        if write.clearing is None:
            end = await file.lease.size() if write.appends else 0
            await file.write(max(write.offset, end), write.data, caller)
        else:
            length_bytes = write.stop - write.offset
            await file.clear(write.offset, length_bytes, write.clearing, caller, grows=write.grows)

    async def _open(self, inode: int) -> OpenFile:
        if self._file is None or self._file.inode != inode:
            await self._close()
            self._file = await self._client.open_file(inode, ROOT, write=True)
        return self._file

    async def _close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            try:
                await file.sync()
            finally:
                await file.close()

    async def _copy_of(
        self, inode: int, entry: Entry, reason: str, *, is_empty: bool = False
    ) -> int:
        """Return the file that takes the writes of that inode."""
        if inode in self._copies:
            return self._copies[inode]
        origin, caller = self._known.origins.get(inode, Origin()), caller_of(entry)
        folder = await self._folder(origin.directory, caller)
        old_name = await self._name_of(inode, origin.directory)
        create = ops.Create(folder.inode, old_name, 0o600, True, folder.caller)
        copy, name = await self._make(create)
        assert isinstance(copy, Attributes)
        self._copies[inode] = copy.inode
        self._places[origin.directory, old_name] = folder.inode, name
        if not await self._has_key(inode, caller):
            return copy.inode
        has_rest = is_empty or await self._copy_contents(inode, copy.inode, caller)
        what = (
            "the file with your writes" if has_rest else "only your last writes, at their offsets"
        )
        path = await self._path(origin.directory, old_name)
        folder.lines[f"{path}: not written, since {reason}. {quoted(name)} has {what}."] = None
        return copy.inode

    async def _has_key(self, inode: int, caller: Credentials) -> bool:
        """Give the file's class to its copy. False if the copy would lack the key of that class."""
        if inode not in self._takes_data:
            origin = self._known.origins.get(inode, Origin())
            wanted, copy = origin.storage_class, await self._client.attributes(self._copies[inode])
            if self._known.knows_inodes and (present := await self._attributes(inode)):
                wanted = when_restored(wanted, present.storage_class)
            given = await self._set_class(copy, wanted, (inode, origin.directory))
            self._takes_data[inode] = key_of(wanted) in (0, key_of(given))
            if not self._takes_data[inode]:
                name = await self._name_of(inode, origin.directory)
                line = f"{await self._path(origin.directory, name)}: your writes are lost, since "
                (await self._folder(origin.directory, caller)).lines[f"{line}{_NO_KEY}."] = None
        return self._takes_data[inode]

    async def _set_class(self, row: Attributes, wanted: int, models: Iterable[int] = (0,)) -> int:
        """Return the class that it has afterwards. A credential needs a model with that class."""
        for model in models if wanted not in (0, row.storage_class) else ():
            with ignoring(Code.ERRNO, Code.CONFIG):
                await self._client.perform(ops.SetClass(row.inode, wanted, ROOT, like=model))
                return wanted
        return row.storage_class

    async def _copy_contents(self, inode: int, copy: int, caller: Credentials) -> bool:
        """Returns False if the file is gone, the caller may not read it, or space is lacking."""
        if not self._known.knows_inodes:
            return False
        target = await self._open(copy)
        with ignoring(Code.ERRNO, Code.DISK, Code.CORRUPT, Code.NO_REPLICA):
            rows = self._client.known_client(inode).shared.rows
            row = await rows.ask(partial(queries.inode_record, number=inode), Wanted(inode))
            if permissions.may(row, caller, permissions.READ):
                source = await self._client.open_file(inode, caller, write=False)
                try:
                    await _copy(source, target)
                finally:
                    await source.close()
                await self._client.set_attributes(_resized(copy, source.size_bytes))
                return True
        await self._client.set_attributes(_resized(copy, 0))
        return False

    # -- names and attributes

    async def _change(self, change: Change, reason: str) -> None:
        operation = change.numbered.operation
        subject = change.found[0].number if change.found and change.found[0] else 0
        match operation:
            case ops.SetAttributes(size_bytes=int(size)):
                copy = await self._copy_of(subject, change, reason, is_empty=not size)
                await self._client.set_attributes(replace(operation, inode=copy, keep_tail=False))
            case ops.Create() | ops.MakeDirectory() | ops.MakeSymlink() | ops.MakeNode():
                made = await self._add(operation, operation.parent, operation.name, reason)
                assert isinstance(made, Attributes)
                self._copies[change.numbered.number] = made.inode
                self._new.add(change.numbered.number)
            case ops.MakeLink() if subject in self._copies:
                link = replace(operation, inode=self._copies[subject])
                await self._add(link, operation.parent, operation.name, reason)
            case ops.Rename():
                await self._rename(change, operation, reason)
            case ops.SetAttributes() | ops.SetXattr() | ops.RemoveXattr() if (
                subject in self._copies
            ):
                with ignoring(Code.ERRNO):
                    await self._client.perform(replace(operation, inode=self._copies[subject]))
                await self._note_unless_new(change, reason)
            case ops.Unlink() | ops.RemoveDirectory() if subject in self._new:
                parent, name = self._places.pop((operation.parent, operation.name), (0, b""))
                with ignoring(Code.ERRNO):
                    await self._client.perform(replace(operation, parent=parent, name=name))
            case _:
                await self._note_unless_new(change, reason)

    async def _note_unless_new(self, change: Change, reason: str) -> None:
        operation: Any = change.numbered.operation
        if hasattr(operation, "parent"):
            directory, name = operation.parent, operation.name
        elif operation.inode in self._new:
            return
        else:
            directory = self._known.origins.get(operation.inode, Origin()).directory
            name = await self._name_of(operation.inode, directory)
        folder, path = (
            await self._folder(directory, operation.caller),
            await self._path(directory, name),
        )
        folder.lines[f"{path}: {_UNDONE.get(type(operation), 'not changed')}, since {reason}."] = (
            None
        )

    async def _add(self, operation: Any, directory: int, name: bytes, reason: str) -> Answer:
        """Make a name in the copy of its directory, or else in a rescue folder."""
        folder = (
            None if directory in self._copies else await self._folder(directory, operation.caller)
        )
        parent = self._copies[directory] if folder is None else folder.inode
        if isinstance(operation, ops.Rename):
            placed = replace(operation, new_parent=parent, flags=ops.RenameFlags.NOREPLACE)
            made, new_name = await self._make(placed, "new_name")
        else:
            made, new_name = await self._make(replace(operation, parent=parent))
        self._places[directory, name] = parent, new_name
        if folder is not None:
            path = await self._path(directory, name)
            folder.lines[f"{path}: not made, since {reason}. Yours is {quoted(new_name)}."] = None
        return made

    async def _make(self, operation: Any, field: str = "name") -> tuple[Answer, bytes]:
        """Carry out an operation that makes a name, with another name if that one is taken."""
        wanted: bytes = getattr(operation, field)
        if isinstance(operation, ops.Create):
            operation = replace(operation, exclusive=True)
        for number in count(1 if wanted != REPORT else 2):
            name = wanted if number == 1 else b"%s.%d" % (wanted[: NAME_MAX_BYTES - 8], number)
            with ignoring(errno.EEXIST):
                return await self._client.perform(replace(operation, **{field: name})), name
        raise AssertionError("count has no end")

    async def _rename(self, change: Change, rename: ops.Rename, reason: str) -> None:
        """What is saved follows its new name. So does a file that could not get that name."""
        place = self._places.pop((rename.parent, rename.name), None)
        if place is None and await self._may_move(change, rename, reason):
            place = rename.parent, rename.name
        if place is not None:
            with ignoring(Code.ERRNO):
                moved = replace(rename, parent=place[0], name=place[1], expects=None)
                await self._add(moved, rename.new_parent, rename.new_name, reason)
                return
        await self._note_unless_new(change, reason)

    async def _may_move(self, change: Change, rename: ops.Rename, reason: str) -> bool:
        """Whether the source is the caller's own file, on which nobody else has worked since."""
        source, is_swap = change.found[0], rename.flags & ops.RenameFlags.EXCHANGE
        if source is None or is_swap or reason not in (CHANGED, TAKEN, GONE):
            return False
        if stat.S_ISREG(source.mode) and source.uid == rename.caller.uid:
            with ignoring(Code.ERRNO):
                found = await self._client.lookup(rename.parent, rename.name)
                is_same = found.inode == source.number
                return is_same and found.data_version == self._known.versions.get(found.inode)
        return False

    # -- folders

    async def _folder(self, directory: int, caller: Credentials) -> _Folder:
        at = caller.uid, directory
        if at not in self._folders:
            self._folders[at] = await self._new_folder(directory, caller)
        return self._folders[at]

    async def _new_folder(self, directory: int, caller: Credentials) -> _Folder:
        """If the writer may make no directory anywhere, root makes it at the top."""
        own = await self._attributes(directory)
        below = takewhile(lambda up: up != self._top, await self._upwards(directory))
        places = await self._from_own_top([*below, self._top], caller)
        root = self._client.root_inode  # a volume may be gone
        for parent, maker in (*((up, caller) for up in places), (self._top, ROOT), (root, ROOT)):
            if (caller.uid, parent) in self._folders:
                return self._folders[caller.uid, parent]
            try:
                made, name = await self._make(ops.MakeDirectory(parent, self._name, 0o700, maker))
            except Failure as failure:
                if (maker is ROOT and parent == root) or failure.code is not Code.ERRNO:
                    raise
                continue
            assert isinstance(made, Attributes)
            owner = ops.SetAttributes(made.inode, maker, mode=0o700, uid=caller.uid, gid=caller.gid)
            with ignoring(Code.ERRNO):  # a credential may map the caller to another user
                await self._client.set_attributes(owner)
            await self._set_class(made, own.storage_class if own else 0)
            folder = _Folder(made.inode, caller, await self._path(parent, name, is_present=True))
            self._folders[caller.uid, parent] = folder
            return folder
        raise AssertionError("the last attempt raises")

    async def _from_own_top(self, upwards: list[int], caller: Credentials) -> list[int]:
        """Skip directories while the next is the caller's, with the same quota, class and shard."""
        for at, pair in enumerate(pairwise(upwards)):
            below, above = [await self._attributes(one) for one in pair]
            if below is None:
                continue
            if above is None or above.uid != caller.uid or self._kind(below) != self._kind(above):
                return upwards[at:]
        return upwards[-1:]

    def _kind(self, row: Attributes) -> object:
        return row.quota, row.storage_class, self._client.known_client(row.inode).shard

    async def _upwards(self, directory: int) -> list[int]:
        """Return the directory and those above it, also if it is gone. The root is the last."""
        found, root = dict[int, None](), self._client.root_inode
        while directory and directory not in found and len(found) < _DEPTH_MAX:
            found[directory] = None
            above = self._known.origins.get(directory, Origin()).directory
            with ignoring(Code.ERRNO):
                above = (await self._client.lookup(directory, b"..")).inode
            directory = 0 if directory == root else above
        return list(found | {root: None})

    async def _name_of(self, inode: int, directory: int, *, is_present: bool = False) -> bytes:
        """Its name in the directory, or else the one that it had."""
        may_look = directory and (is_present or self._known.knows_inodes)
        last = self._known.origins.get(inode, Origin()).name
        with ignoring(Code.ERRNO):
            if may_look and last and (await self._client.lookup(directory, last)).inode == inode:
                return last
        cookie, is_complete = 0, not may_look
        with ignoring(Code.ERRNO):
            while not is_complete:
                page = await self._client.read_directory(directory, cookie, _PAGE)
                for entry in page.entries:
                    if entry.attributes.inode == inode and entry.name not in (b".", b".."):
                        return entry.name
                    cookie = entry.cookie
                is_complete = page.complete or not page.entries
        return last or b"inode-%d" % inode

    async def _path(self, directory: int, name: bytes, *, is_present: bool = False) -> str:
        """`is_present`: the directory's number is that of today, and not from the journal."""
        upwards = await self._upwards(directory)
        names = [await self._name_of(*pair, is_present=is_present) for pair in pairwise(upwards)]
        return quoted(b"/".join((b"", *reversed(names), name)))

    async def _write_report(self, folder: _Folder) -> None:
        text = _HEAD.format(host=self._host) + "".join(f"{line}\n" for line in folder.lines)
        report = await self._client.perform(
            ops.Create(folder.inode, REPORT, 0o600, False, folder.caller)
        )
        assert isinstance(report, Attributes)
        file, data = await self._open(report.inode), text.encode(errors="backslashreplace")
        for at in range(0, len(data), _PIECE_BYTES):
            await file.write(at, data[at : at + _PIECE_BYTES], folder.caller)


_UNDONE: dict[type, str] = {
    ops.Unlink: "not removed",
    ops.RemoveDirectory: "not removed",
    ops.Rename: "not renamed",
    ops.MakeLink: "not linked",
}


def _resized(inode: int, size_bytes: int) -> ops.SetAttributes:
    return ops.SetAttributes(inode, ROOT, size_bytes=size_bytes, through_handle=True)


async def _copy(source: OpenFile, target: OpenFile) -> None:
    """Share the chunks where that is possible. Holes stay holes."""
    offset = 0
    while done := await target.clone(source, offset, offset, source.size_bytes - offset):
        offset += done
    with ignoring(errno.ENXIO):
        while (offset := await source.seek(offset, os.SEEK_DATA)) < source.size_bytes:
            data = await source.read(offset, _PIECE_BYTES)
            await target.write(offset, data)
            offset += len(data) or _PIECE_BYTES
