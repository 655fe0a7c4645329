"""Lets many requests wait for changes, and wakes only those that a change concerns.

While any request waits for a shard, one task follows that shard's feed. It looks up the waiters by
the folders of each page. So the work grows with the changes and with the requests, and not with
their product. No permission is checked here.

A waiter is also woken if its rights may have ended: by the permissions of a folder above its own,
or by a document such as its token. That is only a hint, and may come late.
"""

import contextvars
import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import partial

import trio

from dfs.client import Client, services
from dfs.client.feed import AWAY, Cursor, Positions
from dfs.client.shards.isolation import is_away, unless_away
from dfs.errors import Code, Failure
from dfs.gateway.web.feed_reader import POLL_S, Feed, Page, Permissions
from dfs.rules.namespace.shard_inodes import numbers
from dfs.runtime import Env

log = logging.getLogger(__name__)


AGAIN_S = 1.0  # until a shard that is away is tried again
# The inodes that a waiter's rights depend on. A folder has its permissions, a document None.
Grounds = Mapping[int, Permissions | None]


class _Waiter:
    """`first` has, by shard, where the first page begins that concerns it."""

    __slots__ = ("first", "is_in_doubt", "woken")

    def __init__(self) -> None:
        self.first: dict[int, Cursor] = {}
        self.is_in_doubt = False
        self.woken = trio.Event()


_Waiters = dict[_Waiter, None]


class Feeds:
    """The feeds of all shards, and the requests that wait for them."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self._feeds: dict[int, Feed] = {}
        self._followed: dict[int, Cursor | None] = {}  # by shard; None until it has answered
        self._by_shard: dict[int, _Waiters] = {}
        self._by_top: dict[int, _Waiters] = {}
        self._by_ground: dict[int, dict[Permissions | None, _Waiters]] = {}

    def of(self, shard: int) -> Feed:
        if shard not in self._feeds:
            self._feeds[shard] = Feed(self._env, self._client, shard)
        return self._feeds[shard]

    async def wait(self, positions: Positions, top: int, grounds: Grounds) -> bool:
        """Return True once something at or below `top` may have changed, False if a ground has.

        A shard that is back counts as a change. The positions move past what does not concern
        `top`, also if this is cancelled. Raises STALE_VERSION.
        """
        current = list[int]()  # the shards whose later pages this waiter is told of
        with self._waiting({0: AWAY, **positions}, top, grounds) as waiter:
            while True:
                waiter.woken = trio.Event()
                for shard in positions:
                    if shard not in current and await self._has_news(positions, shard, top):
                        return True
                    if shard not in current and self._is_current(shard, positions[shard]):
                        current.append(shard)
                        waiter.first.pop(shard, None)
                if waiter.is_in_doubt:
                    return False
                try:
                    await self._sleep(waiter, is_polling=len(current) < len(positions))
                finally:
                    self._advance(waiter, positions, current)

    async def _sleep(self, waiter: _Waiter, *, is_polling: bool) -> None:
        with self._env.clock.move_on_after(AGAIN_S) if is_polling else nullcontext():
            await waiter.woken.wait()

    def _is_current(self, shard: int, cursor: Cursor) -> bool:
        followed = self._followed.get(shard)
        return followed is not None and followed.feed == cursor.feed and followed <= cursor

    def _is_behind(self, shard: int, cursor: Cursor) -> bool:
        return self._followed.get(shard) is not None and not self._is_current(shard, cursor)

    def _advance(self, waiter: _Waiter, positions: Positions, current: list[int]) -> None:
        for shard in list(current):
            if reached := waiter.first.get(shard) or self._followed.get(shard):
                positions[shard] = max(positions[shard], reached)
            if shard in waiter.first:
                current.remove(shard)

    async def _has_news(self, positions: Positions, shard: int, top: int) -> bool:
        inode = numbers(shard).start
        if positions[shard] == AWAY:
            await self._env.clock.sleep(AGAIN_S)  # another gateway may not reach it yet
            return not await is_away(self._client, inode)
        if not self._is_behind(shard, positions[shard]):
            return False
        look = partial(self._catch_up, positions, shard, top)
        return await unless_away(self._client, inode, look, instead=False)

    async def _catch_up(self, positions: Positions, shard: int, top: int) -> bool:
        """Go through the pages that the follower has passed, up to one that concerns `top`."""
        feed = self.of(shard)
        while self._is_behind(shard, positions[shard]):
            page = await feed.around(positions[shard])
            if top in page.trees:
                return True
            if page.end == positions[shard]:
                break
            positions[shard] = feed.skip(page.end, top)
        return False

    @contextmanager
    def _waiting(self, shards: Positions, top: int, grounds: Grounds) -> Iterator[_Waiter]:
        waiter = _Waiter()
        self._by_top.setdefault(top, {})[waiter] = None
        for inode, state in grounds.items():
            self._by_ground.setdefault(inode, {}).setdefault(state, {})[waiter] = None
        for shard in shards:
            self._by_shard.setdefault(shard, {})[waiter] = None
            if shard not in self._followed:
                self._followed[shard] = None
                # It outlives this request, so it must not have the request's context.
                follow = partial(self._follow, shard)
                contextvars.Context().run(services.start_task, self._client, follow)
        try:
            yield waiter
        finally:
            _leave(self._by_top, top, waiter)
            for inode, state in grounds.items():
                _leave(self._by_ground[inode], state, waiter)
                if not self._by_ground[inode]:
                    del self._by_ground[inode]
            for shard in shards:
                _leave(self._by_shard, shard, waiter)

    # -- the follower of one shard

    async def _follow(self, shard: int) -> None:
        clock = self._env.clock
        while shard in self._by_shard:
            next_s = clock.monotonic() + POLL_S
            try:
                if await self._step(shard):
                    continue
            except Failure as failure:
                log.debug("%s: the feed of shard %d: %s", self._env.name, shard, failure.message)
                if failure.code is Code.STALE_VERSION:
                    self._begin_at(shard, None)
                else:
                    next_s += AGAIN_S
            await clock.sleep(max(0.0, next_s - clock.monotonic()))
        del self._followed[shard]

    async def _step(self, shard: int) -> bool:
        """Returns whether the next step is due at once."""
        feed, start = self.of(shard), self._followed[shard]
        if start is None:
            self._begin_at(shard, await feed.end())
            return True
        page = await feed.awaited(start)
        self._followed[shard] = page.end
        self._wake(shard, start, page)
        return page.is_full

    def _begin_at(self, shard: int, cursor: Cursor | None) -> None:
        """All waiters have to find their own way to the new position."""
        before, self._followed[shard] = self._followed[shard], cursor
        for waiter in self._by_shard.get(shard, ()):
            if before is not None:
                waiter.first.setdefault(shard, before)
            waiter.woken.set()

    def _wake(self, shard: int, start: Cursor, page: Page) -> None:
        for top in sorted(self._by_top.keys() & page.trees):
            for waiter in self._by_top[top]:
                waiter.first.setdefault(shard, start)
                waiter.woken.set()
        for inode, now in page.inodes.items():
            for state, waiters in self._by_ground.get(inode, {}).items():
                for waiter in waiters if now is None or now != state else ():
                    waiter.is_in_doubt = True
                    waiter.woken.set()


def _leave[K](table: dict[K, _Waiters], key: K, waiter: _Waiter) -> None:
    del table[key][waiter]
    if not table[key]:
        del table[key]
