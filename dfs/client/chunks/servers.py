"""Tracks the chunkservers' recent failures and delays, to decide which to ask first or to avoid.

These are hints. Nothing here decides whether data is good.
"""

from collections.abc import Callable, Collection

from dfs.messages.metadata import ChunkLocation, Replica
from dfs.runtime import Env
from dfs.tasks import backoff

_LATE_MIN_S = 1.0  # for so long a server is asked last after its first lost hedge


class Servers:
    """The times of the servers' recent failures and successes, by server id."""

    def __init__(self, env: Env, avoid_s: float) -> None:
        self._env, self._avoid_s = env, avoid_s
        self._failed_at: dict[int, float] = {}
        self._failed_write_at: dict[int, float] = {}
        self._silent_at: dict[int, float] = {}
        self._late: dict[int, tuple[int, float]] = {}  # lost hedges, and until when they count
        self._spread = env.random.randrange(1 << 30)  # clients begin with different replicas
        self.unreached: Callable[[], tuple[int, ...]] = tuple  # by this client's probes
        self.read_last: Callable[[], tuple[int, ...]] = tuple  # as the leader says
        self.nearby: Callable[[], Collection[int]] = tuple  # in this client's zone
        self.awaited_reads = 0  # in flight for open files; prefetching gives way to them

    def failed(self, server: int) -> None:
        """The server gave no answer, or a bad one."""
        self._failed_at[server] = self._env.clock.monotonic()

    def failed_write(self, server: int, *, silent: bool) -> None:
        """The server did not take a write; `silent` when it gave no answer."""
        now = self._failed_at[server] = self._failed_write_at[server] = self._env.clock.monotonic()
        if silent:
            self._silent_at[server] = now

    def doubt(self, server: int) -> None:
        """The server may be silent. Writers probe it before they wait for it."""
        self._silent_at[server] = self._env.clock.monotonic()

    def answered(self, server: int) -> None:
        """The server is reachable, whatever else is wrong with it."""
        self._silent_at.pop(server, None)

    def gave_data(self, server: int) -> None:
        """A read from the server succeeded."""
        if server in self._late and not self.is_slow(server):
            del self._late[server]
        self._failed_at.pop(server, None)
        self.answered(server)

    def took_write(self, server: int) -> None:
        """The server has carried out a write, a sync or a truncation."""
        for failures in (self._failed_at, self._failed_write_at, self._silent_at):
            failures.pop(server, None)

    def is_suspect(self, server: int) -> bool:
        """Whether the server has lately left a write unanswered, and has not answered since."""
        return server in self._silent_at and server in self._recent(self._silent_at)

    def has_failed(self, server: int) -> bool:
        """Whether the server has lately failed any request, and succeeded in none since."""
        return server in self._recent(self._failed_at)

    def to_avoid(self) -> tuple[int, ...]:
        """Return the servers, rising, that should get no new chunks: they have failed a write.

        Failed reads do not count: the fewer servers, the fewer replicas a chunk gets.
        """
        return tuple(sorted({*self._recent(self._failed_write_at), *self.unreached()}))

    def order(
        self, replicas: tuple[Replica, ...], salt: int, *, is_packed: bool = False
    ) -> list[Replica]:
        """Return the reachable replicas in the order to ask. `salt` spreads chunks over servers.

        All clients ask the same server for a packed chunk: it has the recipe in its cache, and
        notices if the chunk is busy.
        """
        reachable = [r for r in replicas if r.address]
        at = (salt + self._spread * (not is_packed)) % max(1, len(reachable))
        rotated = reachable[at:] + reachable[:at]
        if self._failed_at or self._late or self.nearby() or self.read_last() or self.unreached():
            rotated.sort(key=self._rank)
        return rotated

    def choose(
        self, chunk: ChunkLocation, asked: Collection[Replica], *, without: Replica | None = None
    ) -> Replica | None:
        """Return the replica for a batch: of the best ones, one that is `asked` anyway."""
        replicas = self.order(chunk.replicas, chunk.handle, is_packed=chunk.recipe is not None)
        if without in replicas:
            replicas.remove(without)
        for replica in asked:
            if replica in replicas and self._rank(replica) == self._rank(replicas[0]):
                return replica
        return replicas[0] if replicas else None

    def lost_hedge(self, server: int) -> None:
        """Another server has answered a read earlier, although it was asked much later."""
        now = self._env.clock.monotonic()
        losses, until = self._late.get(server, (0, now))
        if now >= until:
            losses = 1 if now - until > self._avoid_s else losses + 1
            pause_s = backoff.delay_s(losses, first_s=_LATE_MIN_S, most_s=self._avoid_s)
            self._late[server] = losses, now + pause_s

    def is_slow(self, server: int) -> bool:
        """Whether the server has lately lost a hedge, or the leader says that it is slow."""
        if server in self._late and self._env.clock.monotonic() < self._late[server][1]:
            return True
        return server in self.read_last()

    def _rank(self, replica: Replica) -> tuple[bool, bool, bool]:
        """The lowest is asked first. A good replica far away comes before a bad one nearby."""
        server = replica.server
        has_failed = self.has_failed(server) or server in self.unreached()
        return has_failed, self.is_slow(server), server not in self.nearby()

    def _recent(self, failures: dict[int, float]) -> tuple[int, ...]:
        if not failures:
            return ()
        since = self._env.clock.monotonic() - self._avoid_s
        return tuple(sorted(s for s, at in failures.items() if at > since))
