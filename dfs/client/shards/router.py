"""`Router` and `open_router`: the calls of a `Client`, for all shards of a cluster (S4).

A call goes to the shard of the inode that it names, and one that names none to the first of
`shards` (`routing`). `shared` and `session` are those of shard 0, so code that uses them for an
inode first asks `client_of`. Gateways never use `shared`: they have `dfs.client.services`.

While the cluster has no other shard, each call goes straight to shard 0's client. Mounts make
several calls for every request, so each method tests `_routes` itself, and spares a further call.
"""

import errno
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from typing import Any, cast

import trio
from msgspec.structs import replace

from dfs import config as configuration
from dfs.client.access_times import AccessTimes
from dfs.client.client import Client, no_shard
from dfs.client.file.open_file import OpenFile
from dfs.client.locks import FileLocking
from dfs.client.masters.session import ShardSteps, Steps, cut_off
from dfs.client.opening import open_client
from dfs.client.rows.dependent_caches import Caches
from dfs.client.shards import closed_past, copy_moves, crossings, discarded, isolation
from dfs.client.shards.clients import ShardClients, with_each
from dfs.client.shards.parts import ShardAccessTimes, ShardCaches, ShardLocking
from dfs.client.shards.removals import RemovalOrder
from dfs.client.shards.routing import subject_of
from dfs.client.snapshot_names import link_target
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Answer, ChunkMap, DirectoryEntry, DirectoryPage, FsInfo
from dfs.messages.operations import (
    CloneChunks,
    Create,
    Operation,
    RemoveDirectory,
    Rename,
    SetAttributes,
    Unlink,
    named,
)
from dfs.messages.shards import Shards
from dfs.messages.trash import BringBack
from dfs.net.rpc.codec import Message
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.junctions import UNUSABLE
from dfs.rules.namespace.queries import Listed
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Env


