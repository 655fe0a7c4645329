"""Searches for one person: by the index if a search process runs, and else by walking, in names.

Every hit is checked with the person's present rights before it counts. A hit needs the right to
list its folder, or a share. A hit in the text also needs the right to read the file, which must be
as it was indexed. Hits in names come first, and among each kind the newest. There are no scores:
they would depend on other people's files.

Each shard is searched by itself, from its tops and from its volumes below the others. One that is
away makes the answer incomplete.
"""

import errno
import logging
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import trio

from dfs.client import Client, services
from dfs.client.shards.isolation import unless_away
from dfs.client.shards.volume_index import VolumeIndex
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring
from dfs.files.user_files import listed
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.encrypted_folders import EncryptedFolders
from dfs.gateway.common.media_types import kinds_of
from dfs.gateway.common.rights import Finder, Node
from dfs.gateway.search import words
from dfs.gateway.search.recency import arrived_ns
from dfs.messages.common import Credentials
from dfs.messages.search import GetSearch, Hit, Hits, Reach, Search, SearchStatus
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.search_query import QUESTION_MAX
from dfs.tasks.parallel import for_each

log = logging.getLogger(__name__)

FOLDERS_MAX = 50_000
TIME_S, ANSWER_S = 10.0, 3.0
AT_ONCE = 32
_OF_DESKTOPS = b"Thumbs.db", b"desktop.ini"
RECENT_INDEX_S, RECENT_WALK_S = 2.0, 1.0


class Wanted(NamedTuple):
    """`kind` is one of `KINDS`, or "". `uid` is the owner."""

    words: str
    limit: int
    kind: str = ""
    since_ns: int | None = None
    uid: int | None = None


@dataclass
class Found:
    """Files by inode, each with a snippet or "". `in_contents`: an index has answered."""

    files: dict[int, tuple[Node, str]] = field(default_factory=dict)
    complete: bool = False
    in_contents: bool = False


def reaches_of(tops: Iterable[Node]) -> tuple[Reach, ...]:
    """Return where a search process is to look, and for whom."""
    return tuple(
        Reach(top.inode, Credentials(one.caller.uid, one.caller.gid, one.caller.groups))
        for top in tops
        for one in top.rights
    )


def by_shard(tops: Iterable[Node], after: int = 0) -> dict[int, list[Node]]:
    """Group tops by shard, in the order of inodes. Shards that end before `after` are left out."""
    groups = dict[int, list[Node]]()
    for top in tops:
        groups.setdefault(shard_of(top.inode), []).append(top)
    return {shard: groups[shard] for shard in sorted(groups) if shard >= shard_of(after)}


