"""Reads the feed of changes for all requests of one gateway. It checks no permissions.

Requests that wait share one request that waits at the leader, and the same pages. So however many
they are, the masters are asked for at most one page in `POLL_S` (more only if pages are full), and
not at all while none waits. Locations come from the masters' index and need no lease. So changes
outside of the folder that a principal watches do not disturb the mount that makes them.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field

import trio

from dfs.client import Client
from dfs.client.feed import Cursor
from dfs.files.user_files import HIDDEN
from dfs.gateway.common.ancestors import DEPTH_MAX
from dfs.lru import LruCache
from dfs.messages.feed import Changed, GetChanges
from dfs.messages.names import GetNames, Names
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

POLL_S = 0.1
PAGES_KEPT = 16

Name = tuple[int, bytes]  # a directory and a name in it


@dataclass
class Page:
    """Names that have changed, or whose inodes have, each with that inode. `end` follows them."""

    end: Cursor
    is_full: bool
    changed: dict[Name, int] = field(default_factory=dict)
    above: dict[int, int] = field(default_factory=dict)  # the parents of directories; 0: none
    renamed: frozenset[Name] = frozenset()  # those of `changed` that have changed themselves


class Feed:
    """The cluster's changes, in pages."""

    def __init__(self, env: Env, client: Client) -> None:
        self._clock, self._client = env.clock, client
        self._pages = LruCache[Cursor, Page](most_entries=PAGES_KEPT)
        self._reading, self._polled, self._is_polling = trio.Lock(), Broadcast(), False
        self._end, self._polled_s = Cursor(0, 0), -math.inf

    async def end(self) -> Cursor:
        """Return the present cursor. The first call turns the feed on."""
        return (await self.present())[0]

    async def present(self, *, waits: bool = False) -> tuple[Cursor, int]:
        """Return the present cursor, and how many repairs have changed files."""
        reply = await self._client.cluster_call(GetChanges(0, self._end.number, waits), Changed)
        self._end = Cursor(reply.feed, reply.number)
        return self._end, reply.repairs

    async def wait_past(self, cursor: Cursor) -> Cursor:
        """Wait until there may be changes after the cursor. Returns from where to read them.

        That is an earlier cursor if a cached page has them.
        """
        while self._start_around(cursor) is None:
            if self._end.feed == cursor.feed and self._end.number > cursor.number:
                break
            await self._poll()
            if self._end.feed != cursor.feed:
                break
        async with self._reading:
            return self._start_around(cursor) or cursor

    async def _poll(self) -> None:
        if self._is_polling:
            await self._polled.next().wait()
            return
        self._is_polling = True
        try:
            await self._clock.sleep(max(0.0, self._polled_s + POLL_S - self._clock.monotonic()))
            self._polled_s = self._clock.monotonic()
            await self.present(waits=True)
        finally:
            self._is_polling = False
            self._polled.notify_all()

    def _start_around(self, cursor: Cursor) -> Cursor | None:
        pages = self._pages.newest_first()
        return next((start for start, page in pages if start <= cursor < page.end), None)

    async def after(self, cursor: Cursor) -> Page:
        """Return the next changes. Raises STALE_VERSION for a cursor that is too old."""
        async with self._reading:
            page = self._pages.get(cursor) or await self._read(cursor)
            if page.end != cursor:
                self._pages.put(cursor, page)
            return page

    async def is_below(self, page: Page, directory: int, top: int) -> bool:
        """Return whether a directory of the page is `top`, or below it."""
        for _ in range(DEPTH_MAX):
            if directory in (top, 0, self._client.root_inode):
                break
            if directory not in page.above:
                names = await self._names(directory)
                is_shown = names and not names[0][1].startswith(HIDDEN)
                page.above[directory] = names[0][0] if is_shown else 0
            directory = page.above[directory]
        return directory == top

    async def _read(self, cursor: Cursor) -> Page:
        reply = await self._client.cluster_call(GetChanges(*cursor), Changed)
        changed = {(one.directory, one.name): one.inode for one in reply.changes if one.name}
        renamed = frozenset(changed)
        named = {one.inode for one in reply.changes if one.name and not one.gone}
        for one in reply.changes:
            is_named = one.inode in named and one.attributes and one.attributes.nlink == 1
            if not (one.name or one.gone or is_named):
                changed |= dict.fromkeys(await self._names(one.inode), one.inode)
        shown = {name: inode for name, inode in changed.items() if not name[1].startswith(HIDDEN)}
        return Page(Cursor(reply.feed, reply.number), reply.has_more, shown, renamed=renamed)

    async def _names(self, inode: int) -> tuple[Name, ...]:
        reply = await self._client.cluster_call(GetNames(inode), Names)
        return reply.names
