"""Asks the chunkservers directly for information that the master does not have.

Their addresses come from the leader, or from any master if none leads. All are asked at the same
time, once. The result for a server that cannot be asked says why.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

import trio

from dfs import config
from dfs.client.masters.direct_queries import ask_all, best_view, endpoint_of, no_master_answers
from dfs.errors import Code, Failure, first_failure
from dfs.messages.cluster import ServerStatus
from dfs.rpc import Connection, Endpoint, connect
from dfs.runtime import Env

T = TypeVar("T")


@dataclass(frozen=True)
class ServerReply(Generic[T]):
    """The answer of one chunkserver. None if it could not be asked; `problem` says why."""

    server: int
    address: str
    answer: T | None
    problem: str = ""


async def ask_servers(
    env: Env,
    settings: config.Client,
    timeout_s: float,
    server: int | None,
    ask: Callable[[Connection], Awaitable[T]],
) -> list[ServerReply[T]]:
    """Call `ask` for each chunkserver, or for one of them. Results are by id. Raises Failure."""
    servers = await _servers(env, settings, timeout_s, server)
    endpoint = endpoint_of(env, settings)
    replies: dict[int, ServerReply[T]] = {}

    async def one(asked: ServerStatus) -> None:
        replies[asked.id] = await _ask(endpoint, asked, timeout_s, ask)

    async with trio.open_nursery() as nursery:
        for each in servers:
            nursery.start_soon(one, each)
    return [replies[each.id] for each in servers]


async def _servers(
    env: Env, settings: config.Client, timeout_s: float, server: int | None
) -> list[ServerStatus]:
    answers = await ask_all(env, settings, timeout_s)
    view = best_view(answers)
    if view is None:
        raise no_master_answers(answers)
    servers = sorted(view.servers, key=lambda s: s.id)
    found = [s for s in servers if server is None or s.id == server]
    if server is not None and not found:
        raise Failure(Code.CONFIG, f"the cluster knows no chunkserver {server}")
    return found


async def _ask(
    endpoint: Endpoint,
    server: ServerStatus,
    timeout_s: float,
    ask: Callable[[Connection], Awaitable[T]],
) -> ServerReply[T]:
    problem = "no answer in time"
    try:
        async with trio.open_nursery() as nursery:
            with endpoint.env.clock.move_on_after(timeout_s):
                connection = await connect(endpoint, server.address, nursery)
                answer = await ask(connection)
                nursery.cancel_scope.cancel()
                return ServerReply(server.id, server.address, answer)
            nursery.cancel_scope.cancel()
    except* Failure as group:
        problem = first_failure(group).message
    return ServerReply(server.id, server.address, None, problem)