class Searcher:
    """One search below `tops`. Of these only the `shared` ones can be hits themselves."""

    def __init__(
        self,
        client: Client,
        ancestries: AncestryFinder,
        finder: Finder,
        wanted: Wanted,
        tops: Sequence[Node],
        shared: Sequence[Node] = (),
        volumes: VolumeIndex | None = None,
    ) -> None:
        self._volumes, self._shard = volumes or VolumeIndex(client), client.shard
        self.client, self.ancestries, self.finder = client, ancestries, finder
        self.wanted = wanted._replace(words=wanted.words[:QUESTION_MAX])
        self._tops = {top.inode: top for top in (*tops, *shared)}
        self.shared_tops = {top.inode: top for top in shared}
        self.parts, self._found = words.name_forms(self.wanted.words), Found()
        self.page_hits = wanted.limit + 1
        self.encrypted = EncryptedFolders(client)

    async def find(self) -> Found:
        if len(self.client.shards) == 1:
            return await self._find_in_shard()
        parts = await self._in_all_shards(TIME_S)
        hits = (hit for part in parts for hit in part.files.values())
        order = sorted(hits, key=self._rank)
        is_all = all(self._add(*hit) for hit in order)
        self._found.complete = is_all and all(part.complete for part in parts)
        self._found.in_contents = all(part.in_contents for part in parts)
        return self._found

    def _rank(self, hit: tuple[Node, str]) -> tuple[bool, int]:
        return not self.has_name(hit[0]), -arrived_ns(hit[0].attributes)

    async def _in_all_shards(self, time_s: float) -> list[Found]:
        """Return what each shard has. The first one has the volumes whose own names fit."""
        named, tops = Found(in_contents=True), dict(self._tops)
        with self.client.env.clock.move_on_after(time_s):
            named.complete = await self.add_volumes(tops, named)
        parts = [self._for_shard(*group) for group in by_shard(tops.values()).items()]

        async def search(part: Searcher) -> None:
            await unless_away(self.client, next(iter(part._tops)), part._find_in_shard, None)

        await for_each(parts, search)
        return [named, *(part._found for part in parts)]

    def _for_shard(self, shard: int, tops: Sequence[Node]) -> Searcher:
        about = self.client, self.ancestries, self.finder, self.wanted
        shared = [top for top in tops if top.inode in self.shared_tops]
        part = type(self)(*about, tops=tops, shared=shared, volumes=self._volumes)
        part._shard = shard
        return part

    async def add_volumes(self, tops: dict[int, Node], named: Found) -> bool:
        """Add the volumes below the tops that the person reaches. Returns whether all answer."""
        is_all = True
        for top in self._tops.values():
            for volume in await self._volumes.below(top.attributes):
                finding = partial(self._reached, volume.root)
                found = await unless_away(self.client, volume.root, finding, None)
                is_all &= found is not None
                for node in found or ():
                    memory_budget.take(node.weight)
                    tops.setdefault(node.inode, node)
                    if self.is_listed(node) and self.has_name(node):
                        named.files[node.inode] = node, ""
        return is_all

    async def _reached(self, root: int) -> list[Node]:
        with ignoring(errno.ENOENT):
            return [await self.finder.by_id(root)]
        return []

    async def _find_in_shard(self) -> Found:
        found = self._found
        with self.client.env.clock.move_on_after(TIME_S):
            for address, is_whole in await self.processes():
                try:
                    has_names = await (
                        self._ask(address, in_text=False) if is_whole else self._walk()
                    )
                    found.complete = has_names and await self._ask(address, in_text=True)
                    found.in_contents = True
                    return found
                except Failure as failure:
                    text = "%s: the search process %s does not answer: %s"
                    log.info(text, self.client.env.name, address, failure.message)
            found.complete = await self._walk()
        return found

    async def processes(self) -> list[tuple[str, bool]]:
        status = await (await self.client.client_in(self._shard)).cluster_call(
            GetSearch(), SearchStatus
        )
        return [(one.address, one.is_whole and not one.problem) for one in status.reports[:2]]

    def _add(self, node: Node, snippet: str = "") -> bool:
        """Returns False if there are more than are wanted."""
        files = self._found.files
        if node.inode not in files:
            if len(files) >= self.wanted.limit:
                return False
            memory_budget.take(node.weight)
            files[node.inode] = node, snippet
        return True

    def _fits(self, node: Node) -> bool:
        wanted, found = self.wanted, node.attributes
        is_new = wanted.since_ns is None or found.mtime_ns >= wanted.since_ns
        is_of_kind = not wanted.kind or wanted.kind in kinds_of(found.mode, node.name)
        return is_new and is_of_kind and wanted.uid in (None, found.uid)

    def has_name(self, node: Node) -> bool:
        names = words.forms(node.name.decode(errors="replace"))
        matches = (any(form in name for form in part for name in names) for part in self.parts)
        return all(matches) and self._fits(node)

    # -- by the index

    async def _ask(self, address: str, *, in_text: bool) -> bool:
        """Returns whether all hits are added."""
        wanted, offset, limit = self.wanted, 0, self.page_hits
        reaches = reaches_of(self._tops.values())
        while True:
            asked = Search(
                words=wanted.words,
                reaches=reaches,
                in_text=in_text,
                kind=wanted.kind,
                since_ns=wanted.since_ns,
                uid=wanted.uid,
                offset=offset,
                limit=limit,
            )
            answer = await services.call_server(
                self.client, self._shard, address, asked, timeout_s=ANSWER_S
            )
            assert isinstance(answer, Hits)
            for start in range(0, len(answer.hits), AT_ONCE):
                some = answer.hits[start : start + AT_ONCE]
                for hit, node in zip(some, await self._checked(some, in_text), strict=True):
                    if node is not None and not self._add(node, hit.snippet):
                        return False
            if len(answer.hits) < limit:
                return answer.is_whole
            offset += limit

    async def _checked(self, hits: Sequence[Hit], in_text: bool) -> list[Node | None]:
        nodes: list[Node | None] = [None] * len(hits)

        async def check(at: int) -> None:
            hit = hits[at]
            self.ancestries.remember(hit.inode, hit.folder, hit.name)
            async with aclosing(self.finder.all_by_id(hit.inode)) as names:
                async for node in names:
                    if self.counts(node, hit, in_text):
                        nodes[at] = node
                        return

        unknown = (at for at, hit in enumerate(hits) if hit.inode not in self._found.files)
        await for_each(unknown, check)
        return nodes

    def is_listed(self, node: Node) -> bool:
        is_below = any(step.attributes.inode in self._tops for step in node.ancestry[:-1])
        above = node.parent if is_below else None
        return above is not None and above.right_to(READ | EXECUTE) is not None

    def counts(self, node: Node, hit: Hit, in_text: bool) -> bool:
        if not (self.is_listed(node) or node.inode in self.shared_tops):
            return False
        if not in_text:
            return self.has_name(node)
        found = node.attributes
        is_same = (found.data_version, found.ctime_ns) == (hit.data_version, hit.ctime_ns)
        return is_same and node.right_to(READ) is not None and self._fits(node)

    # -- by walking, the nearest first

    async def _walk(self) -> bool:
        """Returns whether all hits are added."""
        if not all(self._add(top) for top in self.shared_tops.values() if self.has_name(top)):
            return False
        return await self.walk_below(self._tops.values())

    async def _enters(self, folder: Node) -> bool:
        is_listable = folder.right_to(READ | EXECUTE) is not None
        return is_listable and not await self.encrypted.cover(folder)

    async def _visit(self, node: Node) -> bool:
        """Add it if it is a hit. Returns False if the walk is to end."""
        return not self.has_name(node) or self._add(node)

    async def walk_below(self, tops: Iterable[Node]) -> bool:
        pending, seen = deque(top for top in tops if top.is_folder), {*self._tops}
        while pending:
            await trio.lowlevel.checkpoint()
            if not await self._enters(folder := pending.popleft()):
                continue
            with ignoring(errno.ENOENT, errno.ENOTDIR):
                async for entry in listed(self.client, folder.inode, stand_ins=True):
                    node = folder.below(entry.name, entry.attributes)
                    if node is None or shard_of(node.inode) != shard_of(folder.inode):
                        continue
                    if not await self._visit(node):
                        return False
                    if node.is_folder and node.inode not in seen and len(seen) < FOLDERS_MAX:
                        seen.add(node.inode)
                        memory_budget.take(node.weight)
                        pending.append(node)
        return len(seen) < FOLDERS_MAX


