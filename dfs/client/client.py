"""`Client`: the file system calls of mounts, gateways and commands.

Every call is repeated over failovers for `limits.retry_for_s`. Calls of a hard client that write or
sync are repeated without end. `Files`, the base class, tracks the open files.
"""

import errno
import logging
import stat
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Any, overload

from msgspec.structs import replace

from dfs.client import origin, quota_trees
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.writer import ChunkWriter
from dfs.client.file.open_file import OpenFile
from dfs.client.file.state import FileState
from dfs.client.files import Files
from dfs.client.masters.session import (
    ClientSession,
    ShardSteps,
    Steps,
    cut_off,
    expired,
)
from dfs.client.rights import ClientRights
from dfs.client.rows.dependent_caches import Caches
from dfs.client.rows.local_changes import Repeated
from dfs.client.rows.reader import by_halves
from dfs.client.snapshot_names import link_target
from dfs.errors import Code, Failure, ignoring
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages.chunks import InspectReplica, ReplicaInfo
from dfs.messages.common import Attributes, Credentials, Done
from dfs.messages.identities import ExpectCopyMove
from dfs.messages.metadata import (
    Answer,
    ChunkMap,
    DirectoryEntry,
    DirectoryPage,
    FsInfo,
    GetChunks,
    StatFs,
)
from dfs.messages.operations import (
    ALL_LISTED,
    Create,
    MakeLink,
    Operation,
    RemoveDirectory,
    Rename,
    SetAttributes,
    Unlink,
)
from dfs.messages.rows import Wanted
from dfs.net.rpc.codec import Message
from dfs.rules.namespace import queries, read_only, snapshot_inodes
from dfs.rules.namespace.quotas import OTHER_QUOTA
from dfs.runtime import Env

log = logging.getLogger(__name__)


SILENCE_S = 3.0  # without an answer of the masters, until an earlier answer will do
SPACE_S = 1.0  # for which an answer about the whole cluster's free space is good


