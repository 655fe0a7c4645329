"""Reads one shard's feed of changes for all requests of a gateway. It checks no permissions.

Requests share its pages. A page knows all folders above its changes, also those of shard 0 above a
volume. So a request passes pages that do not concern it without looking into them.

Locations come from the masters' index and need no lease. So changes outside of the folder that a
principal watches do not disturb the mount that makes them.
"""

from bisect import bisect_right, insort
from dataclasses import dataclass, field
from itertools import pairwise

import trio

from dfs.caches.lru import LruCache
from dfs.client import Client
from dfs.client.feed import Cursor
from dfs.client.shards import places
from dfs.gateway.common.ancestors import DEPTH_MAX, REMEMBERED, Ancestry, AncestryFinder
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes
from dfs.messages.feed import Changed, ChangedName, GetChanges
from dfs.messages.names import GetNames, Names
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Env

POLL_S = 0.1  # at least, between two requests that wait at a leader
PAGES_KEPT, NAMES_KEPT = 1000, 30_000
OVERLAPS_MAX = 4  # pages that are tried for a cursor

Name = tuple[int, bytes]  # a directory and a name in it
Permissions = tuple[int, int, int, bytes]


def permissions_of(found: Attributes) -> Permissions:
    return found.mode, found.uid, found.gid, found.acl


@dataclass
class Page:
    """Names that have changed, or whose inodes have, each with that inode. `end` follows them.

    `trees` are these inodes, and all folders above them. `inodes` also has hidden ones, each with
    its permissions; None if it is gone or has been renamed.
    """

    end: Cursor
    is_full: bool
    changed: dict[Name, int] = field(default_factory=dict)
    above: dict[int, int] = field(default_factory=dict)  # the parents of directories; 0: none
    renamed: frozenset[Name] = frozenset()  # those of `changed` that have changed themselves
    trees: frozenset[int] = frozenset()
    inodes: dict[int, Permissions | None] = field(default_factory=dict)
    first_losses_ns: dict[int, int] = field(default_factory=dict)  # by the directory


class _Pages:
    """The latest pages that were read, by the cursors at which they begin. They may overlap."""

    def __init__(self) -> None:
        self._pages: dict[Cursor, Page] = {}  # the oldest first
        self._starts: list[Cursor] = []  # sorted
        self._names = 0

    def get(self, start: Cursor) -> Page | None:
        return self._pages.get(start)

    def around(self, cursor: Cursor) -> Page | None:
        """Return a page that has the changes right after the cursor, and perhaps earlier ones."""
        at = bisect_right(self._starts, cursor)
        for start in reversed(self._starts[max(0, at - OVERLAPS_MAX) : at]):
            if start.feed == cursor.feed and cursor < self._pages[start].end:
                return self._pages[start]
        return None

    def put(self, start: Cursor, page: Page) -> None:
        if start in self._pages:
            self._drop(start)
        self._pages[start] = page
        self._names += len(page.inodes)
        insort(self._starts, start)
        while len(self._pages) > PAGES_KEPT or self._names > NAMES_KEPT:
            self._drop(next(iter(self._pages)))

    def _drop(self, start: Cursor) -> None:
        self._names -= len(self._pages.pop(start).inodes)
        del self._starts[bisect_right(self._starts, start) - 1]


