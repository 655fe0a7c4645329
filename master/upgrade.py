"""Raises the state's level during an upgrade, once all nodes know the next one.

`dfs.rules.levels` has the rules. All members of the group of masters and all registered
chunkservers must know the level. A node that is away prevents the rise, since it may return with
any release. Clients count only while they have a session, and only for levels that concern them.

As soon as the leader begins to raise the level, chunkservers and clients that are too old cannot
register any more. Masters that are too old are refused by every other master (`master.raft`).

A leader serves nobody while its state is below the floor. It raises an older state to the floor at
once, since older processes are refused anyway. An empty state rises as far as the masters know it
that have a link. Those that start later must know that level, too.
"""

import logging
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from dfs.errors import Code, Failure
from dfs.messages.cluster import RegisterServer
from dfs.messages.metadata import OpenSession, RegisterOpens
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.codec import encode
from dfs.rules.levels import FLOOR, HIGHEST, LEVELS, Release, refusal
from dfs.rules.namespace.tables import Tables
from master.chunks.servers import Chunkservers
from master.leases.sessions import LiveSessions
from master.raft import formats
from master.shared import Shared
from master.state import founding, queries
from master.state.commands import CommandBatch, RaiseLevel
from master.state.level import level_of
from master.state.snapshots import NEW_NS

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0


class Upgrade:
    """The upgrade as one leadership handles it."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, sessions: LiveSessions) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._chunkservers, self._sessions = chunkservers, sessions
        # The level of the state, or the one that it rises to.
        self._needed = max(level_of(shared.tables), FLOOR)
        self.is_founding = _is_empty(shared.tables)  # until the state has its first level
        self.is_below_floor = level_of(shared.tables) < FLOOR

    async def reach_floor(self) -> None:
        """Return when the state has the floor's level at least."""
        while self.is_below_floor:
            is_known = self.is_founding and not any(self._laggards(HIGHEST))
            if await self._raise(HIGHEST if is_known else FLOOR):
                self.is_below_floor = self.is_founding = False
            else:
                await self._env.clock.sleep(LOOK_EVERY_S)

    async def run(self) -> None:
        """Raise the level as soon as all nodes know the next one. Returns at the highest."""
        await self.reach_floor()
        while level_of(self._tables) < HIGHEST:
            await self._env.clock.sleep(LOOK_EVERY_S)
            if not self.awaits():
                await self._raise(level_of(self._tables) + 1)

    async def _raise(self, level: int) -> bool:
        """Returns whether the level has risen."""
        self._needed, before = level, level_of(self._tables)
        now_ns = self._raft.clock.now_ns()
        is_young = self.is_founding or now_ns - queries.born_ns(self._tables) < NEW_NS
        founding_id = founding.new_id(self._env.random) if before < FLOOR else 0
        command = RaiseLevel(level, before == 0 and is_young, founding_id)
        try:
            await self._raft.commit(
                formats.pack_raise(encode(CommandBatch(now_ns, (encode(command),))))
            )
        except Failure as failure:
            self._needed = max(level_of(self._tables), FLOOR)
            log.info("%s: the level does not rise yet: %s", self._env.name, failure.message)
            return False
        log.info("%s: the state has level %d now", self._env.name, level)
        return True

    # -- nodes that do not know the next level

    def awaits(self) -> tuple[str, ...]:
        """Return the nodes that prevent the next level, as text. Empty at the highest level."""
        next_level = max(level_of(self._tables), FLOOR) + 1
        return tuple(self._laggards(next_level)) if next_level <= HIGHEST else ()

    def _laggards(self, level: int) -> Iterator[str]:
        for master in self._raft.members():
            release = self._raft.release_of(master)
            if release is not None or not self.is_founding:
                yield from _lags(f"master {master}", release, level)
        for server, _, _ in queries.servers(self._tables):
            live = self._chunkservers.connected(server)
            yield from _lags(f"chunkserver {server}", None if live is None else live.release, level)
        behind = self._sessions.below(LEVELS[level].clients)
        if behind:
            yield f"clients of an older release: {behind} (dfs session list)"

    # -- refusing old nodes

    def guarding(self, handlers: Handlers) -> Handlers:
        """Return the same handlers, but refuse registration to nodes that are too old."""
        return {
            **handlers,
            RegisterServer: partial(self._register, handlers[RegisterServer]),
            OpenSession: partial(self._open, handlers[OpenSession]),
            RegisterOpens: partial(_hear, handlers[RegisterOpens]),
        }

    def _register(self, handler: Callable[[Request], Any], request: Request) -> Any:
        message: RegisterServer = request.message
        _admit(f"chunkserver {message.server}", message.release, self._needed)
        return handler(request)

    async def _open(self, handler: Callable[[Request], Any], request: Request) -> Any:
        """The level may begin to rise before the session counts, so this checks again after it.

        A session that is refused then is never used, and expires.
        """
        message: OpenSession = request.message
        who = f"client {message.client}"
        _admit(who, message.release, LEVELS[self._needed].clients)
        opened = await handler(request)
        _admit(who, message.release, LEVELS[self._needed].clients)
        return opened


def _hear(handler: Callable[[Request], Any], request: Request) -> Any:
    """The session may have begun under a leader of the previous release."""
    _admit("this client", request.message.release, FLOOR)
    return handler(request)


def _is_empty(tables: Tables) -> bool:
    return queries.born_ns(tables) == 0


def _admit(who: str, release: Release, needed: int) -> None:
    if reason := refusal(who, release, needed):
        raise Failure(Code.CONFIG, reason)


def _lags(who: str, release: Release | None, level: int) -> Iterator[str]:
    if release is None:
        yield f"{who} (away)"
    elif release.level < level:
        yield f"{who} ({release.version})"
