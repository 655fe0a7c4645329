"""The parts of one client that all its files use: connections, session, leases, limits."""

import errno
import math
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Protocol

import trio

from dfs import config as configuration
from dfs.caches.lru import LruCache
from dfs.client.access_times import AccessTimes
from dfs.client.chunks.hedging import Hedger
from dfs.client.chunks.local_reads import LocalReplicas
from dfs.client.chunks.packet import Grid
from dfs.client.chunks.preallocation import ChunkPreallocator
from dfs.client.chunks.servers import Servers
from dfs.client.chunks.stalls import Stalls
from dfs.client.chunks.unreached import Unreached
from dfs.client.chunks.write_batches import WriteBatches
from dfs.client.disk_cache.cache import DiskCache
from dfs.client.disk_cache.validation import TableFetcher
from dfs.client.file.budget import ByteBudget
from dfs.client.file.credit import WriteCredit
from dfs.client.file.late_sizes import LateSizes
from dfs.client.file.read_cache import ReadCache
from dfs.client.file.sizes import SizeAnnouncer
from dfs.client.masters.leader import Leader
from dfs.client.masters.session import ClientSession
from dfs.client.masters.sessions import Sessions
from dfs.client.meter import ClientMeter
from dfs.client.replay.journal import Origin, Write
from dfs.client.rows.inode_numbers import Numbers
from dfs.client.rows.leases import Leases
from dfs.client.rows.listings import Listings
from dfs.client.rows.local_changes import LocalChanges
from dfs.client.rows.quotas import QuotaReservations
from dfs.client.rows.reader import RowReader
from dfs.client.snapshot_pause import Pause
from dfs.errors import Code, Failure
from dfs.messages.metadata import Replica
from dfs.messages.operations import Operation
from dfs.net.rpc import Endpoint, Pool
from dfs.net.rpc.buffers import BufferPool
from dfs.net.rpc.retry import Backoff, retry
from dfs.runtime import Env

BUFFERED_S = 0.25  # under a rate limit, a client buffers the allowance of so much time
IDLE_BUFFERS = 8  # for reads; a stream frees one for each that it takes
PAST_PLACES_MAX = 16_384


class OpenFiles(Protocol):
    """What leases, sessions and budgets ask of the client's files (`dfs.client.files`)."""

    async def commit_inodes(self, inodes: Collection[int]) -> None: ...
    def send_inodes(self, inodes: Collection[int]) -> None: ...
    def send_all(self) -> None: ...
    def others_may_write(self, inode: int) -> None: ...
    def lose_files(self, changed: Collection[int]) -> None: ...
    async def hand_over(self) -> bool: ...
    def invalidate_chunks(self) -> None: ...
    def clean_version(self, inode: int) -> int | None: ...
    async def current_size(self, inode: int) -> int: ...


class Replays(Protocol):
    """What the client asks of `dfs.client.replay.recovery`."""

    rescuer: Any  # the client that makes rescue folders
    # Gets the client of a replay. Returns why nothing may be applied, or "".
    objection: Callable[[Any], Awaitable[str]] | None
    top: int  # the directory that the mount shows, and that has its rescue folders; 0: the root
    waiting: list[Any]  # the replays of which entries wait for space

    async def carry_out[O: Operation, A](
        self, attempt: Callable[[O, ClientSession], Awaitable[A]], operation: O
    ) -> A: ...
    async def until_whole(self, inode: int) -> None: ...
    async def until_named(self, directory: int) -> None: ...
    async def until_applied(self) -> None: ...
    async def is_settled(self) -> bool: ...
    def unsaved(self) -> int: ...
    def holds(self, inode: int) -> bool: ...
    def save_aside(self, write: Write, origin: Origin) -> None: ...
    async def until_rescued(self) -> None: ...


