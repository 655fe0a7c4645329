"""Public names that dfs no longer uses. `dfs.aliases` leads older programs to them.

Nothing else imports this module. These names are unused too, but stay in their own modules:
`check_links`, `page_after`, `Feed.wait_past`, `OpenId.claims_after`, `name_parts`, `GROUP_MIN`,
`AVOID_S`, `FIRST_PIN` and `WriterQueues`.
"""

from __future__ import annotations

import errno
import re
import sys
import urllib.request
from collections import namedtuple
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from typing import Any

import trio

from dfs.client import OpenFile
from dfs.client.rows.inode_state import OWNED
from dfs.client.tree import naming
from dfs.errors import Code, Failure
from dfs.files.content import Version
from dfs.files.encrypted import record_if_encrypted
from dfs.files.inheritance import take_after
from dfs.files.replacing import NewFile
from dfs.files.user_files import Files
from dfs.layout import CHUNK_BYTES, FILE_MAX_BYTES
from dfs.messages.common import ROOT, Attributes
from dfs.messages.metadata import CloseInode
from dfs.messages.operations import Create, Unlink
from dfs.namespace.queries import find_inode
from dfs.namespace.records import decode_entry, key_number
from dfs.namespace.tables import DENTRIES
from dfs.runtime.subprocesses import ForkServer

ANNOUNCED_BLOCKS = 64
AWAY_EPOCHS = 1 << 32
CAPABILITY = b"security.capability"
LOOK_S, PAGES_S = 1.0, 0.1
UMASK = 0o022


# -- `ClusterSource` and `ClusterTarget`


class NoRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_: object) -> None:
        return None


def _files(session: Any) -> Files:
    return Files(session.env, session.client, session.caller)


def source_arguments(session: Any, file: OpenFile, path: bytes) -> tuple[Version, bytes]:
    version = Version(_files(session), file)
    version._is_clone = True  # so it is read as it is, even while it changes
    return version, path


def target_arguments(session: Any, file: OpenFile, places: Any, old: object) -> tuple[Any, ...]:
    """The file to replace is looked up at the end, so `old` is not needed."""
    (temporary, final), made = places, file.attributes
    new = NewFile(_files(session), temporary.parent, temporary.name, made, made.mode & 0o777)
    new.file, new._is_open = file, True
    return session, new, final


async def share(self: Any, source: Any) -> Any:
    """Share the source's chunks. Both files then continue after the shared part."""
    clone = self.new.file.clone
    with naming(self._place.path):
        while done := await clone(source.file, source.offset, self._offset, FILE_MAX_BYTES):
            source.offset += done
            self._offset += done
    return self._offset


async def know(self: Any, source: Any) -> None:
    """Read S3's record of the source. Without it, an encrypted object could not be read."""
    self._record = await record_if_encrypted(self.new.files, source.version.attributes, source.file)


async def inherit(session: Any, new: Attributes, old: Attributes, *, access: bool) -> None:
    """Give a new file the attributes of the one that it replaces: see `take_after`."""
    if access:
        await take_after(_files(session), new, old)


# -- the web gateway's `Destination` and `Parts`


def as_root(self: Any) -> Files:
    """Return the files for removing a hidden name, whoever owns its file by now."""
    return Files(self.files.env, self.files.client, ROOT, lasts=True)


async def mode(self: Any) -> int:
    """Return the new file's first mode. A replacement is private."""
    return 0o666 if (await self.place()).old is None else 0o600


async def create(self: Any, mode: int) -> tuple[bytes, OpenFile]:
    """Create a file with a hidden name."""
    folder, files = self.folder.inode, self.files
    name = await self.leftovers.new_name(folder)
    return name, await files.client.create_file(
        Create(folder, name, mode, True, files.caller, UMASK)
    )


def guesses(self: Any) -> Any:
    return import_module("dfs.gateway.accounts.login_throttle").Attempts(self.env.clock)


# -- The client. It writes a removed file out for the trash, so only their callers drop any data.


def discard(self: Any) -> None:
    """`WriteBack`: the file is removed, so write nothing more, which is no error."""
    self._failed = lambda _failure: None
    self.abandon(Failure(Code.ERRNO, f"inode {self.inode} was removed", errno=errno.ENOENT))


def _left(opens: Any) -> Any:
    """Return inode -> `drop`. From now on a change of an inode's handles removes its entry."""

    def counting(count: Callable[[int], object], inode: int) -> object:
        opens._left.pop(inode, None)
        return count(inode)

    if not hasattr(opens, "_left"):
        opens._left = {}
        opens.add, opens.remove = partial(counting, opens.add), partial(counting, opens.remove)
    return opens._left


def leave(self: Any, inode: int, drop: Callable[[], None]) -> None:
    """`Opens`: a program closes a handle that stays open. After the last, `let_go` calls `drop`."""
    if self._handles[inode] == 1:
        _left(self)[inode] = drop


def is_used(self: Any, inode: int) -> bool:
    return inode in self and inode not in _left(self)


