"""Asks other chunkservers about their replicas of a chunk."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from chunkserver.resync.compare import Table
from chunkserver.writes.chain import blame
from dfs.errors import Code, Failure, ignoring
from dfs.messages.chunks import FenceReplica, ReadTable
from dfs.net.rpc import Pool, Request
from dfs.net.rpc.codec import Message
from dfs.net.rpc.service import at_work
from dfs.runtime import Buffer, Clock

SILENT_S = 0.5  # seconds without an answer, after which a server is asked again on a new connection


class Peers:
    """All other servers. A failure names the server at fault in `detail`."""

    def __init__(self, pool: Pool, timeout_s: float) -> None:
        self._pool, self._timeout_s = pool, timeout_s
        self._orders: dict[int, list[tuple[Clock, Request]]] = {}  # by chunk

    @contextmanager
    def working_on(self, clock: Clock, order: Request) -> Iterator[None]:
        """Report progress on the leader's order while a peer is asked about its chunk.

        A peer's queue may be longer than the leader's patience, and a silent peer fails the call.
        """
        handle = order.message.handle
        self._orders.setdefault(handle, []).append((clock, order))
        try:
            yield
        finally:
            self._orders[handle] = [one for one in self._orders[handle] if one[1] is not order]
            if not self._orders[handle]:
                del self._orders[handle]

    async def ask(
        self, address: str, message: Message, payload: Buffer = b"", *, timeout_s: float = 0.0
    ) -> tuple[Any, bytes]:
        """Send a message. Returns the answer and its payload."""
        buffers = (payload,) if len(payload) else ()
        silence_s = timeout_s or self._timeout_s
        orders = self._orders.get(getattr(message, "handle", 0))
        call = self._pool.call(address, message, buffers, timeout_s=silence_s, silence_s=silence_s)
        try:
            # The leader has given up any earlier order for the chunk.
            received = await (at_work(*orders[-1], call) if orders else call)
        except Failure as error:
            raise blame(error, address) from None
        return received.message, bytes(received.payload)

    async def fenced(self, address: str, message: FenceReplica) -> Table:
        """Fence the replica on a server. Returns its checksum table.

        This begins a resync, often because the server was restarted. A connection to its former
        process may hang, so the server is soon asked once more, on a new connection.
        """
        with ignoring(Code.CHAIN_BROKEN):  # any other failure is the server's answer
            return Table.of(address, *await self.ask(address, message, timeout_s=SILENT_S))
        return await self.table(address, message)

    async def table(self, address: str, message: FenceReplica | ReadTable) -> Table:
        """The checksum table of a server's replica."""
        return Table.of(address, *await self.ask(address, message))