class RecentSearcher(Searcher):
    """Finds what has changed last, apart from dot files and the temporary files of programs.

    Every start page asks for this. So without an index it walks only for a moment.
    """

    _is_walking = False

    async def newest(self) -> list[Node]:
        if len(self.client.shards) == 1:
            await self._find_in_shard()
        else:
            for part in await self._in_all_shards(RECENT_WALK_S):
                self._found.files |= part.files
        return self._by_time()[: self.wanted.limit]

    async def _find_in_shard(self) -> Found:
        clock = self.client.env.clock
        self.page_hits = max(self.page_hits, AT_ONCE)
        with clock.move_on_after(RECENT_INDEX_S), suppress(Failure):
            for address, is_whole in await self.processes():
                if is_whole:
                    await self._ask(address, in_text=False)
                    return self._found
        self._is_walking = True
        with clock.move_on_after(RECENT_WALK_S):
            await self._walk()
        return self._found

    def _by_time(self) -> list[Node]:
        nodes = (node for node, _ in self._found.files.values())
        return sorted(nodes, key=lambda node: -arrived_ns(node.attributes))

    def _add(self, node: Node, snippet: str = "") -> bool:
        if not self._is_walking:
            return super()._add(node, snippet)
        files = self._found.files
        files[node.inode] = node, snippet
        if len(files) > self.wanted.limit:
            del files[self._by_time()[-1].inode]
        return True

    def has_name(self, node: Node) -> bool:
        is_hidden = any(step.name.startswith((b".", b"~$")) for step in node.ancestry)
        return not is_hidden and node.name not in _OF_DESKTOPS and self._fits(node)