class Shared:
    """One per client; every part outlives every chunk and every file."""

    # For `dfs.client.shards.removals`: when something was last made or closed, and when last
    # something was lost that a program took for done (monotonic).
    made_at = lost_at = -math.inf

    def __init__(
        self,
        env: Env,
        config: configuration.Client,
        endpoint: Endpoint,
        nursery: trio.Nursery,
        description: str,
        files: OpenFiles,
    ) -> None:
        limits, rpc, meter = config.limits, config.rpc, ClientMeter()
        self.env, self.limits, self.rpc, self.meter = env, limits, rpc, meter
        self.config, self.nursery = config, nursery
        self.endpoint, self.description = endpoint, description
        self.hard = False  # written data is kept while servers are unavailable, for however long
        self.kernel_caches = False  # a kernel keeps what was read, so this client need not
        self.recovery: Replays | None = None  # of a mount
        self.sync = True  # changes are committed before they are answered
        # For `dfs.client.past`: inode of a snapshot -> the directory and name that have led to it.
        self.past_places = LruCache[int, tuple[int, bytes]](most_entries=PAST_PLACES_MAX)
        self.leases = Leases(
            env,
            limits,
            meter,
            nursery,
            commit=files.commit_inodes,
            send=files.send_inodes,
            others_may_write=files.others_may_write,
        )
        self.handlers = handlers = dict(self.leases.handlers())
        self.pool = Pool(endpoint, nursery, handlers)
        self.leader = leader = Leader(env, self.pool, config, meter)
        self.sessions = sessions = Sessions(
            env,
            leader,
            limits,
            rpc,
            config.cluster,
            description,
            meter,
            self.leases,
            nursery,
            files.lose_files,
        )
        sessions.pause = Pause(
            self.leases, files.hand_over, files.invalidate_chunks, sessions.keep_now
        )
        handlers.update(sessions.pause.handlers())
        self.locking = sessions.locking
        handlers.update(self.locking.handlers())
        self.sizes = SizeAnnouncer(leader, sessions, self.leases)
        self._connect_sharing(files)
        handlers.update(self.sizes.handlers())
        self.rows = RowReader(env, rpc, leader, self.leases, meter)
        self.quotas = QuotaReservations(env, limits, self.leases, sessions, nursery)
        self.listings = Listings(self.rows, self.leases, nursery)
        numbers = Numbers(leader, limits, nursery, sessions)
        self.local = LocalChanges(self.leases, self.rows, numbers, self.quotas)
        self.access_times = AccessTimes(env, limits, leader, self.leases)
        self.servers = Servers(env, limits.avoid_server_s)
        self._watch_servers()
        self.local_replicas = LocalReplicas(env, self.pool, sessions, self.servers, limits)
        self.places = ChunkPreallocator(env, leader, limits, nursery, sessions)
        self.write_batches = WriteBatches(env, limits, self.pool, sessions, nursery)
        self.write_batches.on_silent = self.servers.doubt
        self._limit_writes(files)
        self.cache = ReadCache(limits.cache_bytes)
        self.buffers = BufferPool(min(rpc.buffer_pool_bytes, IDLE_BUFFERS * limits.packet_bytes))
        self.grid = Grid(limits.packet_bytes)
        self.disk_cache: DiskCache | None = self._made_disk_cache() if config.cache_dir else None

    def _limit_writes(self, files: OpenFiles) -> None:
        self.dirty_budget = ByteBudget(self.limits.dirty_bytes, files.send_all)
        self.credit = WriteCredit(self.dirty_budget)
        self.sessions.on_credit = self.credit.renew
        self.sessions.on_rate_limits = self._fit_buffers
        self.stalls = Stalls(self.env, lambda: self.dirty_budget.taken_bytes)

    def _connect_sharing(self, files: OpenFiles) -> None:
        turns, sizes = self.leases.turns, self.sizes
        turns.is_locked = lambda inode: bool(self.locking.held(inode))
        turns.clean_version = files.clean_version
        sizes.late = LateSizes(self.env.clock, self.nursery, sizes.send, files.current_size)
        sizes.accepts_late = self.config.mount.follow_sizes == "late"

    def _made_disk_cache(self) -> DiskCache:
        tables = TableFetcher(self.pool, self.servers, self.limits.read_timeout_s, self.hedger)
        cache = DiskCache(self.env, self.config, self.nursery, tables, self.buffers)
        updater = cache.updater
        updater.health.server_read_s = self.hedger.server_read_s
        self.sessions.on_cleaning = updater.clean
        self.sessions.cleaned = lambda: updater.confirmed
        return cache

    def _watch_servers(self) -> None:
        self.unreached = Unreached(self.env, self.pool, self.nursery, self.limits.read_timeout_s)
        self.servers.unreached = self.sessions.unreached = self.unreached.servers
        self.sessions.on_unreached = self.unreached.update_addresses
        self.servers.read_last = lambda: self.sessions.read_last
        self.servers.nearby = lambda: self.leader.servers_in_zone
        self.hedger = Hedger(self.env, self.limits, self.meter, self.nursery)
        # Servers delay reads on purpose under a rate limit.
        self.hedger.is_allowed = lambda: not self.sessions.rate_limits.bytes_per_s

    def note_lost_hedge(self, replica: Replica) -> None:
        self.servers.lost_hedge(replica.server)
        self.unreached.doubt(replica)

    def _fit_buffers(self) -> None:
        """Buffer no more than the credential may send soon: recalls and snapshots wait for it."""
        rates = self.sessions.rate_limits
        most_bytes = int(BUFFERED_S * rates.bytes_per_s) or self.limits.dirty_bytes
        self.dirty_budget.limit_bytes = min(most_bytes, self.limits.dirty_bytes)
        most_changes = int(BUFFERED_S * rates.requests_per_s) or self.limits.behind_changes
        self.sessions.commits.most_changes = min(most_changes, self.limits.behind_changes)

    def note_made(self) -> float:
        """Note that a name was made, or a written file closed. Returns the time."""
        self.made_at = self.env.clock.monotonic()
        return self.made_at

    def note_lost(self) -> None:
        self.lost_at = self.env.clock.monotonic()

    def backoff(self) -> Backoff:
        """Return the waits of a new series of attempts, which ends after `limits.retry_for_s`."""
        return self.leader.backoff()

    async def until_recovered(self) -> None:
        """Return when what earlier sessions had not committed is replayed, or set aside."""
        await self.leader.until_resumed()

    async def patiently[T](self, ask: Callable[[], Awaitable[T]], *, clients: bool = True) -> T:
        """Return what `ask` learns from the masters. A hard client asks until they answer.

        Unless `clients` is set, it does not wait like that for another client's rows or locks: that
        client may never release them.
        """
        backoff = None

        async def recover(failure: Failure) -> None:
            nonlocal backoff
            waits = self.hard and (clients or failure.code is not Code.OVERLOADED)
            if not (waits and failure.retryable):
                raise failure
            backoff = backoff or Backoff(self.env, self.rpc)
            await backoff.wait()

        return await retry(ask, recover)

    async def in_time[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        """Return what `ask` returns. Raises UNAVAILABLE after `Sessions.patience_s`."""
        patience_s = self.sessions.patience_s
        with self.env.clock.move_on_after(patience_s):
            return await ask()
        text = f"no master has answered for {patience_s:.0f} s"
        raise Failure(Code.UNAVAILABLE, text, errno=errno.EIO)

    async def commit(self, *, for_data: bool = False) -> None:
        """Return when all changes made here are committed, or those that data depends on.

        Raises the Failure that has lost any, and UNAVAILABLE after `Sessions.patience_s`. The
        changes may be committed later then.
        """
        await self.sessions.commits.flush(for_data=for_data)
        if self.leader.holds_requests:
            await self.until_recovered()