def let_go(self: Any, inode: int) -> None:
    _left(self).pop(inode, lambda: None)()


def leave_inode(self: Any, inode: int) -> None:
    """`Sessions`: as `close_inode`, for a file that nothing here will change any more."""
    if self.current.opens.remove(inode):
        self._leader.notify(CloseInode(self.id, inode))


def is_new(self: Any) -> bool:
    """`InodeState`: whether this client has made the inode and owned it ever since."""
    return self.ownership is OWNED and self.grant is None


def is_unseen(self: Any, inode: int) -> bool:
    return inode in self._states and is_new(self._states[inode])


def is_removed(self: Any) -> bool:
    return False


# -- Servers and the mount. `dfs` cannot import their modules before they are needed.


def is_spent(self: Any) -> Any:
    """`TrashLimits`: whether space is needed that the trash cannot give."""
    return self._is_spent and (self.lacks_space() or self._is_asked())


def has_scheduled(self: Any) -> bool:
    """`SnapshotService`: whether there are scheduled snapshots, or some are being deleted."""
    deleting = import_module("master.state.snapshots").deleting(self._tables)
    return any(deleting) or bool(self._retention.scheduled())


def passes_over(tables: Any, at: bytes, now_ns: int) -> Any:
    """Whether removing an unlisted name would neither read nor write a record of the trash."""
    trash, entry = import_module("master.state.trash"), tables.get(DENTRIES, at)
    inode = entry and find_inode(tables, decode_entry(entry)[0])
    is_new = (
        not inode or 2 * trash.TIMES_AS_LONG * (now_ns - inode.btime_ns) < trash.LEAST_REMOVED_NS
    )
    return is_new and trash.are_first_losses(tables, [Unlink(key_number(at), at[8:], ROOT)])


def shortened(self: Any) -> Any:
    return import_module("fuse.shortened").Shortened(self.pages._env, self._backend.trust_s)


def check_range(message: Any, length_bytes: int, max_chain: int) -> None:
    """Raise Failure BAD_MESSAGE for a write outside a chunk, or with too long a chain."""
    if not 0 <= message.offset < (end := message.offset + length_bytes) <= CHUNK_BYTES:
        raise Failure(Code.BAD_MESSAGE, f"a chunk has no range [{message.offset}, {end})")
    if len(message.chain) >= max_chain:
        raise Failure(Code.BAD_MESSAGE, f"a chain of {len(message.chain) + 1}, {max_chain} at most")


@contextmanager
def around(self: Any, turn: object, request: object) -> Iterator[None]:
    self.begin(turn, request)
    try:
        yield
    finally:
        self.end(turn)


# -- The queues that resync and repair had before `master.chunks.work_queue`


def may_work(self: Any) -> Any:
    return self.queue.may_work()


@dataclass(slots=True, eq=False)
class ResyncEntry:
    handle: int
    since: float
    unserved: int = 0
    suspected: int = 0
    served: int = 0
    source: int | None = None
    lost: bool = False
    failures: dict[int, int] = field(default_factory=dict)
    full: dict[int, None] = field(default_factory=dict)
    attempts: int = 0
    rounds: int = 0
    urgent: bool = False
    queued: bool = False
    again: bool = False
    due: float = 0.0
    scope: trio.CancelScope | None = None
    settled: trio.Event = field(default_factory=trio.Event)


class RepairQueue:
    """Chunks by class of repair, and a walk through all chunks."""

    def __init__(self, tables: Any, limit: int) -> None:
        self._chunks = import_module("master.chunks.repair_queue").ChunkWalk(tables)
        self._limit, self._queued = limit, dict[int, int]()

    def __len__(self) -> int:
        return len(self._queued)

    def add(self, kind: int, handle: int) -> bool:
        is_full = list(self._queued.values()).count(kind) >= self._limit
        if is_full or self._queued.get(handle, kind + 1) <= kind:
            return False
        self._queued.pop(handle, None)
        self._queued[handle] = kind
        return True

    def pop(self, kind: int) -> int | None:
        handle = next((h for h, its in self._queued.items() if its == kind), None)
        if handle is not None:
            del self._queued[handle]
        return handle

    def put_back(self, kind: int, handle: int) -> None:
        if handle not in self._queued:
            self._queued = {handle: kind} | self._queued

    def walk(self, limit: int, visit: Callable[[Any], None]) -> bool:
        page = self._chunks.next_page(limit)
        for chunk in page:
            visit(chunk)
        return len(page) < limit


@dataclass(slots=True)
class Rest:
    until: float
    kind: int
    failures: int = 0
    avoid: tuple[int, ...] = ()
    unsettled: bool = False


