"""Keeps an index up to date: it follows the feed, and lists each folder that is new to it.

It works in rounds. Each ends with one change of the engine, which includes the `Progress`, so a new
process goes on from there. The index is a cache: it is built anew if the feed refuses its cursor,
or if the cluster has a lower stamp at `search/ID` than the index, as after a restore.

A file is read once it has rested, and only if its folder is indexed and not encrypted. Fresh
changes come before folders that wait to be listed.

Each shard has its own index, which ends at junctions.
"""

import errno
import heapq
import logging
import math
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import msgspec

from dfs.client import Client, services
from dfs.errors import ChangedError, Code, Failure, ignoring
from dfs.files.documents import Documents
from dfs.gateway.common.encrypted_folders import is_marked
from dfs.gateway.common.mirror import is_mirror
from dfs.gateway.search.cleaning import Cleaning
from dfs.gateway.search.documents import FOLDER, Name, Reader, Stored
from dfs.gateway.search.engine import FORMAT, PROGRESS, Document, Engine
from dfs.gateway.search.exclusions import Exclusions
from dfs.gateway.search.folders import Folder, Folders, inside
from dfs.gateway.search.purging import Purger
from dfs.messages.common import Attributes
from dfs.messages.feed import Changed, GetChanges
from dfs.messages.names import GetNames, Names
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.queries import Listed
from dfs.tasks.parallel import for_each
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

REST_S, RESTLESS_S = 1.5, 30.0  # after the second, a file that keeps changing is found by name
ROUND_S, ROUND_LETTERS, AT_ONCE = 1.0, 8 << 20, 8
PAUSE_S, AGAIN_S = 0.25, 5.0
_BEHIND_S = 10.0  # an index that lacks older changes makes an exact search incomplete
_STAMPS_MAX = 64
WAITING_MAX, LISTED_AT_ONCE = 20_000, 1000


class Progress(msgspec.Struct):
    """How far the index is. `unlisted` has folders, each with the last name that was listed."""

    format: str
    id: str
    feed: int
    number: int
    repairs: int
    stamp: int = 0
    is_whole: bool = False
    waiting: list[int] = []
    unlisted: dict[int, bytes] = {}


@dataclass(slots=True)
class _Waiting:
    """An inode that is to be looked at. Without `names` the masters are asked for them."""

    due_s: float
    since_s: float
    names: list[Name] | None = None
    is_folder: bool = False


@dataclass
class _Round:
    labels: list[str] = field(default_factory=list)
    changes: dict[int, Document | None] = field(default_factory=dict)
    letters: int = 0


