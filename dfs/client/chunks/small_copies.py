"""Sends a copy of one block to all its replicas at once.

Each link of a chain creates its replica durably before it forwards the write. So the three
creations wait for each other, and take longer than the rest of the copy.

A copy needs few of the rules in `fan_out`, since no file refers to its chunk yet:
- The message is the chunk's only one, so there is no order to keep.
- The masters get the chunk only if every replica has answered. After any failure it is given up, so
  neither a late message nor a difference between its replicas matters.
"""

import trio
from msgspec.structs import replace

from dfs.client.chunks.probes import SILENT
from dfs.client.masters.session import PreallocatedChunk
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ChunkChanged, WriteChunk
from dfs.runtime.network import Buffer


def can_fan_out(shared: Shared, target: PreallocatedChunk, length_bytes: int) -> bool:
    """Whether the copy is small, and this client is connected to all of its servers.

    A client may reach only the primary. A rate limit would count the bytes once for each replica.
    """
    if shared.sessions.rate_limits.bytes_per_s:
        return False
    if length_bytes > BLOCK_BYTES:
        return False
    if any(shared.servers.has_failed(replica.server) for replica in target.replicas):
        return False
    connections = [shared.pool.get_at_once(replica.address) for replica in target.replicas]
    return None not in connections


async def fan_out(
    shared: Shared, target: PreallocatedChunk, message: WriteChunk, data: Buffer
) -> ChunkChanged:
    """Wait for all replicas. Raises the first Failure; that of a silent server names it."""
    direct = replace(message, chain=())
    slow_s, silent_s = shared.limits.slow_timeout_s, shared.limits.data_timeout_s
    answers: list[ChunkChanged] = []
    failures: list[Failure] = []

    async def send(address: str) -> None:
        try:
            received = await shared.pool.call(
                address, direct, (data,), timeout_s=slow_s, silence_s=silent_s
            )
        except Failure as failure:
            detail = address if failure.code in SILENT else failure.detail
            failures.append(
                Failure(failure.code, failure.message, errno=failure.errno, detail=detail)
            )
        else:
            answers.append(received.message)

    async with trio.open_nursery() as nursery:
        for replica in target.replicas:
            nursery.start_soon(send, replica.address)
    if failures:
        raise failures[0]
    return answers[0]
