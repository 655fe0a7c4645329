"""Keeps a shard that is away from stalling a gateway's work in other shards.

A gateway has one router for all its requests. So a request commits only the shards that it has
used, and work on files from many places leaves out those that cannot be reached. The checks for a
mirror also look only at the used shards, so a lookup that crosses a junction notes its shard.
"""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial

from dfs.client.client import Client
from dfs.client.shards.clients import unless_silent
from dfs.client.shards.crossings import stand_in_for
from dfs.errors import Code, Failure, Refusal
from dfs.messages.common import Attributes
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.shard_inodes import numbers, shard_of


class _Request:
    __slots__ = ("has_missed", "shards")

    def __init__(self) -> None:
        self.shards, self.has_missed = {0}, False


_current: ContextVar[_Request | None] = ContextVar("request_of_shards", default=None)


@contextmanager
def one_request() -> Iterator[None]:
    """A context in which commits wait only for the shards that it and its tasks have used."""
    token = _current.set(_Request())
    try:
        yield
    finally:
        _current.reset(token)


def note_used(shard: int) -> None:
    if (request := _current.get()) is not None:
        request.shards.add(shard)


def note_missed(_failure: Failure) -> None:
    """An `on_failure` for `Client.clients`."""
    if (request := _current.get()) is not None:
        request.has_missed = True


def has_missed() -> bool:
    """Whether this request has had to do without a shard."""
    request = _current.get()
    return request is not None and request.has_missed


def used_clients(client: Client) -> list[Client]:
    """Return the clients of the shards that this request has used; outside of one, all."""
    request = _current.get()
    return [one for one in client.open_clients() if request is None or one.shard in request.shards]


async def unless_away[T, U](
    client: Client, inode: int, work: Callable[[], Awaitable[T]], instead: U
) -> T | U:
    """Return the result of work in an inode's shard, or `instead` if that cannot be reached.

    The work is cancelled once the shard is silent. Shard 0 is always waited for.
    """
    shard = shard_of(inode)
    if shard in (0, client.shard):
        return await work()

    async def boxed() -> tuple[T] | Refusal:
        try:
            return (await work(),)
        except Refusal as refusal:  # it would leave a nursery in a group
            return refusal

    request = _current.get() or _Request()
    was_used = shard in request.shards
    try:
        done = await unless_silent(await client.unready_client(shard), boxed)
        if isinstance(done, Refusal):
            raise done
        if done:
            return done[0]
    except Failure as failure:
        if failure.code in (Code.ERRNO, Code.OVERLOADED, Code.STALE_VERSION):
            raise
    request.has_missed = True
    if not was_used:
        request.shards.discard(shard)
    return instead


async def or_unavailable[T](client: Client, inode: int, work: Callable[[], Awaitable[T]]) -> T:
    """Like `unless_away`, but raises Failure UNAVAILABLE. So it fails in seconds."""

    async def boxed() -> tuple[T]:
        return (await work(),)

    if done := await unless_away(client, inode, boxed, instead=None):
        return done[0]
    raise unavailable(shard_of(inode))


def unavailable(shard: int) -> Failure:
    return Failure(Code.UNAVAILABLE, f"shard {shard} does not answer: see `dfs status`")


async def lookup_or_stand_in(client: Client, parent: int, name: bytes) -> Attributes:
    """Like `Client.lookup`, but a volume that is away gives a stand-in, as in a listing."""
    if len(client.shards) == 1 or shard_of(parent):
        return await client.lookup(parent, name)
    found = await client.first_client.lookup(parent, name)
    if not found.flags & JUNCTION:
        return found
    crossing = partial(client.lookup, parent, name)
    return await unless_away(client, found.rdev, crossing, stand_in_for(found, found.rdev))


async def in_each_shard(client: Client, work: Callable[[int], Awaitable[object]]) -> None:
    """Do a piece of periodic work in each shard that can be reached, in turn."""
    for shard in client.shards:
        with one_request():
            await unless_away(client, numbers(shard).start, partial(work, shard), None)


async def is_away(client: Client, inode: int) -> bool:
    """Whether the shard of an inode or identity cannot be reached. It may take seconds to tell."""

    async def ask() -> bool:
        shard = await client.client_of(inode)
        if shard.shard and not shard.shared.leases.valid():
            await shard.shared.sessions.refresh()
        return False

    return await unless_away(client, inode, ask, instead=True)