class Client(Files):
    """An open session with a cluster. Made by `open_client`."""

    _space: tuple[FsInfo | None, float] = None, 0.0  # the last answer, and until when it is good
    snapshots_name = snapshot_inodes.NAME  # as it stands in links: `dfs.client.snapshot_names`

    @property
    def root_inode(self) -> int:
        return self.shared.sessions.root_inode

    @property
    def session(self) -> int:
        """The session's id; changes when an expired session had to be replaced."""
        return self.shared.sessions.id

    @property
    def rights(self) -> ClientRights | None:
        """The limits of this client's credential; None with the cluster key."""
        return self.shared.leases.rights

    @property
    def env(self) -> Env:
        return self.shared.env

    @property
    def level(self) -> int:
        """The level of `shard` (`dfs.rules.levels`); 0 until its leader has answered."""
        return self.shared.sessions.level

    # -- shards. A `dfs.client.shards.router.Router` has several; this client has one.

    @property
    def shard(self) -> int:
        """The shard of this client's session."""
        return self.shared.config.shard

    @property
    def shards(self) -> tuple[int, ...]:
        """The shards that a command of the whole cluster concerns."""
        return (self.shard,)

    @property
    def first_client(self) -> Client:
        """The client of `shard` alone. It does not follow junctions."""
        return self

    def narrow(self, shard: int) -> None:
        """Have `shards` be only that one from now on. Raises Failure if there is none."""
        if shard != self.shard:
            raise no_shard(shard)

    async def clients(self, on_failure: Callable[[Failure], None] | None = None) -> list[Client]:
        """Return a client for each of `shards`, once all have answered. Raises Failure.

        With `on_failure`, those that do not answer soon are reported to it and left out.
        """
        return [self]

    def open_clients(self) -> Iterator[Client]:
        """Yield the client of each shard that has been used."""
        yield self

    async def client_in(self, shard: int) -> Client:
        """Return the client of that shard alone. Raises Failure."""
        if shard != self.shard:
            raise no_shard(shard)
        return self

    async def client_of(self, inode: int) -> Client:
        """Return the client whose session and leader concern that inode. Raises Failure."""
        return self

    async def unready_client(self, shard: int) -> Client:
        """Like `client_in`, without waiting for that shard."""
        return await self.client_in(shard)

    def known_client(self, inode: int) -> Client:
        """Like `client_of`, for an inode that has just been used."""
        return self

    async def in_snapshot(self, root: int, inode: int) -> int:
        """Return the number that an inode has in the snapshot with that root. Raises Failure."""
        slot = snapshot_inodes.slot_of(root)
        return snapshot_inodes.in_slot(slot, snapshot_inodes.present_of(inode))

    def use_caches(self, caches: Caches) -> None:
        """Have these caches invalidated before rows are given back."""
        self.shared.leases.caches = caches

    def stand_in_for(self, mount: Client) -> None:
        """Work for a mount whose session has ended, until it goes on in this client's."""
        self.take_after(mount)
        shared, other = self.shared, mount.shared
        shared.sync = shared.kernel_caches = shared.sessions.follows_sizes = False
        shared.sessions.born_ns = other.sessions.born_ns
        shared.leader.take_after(other.leader)

    def take_after(self, first: Client) -> None:
        """Work like the client of shard 0 of the same router, and share its memory."""
        shared, other = self.shared, first.shared
        shared.hard, shared.sync, shared.kernel_caches = other.hard, other.sync, other.kernel_caches
        shared.cache, shared.buffers = other.cache, other.buffers
        shared.leader.waits_for_landings = other.leader.waits_for_landings
        shared.sessions.follows_sizes = other.sessions.follows_sizes
        shared.sessions.lacks_lanes = other.sessions.lacks_lanes
        shared.sessions.lacks_root = other.sessions.lacks_root
        shared.sessions.lacks_host_pids = other.sessions.lacks_host_pids
        shared.sessions.patience_s = other.sessions.patience_s
        shared.leases.held.most_bytes = other.leases.held.most_bytes
        shared.leases.held.most_shown = other.leases.held.most_shown
        self.locking.up_to_date = first.locking.up_to_date
        self.locking.publish, self.locking.admit = first.locking.publish, first.locking.admit
        self.loss_level, self.use.counts = first.loss_level, first.use.counts
        shared.meter.operations = other.meter.operations
        if shared.disk_cache and (cache := other.disk_cache):
            updater = shared.disk_cache.updater  # it stays apart, for its own shard's erasures
            updater.meter = shared.disk_cache.meter = cache.meter
            updater.warming_since_ms = cache.updater.warming_since_ms

    def start(self) -> None:
        """Begin the work in the background."""
        shared = self.shared
        for work in (
            shared.sessions.keep,
            shared.access_times.run,
            shared.quotas.run,
            self.use.run,
        ):
            shared.nursery.start_soon(work)
        if shared.kernel_caches:
            shared.nursery.start_soon(shared.leases.invalidate_on_expiry)
        if shared.hard and shared.disk_cache:  # a mount reports a wrong directory at its start
            shared.disk_cache.updater.start()

    async def stop(self) -> None:
        """Write out what is left, and end the session."""
        await self.end()
        if self.shared.disk_cache:
            await self.shared.disk_cache.updater.end()

    # -- users and time

    def act_for(self, caller: Credentials) -> Credentials:
        """Have this client work for one user. Returns as whom its credential lets that user act."""
        return caller if self.rights is None else self.rights.act_for(caller)

    def now_ns(self) -> int:
        """The cluster's time, as this client gives it to changes. It rises with each call."""
        return self.shared.leases.now_ns()

    # -- names and attributes. The `known_` methods answer at once, or None if only the masters can.

    def known_name(self, directory: int, name: bytes) -> int | None:
        """The inode that the name leads to, 0 for none."""
        return None if name in (b".", b"..") else self.shared.leases.inode_at(directory, name)

    def known_attributes(self, inode: int) -> Attributes | None:
        """The answer of `attributes`."""
        known = self.shared.leases.attributes(inode)
        if known is None:
            return None
        self.shared.meter.row_hits += 1
        known, file = self.access_times.shown(known), self.file_states.get(inode)
        return known if file is None else file.shown(known)

    def known_row(self, inode: int) -> Attributes | None:
        """The inode's row, without what was written here and is not committed."""
        return self.shared.leases.attributes(inode)

    def is_plain(self, directory: int, name: bytes) -> bool:
        """See `HeldRows.is_plain`."""
        leases = self.shared.leases
        return leases.valid() and leases.held.is_plain(directory, name)

    def is_unchanged(self, row: Attributes) -> bool:
        """Whether the inode is still as `known_row` has answered."""
        return self.shared.leases.attributes(row.inode) is row

    def known_xattr(self, inode: int, name: bytes) -> bytes | None:
        """An extended attribute as root reads it; b"" if there is none."""
        leases = self.shared.leases
        return leases.held.xattr(inode, name) if leases.valid() else None

    def known_contents(self, inode: int, version: int | None = None) -> bytes | None:
        """The bytes of a small file that is not open here, if it has that `data_version`.

        Raises Failure CORRUPT.
        """
        row = None if inode in self.file_states else self.shared.leases.held.inode(inode)
        if row is None or not stat.S_ISREG(row.mode) or row.size_bytes > CONTENTS_MAX_BYTES:
            return None
        is_wanted = version in (None, row.data_version)
        known = self.shared.rows.known(queries.contents_of, row) if is_wanted else None
        if known is None:
            return None
        self.shared.meter.read_bytes += row.size_bytes
        self.use.note(inode)
        self.prefetcher.note(inode)
        self.prefetcher.take(inode)
        return known.ljust(row.size_bytes, b"\0")

    async def lookup(self, parent: int, name: bytes) -> Attributes:
        """The inode under that name, with this client's unflushed size and times. ENOENT."""
        cached = self.shared.leases.attributes_at(parent, name)
        if cached is not None:
            self.shared.meter.row_hits += 1
            return self.shown(cached)
        if self.shared.kernel_caches and (inode := self.known_name(parent, name)):
            await self.shared.rows.own_if_expected(inode)
        return self.shown(await self.shared.rows.look_up(parent, name))

    async def attributes(self, inode: int) -> Attributes:
        """The inode's attributes, with this client's unflushed size and times. ENOENT."""
        cached = self.known_attributes(inode)
        if cached is not None:
            return cached
        if self.shared.kernel_caches:
            await self.shared.rows.own_if_expected(inode)
        return self.shown(await self.shared.rows.attributes(inode))

    def entered(self, parent: int, name: bytes) -> None:
        """A program is about to ask for what is in that directory."""
        self.shared.listings.entered(parent, name)

    async def read_directory(self, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
        """Entries after the cookie (0: from the start), at most `limit`."""
        page = await self.shared.listings.page(inode, after_cookie, limit)
        if not self.file_states:
            return page
        entries = tuple(
            DirectoryEntry(entry.name, entry.cookie, self.shown(entry.attributes))
            if entry.attributes.inode in self.file_states
            else entry
            for entry in page.entries
        )
        return DirectoryPage(entries, page.complete, page.newer_cookie)

    async def entries_after(
        self, inode: int, after: bytes, limit: int, xattr: bytes
    ) -> tuple[list[queries.Listed], bool]:
        """Entries of a directory in the order of their names' bytes, with one extended attribute.

        They begin behind the name `after`, b"" for all. The second value says whether these are
        the last ones: there may be fewer than `limit`, and more to come.
        """

        async def ask(limit: int) -> tuple[list[queries.Listed], bool]:
            question = partial(
                queries.entries_after, inode=inode, after=after, limit=limit, xattr=xattr
            )
            wanted = Wanted(inode, listing=limit + 1, by_name=True, after_name=after)
            return await self.shared.rows.ask(question, wanted)

        found, ends = await by_halves(limit, ask)
        self.shared.listings.note_shown(inode, ALL_LISTED)
        if self.file_states:
            found = [entry._replace(attributes=self.shown(entry.attributes)) for entry in found]
        return found, ends

    async def read_link(self, inode: int) -> bytes:
        """The target of a symlink. EINVAL."""
        target = await self.stored_link(inode)
        return await link_target(self, inode, target) if snapshot_inodes.is_link(inode) else target

    async def stored_link(self, inode: int) -> bytes:
        """The same, but of a link in a list of snapshots only the snapshot's name."""
        return await self.shared.rows.ask(partial(queries.read_link, inode=inode), Wanted(inode))

    async def get_xattr(self, inode: int, name: bytes, caller: Credentials) -> bytes:
        """An extended attribute's value. ENODATA."""
        cached = self.shared.rows.known(queries.get_xattr, inode, name, caller)
        if cached is not None:
            return cached
        question = partial(queries.get_xattr, inode=inode, name=name, caller=caller)
        return await self.shared.rows.ask(question, Wanted(inode))

    async def list_xattrs(self, inode: int, caller: Credentials) -> tuple[bytes, ...]:
        """The names of the inode's extended attributes."""
        question = partial(queries.list_xattrs, inode=inode, caller=caller)
        return await self.shared.rows.ask(question, Wanted(inode))

    def trust_s(self, inode: int) -> float:
        """For how long a cache may keep the inode's attributes; 0 for not at all."""
        file, leases = self.file_states.get(inode), self.shared.leases
        is_clean = file is None or file.is_clean
        return leases.left_s() if is_clean and leases.held.knows_row(inode) else 0.0

    def trust_name_s(self, directory: int, name: bytes) -> float:
        """For how long a cache may keep the name, or that it does not exist."""
        leases = self.shared.leases
        return 0.0 if leases.held.find_name(directory, name) is None else leases.left_s()

    def trust_entry_s(self, directory: int, name: bytes, inode: int) -> tuple[float, float]:
        """Both: for the name, and for the inode to which it leads."""
        file, leases = self.file_states.get(inode), self.shared.leases
        left_s, knows_name = leases.left_s(), leases.held.find_name(directory, name) is not None
        knows_inode = leases.held.knows_row(inode) and (file is None or file.is_clean)
        return left_s if knows_name else 0.0, left_s if knows_inode else 0.0

    async def stat_fs(self, inode: int = 0) -> FsInfo:
        """Space and inodes of the whole file system, or of the quota that the inode is under.

        Some programs ask before each file that they make. So the answer for an inode without a
        quota may be `SPACE_S` old. Chunkservers report to the masters no more often.
        """
        quota = (await self.attributes(inode)).quota if inode else 0
        if quota:  # data written here counts as used, but a silent server must not stop this call
            with self.shared.env.clock.move_on_after(SILENCE_S):
                await self.commit_inodes(
                    [i for i, f in self.file_states.items() if f.quota == quota]
                )
            return await self.shared.leader.call(StatFs(inode), FsInfo)
        known, until_s = self._space
        if inode and known is not None and self.shared.env.clock.monotonic() < until_s:
            return known
        found = await self.shared.leader.call(StatFs(inode), FsInfo)
        self._space = found, self.shared.env.clock.monotonic() + SPACE_S
        return found

    async def unless_silent[T](self, ask: Callable[[], Awaitable[T]], last: T | None) -> T:
        """The answer of `ask`, or an earlier one, `last`, while no master answers."""
        if last is not None:
            is_first = self.shared.leader.waits_for_first
            with self.shared.env.clock.move_on_after(0.0 if is_first else SILENCE_S):
                return await ask()
            if is_first or self.shared.meter.unanswered_since is not None:
                return last
        return await ask()

    # -- changes

    async def perform(self, operation: Operation, *, session: Steps | None = None) -> Answer:
        """Carry out one change, exactly once over failovers. Raises Failure when refused.

        A caller that is cancelled does not know whether the change was made. A change that belongs
        to a `session` is not made in a later one, where earlier changes may be lost: NO_SESSION.
        """
        if self.shared.sessions.audits:
            operation = origin.stamped(operation)
        if type(operation) is SetAttributes:
            return await self.set_attributes(operation)
        read_only.check(operation)
        if type(operation) is Unlink or type(operation) is RemoveDirectory:
            listed = max(operation.listed, self.shared.listings.shown(operation.parent))
            operation = replace(operation, listed=listed, called_ns=self.shared.leases.now_ns())
        if isinstance(session, ShardSteps):
            if session.are_lost(self.shard, self.shared.meter):
                raise expired()
            session = self.shared.sessions.current
        if session is None and self.shared.recovery:
            return await self.shared.recovery.carry_out(self._perform, operation)
        return await self._perform(operation, session)

    async def _perform(self, operation: Operation, session: ClientSession | None) -> Answer:
        if type(operation) is Rename or type(operation) is MakeLink:
            await self._write_before(operation)
        may_lack_space = self.shared.dirty_budget.taken_bytes and self.shared.recovery
        removed = await self._file_removed_by(operation) if may_lack_space else None
        try:
            with removed.removal() if removed else nullcontext():
                done = await self._perform_here(operation, session)
                if done is not None:
                    return await self._answer(done) if self.shared.sync else done
                perform = partial(self.shared.sessions.perform, operation, session=session)
                answer = await self.shared.quotas.patiently(perform)
        except Failure as failure:
            if type(operation) is Rename and failure.errno == errno.EXDEV:
                return await self._rename_across(operation, failure, session)
            raise
        return self.shown(self._newest(answer)) if isinstance(answer, Attributes) else answer

    async def repeat(self, operation: Operation, how: Repeated) -> Attributes | Done:
        """Carry out here what an earlier session has answered. Raises Failure.

        The leader could neither check it nor give it its number. So this waits for ownership.
        """
        if type(operation) is Rename or type(operation) is MakeLink:
            await self._write_before(operation)
        backoff, attempt = self.shared.backoff(), partial(self.shared.local.perform, repeated=how)
        while (answer := await attempt(operation)) is None:
            if backoff.is_over:
                raise Failure(Code.UNAVAILABLE, "the masters did not leave it to this mount")
            await backoff.wait()
        return answer

    async def _rename_across(
        self, rename: Rename, refusal: Failure, session: ClientSession | None
    ) -> Answer:
        """Go on with a rename that has got EXDEV. That stands unless only the quotas differ."""
        if refusal.detail == OTHER_QUOTA:  # below its level, the leader refuses again
            try:
                return await quota_trees.rename(self, rename, session)
            except Failure as failure:
                refusal = failure
        if refusal.errno == errno.EXDEV:
            await self.expect_copy_move(rename)
        raise refusal

    async def expect_copy_move(self, rename: Rename) -> None:
        """Tell the masters that copying and removing will take the place of this rename."""
        if self.rights is not None:
            return
        uid = rename.caller.uid if rename.caller.actor is None else rename.caller.actor
        with ignoring(Code.ERRNO):
            source = await self.lookup(rename.parent, rename.name)
            move = ExpectCopyMove(source.inode, rename.new_parent, rename.new_name, uid)
            await self.cluster_call(move)

    async def _answer[T](self, answer: T) -> T:
        """Return the answer to a change that was carried out here, once that is allowed."""
        if self.shared.sync:
            await self.shared.commit()
        return answer

    async def _perform_here(
        self, operation: Operation, session: ClientSession | None = None
    ) -> Attributes | Done | None:
        """Carry out an operation here. None: the leader has to do it."""
        if _is_of_nameless(operation):
            return None
        return await self.shared.local.perform(operation, session=session)

    async def _file_removed_by(self, operation: Operation) -> FileState | None:
        """The file that would lose its last name. A full cluster must not prevent that (J17)."""
        match operation:
            case (
                Unlink(parent=parent, name=name) | Rename(new_parent=parent, new_name=name, flags=0)
            ):
                file = self.file_states.get(await self._inode_at(parent, name))
                if file is not None and not file.is_clean:
                    with ignoring(Code.ERRNO):  # the operation itself says what is wrong
                        return file if (await self.lookup(parent, name)).nlink == 1 else None
        return None

    async def _write_before(self, operation: Rename | MakeLink) -> None:
        """Write out a file before a name leads to it: no name gets ahead of its file's data (C4).

        A file that replaces another one is durable before. So after a crash the name leads to the
        old file or to the new one, and either is whole. A file that has lost data does not get its
        first name, because a program that finds the name takes the file for complete.
        """
        replaced = 0
        if isinstance(operation, MakeLink):
            inode = operation.inode
        else:
            inode = await self._inode_at(operation.parent, operation.name)
            if inode:
                replaced = await self._inode_at(operation.new_parent, operation.new_name)
        file = self.file_states.get(inode)
        with file.until_refused() if file else nullcontext():
            if replaced not in (0, inode):
                await self.sync_before_replacing(inode)
            elif file:
                await file.flush()
        if isinstance(operation, MakeLink) and operation.first:
            known = self.history_of(inode)
            if known is not None:
                known.errors.raise_unreported()

    async def _inode_at(self, directory: int, name: bytes) -> int:
        """The inode that the name leads to, 0 for none."""
        known = self.shared.leases.inode_at(directory, name)
        if known is not None:
            return known
        with ignoring(Code.ERRNO):
            return (await self.lookup(directory, name)).inode
        return 0  # the operation itself says what is wrong

    async def commit(self, inode: int = 0) -> None:
        """Return when every change of names and attributes is committed. Raises Failure.

        With an inode, those in its shard are enough. It also fails, once, if a replay has left
        out a change of that directory.
        """
        await self.shared.commit()
        if inode and (mount := self.shared.recovery) and mount.waiting:
            await mount.until_named(inode)
        if inode and inode not in self.file_states and (history := self.history_of(inode)):
            history.errors.raise_unreported()

    def begin_steps(self) -> Steps:
        """Return the `session` for changes that belong together, and begin now."""
        return self.shared.sessions.current

    async def commit_steps(self, steps: Steps | None) -> None:
        """Like `commit`, but it also raises Failure if any of these changes may be lost."""
        await self.commit()
        if isinstance(steps, ClientSession) and steps.is_over:
            raise cut_off()

    async def set_attributes(self, operation: SetAttributes) -> Attributes:
        """chmod, chown, utimens and truncate, in order with this client's buffered writes."""
        change, mount = self._set_attributes, self.shared.recovery
        answer = await (mount.carry_out(change, operation) if mount else change(operation, None))
        if operation.size_bytes is None or not self.shared.sizes.is_followed(answer.inode):
            return answer
        await self.shared.sizes.announce(answer.inode, answer.size_bytes, truncated=True)
        with suppress(Failure):  # others may have changed it meanwhile, and announced that here
            return self.shown(await self.shared.rows.attributes(answer.inode))
        return answer

    async def _set_attributes(
        self, operation: SetAttributes, session: ClientSession | None
    ) -> Attributes:
        read_only.check_inode(operation.inode)
        file = self.file_states.get(operation.inode)
        if file is not None:
            changed = await file.lasting(FileState.set_attributes, operation)
            return await self._answer(self.shown(changed))
        if operation.size_bytes is None:
            done = await self._perform_here(operation, session)
            if isinstance(done, Attributes):
                return await self._answer(done)
        change = partial(self.shared.sessions.set_attributes, operation, session=session)
        answer = await self.shared.quotas.patiently(change)
        if operation.size_bytes is not None:
            locations = ChunkLocations(self.shared, answer.inode, answer.size_bytes)
            writer = ChunkWriter(self.shared, locations)
            await writer.finish_truncate(answer.size_bytes)
        return self.shown(self._newest(answer))

    # -- files

    async def open_file(self, inode: int, caller: Credentials, *, write: bool) -> OpenFile:
        """Open an existing inode for reading, or also for writing. ENOENT when it is gone.

        The permissions of the caller were checked before, by the kernel or by `tree`.
        """
        if write:
            read_only.check_inode(inode)
            if self.shared.sessions.serves_until_ns:  # EROFS, unless the mirror is promoted by now
                await self.shared.rows.fetch((Wanted(inode, own=True),))
            await self.until_few_leave()
        row = self.shared.leases.attributes(inode) or await self.shared.rows.attributes(inode)
        if (mount := self.shared.recovery) and mount.waiting:
            await mount.until_whole(inode)
            row = await self.shared.rows.attributes(inode)
        if write and self.rights is not None:
            self.rights.check_write(inode, row)
        session = self.shared.sessions.current
        if await self.shared.sessions.open_inode(inode):  # it may have changed since
            with self._closing_after_failure(session, inode):
                row = await self.shared.rows.attributes(inode)
        if session.is_over:  # the handle is lost with it
            return await self.open_file(inode, caller, write=write)
        if write and self.locking.admit:
            with self._closing_after_failure(session, inode):
                self.locking.admit(caller)
        return self.open_with_row(row, caller, write=write)

    @contextmanager
    def _closing_after_failure(self, session: ClientSession, inode: int) -> Iterator[None]:
        try:
            yield
        except BaseException:
            if not session.is_over:
                self.shared.sessions.close_inode(inode)
            raise

    async def create_file(self, operation: Create) -> OpenFile:
        """open(O_CREAT): create the file (or find it, unless exclusive) and open it to write.

        An inode that is found need not be a regular file; see `OpenFile.attributes`.
        """
        read_only.check_inode(operation.parent)
        await self.until_few_leave()
        create, mount = self._create_file, self.shared.recovery
        return await (mount.carry_out(create, operation) if mount else create(operation, None))

    async def _create_file(self, operation: Create, session: ClientSession | None) -> OpenFile:
        answer: object = await self._perform_here(operation, session)
        if isinstance(answer, Attributes):
            session = self.shared.sessions.current
            session.opens.add(answer.inode)
            row = answer
            if self.shared.sync:
                with self._closing_after_failure(session, answer.inode):
                    await self.shared.commit()
            if session.is_over:  # the handle is lost with it
                return await self.open_file(answer.inode, operation.caller, write=True)
        else:
            perform = partial(
                self.shared.sessions.perform, operation, keep_open=True, session=session
            )
            answer = await self.shared.quotas.patiently(perform)
            assert isinstance(answer, Attributes)
            row = self._newest(answer)
        created = operation.exclusive and row is answer
        created &= not self.shared.sync  # others may have written to it before it was committed
        file = self.open_with_row(row, operation.caller, write=True, created=created)
        self.file_states[row.inode].place = operation.parent, operation.name
        return file

    # -- what the command line shows

    async def chunk_map(self, inode: int, first_index: int, count: int) -> ChunkMap:
        """The places of the file's chunks."""
        await self.commit()
        return await self.shared.leader.call(GetChunks(inode, first_index, count), ChunkMap)

    async def inspect(self, address: str, handle: int) -> ReplicaInfo:
        """The state of a chunk's replica on one chunkserver. NO_REPLICA."""
        timeout_s = self.shared.limits.data_timeout_s
        message = InspectReplica(handle)
        received = await self.shared.pool.call(address, message, timeout_s=timeout_s)
        assert isinstance(received.message, ReplicaInfo)
        return received.message

    @overload
    async def cluster_call[T](
        self,
        message: Message,
        answer: type[T],
        *,
        retry_for_s: float | None = None,
        may_last: bool = False,
    ) -> T: ...

    @overload
    async def cluster_call(
        self, message: Message, *, retry_for_s: float | None = None, may_last: bool = False
    ) -> Any: ...

    async def cluster_call(
        self,
        message: Message,
        answer: type[object] = object,
        *,
        retry_for_s: float | None = None,
        may_last: bool = False,
    ) -> Any:
        """The leader's answer to any request, asked again until `retry_for_s` are over.

        What was changed here is committed first, so the answer takes it into account.
        `answer` is the expected type; any other raises Failure BAD_MESSAGE.
        `may_last`: an attempt goes on while the leader reports progress.
        """
        await self.commit()
        ask, message = self.shared.leader.ask, origin.stamped(message)
        if self.rights is not None:
            message = self.rights.mapped(message)
        return await ask(lambda: message, answer, retry_for_s=retry_for_s, may_last=may_last)

    async def known(self) -> None:
        """Return once a master knows this client, however long that takes.

        Raises Failure if waiting does not help, as with a wrong key.
        """
        while not self.shared.sessions.id:
            try:
                await self.shared.leader.ready()
            except Failure as failure:
                if not failure.retryable:
                    raise

    def _newest(self, answer: Attributes) -> Attributes:
        """Return the leader's answer to a change, or the row cached here, which may be newer.

        A cache may keep the result for as long as that row is good.
        """
        return self.shared.leases.attributes(answer.inode) or answer


def no_shard(number: int) -> Failure:
    return Failure(
        Code.CONFIG, f"there is no shard {number}: see `dfs shard list`", errno=errno.EIO
    )


def _is_of_nameless(operation: Operation) -> bool:
    """Whether the operation makes a file without a name, or gives it one.

    Such a file ends with its last handle. Only the leader is notified of that, so it has to know
    the file's name before.
    """
    if type(operation) is Create:
        return operation.nameless
    return type(operation) is MakeLink and operation.first
