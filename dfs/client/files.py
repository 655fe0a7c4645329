"""The files of one client: the open ones, and what is remembered of closed ones.

A file's `History` outlives its handles: the data version, so that caches survive a reopening; the
chunks that were written and not synced, since fsync covers what earlier handles have written; and
the write errors that were not reported to any program.

Of `limits.remembered_files` closed files the history is kept. Older files are synced if they need
it, and evicted.
"""

import errno
import logging
import math
import stat
from collections import OrderedDict
from collections.abc import Collection
from functools import partial

import trio

from dfs import config as configuration
from dfs.client.chunks.holes import chunks_with_data
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.file.data_versions import History
from dfs.client.file.open_file import OpenFile
from dfs.client.file.snapshot_file import SnapshotFile
from dfs.client.file.state import FileState
from dfs.client.file.write_back import WriteBack
from dfs.client.file_use import FileUse
from dfs.client.prefetch.first_read import FirstRead
from dfs.client.prefetch.prefetcher import Prefetcher
from dfs.client.replay.journal import Change, Journal, Versions
from dfs.client.shared import Shared
from dfs.errors import SAVED_ASIDE, Code, Failure
from dfs.messages.common import Attributes, Credentials
from dfs.messages.rewind import FindWriters, Writers
from dfs.messages.rows import Wanted
from dfs.net.rpc import Endpoint, Request
from dfs.rules.namespace import queries
from dfs.rules.namespace import rights as namespace_rights
from dfs.rules.namespace.snapshot_inodes import is_history
from dfs.rules.namespace.tables import Readable
from dfs.runtime import Env
from dfs.runtime.shielding import run_shielded

log = logging.getLogger(__name__)

AT_REST_NS = 600 * 10**9  # after a change chunkservers have made it durable, asked or not