class Indexer:
    """One index. `folders` and the figures may be read at any time."""

    def __init__(
        self, client: Client, engine: Engine, exclusions: Exclusions | None = None
    ) -> None:
        self._exclusions = exclusions
        self._env, self._client, self._engine = client.env, client, engine
        self._reader = Reader(client)
        self._purger = Purger(self._env, engine)
        self.cleaning = Cleaning(self._env, self._purger, engine.keeps_removed_s)
        self._stamps = Documents(self._env, client, int, "search")
        self._progress = Progress(FORMAT, "", 0, 0, 0)
        self._waiting: dict[int, _Waiting] = {}
        self._round = _Round()
        self._indexed_to_s = -math.inf  # the engine has all changes before this time
        self._followed_to_s: float | None = None  # the same, once their files are indexed
        self.folders, self.is_open, self.documents, self.indexed = Folders(), False, 0, 0
        self.job = Periodic(self._env, "indexing", self._continue, lambda: 0.0, retry_s=AGAIN_S)

    @property
    def waiting(self) -> int:
        return len(self._waiting)

    @property
    def is_whole(self) -> bool:
        return self.is_open and self._progress.is_whole

    @property
    def is_current(self) -> bool:
        return self.is_whole and self._env.clock.monotonic() < self._indexed_to_s + _BEHIND_S

    @property
    def problem(self) -> str:
        return self.job.problem or self._reader.problem or self._purger.problem

    async def _continue(self) -> None:
        """Index the next changes, or wait for some. After a failure, go by what the engine has."""
        if not self.is_open or self.job.problem:
            await self.open()
        await self._purger.step(changes_wait=bool(self._waiting))
        await self._step()

    async def _blocking[T](self, work: Callable[[], T]) -> T:
        return await self._env.run_blocking(work, "index")

    async def open(self) -> None:
        """Take up the engine's progress. Raises Failure."""
        self.cleaning.restart()
        self._followed_to_s = None
        stored, progress = await self._blocking(self._engine.open), None
        with suppress(msgspec.DecodeError):
            progress = msgspec.json.decode(stored, type=Progress)
        if progress is None or progress.format != FORMAT:
            await self._begin_anew("it has another format" if stored else "there is none")
            return
        self.folders, self._progress = await self._blocking(self._stored_folders), progress
        self._waiting = {inode: _Waiting(0, 0) for inode in progress.waiting}
        self._round, self.is_open = _Round(), True
        self.documents = await self._blocking(self._engine.count)

    def _stored_folders(self) -> Folders:
        folders, decode = Folders(), msgspec.json.Decoder(Stored).decode
        for inode, stored in self._engine.each(FOLDER):
            if (folder := decode(stored).folder) is not None:
                folders.put(inode, folder)
        return folders

    async def _begin_anew(self, why: str) -> None:
        log.info("%s: the index is built from the start: %s", self._env.name, why)
        self.cleaning.restart()
        self._indexed_to_s, self._followed_to_s = -math.inf, None
        now = await self._client.cluster_call(GetChanges(), Changed)
        id = self._progress.id or self._env.random.token(8).hex()
        self._progress = Progress(FORMAT, id, now.feed, now.number, now.repairs)
        self.folders, self._round = Folders(), _Round()
        self._waiting = {self._client.root_inode: _Waiting(0, 0, is_folder=True)}
        await self._blocking(self._engine.clear)
        self.is_open = True

    async def _step(self) -> None:
        progress, clock = self._progress, self._env.clock
        if (await self._stamps.read(progress.id) or 0) < progress.stamp:
            await self._begin_anew("the cluster was restored")
            return
        try:
            await self._follow()
        except Failure as failure:
            if failure.code is not Code.STALE_VERSION:
                raise
            await self._begin_anew(failure.message)
            return
        for root in await self._exclusions.refresh() if self._exclusions else ():
            self._waiting.setdefault(root, _Waiting(0, 0, is_folder=True))
        began_s = clock.monotonic()
        while clock.monotonic() < began_s + ROUND_S and self._round.letters < ROUND_LETTERS:
            if not await self._index_due(began_s + ROUND_S) and not await self._list():
                progress.is_whole |= not any(one.due_s == 0 for one in self._waiting.values())
                break
        if self._round.changes or self._round.labels:
            await self._commit()
        self.cleaning.committed()
        self._note_progress()
        if self._waiting and clock.monotonic() < began_s + PAUSE_S:
            await clock.sleep(PAUSE_S)

    def _note_progress(self) -> None:
        followed_s = self._followed_to_s
        if followed_s is None or self._progress.unlisted:
            return
        if all(one.due_s > followed_s + REST_S for one in self._waiting.values()):
            self._indexed_to_s, self._followed_to_s = followed_s, None

    # -- finding work

    async def _follow(self) -> None:
        progress, has_more = self._progress, True
        waits = progress.is_whole and not self._waiting and not progress.unlisted
        cleaning = services.own_cleaning(self._client)
        waits = waits and not self._purger.is_busy
        while has_more and len(self._waiting) < WAITING_MAX:
            asked = GetChanges(progress.feed, progress.number, waits, True)
            page = await self._client.cluster_call(asked, Changed)
            if page.repairs != progress.repairs:
                raise Failure(Code.STALE_VERSION, "fsck has changed files")
            names, now_s = dict[int, list[Name]](), self._env.clock.monotonic()
            for one in page.names or ():
                names.setdefault(one.inode, []).append((one.directory, one.name))
            for one in page.changes:
                if one.name and one.inode in self._waiting:
                    continue
                is_folder = stat.S_ISDIR(one.attributes.mode) if one.attributes else False
                is_folder |= one.inode in self.folders
                known = None if one.name or page.names is None else names.get(one.inode, [])
                since_s = self._waiting[one.inode].since_s if one.inode in self._waiting else now_s
                due_s = now_s + REST_S * (not is_folder)
                self._waiting[one.inode] = _Waiting(due_s, since_s, known, is_folder)
            progress.number, has_more, waits = page.number, page.has_more, False
        if not has_more and not progress.unlisted:
            self.cleaning.caught_up(cleaning, self._waiting)
            if self._followed_to_s is None:
                self._followed_to_s = self._env.clock.monotonic()

    async def _list(self) -> bool:
        """List a page of a folder. Returns False if none waits."""
        unlisted = self._progress.unlisted
        if not unlisted:
            return False
        folder, entries, ends = next(reversed(unlisted)), list[Listed](), True
        if folder in self.folders:
            with ignoring(errno.ENOENT, errno.ENOTDIR):
                entries, ends = await self._client.entries_after(
                    folder, unlisted[folder], LISTED_AT_ONCE, b""
                )
        for one in entries:
            found, is_folder = one.attributes, stat.S_ISDIR(one.attributes.mode)
            names = [(folder, one.name)] if is_folder or found.nlink == 1 else None
            self._waiting.setdefault(found.inode, _Waiting(0, 0, names, is_folder))
        if ends:
            del unlisted[folder]
        else:
            unlisted[folder] = entries[-1].name
        return True

    # -- doing it

    async def _index_due(self, until_s: float) -> bool:
        """Returns False if nothing was due. Folders come first: they decide about their files."""
        now_s = self._env.clock.monotonic()
        due = [
            (not one.is_folder, -one.due_s, inode)
            for inode, one in self._waiting.items()
            if one.due_s <= now_s or one.since_s + RESTLESS_S <= now_s
        ]
        order = heapq.nsmallest(LISTED_AT_ONCE, due)
        for is_file, _, inode in order:
            if not is_file and inode in self._waiting:
                await self._index(inode)
        if files := [inode for is_file, _, inode in order if is_file]:
            await for_each(self._while_round_lasts(files, until_s), self._index, at_once=AT_ONCE)
        return bool(order)

    def _while_round_lasts(self, inodes: list[int], until_s: float) -> Iterator[int]:
        for inode in inodes:
            if inode in self._waiting:
                yield inode
            if self._env.clock.monotonic() > until_s or self._round.letters > ROUND_LETTERS:
                return

    async def _index(self, inode: int) -> None:
        entry, now_s, document = self._waiting.pop(inode), self._env.clock.monotonic(), None
        is_resting = entry.due_s <= now_s
        try:
            with ignoring(errno.ENOENT):
                if names := await self._indexed_names(inode, entry):
                    file = await self._client.attributes(inode)
                    if not stat.S_ISDIR(file.mode) or await self._enter(file, names[0][0]):
                        document = await self._reader.document(file, names, with_text=is_resting)
        except ChangedError:
            self._waiting[inode] = _Waiting(now_s + REST_S, entry.since_s or now_s, entry.names)
            return
        if not is_resting:
            self._waiting[inode] = _Waiting(entry.due_s, now_s, entry.names)
        self._round.changes[inode] = document
        self.cleaning.seen(inode)
        self._round.letters += len(document.text) + len(document.stored) if document else 0
        self.indexed += document is not None
        for folder in self.folders.remove(inode) if document is None else ():
            self._round.labels.append(inside(folder))
            self._round.changes[folder] = None

    async def _indexed_names(self, inode: int, entry: _Waiting) -> list[Name]:
        if inode == self._client.root_inode:
            return [(0, b"")]
        names = entry.names
        if names is None:
            answer = await self._client.cluster_call(GetNames(inode), Names)
            names = list(answer.names)
        shown = [(folder, name) for folder, name in names if not name.startswith(HIDDEN)]
        for folder, _ in shown if entry.is_folder else ():
            if folder not in self.folders and folder in self._waiting and inode in self.folders:
                await self._index(folder)  # or a tree that moves into a new folder is read again
        indexed = [one for one in shown if one[0] in self.folders]
        return [one for one in indexed if not await is_marked(self._client, one[0])]

    async def _enter(self, folder: Attributes, parent: int) -> bool:
        """Returns False for a folder that is ignored, or is a volume of another shard."""
        is_excluded = self._exclusions is not None and folder.inode in self._exclusions.roots
        if folder.flags & JUNCTION or is_excluded or await self._reader.is_ignored(folder.inode):
            return False
        if folder.inode not in self.folders:
            self._progress.unlisted[folder.inode] = b""
        self.folders.put(
            folder.inode, Folder(parent, folder.mode, folder.uid, folder.gid, folder.acl)
        )
        return True

    async def _remove_old_stamps(self) -> None:
        """Each new index leaves the stamp of a lost one. An index without its stamp is rebuilt."""
        written_ns = {id: await self._stamps.written_ns(id) for id in await self._stamps.names()}
        for id in sorted(written_ns, key=written_ns.__getitem__)[:-_STAMPS_MAX]:
            await self._stamps.remove(id)

    async def _commit(self) -> None:
        progress, done, self._round = self._progress, self._round, _Round()
        new = [one for one in done.changes.values() if one is not None]
        if new and not is_mirror(self._client):
            progress.stamp = await self._stamps.put(progress.id, lambda old: (old or 0) + 1)
            if progress.stamp == 1:
                await self._remove_old_stamps()
        progress.waiting = list(self._waiting)
        new.append(Document(PROGRESS, msgspec.json.encode(progress).decode()))
        gone = [inode for inode, one in done.changes.items() if one is None and inode != PROGRESS]
        await self._blocking(partial(self._engine.change, done.labels, gone, new))
        self.documents = await self._blocking(self._engine.count)
