"""Raises the state's level during an upgrade, once all nodes know the next one.

`dfs.upgrade.levels` has the rules. All members of the group of masters and all registered
chunkservers must know the level. A node that is away prevents the rise, since it may return with
any release. Clients count only while they have a session, and only for levels that concern them.

As soon as the leader begins to raise the level, chunkservers and clients that are too old cannot
register any more. Masters that are too old are refused by every other master (`master.raft`).

An empty state has no older release to go back to. Its leader raises the level before it serves
anybody, as far as the masters know it that have a link. Those that start later must know it, too.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from dfs.errors import Code, Failure
from dfs.messages.cluster import RegisterServer
from dfs.messages.metadata import OpenSession
from dfs.namespace.tables import Tables
from dfs.rpc import Handlers, Request
from dfs.rpc.codec import encode
from dfs.upgrade.levels import AT_REST, HARDWARE, HIGHEST, LEVELS, SPEED, Release, refusal
from master.chunks.servers import Chunkservers
from master.clients.sessions import LiveSessions
from master.connections import required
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
        self._needed = level_of(shared.tables)  # the level of the state, or the one it rises to
        self._began_at = self._needed
        self.is_founding = _is_empty(shared.tables)  # until the state has its first level
        # Whether a recovery has found packs. Then servers that are away have known their level.
        self.has_packs: Callable[[], bool] = required(lambda: False)

    async def run(self) -> None:
        """Raise the level as soon as all nodes know the next one. Returns at the highest."""
        if self.is_founding:
            await self._raise_as_far_as_known()
            self.is_founding = False
        while level_of(self._tables) < HIGHEST:
            await self._env.clock.sleep(LOOK_EVERY_S)
            await self._raise_as_far_as_known()

    async def _raise_as_far_as_known(self) -> None:
        while level_of(self._tables) < HIGHEST and not self.awaits() and await self._raise():
            pass

    async def _raise(self) -> bool:
        """Returns whether the level has risen."""
        level = self._needed = self._next_level()
        now_ns = self._raft.clock.now_ns()
        is_young = self.is_founding or now_ns - queries.born_ns(self._tables) < NEW_NS
        is_new = self._began_at == 0 and is_young
        gets_id = level_of(self._tables) < SPEED <= level
        founding_id = founding.new_id(self._env.random) if gets_id else 0
        batch = CommandBatch(now_ns, (encode(RaiseLevel(level, is_new, founding_id)),))
        try:
            await self._raft.commit(formats.pack_raise(encode(batch)))
        except Failure as failure:
            self._needed = level_of(self._tables)
            log.info("%s: the level does not rise yet: %s", self._env.name, failure.message)
            return False
        log.info("%s: all nodes know level %d: the state has it now", self._env.name, level)
        with suppress(Failure):  # then they are stored when their servers register again
            await self._chunkservers.machines.store_names()
        return True

    def _next_level(self) -> int:
        """One entry of the log passes several levels, unless a master may need each by itself."""
        if self.is_founding and not any(self._laggards(HIGHEST)):
            return HIGHEST
        level = level_of(self._tables) + 1
        while HARDWARE <= level < HIGHEST and not any(self._laggards(level + 1)):
            level += 1
        return level

    # -- nodes that do not know the next level

    def awaits(self) -> tuple[str, ...]:
        """Return the nodes that prevent the next level, as text. Empty at the highest level."""
        next_level = level_of(self._tables) + 1
        return tuple(self._laggards(next_level)) if next_level <= HIGHEST else ()

    def _laggards(self, level: int) -> Iterator[str]:
        for master in self._raft.members():
            release = self._raft.release_of(master)
            if release is not None or not self.is_founding:
                yield from _lags(f"master {master}", release, level)
        for server, _, _ in queries.servers(self._tables):
            live = self._chunkservers.connected(server)
            release = None if live is None else live.release
            if release is not None or level > AT_REST or not self.has_packs():
                yield from _lags(f"chunkserver {server}", release, level)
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
