"""The clients of one router: that of shard 0, and one for each other shard that has been used.

Each has its own session, leases and commit queue, so a shard that is away stalls no other. They
share the read cache and the buffers. The limit for written data is divided among them.
"""

import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import trio

from dfs.client.client import SILENCE_S, Client, no_shard
from dfs.client.replay.recovery import Recovery
from dfs.errors import Code, Failure
from dfs.messages.shards import Shard, Shards
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.tasks.parallel import for_each

LOOK_S = 0.25  # interval of the checks whether a shard has gone silent
WINDOWS_MIN = 2  # of written data that each client may buffer, however many there are


class ShardClients:
    """`on_opened` is called with each new client before it is used."""

    def __init__(self, home: Client, on_opened: Callable[[Client], None]) -> None:
        self.home = home
        self._on_opened = on_opened
        self._open = {0: home}
        self._known = Shards()

    def __iter__(self) -> Iterator[Client]:
        """Yield the clients that exist now, that of shard 0 first."""
        return iter(list(self._open.values()))

    @property
    def numbers(self) -> tuple[int, ...]:
        """All shards of the cluster."""
        return (0, *(shard.number for shard in self._known.shards))

    def learn(self, known: Shards) -> None:
        """Take what shard 0 says of the others. Their masters may have new addresses.

        A mount's disk cache may have data of any shard, so it has to hear of the erasures of all.
        """
        self._known = known
        if self.home.shared.hard and self.home.shared.disk_cache:
            for new in (one for one in known.shards if one.number not in self._open):
                self._add(new)
        for client in self:
            if shard := known.find(client.shard):
                client.shared.leader.suggest(shard.masters)
                client.shared.sessions.born_ns = shard.born_ns

    def find(self, inode: int) -> Client | None:
        """Return the client of the inode's shard, if there is one yet."""
        return self._open.get(shard_of(inode))

    async def ready(self, number: int) -> Client:
        """Return a shard's client once a leader has answered it. Raises Failure."""
        client = self._open.get(number) or await self.opened(number)
        if not client.shared.sessions.level:
            await client.shared.leader.ready()
        return client

    async def opened(self, number: int) -> Client:
        """Return a shard's client without waiting for that shard. Raises Failure."""
        if number not in self._open and self._known.find(number) is None:
            await self.home.shared.sessions.refresh()  # it may just have been added
        if number not in self._open:
            shard = self._known.find(number)
            if shard is None:
                raise no_shard(number)
            self._add(shard)
        return self._open[number]

    async def answering(
        self, numbers: Sequence[int], on_failure: Callable[[Failure], None] | None
    ) -> list[Client]:
        """See `Client.clients`."""
        found = [await self.opened(number) for number in numbers]
        failures: dict[Client, Failure] = {}

        async def greet(client: Client) -> None:
            try:
                if on_failure is None:
                    await _greet(client)
                elif not await unless_silent(client, partial(_greet, client)):
                    text = f"shard {client.shard} does not answer: see `dfs status`"
                    failures[client] = Failure(Code.UNAVAILABLE, text)
            except Failure as failure:
                failures[client] = failure

        async with trio.open_nursery() as nursery:
            for client in found:
                nursery.start_soon(greet, client)
        for failure in filter(None, map(failures.get, found)):
            if on_failure is None:
                raise failure
            on_failure(failure)
        return [client for client in found if client not in failures]

    def _add(self, shard: Shard) -> None:
        home = self.home.shared
        config = replace(home.config, shard=shard.number, masters=shard.masters)
        endpoint = home.endpoint.in_shard(shard.number)
        client = Client(home.env, config, endpoint, home.nursery, home.description)
        client.take_after(self.home)
        if home.recovery is not None:
            Recovery(client)
        client.shared.sessions.born_ns = shard.born_ns
        self._open[shard.number] = client
        self._divide_dirty_bytes()
        self._on_opened(client)
        client.start()

    def _divide_dirty_bytes(self) -> None:
        limits = self.home.shared.limits
        least_bytes = min(limits.dirty_bytes, WINDOWS_MIN * limits.write_window_bytes)
        share_bytes = max(least_bytes, limits.dirty_bytes // len(self._open))
        for client in self:
            client.shared.dirty_budget.limit_bytes = share_bytes

    async def end_others(self) -> None:
        """End all clients but shard 0's. A silent shard is waited for only if data needs it."""

        async def end(client: Client) -> None:
            if client is not self.home:
                if is_silent(client) and not client.unwritten():
                    client.give_up()
                    client.loss_level = 0
                await client.stop()

        await with_each(self, end)


async def with_each[T](shards: Iterable[T], work: Callable[[T], Awaitable[object]]) -> None:
    """Do the work for all shards at once. Raises the first Failure when all have ended."""
    await for_each(shards, work, on_failure="finish")


async def _greet(client: Client) -> bool:
    await client.shared.sessions.refresh()
    return True


@contextmanager
def naming_shard(client: Client) -> Iterator[None]:
    """Have errors name the client's shard, unless that is shard 0 or they do already."""
    try:
        yield
    except Failure as failure:
        if not client.shard or f"shard {client.shard}" in failure.message:
            raise
        text = f"shard {client.shard}: {failure.message}"
        raise Failure(failure.code, text, errno=failure.errno, detail=failure.detail) from None


def is_silent(client: Client) -> bool:
    """Whether the client's shard has not answered for longer than a failover takes."""
    since = client.shared.meter.unanswered_since
    return client.shared.env.clock.monotonic() - (math.inf if since is None else since) >= SILENCE_S


async def unless_silent[T](client: Client, ask: Callable[[], Awaitable[T]]) -> T | None:
    """Return the answer of `ask`, or None as soon as the client's shard is silent."""
    if is_silent(client):
        return None
    answer: T | None = None
    refusal: Failure | None = None

    async def watch(scope: trio.CancelScope) -> None:
        while not is_silent(client):
            await client.shared.env.clock.sleep(LOOK_S)
        scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch, nursery.cancel_scope)
        try:
            answer = await ask()
        except Failure as failure:
            refusal = failure  # raised outside of the nursery, so that it is in no group
        nursery.cancel_scope.cancel()
    if refusal is not None:
        raise refusal
    return answer
