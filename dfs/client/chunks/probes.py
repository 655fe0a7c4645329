"""Finds out which chunkservers are silent, so that writes do not wait for them in vain.

A probe distinguishes a hung server from a slow one. It is a request that waits for no queue.
A server that does not answer that within `limits.probe_timeout_s` is silent.
"""

from collections.abc import Iterable

import trio

from dfs.client.shared import Shared
from dfs.errors import Code, Failure
from dfs.messages.chunks import InspectReplica
from dfs.messages.metadata import Replica

SILENT = (Code.CHAIN_BROKEN, Code.CONNECTION_LOST, Code.TIMEOUT)


async def probe(shared: Shared, handle: int, replica: Replica) -> None:
    """Raise Failure(CHAIN_BROKEN), which names the server, when it does not answer at once."""
    message, timeout_s = InspectReplica(handle, is_probe=True), shared.limits.probe_timeout_s
    try:
        await shared.pool.call(replica.address, message, timeout_s=timeout_s)
    except Failure as failure:
        if failure.code in SILENT:
            shared.unreached.doubt(replica)
            text, link = failure.message, replica.address
            raise Failure(Code.CHAIN_BROKEN, text, detail=link) from failure
    shared.servers.answered(replica.server)


async def find_silent(shared: Shared, handle: int, replicas: Iterable[Replica]) -> tuple[int, ...]:
    """Probe all of these servers at a time. Return those that are silent, rising."""
    silent: list[int] = []

    async def ask(replica: Replica) -> None:
        try:
            await probe(shared, handle, replica)
        except Failure:
            silent.append(replica.server)

    async with trio.open_nursery() as nursery:
        for replica in replicas:
            nursery.start_soon(ask, replica)
    return tuple(sorted(silent))
