"""Sends heartbeats with the evidence about this server's hardware, and receives the verdicts.

They have an event loop and a connection of their own, so that no disk ever delays them. The two
loops share only the plain values of the `Board`, and figures that any thread may read.
"""

import logging
import math
from dataclasses import dataclass, replace

import trio

from chunkserver.disk.health import REQUESTS_PER_SYNC
from chunkserver.disk.store import Store
from dfs.config import Chunkserver
from dfs.errors import Failure
from dfs.messages.cluster import (
    DiskReport,
    Heartbeat,
    Setup,
)
from dfs.messages.health import DiskEvidence, Evidence, ServerVerdict
from dfs.net.rpc import Connection, Endpoint, connect
from dfs.runtime import Env

log = logging.getLogger("chunkserver.control.leader")  # with the rest of what concerns the leader

_SOUND = ServerVerdict()


@dataclass(slots=True)
class Board:
    """The values that the two event loops share. Each field is written by one of them.

    Written by the server's loop: `leader` (the address where it is registered; "" for none),
    `heartbeat_s`, `disks`, `setup`, `alive_at` (when this loop last ran), and the parts of the
    `Evidence`.

    Written by the loop of the heartbeats: `refused_by` (a master that does not lead, or does not
    know this server), `confirmed_at` (when the last heartbeat was sent that a leader took;
    boottime), and its answer, the `verdict`.

    Written by both: `returned_at`, when a long time without confirmation ended. Leaders may have
    taken this server for dead in that time.
    """

    heartbeat_s: float
    leader: str = ""
    disks: tuple[DiskReport, ...] = ()
    alive_at: float = 0.0
    refused_by: str = ""
    confirmed_at: float = 0.0
    registered_at: float = -math.inf  # like `confirmed_at`, for registrations
    returned_at: float = -math.inf
    setup: Setup | None = None
    slow_peers: tuple[str, ...] = ()
    rewritten: tuple[int, ...] = ()
    verdict: ServerVerdict = _SOUND

    def last_confirmed(self) -> float:
        return max(self.confirmed_at, self.registered_at)

    def note_return(self, now: float, unconfirmed_s: float) -> None:
        """Note that a leader confirms this server. Call it before `confirmed_at` is set."""
        if now - self.last_confirmed() > unconfirmed_s:
            self.returned_at = now


class Heartbeats:
    """The other event loop: sends heartbeats to the leader."""

    def __init__(
        self, env: Env, endpoint: Endpoint, config: Chunkserver, store: Store, board: Board
    ) -> None:
        self._env, self._config, self._store, self._board = env, config, store, board
        self._endpoint = replace(endpoint)  # with its own buffers, since this is another thread
        self._connection: Connection | None = None
        self._address = ""

    async def run(self) -> None:
        """Send heartbeats until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                started = self._env.clock.monotonic()
                address = self._board.leader
                if address:
                    await self._beat(nursery, address)
                took = self._env.clock.monotonic() - started
                await self._env.clock.sleep(max(0.0, self._board.heartbeat_s - took))

    async def _beat(self, nursery: trio.Nursery, address: str) -> None:
        store = self._store
        message = Heartbeat(
            self._config.id,
            self._board.disks,
            self.stalled_s(),
            store.client_bytes,
            store.repair_bytes,
            self._board.setup,
            self._env.clock.wall_ns(),
            self._evidence(),
        )
        sent_at = self._env.clock.boottime()
        try:
            connection = await self._connected(nursery, address)
            timeout_s = self._config.limits.control_timeout_s
            answer = (await connection.call(message, timeout_s=timeout_s)).message
            self._board.verdict = answer if isinstance(answer, ServerVerdict) else _SOUND
            unconfirmed_s = self._config.limits.unconfirmed_s
            self._board.note_return(self._env.clock.boottime(), unconfirmed_s)
            self._board.confirmed_at = sent_at
        except Failure as error:
            text = "%s: heartbeat to %s failed: %s"
            log.warning(text, self._env.name, address, error.message)
            self._board.refused_by = address

    async def _connected(self, nursery: trio.Nursery, address: str) -> Connection:
        old = self._connection
        if old is not None and self._address == address and not old.closed.is_set():
            return old
        if old is not None:
            old.close()
        self._connection = await connect(self._endpoint, address, nursery)
        self._address = address
        return self._connection

    def stalled_s(self) -> float:
        """For how long a disk, or the server's event loop, has made no progress."""
        now, since = self._env.clock.monotonic(), self._store.busy_since()
        return max(self._loop_stalled_s(), 0.0 if since is None else now - since)

    def _loop_stalled_s(self) -> float:
        silent_s = self._env.clock.monotonic() - self._board.alive_at
        return max(0.0, silent_s - self._board.heartbeat_s)

    def _evidence(self) -> Evidence:
        disks = (d for d in self._store.directories if not d.is_missing)
        return Evidence(
            disks=tuple(
                DiskEvidence(d.path, d.health.stalled_s, d.health.service_s) for d in disks
            ),
            loop_stalled_s=self._loop_stalled_s(),
            slow_from_s=self._config.limits.slow_sync_s / REQUESTS_PER_SYNC,
            slow_peers=self._board.slow_peers,
            rewritten=self._board.rewritten,
        )