class Router(Client):
    """A client of all shards. It has the interface of `Client`, and none of its state."""

    def __init__(self, home: Client, *, orders_removals: bool = True) -> None:
        self._home, self.shared = home, home.shared
        self.use, self.prefetcher = home.use, home.prefetcher
        self._clients = ShardClients(home, self._take_in)
        self._crossings = crossings.Crossings(self._clients)
        self._removals = RemovalOrder(self._clients, is_on=orders_removals)
        self._caches: Caches | None = None
        self._changed_at: dict[int, float] = {}  # by shard; monotonic
        self._routes = False
        self._only: int | None = None
        self.locking = cast(FileLocking, ShardLocking(home, self._owner, self.open_clients))
        self.access_times = cast(AccessTimes, ShardAccessTimes(home, self._owner))
        self._take_in(home)
        home.shared.sessions.on_shards = self._learn
        self._learn(home.shared.sessions.shards)

    def _learn(self, known: Shards) -> None:
        if known.shards and not self._routes:
            self._routes = True
            self._give_caches(self._home)
        self._clients.learn(known)

    @property
    def snapshots_name(self) -> bytes:
        return self._home.snapshots_name

    @snapshots_name.setter
    def snapshots_name(self, name: bytes) -> None:
        self._home.snapshots_name = name

    def use_caches(self, caches: Caches) -> None:
        self._caches = caches
        for client in self._clients:
            self._give_caches(client)

    def _take_in(self, client: Client) -> None:
        self._give_caches(client)
        if client.shared.recovery is not None:  # a rescue folder may have to be in another shard
            client.shared.recovery.rescuer = self

    def _give_caches(self, client: Client) -> None:
        if (caches := self._caches) is not None:
            client.use_caches(ShardCaches(caches, client.shard) if self._routes else caches)

    # -- shards

    @property
    def shards(self) -> tuple[int, ...]:
        return self._clients.numbers if self._only is None else (self._only,)

    @property
    def first_client(self) -> Client:
        return self._home

    def narrow(self, shard: int) -> None:
        if shard not in self._clients.numbers:
            raise no_shard(shard)
        self._only = shard

    async def clients(self, on_failure: Callable[[Failure], None] | None = None) -> list[Client]:
        if not self._routes:
            return await self._home.clients(on_failure)
        return await self._clients.answering(self.shards, on_failure)

    def open_clients(self) -> Iterator[Client]:
        return iter(self._clients)

    async def client_in(self, shard: int) -> Client:
        if not self._routes:
            return await self._home.client_in(shard)
        isolation.note_used(shard)
        return await self._clients.ready(shard)

    async def client_of(self, inode: int) -> Client:
        if not self._routes:
            return self._home
        return await self.client_in(shard_of(inode))

    async def unready_client(self, shard: int) -> Client:
        if not self._routes:
            return await self._home.unready_client(shard)
        return await self._clients.opened(shard)

    def known_client(self, inode: int) -> Client:
        return self._owner(inode)

    def _owner(self, inode: int) -> Client:
        """Return the client that knows the inode, if any does. Shard 0's knows no foreign one."""
        return (self._routes and self._clients.find(inode)) or self._home

    async def in_snapshot(self, root: int, inode: int) -> int:
        client, slot = await self.client_of(inode), snapshot_inodes.slot_of(root)
        if client is not self._home:
            slot = await crossings.namesake(self._home, slot, client)
        return snapshot_inodes.in_slot(slot, snapshot_inodes.present_of(inode))

    # -- what is known at once

    def known_name(self, directory: int, name: bytes) -> int | None:
        if not self._routes:
            return self._home.known_name(directory, name)
        client = self._owner(directory)
        inode = client.known_name(directory, name)
        if not inode or client is not self._home:
            return inode
        row = client.known_row(inode)
        if row is None or not row.flags & JUNCTION:
            return None if row is None else inode
        is_usable = self.known_xattr(row.rdev, UNUSABLE) == b""
        return row.rdev if is_usable and not snapshot_inodes.is_history(inode) else None

    def known_attributes(self, inode: int) -> Attributes | None:
        client = self._owner(inode) if self._routes else self._home
        return client.known_attributes(inode)

    def known_row(self, inode: int) -> Attributes | None:
        client = self._owner(inode) if self._routes else self._home
        return client.known_row(inode)

    def is_plain(self, directory: int, name: bytes) -> bool:
        client = self._owner(directory) if self._routes else self._home
        return client.is_plain(directory, name)

    def is_unchanged(self, row: Attributes) -> bool:
        client = self._owner(row.inode) if self._routes else self._home
        return client.is_unchanged(row)

    def known_xattr(self, inode: int, name: bytes) -> bytes | None:
        client = self._owner(inode) if self._routes else self._home
        return client.known_xattr(inode, name)

    def known_contents(self, inode: int, version: int | None = None) -> bytes | None:
        if not self._routes:
            return self._home.known_contents(inode, version)
        self._removals.note_read(inode)
        return self._owner(inode).known_contents(inode, version)

    def is_open(self, inode: int) -> bool:
        client = self._owner(inode) if self._routes else self._home
        return client.is_open(inode)

    @property
    def open_count(self) -> int:
        return sum(client.open_count for client in self._clients)

    def trust_s(self, inode: int) -> float:
        client = self._owner(inode) if self._routes else self._home
        return client.trust_s(inode)

    def trust_name_s(self, directory: int, name: bytes) -> float:
        client = self._owner(directory) if self._routes else self._home
        return client.trust_name_s(directory, name)

    def trust_entry_s(self, directory: int, name: bytes, inode: int) -> tuple[float, float]:
        """A junction's attributes may be a stand-in. In a snapshot it leads to a slot that the
        other shard may give to another snapshot."""
        if not self._routes:
            return self._home.trust_entry_s(directory, name, inode)
        client = self._owner(directory)
        if not snapshot_inodes.is_history(directory):
            return client.trust_entry_s(directory, name, inode)  # 0 for a foreign inode
        row = client.known_row(inode)
        if row is None or row.flags & JUNCTION:
            return 0.0, 0.0
        return client.trust_entry_s(directory, name, inode)

    def entered(self, parent: int, name: bytes) -> None:
        client = self._owner(parent) if self._routes else self._home
        client.entered(parent, name)

    # -- names and attributes

    async def lookup(self, parent: int, name: bytes) -> Attributes:
        """A mount gets a stand-in for a silent volume, since its kernel has locked the parent."""
        if not self._routes:
            return await self._home.lookup(parent, name)
        client = await self.client_of(parent)
        found = await client.lookup(parent, name)
        if name == b".." and _is_private_root(client, found):
            return await self._home.lookup(await self._crossings.junction_of(parent), name)
        while found.flags & JUNCTION:
            if not self.shared.kernel_caches:
                entered = await self._crossings.cross(parent, found)
                isolation.note_used(shard_of(entered.inode))
                return entered
            junction, root = found, await self._crossings.cross_or_none(parent, found)
            found = await client.lookup(parent, name)  # the kernel will cache the name
            if found.inode == junction.inode:
                return root or self._crossings.stand_in(parent, found)
        return found

    async def attributes(self, inode: int) -> Attributes:
        if not self._routes:
            return await self._home.attributes(inode)
        client = await self.client_of(inode)
        try:
            return await client.attributes(inode)
        except Failure as failure:
            raise self._unless_volume(inode, failure) from None

    def _unless_volume(self, inode: int, failure: Failure) -> Failure:
        """A volume that its shard lacks must not pass for a removed, empty directory (S5)."""
        is_gone = failure.code is Code.ERRNO and failure.errno == errno.ENOENT
        is_root = self._crossings.by_root.get(inode) is not None
        return crossings.missing(inode) if is_gone and is_root else failure

    async def read_directory(self, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
        if not self._routes:
            return await self._home.read_directory(inode, after_cookie, limit)
        client = await self.client_of(inode)
        self._removals.note_read(inode)
        is_mount = self.shared.kernel_caches
        try:
            if is_mount:
                await discarded.must_be_listable(client, inode, self._crossings.by_root.get)
            page = await client.read_directory(inode, after_cookie, limit)
        except Failure as failure:
            raise self._unless_volume(inode, failure) from None
        if client is not self._home:
            return page if after_cookie > 1 else self._with_parent(client, inode, page)
        junctions = _junctions(page.entries)
        hidden = discarded.possible_root(page.entries) if is_mount else 0
        if not junctions and not hidden:
            return page
        if hidden and not await discarded.is_discarded(client, hidden):
            hidden = 0
        roots = await self._crossings.cross_all(inode, junctions)
        page = await client.read_directory(inode, after_cookie, limit)  # as it is after that wait
        entries = (
            replace(entry, attributes=self._shown_in(inode, entry.attributes, roots))
            for entry in page.entries
            if entry.attributes.inode != hidden
        )
        return replace(page, entries=tuple(entries))

    def _shown_in(self, parent: int, found: Attributes, roots: dict[int, Attributes]) -> Attributes:
        if not found.flags & JUNCTION:
            return found
        return roots.get(found.inode) or self._crossings.stand_in(parent, found)

    def _with_parent(self, client: Client, inode: int, page: DirectoryPage) -> DirectoryPage:
        """Give `..` of a volume's root the number of the directory that has its junction."""
        crossing = self._crossings.by_root.get(inode)
        if crossing is None:
            return page
        entries = (
            replace(entry, attributes=replace(entry.attributes, inode=crossing.parent))
            if _is_private_root(client, entry.attributes)
            else entry
            for entry in page.entries
        )
        return replace(page, entries=tuple(entries))

    async def entries_after(
        self, inode: int, after: bytes, limit: int, xattr: bytes
    ) -> tuple[list[Listed], bool]:
        if not self._routes:
            return await self._home.entries_after(inode, after, limit, xattr)
        client = await self.client_of(inode)
        self._removals.note_read(inode)
        try:
            found, ends = await client.entries_after(inode, after, limit, xattr)
        except Failure as failure:
            raise self._unless_volume(inode, failure) from None
        if not (junctions := _junctions(found)):
            return found, ends
        roots = await self._crossings.cross_all(inode, junctions)
        for at, entry in enumerate(found):
            shown, value = self._shown_in(inode, entry.attributes, roots), entry.xattr
            if xattr and entry.attributes.inode in roots:
                with ignoring(errno.ENODATA):
                    value = await self.get_xattr(shown.inode, xattr, ROOT)
            found[at] = Listed(entry.name, shown, value)
        return found, ends

    async def read_link(self, inode: int) -> bytes:
        if not self._routes:
            return await self._home.read_link(inode)
        self._removals.note_read(inode)
        target = await (await self.client_of(inode)).stored_link(inode)
        return await link_target(self, inode, target) if snapshot_inodes.is_link(inode) else target

    async def get_xattr(self, inode: int, name: bytes, caller: Credentials) -> bytes:
        if not self._routes:
            return await self._home.get_xattr(inode, name, caller)
        return await (await self.client_of(inode)).get_xattr(inode, name, caller)

    async def list_xattrs(self, inode: int, caller: Credentials) -> tuple[bytes, ...]:
        if not self._routes:
            return await self._home.list_xattrs(inode, caller)
        return await (await self.client_of(inode)).list_xattrs(inode, caller)

    async def stat_fs(self, inode: int = 0) -> FsInfo:
        return await (await self.client_of(inode)).stat_fs(inode)

    # -- changes

    async def _changing(self, inode: int) -> Client:
        client = await self.client_of(inode)
        self._changed_at[client.shard] = self.shared.env.clock.monotonic()
        return client

    async def perform(self, operation: Operation, *, session: Steps | None = None) -> Answer:
        try:
            if self._routes or self._removals.copies_within_shards:
                return await self._perform_in_shard(operation, session)
            return await self._home.perform(operation, session=session)
        except Failure as failure:
            if type(operation) is Rename and failure.errno == errno.EXDEV:
                if shard_of(operation.parent) == shard_of(operation.new_parent):
                    self._removals.copies_within_shards = True
                if self._routes:
                    await copy_moves.report(self, operation)
            raise

    async def _perform_in_shard(self, operation: Operation, session: Steps | None) -> Answer:
        first, *others = named(operation)
        if any(shard_of(inode) != shard_of(first) for inode in others):
            raise _across_shards(
                errno.EOPNOTSUPP if type(operation) is CloneChunks else errno.EXDEV
            )
        client = await self._changing(first)
        if client is not self._home and not isinstance(session, ShardSteps):
            session = None  # it is one of shard 0
        if type(operation) is Unlink or type(operation) is RemoveDirectory:
            await self._removals.before_removing(client, operation.parent, operation.name)
            return await client.perform(self._by_clock_of(client, operation), session=session)
        answer = await client.perform(operation, session=session)
        client.shared.note_made()
        return answer

    def _by_clock_of(self, client: Client, removal: Unlink | RemoveDirectory) -> Operation:
        """`began_ns` comes from `now_ns`, which is the time of shard 0."""
        if client is self._home or isinstance(removal, Unlink) or not removal.began_ns:
            return removal
        return replace(removal, began_ns=removal.began_ns + client.now_ns() - self.now_ns())

    async def set_attributes(self, operation: SetAttributes) -> Attributes:
        if not self._routes:
            return await self._home.set_attributes(operation)
        return await (await self._changing(operation.inode)).set_attributes(operation)

    async def expect_copy_move(self, rename: Rename) -> None:
        if not self._routes:
            await self._home.expect_copy_move(rename)
            return
        if shard_of(rename.parent) == shard_of(rename.new_parent):
            await (await self.client_of(rename.parent)).expect_copy_move(rename)
        await copy_moves.report(self, rename)

    async def open_file(self, inode: int, caller: Credentials, *, write: bool) -> OpenFile:
        if not (self._routes or self._removals.copies_within_shards):
            return await self._home.open_file(inode, caller, write=write)
        client = await (self._changing(inode) if write else self.client_of(inode))
        self._removals.note_read(inode)
        return await client.open_file(inode, caller, write=write)

    async def create_file(self, operation: Create) -> OpenFile:
        if not self._routes:
            return await self._home.create_file(operation)
        return await (await self._changing(operation.parent)).create_file(operation)

    # -- committing

    async def commit(self, inode: int = 0) -> None:
        if inode or not self._routes:
            await self._owner(inode).commit(inode)
        else:
            await with_each(isolation.used_clients(self), Client.commit)

    def begin_steps(self) -> Steps:
        if not self._routes:
            return self._home.begin_steps()
        lost = {client.shard: client.shared.meter.lost_sessions for client in self._clients}
        return ShardSteps(self.shared.env.clock.monotonic(), lost)

    async def commit_steps(self, steps: Steps | None) -> None:
        """Shards that nobody has changed since the steps began are not waited for."""
        if not self._routes:
            await self._home.commit_steps(steps)
            return
        if not isinstance(steps, ShardSteps):
            await self.commit()
            await self._home.commit_steps(steps)
            return
        for client in isolation.used_clients(self):
            changed_at = max(self._changed_at.get(client.shard, -math.inf), client.shared.made_at)
            if changed_at >= steps.began_at:
                await client.commit()
                if steps.are_lost(client.shard, client.shared.meter):
                    raise cut_off()

    async def flush_all(self) -> None:
        if not self._routes:
            await self._home.flush_all()
            return
        await with_each(self._clients, Client.flush_all)

    async def commit_all(self) -> None:
        for client in list(self.open_clients()):
            await client.commit_all()

    async def sync_all(self) -> None:
        if not self._routes:
            await self._home.sync_all()
            return
        await with_each(self._clients, Client.sync_all)

    def give_up(self) -> None:
        for client in self._clients:
            client.give_up()

    def unwritten(self) -> str:
        if not self._routes:
            return self._home.unwritten()
        found = ((client.shard, client.unwritten()) for client in self._clients)
        return "; ".join(f"{what} in shard {shard}" for shard, what in found if what)

    # -- requests to a leader

    async def chunk_map(self, inode: int, first_index: int, count: int) -> ChunkMap:
        return await (await self.client_of(inode)).chunk_map(inode, first_index, count)

    async def cluster_call(self, message: Message, answer: Any = object, **how: Any) -> Any:
        if not self._routes:
            return await self._home.cluster_call(message, answer, **how)
        inode = subject_of(message)
        if type(message) is BringBack and shard_of(message.to_directory) != shard_of(inode):
            raise _across_shards(errno.EXDEV)
        client = await self.client_in(shard_of(inode) if inode else self.shards[0])
        message = await closed_past.with_time_above(self._home, client, message)
        return await client.cluster_call(message, answer, **how)

    # -- what concerns shard 0 alone

    async def unless_silent[T](self, ask: Callable[[], Awaitable[T]], last: T | None) -> T:
        return await self._home.unless_silent(ask, last)

    async def end_others(self) -> None:
        await self._clients.end_others()


# The methods that give the answers of shard 0's client while there is no other shard.
ROUTED = tuple(
    name
    for name, member in vars(Router).items()
    if callable(member) and name in dir(Client) and name[0] != "_" and name != "use_caches"
)


def _junctions(entries: Sequence[DirectoryEntry | Listed]) -> list[Attributes]:
    return [entry.attributes for entry in entries if entry.attributes.flags & JUNCTION]


def _is_private_root(client: Client, found: Attributes) -> bool:
    """Whether this is the inode 1 of another shard than 0, which has the roots of its volumes."""
    return client.shard != 0 and snapshot_inodes.present_of(found.inode) == ROOT_INODE


def _across_shards(error_number: int) -> Failure:
    return os_failure(error_number, "between two shards")


@asynccontextmanager
async def open_router(
    env: Env,
    config: configuration.Client,
    description: str,
    *,
    orders_removals: bool = True,
    **options: Any,
) -> AsyncIterator[Client]:
    """Like `open_client`, for all shards.

    A volume's credential, and a configuration that names another shard than 0, reach only one. They
    get its `Client`. A process that commits each copy before it removes the source needs no
    `orders_removals` (S7).
    """
    async with open_client(env, config, description, **options) as home:
        if home.shard or home.root_inode != ROOT_INODE:
            yield home
            return
        router = Router(home, orders_removals=orders_removals)
        try:
            yield router
        finally:
            with trio.CancelScope(shield=True):
                await router.end_others()