class Files:
    """The table of files, and what concerns all of them."""

    def __init__(
        self,
        env: Env,
        config: configuration.Client,
        endpoint: Endpoint,
        nursery: trio.Nursery,
        description: str,
    ) -> None:
        self.file_states: dict[int, FileState] = {}
        self._remembered: OrderedDict[int, History] = OrderedDict()
        self._leaving: dict[int, History] = {}  # files that are synced before they are evicted
        self._leaving_slots = trio.CapacityLimiter(config.limits.max_in_flight)
        # Those of both kinds that were closed without a sync, by their size and inode.
        self._unsynced: dict[int, dict[int, History]] = {}
        self._evicted = History()  # has the unreported errors of all evicted files
        self._shortened: Journal | None = None  # a task commits it
        self.gives_up = False  # the client ends without writing out what is left
        self.loss_level = logging.ERROR  # lower for a client whose unfinished work is done again
        self.shared = Shared(env, config, endpoint, nursery, description, self)
        self.shared.handlers[FindWriters] = self._find_writers
        self.locking, self.access_times = self.shared.locking, self.shared.access_times
        self.use = FileUse(self.shared, self.file_states)
        self.prefetcher = Prefetcher(self.shared, self.file_states)

    @property
    def open_count(self) -> int:
        """How many inodes are open."""
        return len(self.file_states)

    def is_open(self, inode: int) -> bool:
        """Whether any handle of the inode is open here."""
        return inode in self.file_states

    def open_inodes(self) -> list[int]:
        return list(self.file_states)

    def writers_of(self, inode: int) -> list[int]:
        """The uids of those who have the file open for writing."""
        return self.users_of(inode, only_writers=True)

    def users_of(self, inode: int, *, only_writers: bool = False) -> list[int]:
        """The uids of those who have the file open, also as a credential maps them."""
        file, rights = self.file_states.get(inode), self.shared.leases.rights
        handles = file.open_handles if file else ()
        callers = [handle.caller for handle in handles if handle.writes or not only_writers]
        mapped = (
            [namespace_rights.mapped(rights.credential, one) for one in callers] if rights else []
        )
        return [caller.uid for caller in (*callers, *mapped)]

    def _find_writers(self, request: Request) -> Writers:
        opened = (
            self.file_states[inode] for inode in request.message.inodes if inode in self.file_states
        )
        if request.message.with_readers:
            return Writers({file.inode: "" for file in opened if file.handles})
        return Writers({file.inode: "" for file in opened if self.writers_of(file.inode)})

    def shown(self, row: Attributes) -> Attributes:
        """Return an inode as programs here see it, with what its row does not have yet."""
        file = self.file_states.get(row.inode)
        if file is None:
            return self.access_times.shown(row)
        return file.shown(self.access_times.shown(self.shared.leases.attributes(row.inode) or row))

    # -- from opening to eviction

    def open_with_row(
        self, row: Attributes, caller: Credentials, *, write: bool, created: bool = False
    ) -> OpenFile:
        file = self.file_states.get(row.inode)
        if file is None:
            leaving = self._leaving.get(row.inode)
            history = self._remembered.pop(row.inode, None) or leaving or History()
            self._unlist(row.inode, history)
            if created:
                history.version, history.others_synced = row.data_version, True
            file = FileState(self.shared, row, history, self._released, created=created)
            self.file_states[row.inode] = file
            file.first_read = FirstRead(self.prefetcher, row.inode)
        if write and file.first_read:
            file.first_read.opened_for_writing()
        unchanged = file.learn(row)
        file.handles += 1
        if not created:
            self.use.opened(row.inode, is_first=file.handles == 1)
        shown = row if created else self.shown(row)  # a new file has nothing beside its row
        kind = SnapshotFile if is_history(row.inode) else OpenFile
        return kind(file, shown, caller, unchanged=unchanged, write=write)

    def _released(self, file: FileState) -> None:
        """The last handle is closed and everything written."""
        if self.file_states.get(file.inode) is not file:
            return
        del self.file_states[file.inode]
        self.use.closed(file.inode)
        if not self.shared.leases.knows(file.inode):  # changes will go unreported
            file.history.version = None
        self._remember(file)
        while len(self._remembered) > self.shared.limits.remembered_files:
            inode, history = self._remembered.popitem(last=False)
            if history.unsynced:
                self._leaving[inode] = history
                self.shared.nursery.start_soon(self._sync_leaving, inode, history)
            else:
                self._evict(inode, history)

    def _remember(self, file: FileState) -> None:
        history = self._remembered[file.inode] = file.history
        if history.unsynced and history.closed_at is not None:
            history.listed_bytes = file.known_size_bytes
            self._unsynced.setdefault(history.listed_bytes, {})[file.inode] = history

    def _unlist(self, inode: int, history: History) -> None:
        same_size = self._unsynced.get(history.listed_bytes, {})
        if same_size.pop(inode, None) and not same_size:
            del self._unsynced[history.listed_bytes]

    async def _sync_leaving(self, inode: int, history: History) -> None:
        try:
            async with self._leaving_slots:
                await self._sync_closed(inode, history)
        finally:
            if self._leaving.get(inode) is history:
                del self._leaving[inode]
                self._evict(inode, history)

    async def until_few_leave(self) -> None:
        """Wait if files are written faster than they can be synced, or there would be ever more."""
        if len(self._leaving) > self.shared.limits.max_in_flight:
            async with self._leaving_slots:
                pass

    def _evict(self, inode: int, history: History) -> None:
        """Evict a file, but keep its unreported errors: `sync_all` reports them."""
        if inode not in self.file_states and inode not in self._remembered:
            self._unlist(inode, history)
            if history.unsynced and history.closed_at is not None:
                self.shared.note_lost()  # its last sync has failed
        if history.errors.reported < history.errors.losses:
            self._evicted.errors.add(history.errors.newest())

    def history_of(self, inode: int) -> History | None:
        """Return what is known of a file that is open here, or was."""
        file = self.file_states.get(inode)
        return self._remembered.get(inode) if file is None else file.history

    def lose_files(self, changed: Collection[int]) -> None:
        """The session has expired: open files and uncommitted changes of `changed` are lost.

        The next sync of such a file reports it: the program that wrote it may have closed it.
        """
        if self.shared.sessions.current.journal is not None:
            self._renew_files()
            return
        lost = dict(self.file_states)
        if changed or not all(file.is_clean for file in lost.values()):
            self.shared.note_lost()
        self.file_states.clear()  # others have a live view of it
        for inode, file in lost.items():
            text = f"inode {inode}: the session has expired, the file must be opened again"
            file.lose(Failure(Code.NO_SESSION, text, errno=errno.ESTALE))
            self.use.closed(inode)
            self._remember(file)
        for inode in changed:
            text = f"inode {inode}: the session has expired, what was changed last is lost"
            history = self._remembered.setdefault(inode, History())
            history.errors.add(Failure(Code.NO_SESSION, text, errno=errno.EIO))

    # -- for a mount's journal

    def new_journal(self, versions: Versions | None = None) -> Journal:
        return Journal(self.shared.limits.dirty_bytes, self._shorten_journal, versions)

    def _shorten_journal(self) -> None:
        async def commit(journal: Journal) -> None:
            try:
                while journal.is_large and journal is self.shared.sessions.current.journal:
                    await self._commit_all()
                    await trio.lowlevel.checkpoint()
            finally:
                self._shortened = None

        journal = self.shared.sessions.current.journal
        if journal is not None and journal is not self._shortened:
            self._shortened = journal
            self.shared.nursery.start_soon(commit, journal)

    def pending_times(self) -> list[Change]:
        """The mtimes that uncommitted writes have given their files."""
        return [change for file in self.file_states.values() if (change := file.pending_times())]

    def _renew_files(self) -> None:
        for inode, file in list(self.file_states.items()):
            if successor := file.renew():
                self.file_states[inode] = successor
            else:
                self._forget_lost(file)

    def _forget_lost(self, file: FileState) -> None:
        del self.file_states[file.inode]
        self.use.closed(file.inode)
        self._remember(file)

    def break_file(self, inode: int, failure: Failure) -> None:
        """Have the file's handles fail from now on. It can be opened again."""
        if (file := self.file_states.get(inode)) is not None:
            file.lose(failure)
            self._forget_lost(file)
            for _ in range(file.handles):
                self.shared.sessions.current.opens.remove(inode)

    def expected_versions(self) -> dict[int, int]:
        """The versions that the files which are open for writing have, as far as is known here."""
        found = {}
        for inode in filter(self.writers_of, self.file_states):
            row, history = self.shared.leases.held.inode(inode), self.file_states[inode].history
            known = history.lapsed_version, row.data_version if row else history.version
            if versions := [version for version in known if version is not None]:
                found[inode] = versions[0]
        return found

    def expect_version(self, inode: int, version: int) -> None:
        """An open file has this version after a replay, unless others have changed it."""
        history = self.file_states[inode].history
        history.version, history.lapsed_version = None, version

    def note_error(self, inode: int, failure: Failure) -> None:
        """Have the inode's next sync fail."""
        history = self.history_of(inode) or self._remembered.setdefault(inode, History())
        history.errors.add(failure)

    # -- for the leases

    async def commit_inodes(self, inodes: Collection[int]) -> None:
        """Return when all changes of these inodes made here are committed, or lost."""
        for inode in inodes:
            if inode in self.file_states:
                await self.file_states[inode].flush()
        self.shared.sessions.commits.send_now()
        for inode in inodes:
            await self.shared.sizes.until_announced(inode)
        await self.shared.sessions.commits.drained(math.inf)  # the next sync reports what is lost
        await self.shared.until_recovered()

    async def commit_all(self) -> None:
        """Like `commit_inodes`, for all changes so far. It leaves errors to the next sync.

        A deferred size stays so: committing it would slow down the file's next fsync.
        """
        written = [inode for inode, file in self.file_states.items() if file.needs_flush]
        if written or self.shared.sessions.commits.uncommitted:
            self.send_inodes(written)
            await self.commit_inodes(written)
        await self.shared.leader.until_resumed()  # a replay has them, if the session has ended

    def clean_version(self, inode: int) -> int | None:
        """The `data_version` of an open file, if it is known to have no bytes beyond its end."""
        file = self.file_states.get(inode)
        return None if file is None else file.clean_version()

    async def current_size(self, inode: int) -> int:
        """A file's size, with what was written here. Raises Failure."""
        return self.shown(await self.shared.rows.attributes(inode)).size_bytes

    def send_inodes(self, inodes: Collection[int]) -> None:
        """Send all changes of these inodes now, and do not wait."""
        for inode in inodes:
            if inode in self.file_states:
                self.file_states[inode].send_all()
        self.shared.write_batches.send_now()
        self.shared.sessions.commits.send_now()

    def others_may_write(self, inode: int) -> None:
        """Note that other clients may write: one may die before the file's version shows it."""
        history = self.history_of(inode)
        if history is not None:
            if not self.shared.leases.valid():
                history.note_lapse()
            history.version, history.others_synced = None, False

    # -- for snapshots

    async def hand_over(self) -> bool:
        """Commit all that was written and changed so far. Returns whether nothing is left.

        This goes on if the leader stops waiting: a flush that is cancelled has to be repeated.
        """
        await run_shielded(self.shared.nursery, self._commit_all)
        files_are_clean = all(file.is_clean for file in self.file_states.values())
        return files_are_clean and not self.shared.sessions.commits.uncommitted

    async def _commit_all(self) -> None:
        await self._flush_files()
        await self.shared.sessions.commits.drained(math.inf)

    async def _flush_files(self) -> None:
        async with trio.open_nursery() as nursery:
            for file in list(self.file_states.values()):
                nursery.start_soon(file.flush)

    def invalidate_chunks(self) -> None:
        """All chunks that exist, or are preallocated, are frozen now."""
        self.shared.places.invalidate()
        for file in self.file_states.values():
            file.invalidate_chunks()

    # -- writing out and syncing

    def send_all(self) -> None:
        """Send all written data now: a writer waits for buffer space."""
        for file in list(self.file_states.values()):
            file.send_all()
        self.shared.write_batches.send_now()

    async def commit_closed(self, since: float) -> None:
        """Return when all names are committed or lost, and the files closed since that time."""
        closed_at = ((inode, file.history.closed_at) for inode, file in self.file_states.items())
        await self.commit_inodes(
            [inode for inode, at in closed_at if at is not None and at >= since]
        )

    async def sync_copies(self, source: int, since: float, size_bytes: int) -> bool:
        """Sync the other files of that size that were closed since then. Whether that succeeded."""
        found = self._unsynced.get(size_bytes, {}) | {
            inode: file.history
            for inode, file in self.file_states.items()
            if file.known_size_bytes == size_bytes and (file.history.unsynced or not file.is_clean)
        }
        copies = [
            (inode, history, history.errors.count)
            for inode, history in found.items()
            if inode != source and history.closed_at is not None and history.closed_at >= since
        ]
        following = iter(copies)

        async def sync_some() -> None:
            for inode, history, _ in following:
                file = self.file_states.get(inode)
                await (self._sync_closed(inode, history) if file is None else file.sync_own())
                if not history.unsynced:
                    self._unlist(inode, history)

        async with trio.open_nursery() as nursery:
            for _ in range(min(len(copies), self.shared.limits.max_in_flight)):
                nursery.start_soon(sync_some)
        return all(history.errors.count == errors for _, history, errors in copies)

    async def flush_all(self) -> None:
        """Return when nothing is left to be written, or cannot be."""
        if self.shared.recovery is not None and self.shared.recovery.unsaved():
            await self.shared.until_recovered()
            await self._until_rescued(math.inf)
        elif self.shared.leader.holds_requests:
            return  # a replay has nothing to do, and nothing was changed since
        await self._flush_files()
        try:
            await self.shared.commit()
        except Failure as failure:
            log.error("%s: not all changes were committed: %s", self.shared.env.name, failure)

    async def sync_all(self) -> None:
        """Make durable whatever was written here, to files closed since as well: sync(2).

        Raises the Failure of one of the files that could not be synced. Their own handles report it
        too.
        """
        session = None
        while session is None or (session.is_over and session.journal):
            session, recovery = self.shared.sessions.current, self.shared.recovery
            if recovery is not None:
                await recovery.until_applied()
            if errors := await self.sync_written():
                await self._until_rescued(self.shared.limits.retry_for_s)
                for failure in errors.values():
                    if failure.detail != SAVED_ASIDE or not (
                        recovery and await recovery.is_settled()
                    ):
                        raise failure

    async def _until_rescued(self, patience_s: float) -> None:
        if self.shared.recovery is not None:
            with self.shared.env.clock.move_on_after(patience_s):
                await self.shared.recovery.until_rescued()

    async def sync_written(self) -> dict[int, Failure]:
        """Like `sync_all`, in one session. Returns the errors by inode, 0 for evicted files."""
        await self.shared.commit()
        failures: dict[int, Failure] = {}
        pending = [(f.inode, f.history, f.sync_own) for f in self.file_states.values()]
        pending += [
            (inode, h, partial(self._sync_closed, inode, h))
            for inode, h in (*self._remembered.items(), *self._leaving.items())
            if h.unsynced or h.errors.reported < h.errors.losses
        ]
        pending.append((0, self._evicted, trio.lowlevel.checkpoint))
        following = iter(pending)

        async def sync_some() -> None:
            for inode, history, sync in following:
                await sync()
                try:
                    history.errors.raise_unreported()
                except Failure as failure:
                    failures[inode] = failure

        async with trio.open_nursery() as nursery:
            for _ in range(min(len(pending), self.shared.limits.max_in_flight)):
                nursery.start_soon(sync_some)
        await self.shared.commit()  # the sizes that go with the data
        return failures

    async def _sync_closed(self, inode: int, history: History) -> None:
        locations = ChunkLocations(self.shared, inode, 0)
        await WriteBack(self.shared, inode, locations, history).sync()

    async def sync_before_replacing(self, inode: int) -> None:
        """Make a file durable that is about to replace another one.

        Raises Failure when its data is lost: then the other file stays.
        """
        file, history = self.file_states.get(inode), self.history_of(inode)
        if file is not None:
            await file.sync_own()
        elif history is not None and history.unsynced:
            await self._sync_closed(inode, history)
        if history is not None:
            history.errors.raise_unreported()
        if history is None or history.version is None or not history.others_synced:
            await self._sync_of_others(inode)

    async def _sync_of_others(self, inode: int) -> None:
        """Make durable what other clients have written to the file, unless that is long ago."""

        def look(tables: Readable) -> tuple[Attributes, bytes | None]:
            return queries.attributes(tables, inode), queries.contents(tables, inode)

        row, contents = await self.shared.rows.ask(look, Wanted(inode, contents=True))
        if not stat.S_ISREG(row.mode) or contents is not None:  # the masters have those, durably
            return
        if self.shared.leases.now_ns() - row.ctime_ns > AT_REST_NS:
            return
        chunks = await chunks_with_data(self.shared, row)
        history, locations = History(), ChunkLocations(self.shared, inode, row.size_bytes)
        await WriteBack(self.shared, inode, locations, history).sync(chunks)
        history.errors.raise_unreported()

    # -- the end of the client

    async def end(self) -> None:
        """Write out what is left, within `limits.close_timeout_s`, and end the session."""
        env, shared = self.shared.env, self.shared
        patience_s = 0.0 if self.gives_up else shared.limits.close_timeout_s
        with env.clock.move_on_after(patience_s) as scope:
            await self.flush_all()
            if not shared.leader.holds_requests:
                await shared.sizes.until_announced()
                await self.access_times.report()
        if scope.cancelled_caught:
            text = "%s: not everything written could be flushed in time; lost: %s"
            lost = self.unwritten() or "nothing, as far as is known"
            log.log(self.loss_level, text, env.name, lost)
        self.log_unreported_errors()
        if not scope.cancelled_caught:
            await self.use.end()
            # Else the masters end the session once it is silent. They first have chunkservers
            # refuse its data that is still in flight: it would replace what others write.
            await shared.sessions.end(log_level=min(self.loss_level, logging.WARNING))

    def give_up(self) -> None:
        """Have the client end without waiting for what is not written."""
        self.gives_up = True

    def unwritten(self) -> str:
        """Say in words what would be lost if this client ended now; "" for nothing."""
        files = sum(not file.is_clean for file in self.file_states.values())
        changes = self.shared.sessions.commits.uncommitted
        changes += self.shared.recovery.unsaved() if self.shared.recovery else 0
        found = [f"{self.shared.dirty_budget.taken_bytes / (1 << 20):.1f} MiB in {files} files"]
        found = found * bool(files) + [f"{changes} changes of names and attributes"] * bool(changes)
        return " and ".join(found)

    def log_unreported_errors(self) -> None:
        """Log the errors that were not reported to any program."""
        known = [file.history for file in self.file_states.values()]
        for history in (*known, *self._remembered.values(), self._evicted):
            errors = history.errors
            if errors.raised < errors.losses and errors.newest().detail != SAVED_ASIDE:
                text = errors.newest().message
                log.log(self.loss_level, "%s: data was lost: %s", self.shared.env.name, text)
