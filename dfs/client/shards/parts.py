"""A router's locks and access times, and each client's part of the kernel's caches."""

from collections.abc import Awaitable, Callable, Collection, Iterable

from dfs.client.access_times import Policy
from dfs.client.client import Client
from dfs.client.locks import Holding
from dfs.client.rows.dependent_caches import Attempt, Caches, Chosen, every
from dfs.messages.common import Credentials
from dfs.messages.locks import ENDLESS, Lock, LockKind
from dfs.messages.operations import Operation
from dfs.messages.rows import Changing
from dfs.messages.sizes import NewSize
from dfs.rules.namespace.shard_inodes import shard_of

# Returns the client of an inode that is open, or has just been read.
Owner = Callable[[int], Client]


class ShardLocking:
    """`dfs.client.locks.FileLocking` by inode. Deadlocks are found only within a shard."""

    def __init__(self, home: Client, owner: Owner, clients: Callable[[], Iterable[Client]]) -> None:
        self._home, self._owner, self._clients = home, owner, clients

    @property
    def up_to_date(self) -> Callable[[], Awaitable[None]]:
        """Other clients take this from the first when they are opened."""
        return self._home.locking.up_to_date

    @up_to_date.setter
    def up_to_date(self, wait: Callable[[], Awaitable[None]]) -> None:
        self._home.locking.up_to_date = wait

    @property
    def publish(self) -> Callable[[], Awaitable[None]] | None:
        """The same."""
        return self._home.locking.publish

    @publish.setter
    def publish(self, work: Callable[[], Awaitable[None]] | None) -> None:
        for client in self._clients():
            client.locking.publish = work

    @property
    def admit(self) -> Callable[[Credentials], None] | None:
        """The same."""
        return self._home.locking.admit

    @admit.setter
    def admit(self, check: Callable[[Credentials], None] | None) -> None:
        for client in self._clients():
            client.locking.admit = check

    def forfeited(self) -> Collection[Holding]:
        return [one for client in self._clients() for one in client.locking.forfeited()]

    def held(self, inode: int) -> tuple[Lock, ...]:
        return self._owner(inode).locking.held(inode)

    def take_at_once(self, inode: int, lock: Lock) -> bool:
        return self._owner(inode).locking.take_at_once(inode, lock)

    async def take(self, inode: int, lock: Lock, *, waits: bool) -> None:
        await self._owner(inode).locking.take(inode, lock, waits=waits)

    async def find(self, inode: int, lock: Lock) -> Lock | None:
        return await self._owner(inode).locking.find(inode, lock)

    def drop(
        self, inode: int, kind: LockKind, owner: int, start: int = 0, end: int = ENDLESS
    ) -> Callable[[], Awaitable[None]] | None:
        return self._owner(inode).locking.drop(inode, kind, owner, start, end)


class ShardAccessTimes:
    """`dfs.client.access_times.AccessTimes` by inode. Each client gets the settings with a note."""

    def __init__(self, home: Client, owner: Owner) -> None:
        self._owner = owner
        self.policy, self.of_directories = Policy.NONE, True
        self.is_now = home.access_times.is_now

    def note(self, inode: int) -> None:
        times = self._owner(inode).access_times
        times.policy, times.of_directories = self.policy, self.of_directories
        times.note(inode)


class ShardCaches:
    """The `Caches` as the client of one shard sees them.

    It must not report other shards' inodes to its leader. Nor may it have them dropped when its own
    leases end: a recall from another shard would then not wait for the kernel.
    """

    def __init__(self, caches: Caches, shard: int) -> None:
        self._caches, self._shard = caches, shard

    def _is_ours(self, inode: int) -> bool:
        return shard_of(inode) == self._shard

    def attempt(self, operation: Operation) -> Attempt | None:
        return self._caches.attempt(operation)

    def holds(self, inode: int) -> bool:
        return self._is_ours(inode) and self._caches.holds(inode)

    async def invalidate(self, changing: Collection[Changing]) -> None:
        await self._caches.invalidate(changing)

    def inodes(self) -> Collection[int]:
        return list(filter(self._is_ours, self._caches.inodes()))

    def invalidate_all(self, chosen: Chosen = every) -> None:
        self._caches.invalidate_all(self._is_ours)

    async def take_size(self, size: NewSize) -> bool:
        return await self._caches.take_size(size)

    def doubt_sizes(self, chosen: Chosen = every) -> None:
        self._caches.doubt_sizes(self._is_ours)