class Feed:
    """One shard's changes, in pages."""

    def __init__(self, env: Env, client: Client, shard: int = 0) -> None:
        self._clock, self._client, self.shard = env.clock, client, shard
        self._pages, self._reading = _Pages(), trio.Lock()
        self._latest = 0, Cursor(0, 0)  # the session, and the feed's end
        self._junctions = LruCache[int, int](most_entries=REMEMBERED)  # by root
        self._above_junctions = AncestryFinder(client.first_client)

    async def end(self) -> Cursor:
        """Return the present cursor. The first call turns the feed on."""
        return (await self.present())[0]

    async def present(self, *, waits: bool = False) -> tuple[Cursor, int]:
        """Return the present cursor, and how many repairs have changed files."""
        last = (await self.end()).number if waits else 0
        reply = await self._ask(GetChanges(0, last, waits))
        return Cursor(reply.feed, reply.number), reply.repairs

    async def after(self, cursor: Cursor) -> Page:
        """Return the next changes. Raises STALE_VERSION for a cursor that is too old."""
        if page := self._pages.get(cursor):
            return page
        async with self._reading:
            return self._pages.get(cursor) or await self._read(cursor, waits=False)

    async def around(self, cursor: Cursor) -> Page:
        """Like `after`, but the page may also have earlier changes."""
        if page := self._pages.around(cursor):
            return page
        async with self._reading:
            return self._pages.around(cursor) or await self._read(cursor, waits=False)

    async def awaited(self, cursor: Cursor) -> Page:
        """Like `after`, but if there are no changes, the leader waits a moment for some."""
        return await self._read(cursor, waits=True)

    def skip(self, cursor: Cursor, top: int) -> Cursor:
        """Return a cursor up to which nothing at or below `top` has changed. It asks nobody."""
        while (page := self._pages.around(cursor)) and top not in page.trees:
            cursor = page.end
        return cursor

    async def is_below(self, page: Page, directory: int, top: int) -> bool:
        """Return whether a directory of the page is `top`, or below it."""
        for _ in range(DEPTH_MAX):
            if directory in (top, 0):
                break
            directory = page.above.get(directory, 0)
        return directory == top

    async def _ask(self, asked: GetChanges) -> Changed:
        """Masters that were set back to older disks give out the same numbers again."""
        shard = await self._client.client_in(self.shard)
        before, reply = self._latest, await shard.cluster_call(asked, Changed)
        if not reply.has_more:
            self._latest = shard.session, Cursor(reply.feed, reply.number)
            if self._latest[0] != before[0] or self._latest[1] < before[1]:
                self._pages = _Pages()
        return reply

    async def _read(self, cursor: Cursor, *, waits: bool) -> Page:
        reply = await self._ask(GetChanges(cursor.feed, cursor.number, waits, locates=True))
        page = Page(Cursor(reply.feed, reply.number), reply.has_more)
        changes = [one for one in reply.changes if not self._is_private(one)]
        located = self._located(reply)
        await self._enter(page, changes, located)
        await self._climb(page, located)
        if page.end != cursor:
            self._pages.put(cursor, page)
        return page

    def _is_private(self, one: ChangedName) -> bool:
        """Whether it is about the inode 1 of another shard than 0, or a name in that."""
        return self.shard != 0 and ROOT_INODE in (one.directory, one.inode)

    def _located(self, reply: Changed) -> dict[int, list[Name]]:
        located: dict[int, list[Name]] = {}
        for one in reply.names or ():
            located.setdefault(one.inode, []).append((one.directory, one.name))
        return located

    async def _enter(
        self, page: Page, changes: list[ChangedName], located: dict[int, list[Name]]
    ) -> None:
        found = (one.attributes for one in changes if one.attributes)
        roots = {one.inode: one.rdev for one in found if one.flags & JUNCTION}
        changed = {(one.directory, one.name): one.inode for one in changes if one.name}
        page.renamed = frozenset(changed)
        named = {one.inode for one in changes if one.name and not one.gone}
        for one in changes:
            if one.gone_ns:  # they come in order
                page.first_losses_ns.setdefault(one.directory, one.gone_ns)
            is_named = one.inode in named and one.attributes and one.attributes.nlink == 1
            if not (one.name or one.gone or is_named):
                changed |= dict.fromkeys(await self._names(one.inode, located), one.inode)
            if one.name or one.attributes is None:
                page.inodes[one.inode] = None
            else:
                page.inodes.setdefault(one.inode, permissions_of(one.attributes))
        for name, inode in changed.items():
            if not name[1].startswith(HIDDEN):
                page.changed[name] = roots.get(inode, inode)

    async def _climb(self, page: Page, located: dict[int, list[Name]]) -> None:
        """Find the folders above the page's changes."""
        trees = set(page.changed.values())
        for directory, _ in page.changed:
            while directory and directory not in page.above:
                names = [] if directory == ROOT_INODE else await self._names(directory, located)
                is_shown = names and not names[0][1].startswith(HIDDEN)
                page.above[directory] = names[0][0] if is_shown else 0
                directory = page.above[directory]
        page.trees = frozenset(trees.union(page.above))

    async def _names(self, inode: int, located: dict[int, list[Name]]) -> list[Name]:
        """A volume's root has the name of its junction. Those above that join `located`."""
        if inode not in located:
            located[inode] = list((await self._client.cluster_call(GetNames(inode), Names)).names)
        names = located[inode]
        if not shard_of(inode) or not names or names[0][0] != ROOT_INODE:
            return names
        path = () if names[0][1].startswith(places.OF_SERVICES) else await self._to_junction(inode)
        for above, step in pairwise(path):
            located[step.attributes.inode] = [(above.attributes.inode, step.name)]
        return located[path[-1].attributes.inode] if path else []

    async def _to_junction(self, root: int) -> Ancestry:
        if path := await self._above_junctions.first(self._junctions.get(root) or 0):
            return path
        self._junctions.put(root, junction := await places.junction_of(self._client, root))
        return await self._above_junctions.first(junction)
