"""Asks the chunkservers directly for information that the master does not have.

Their addresses come from the leader, or from any master if none leads. All are asked at the same
time, once. The result for a server that cannot be asked says why.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio

from dfs import config
from dfs.client.masters.direct_queries import (
    cluster_view,
    converse,
    endpoint_of,
)
from dfs.errors import INSUFFICIENT, Code, Failure
from dfs.messages.cluster import ServerStatus
from dfs.net.rpc import Connection
from dfs.runtime import Env


@dataclass(frozen=True)
class ServerReply[T]:
    """The answer of one chunkserver. None if it could not be asked; `problem` says why."""

    server: int
    address: str
    answer: T | None
    problem: str = ""


async def ask_servers[T](
    env: Env,
    settings: config.Client,
    timeout_s: float,
    server: int | None,
    ask: Callable[[Connection], Awaitable[T]],
) -> list[ServerReply[T]]:
    """Call `ask` for each chunkserver, or for one of them. Results are by id. Raises Failure."""
    known = sorted((await cluster_view(env, settings, timeout_s)).servers, key=lambda s: s.id)
    servers = [s for s in known if server is None or s.id == server]
    if server is not None and not servers:
        raise Failure(Code.CONFIG, f"the cluster knows no chunkserver {server}")
    endpoint = endpoint_of(env, settings)
    replies: dict[int, ServerReply[T]] = {}
    refusals: list[Failure] = []

    async def one(asked: ServerStatus) -> None:
        answer, problem = None, "no answer in time"
        try:
            with env.clock.move_on_after(timeout_s):
                answer, problem = await converse(endpoint, asked.address, ask, is_master=False), ""
        except Failure as failure:
            problem = failure.message
            if failure.detail == INSUFFICIENT:
                refusals.append(failure)
        replies[asked.id] = ServerReply(asked.id, asked.address, answer, problem)

    async with trio.open_nursery() as nursery:
        for each in servers:
            nursery.start_soon(one, each)
    if refusals:  # no fault of a server, and the same at all of them
        raise refusals[0]
    return [replies[each.id] for each in servers]
