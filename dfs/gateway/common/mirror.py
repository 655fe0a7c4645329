"""What gateways do differently at a mirror: no work that writes, and no outdated answers.

After a forced promotion they also give files other ETags (`version_of`).
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import NoReturn

import trio

from dfs.client import Client, services
from dfs.client.shards.isolation import used_clients
from dfs.errors import Code, Failure, Refusal
from dfs.messages.common import Attributes
from dfs.net.http.connection import Response

LOOK_S = 1.0  # as often as heartbeats tell the role


class MirrorError(Failure):
    """The mirror does not serve this now. The answer is 503, with this message."""

    def __init__(self, text: str) -> None:
        super().__init__(Code.UNAVAILABLE, text)


def is_mirror(client: Client) -> bool:
    return services.own_mirror_deadline_ns(client) > 0


def promotions_of(client: Client, inode: int = 0) -> int:
    """Return the forced promotions of the shard that has the inode."""
    return services.promotions(client, inode)


def version_of(file: Attributes, promotions: int) -> int:
    """Return a file's version for ETags. After a forced promotion `data_version` may repeat (M9).

    The lost site may have given that number to other bytes.
    """
    return file.data_version + (promotions << 48)


def must_be_current(client: Client) -> None:
    """Raise MirrorError if the mirror is too far behind: it may lack a revocation (M11)."""
    for shard in used_clients(client):
        deadline_ns = services.own_mirror_deadline_ns(shard)
        if deadline_ns and shard.now_ns() > deadline_ns:
            raise MirrorError("This site is a mirror, and too far behind its source")


async def unless_behind[T](client: Client, answering: Awaitable[T]) -> T:
    """Return a request's answer, unless a shard that it has used is too far behind.

    A refusal, such as "no such key", would be just as outdated.
    """
    try:
        answer = await answering
    except Failure, Refusal:
        must_be_current(client)
        raise
    try:
        if len(client.shards) > 1:
            must_be_current(client)
    except MirrorError:
        if isinstance(answer, Response) and answer.pieces is not None:
            await answer.pieces.aclose()
        raise
    return answer


def must_be_source(client: Client) -> None:
    """Raise MirrorError at a mirror. A sync client would take its older files for a restore."""
    if any(map(is_mirror, used_clients(client))):
        raise MirrorError("This site is a read-only mirror")


async def unless_mirror(
    client: Client, chores: Sequence[Callable[[], Awaitable[object]]]
) -> NoReturn:
    """Run the chores whenever the cluster is writable."""
    clock = client.env.clock
    while True:
        while is_mirror(client):
            await clock.sleep(LOOK_S)
        async with trio.open_nursery() as nursery:
            for chore in chores:
                nursery.start_soon(chore)
            while not is_mirror(client):
                await clock.sleep(LOOK_S)
            nursery.cancel_scope.cancel()