class Resting:
    """The chunks that repair skips for a while."""

    def __init__(self, limits: Any) -> None:
        self._limits, self._rests = limits, dict[int, Rest]()

    def rests(self, handle: int, kind: int, now: float) -> bool:
        rest = self._rests.get(handle)
        return rest is not None and rest.until > now and kind >= rest.kind

    def avoided(self, handle: int) -> tuple[int, ...]:
        return self._rests[handle].avoid if handle in self._rests else ()

    def pause(self, handle: int, kind: int, now: float, for_s: float) -> None:
        rest = self._rests.setdefault(handle, Rest(now, kind))
        rest.until, rest.kind, rest.unsettled = now + for_s, kind, False

    def until_settled(self, handle: int, kind: int, now: float, for_s: float) -> None:
        self.pause(handle, kind, now, for_s)
        self._rests[handle].unsettled = True

    until_resynced = until_settled

    def changed(self, handle: int, now: float) -> None:
        if handle in self._rests and self._rests[handle].unsettled:
            self._rests[handle].until = now

    def failed(self, handle: int, kind: int, now: float, avoid: int | None = None) -> None:
        limits, rest = self._limits, self._rests.setdefault(handle, Rest(now, kind))
        first_s = limits.repair_interval_s if kind == 1 else limits.repair_retry_s  # 1: endangered
        doubled_s = first_s * 2.0 ** min(rest.failures, 20)
        self.pause(handle, kind, now, min(limits.repair_retry_max_s, doubled_s))
        rest.failures += 1
        if avoid is not None:
            rest.avoid = (*rest.avoid[-2:], avoid)

    def end(self, now: float) -> None:
        for rest in self._rests.values():
            rest.until = min(rest.until, now)

    def forget(self, handle: int) -> None:
        self._rests.pop(handle, None)


# -- `dfs.s3.ready_answers`. The S3 gateway has no response cache, so every look-up is a miss.

KEPT, FORMS, HEAD_MAX_BYTES, HEADERS_MAX, DEPTH_MAX = 10_000, 1000, 2048, 32, 16
Again = namedtuple("Again", "data body_bytes about id")


def not_cached(*_arguments: object, **_keywords: object) -> None:
    """Report a cache miss. The caller then takes the general path."""


class ReadyAnswers:
    """A response cache that stays empty."""

    __init__ = find = meet = not_cached


class CacheEntry:
    """The type of that cache's entries, of which there are none."""

    def _refuse(self, *_arguments: object, **_keywords: object) -> None:
        raise NotImplementedError("the S3 gateway caches no responses: call Gateway.answer")

    __init__ = is_signed = requested = place = begin = _refuse


async def answer_at_once(connection: Any, *buffers: bytes) -> None:
    """Answer the request that `Connection.heard` returned, if it has no body."""
    connection.pending = b""
    await connection.send(*buffers)


def client_in_head(proxies: Any, arrival: Any, head: bytes) -> Any:
    """Return the client's address for the access log, from the unparsed head of a request."""
    values = b",".join(re.findall(rb"(?i)\r\nx-forwarded-for:([^\r]*)", head))
    return proxies.requested(arrival, {"x-forwarded-for": values.decode("latin-1")}).shown


_WORKER = "import sys; sys.path += sys.argv[{}:]; from dfs.gateway.web.{} import main; main({})"
MARKDOWN_COMMAND = sys.executable, "-I", "-c", _WORKER.format(1, "markdown", "")
THUMBNAIL_COMMAND = (
    *MARKDOWN_COMMAND[:3],
    _WORKER.format(2, "thumbnail_worker", "int(sys.argv[1])"),
)


def promotions(call: Any) -> Any:
    return call.promotions_at(0)


def parsing(parts: Any) -> Any:
    return parts.markdown.turns


def filtered(command: Sequence[str], data: bytes, timeout_s: float, most_bytes: int) -> bytes:
    """Return a program's output for that input; b"" if it fails, or takes or writes too much."""
    program = (
        "import os, sys; from dfs.runtime.subprocesses import serve_forks; "
        "serve_forks(lambda *command: os.execvp(command[0], command))"
    )
    server = ForkServer((sys.executable, "-c", f"import sys; sys.path = {sys.path}; {program}"))
    return server.filtered(command, data, timeout_s, most_bytes)


async def output_of(env: Any, command: Sequence[str], data: bytes, most_bytes: int) -> Any:
    return await env.run_blocking(partial(filtered, (*command, *sys.path), data, 30, most_bytes))


async def run_jobs(self: Any) -> None:
    async with trio.open_nursery() as nursery:
        for job in self.jobs:
            nursery.start_soon(job.run)


async def report_search(self: Any, address: str) -> None:
    self.address = address
    await self.job.run()


async def follow_share(self: Any, share: Any, new: Any) -> None:
    place = {"inode": new.holder, "folder": share.folder and new.directory}
    await self.update(share, identity=new.number, since_ns=await self.began_ns(share), **place)


async def follow_comments(self: Any, old: int, new: Any) -> None:
    for anchor in await self.anchors.of(old):
        await follow_share(self.anchors, anchor, new)


async def follow_favourites(self: Any, successors: Any) -> None:
    async for uid, known in self._documents.each():
        if any(one in successors for one in known):
            await self._documents.change(
                uid, lambda old: tuple(dict.fromkeys(successors.get(one, one) for one in old))
            )
