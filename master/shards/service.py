"""The leader's answers about shards, junctions and regions, and which clients it takes.

No master talks to another shard. Commands do whatever concerns several (`dfs.admin.shards`).
"""

import errno
import logging
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Any

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.metadata import OpenSession
from dfs.messages.shards import BindVolume, GetJunctions, Junctions, PutShard
from dfs.net.rpc import Handler, Handlers, Request
from dfs.net.rpc.service import at_work
from master.leases.committing import commit
from master.leases.leases import Leases
from master.leases.sessions import LiveSession, LiveSessions
from master.shared import Shared
from master.state import queries
from master.state.mirror.records import must_be_whole
from master.state.volumes import credentials, shards

log = logging.getLogger(__name__)

PAGE_JUNCTIONS = 4096
LOOK_S = 0.05  # interval of the checks whether all clients know a new shard


class ShardService:
    """The handlers of one leadership."""

    def __init__(self, shared: Shared, sessions: LiveSessions, leases: Leases) -> None:
        self._env, self._tables, self._config = shared.env, shared.tables, shared.config
        self._sessions, self._leases = sessions, leases

    def handlers(self) -> Handlers:
        return {PutShard: self._put, GetJunctions: self._junctions, BindVolume: self._bind}

    def guarding(self, handlers: Handlers) -> Handlers:
        """Return the same handlers, but refuse clients that would be misled here."""
        return {**handlers, OpenSession: partial(self._open, handlers[OpenSession])}

    def _open(self, handler: Handler, request: Request) -> Any:
        message: OpenSession = request.message
        if message.born_ns and message.born_ns != queries.born_ns(self._tables):
            text = f"the masters of shard {self._config.shard} lack its state: were they started on"
            text += " empty disks? Load a dump (docs/operate/shards.md)"
            raise Failure(Code.CONFIG, text, errno=errno.EIO)
        return handler(request)

    async def _put(self, request: Request) -> Done:
        message: PutShard = request.message
        await self._leases.until_reported()
        await commit(self._leases, message)
        masters = ", ".join(message.shard.masters) or "none, it is removed"
        log.info("%s: the masters of shard %d: %s", self._env.name, message.shard.number, masters)
        await at_work(self._env.clock, request, self._until_known())
        return Done()

    async def _until_known(self) -> None:
        """Wait for the clients' heartbeats. One that is silent for longer has lost its leases."""
        version, clock = shards.others(self._tables).version, self._env.clock
        with clock.move_on_after(self._config.limits.lease_ttl_s):
            for live in list(self._unconfined()):
                while live.shards_version < version and not _is_gone(live):
                    await clock.sleep(LOOK_S)

    def _unconfined(self) -> Iterator[LiveSession]:
        """Yield the sessions with the cluster key. No other one meets a junction."""
        for session in queries.sessions(self._tables):
            live = self._sessions.find(session)
            if live is not None and credentials.of_session(self._tables, session) is None:
                yield live

    def _junctions(self, request: Request) -> Junctions:
        message: GetJunctions = request.message
        must_be_whole(self._tables)
        limit = max(1, min(message.limit, PAGE_JUNCTIONS))
        found = tuple(islice(shards.junctions(self._tables, message.after), limit))
        return Junctions(found, ends=len(found) < limit)

    async def _bind(self, request: Request) -> object:
        message: BindVolume = request.message
        if message.region not in ("", self._config.region):
            text = f"shard {self._config.shard} is not in the region {message.region[:64]!r}"
            raise Failure(Code.CONFIG, f"{text}: see `dfs shard list`")
        return await commit(self._leases, message)


def _is_gone(live: LiveSession) -> bool:
    return live.gone is not None and live.gone.is_set()
