"""Finds the chunkservers that this client cannot reach, and notices when it can again.

A failure is forgotten after some seconds, and the next program would have to wait for the same
timeout. So a server that was silent is probed in the background, and avoided until it answers. The
leader is told, for `dfs status`. It believes only its own tests. Its answer has the server's
current address, since a server that has moved never answers at the old one.
"""

import errno
from collections.abc import Iterable

import trio

from dfs.errors import Code, Failure
from dfs.messages.chunks import InspectReplica
from dfs.messages.health import NAMED_MAX
from dfs.messages.metadata import Replica
from dfs.net.rpc import Pool
from dfs.runtime import Env
from dfs.tasks import backoff

_PADDING = bytes(16 << 10)  # a path may drop only large frames
_NO_CHUNK = 0  # so that the answer needs no disk
_FAILURES = 2  # in a row, until a server is avoided
_PROBES_MAX = 500  # the server may have been removed
_PAUSE_MIN_S, _PAUSE_MAX_S = 0.5, 2.0


class Unreached:
    """The probes of one client."""

    def __init__(self, env: Env, pool: Pool, nursery: trio.Nursery, timeout_s: float) -> None:
        self._env, self._pool, self._nursery, self._timeout_s = env, pool, nursery, timeout_s
        self._failures: dict[int, int] = {}  # by server, while it is probed
        self._addresses: dict[int, str] = {}  # of the same servers

    def servers(self) -> tuple[int, ...]:
        return tuple(server for server, count in self._failures.items() if count >= _FAILURES)

    def doubt(self, replica: Replica) -> None:
        """The server has left a request unanswered."""
        is_new = replica.server not in self._failures
        if is_new and replica.address and len(self._failures) < NAMED_MAX:
            self._failures[replica.server] = 0
            self._addresses[replica.server] = replica.address
            self._nursery.start_soon(self._watch, replica.server)

    def update_addresses(self, current: Iterable[Replica]) -> None:
        """Send further probes to the addresses that the leader has for these servers."""
        for replica in current:
            if replica.server in self._addresses:
                self._addresses[replica.server] = replica.address

    async def _watch(self, server: int) -> None:
        for count in range(1, _PROBES_MAX):
            pause_s = backoff.delay_s(count, first_s=_PAUSE_MIN_S, most_s=_PAUSE_MAX_S)
            await self._env.clock.sleep(pause_s)
            if not await self._is_silent(self._addresses[server]):
                break
            self._failures[server] = count
        del self._failures[server], self._addresses[server]

    async def _is_silent(self, address: str) -> bool:
        """A refusal is an answer, and a server that refuses connections delays nobody."""
        message, timeout_s = InspectReplica(_NO_CHUNK), self._timeout_s
        try:
            await self._pool.call(
                address, message, [_PADDING], timeout_s=timeout_s, silence_s=timeout_s
            )
        except Failure as failure:
            # EHOSTUNREACH is the kernel's own timeout, if the host does not answer ARP.
            return failure.code is Code.TIMEOUT or failure.errno == errno.EHOSTUNREACH
        return False
