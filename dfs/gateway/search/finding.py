"""Searches for one person: by the index if a search process runs, and else by walking, in names.

Every hit is checked with the person's present rights before it counts. A hit needs the right to
list its folder, or a share. A hit in the text also needs the right to read the file, which must be
as it was indexed. Hits in names come first, and among each kind the newest. There are no scores:
they would depend on other people's files.
"""

from __future__ import annotations

import errno
import logging
from collections import deque
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from dfs.client import Client
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring
from dfs.files.user_files import listed
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.media_types import kinds_of
from dfs.gateway.common.rights import Finder, Node
from dfs.gateway.search import words
from dfs.messages.common import Credentials
from dfs.messages.search import GetSearch, Hit, Hits, Reach, Search, SearchStatus
from dfs.namespace.permissions import EXECUTE, READ
from dfs.upgrade.levels import OFFICE

log = logging.getLogger(__name__)

KINDS = ("file", "folder", "link", "image", "video", "audio", "text", "pdf")
FOLDERS_MAX, QUESTION_MAX = 50_000, 1000
TIME_S, ANSWER_S = 10.0, 3.0
AT_ONCE = 32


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
    ) -> None:
        self._client, self._ancestries, self._finder = client, ancestries, finder
        self._wanted = wanted._replace(words=wanted.words[:QUESTION_MAX])
        self._tops = {top.inode: top for top in (*tops, *shared)}
        self._shared = {top.inode: top for top in shared}
        self._parts, self._found = words.name_forms(self._wanted.words), Found()

    async def find(self) -> Found:
        found = self._found
        with self._client.shared.env.clock.move_on_after(TIME_S):
            for address, is_whole in await self._processes():
                try:
                    has_names = await (
                        self._ask(address, in_text=False) if is_whole else self._walk()
                    )
                    found.complete = has_names and await self._ask(address, in_text=True)
                    found.in_contents = True
                    return found
                except Failure as failure:
                    text = "%s: the search process %s does not answer: %s"
                    log.info(text, self._client.shared.env.name, address, failure.message)
            found.complete = await self._walk()
        return found

    async def _processes(self) -> list[tuple[str, bool]]:
        if self._client.shared.sessions.level < OFFICE:
            return []
        status = await self._client.cluster_call(GetSearch(), SearchStatus)
        return [(one.address, one.is_whole and not one.problem) for one in status.reports[:2]]

    def _add(self, node: Node, snippet: str = "") -> bool:
        """Returns False if there are more than are wanted."""
        files = self._found.files
        if node.inode not in files:
            if len(files) >= self._wanted.limit:
                return False
            memory_budget.take(node.weight)
            files[node.inode] = node, snippet
        return True

    def _fits(self, node: Node) -> bool:
        wanted, found = self._wanted, node.attributes
        is_new = wanted.since_ns is None or found.mtime_ns >= wanted.since_ns
        is_of_kind = not wanted.kind or wanted.kind in kinds_of(found.mode, node.name)
        return is_new and is_of_kind and wanted.uid in (None, found.uid)

    def _has_name(self, node: Node) -> bool:
        names = words.forms(node.name.decode(errors="replace"))
        matches = (any(form in name for form in part for name in names) for part in self._parts)
        return all(matches) and self._fits(node)

    # -- by the index

    async def _ask(self, address: str, *, in_text: bool) -> bool:
        """Returns whether all hits are added."""
        wanted, offset, limit = self._wanted, 0, self._wanted.limit + 1
        reaches = tuple(
            Reach(top.inode, Credentials(one.caller.uid, one.caller.gid, one.caller.groups))
            for top in self._tops.values()
            for one in top.rights
        )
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
            answer = (
                await self._client.shared.pool.call(address, asked, timeout_s=ANSWER_S)
            ).message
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

        async def check(at: int, hit: Hit) -> None:
            self._ancestries.remember(hit.inode, hit.folder, hit.name)
            async with aclosing(self._finder.all_by_id(hit.inode)) as names:
                async for node in names:
                    if self._counts(node, hit, in_text):
                        nodes[at] = node
                        return

        try:
            async with trio.open_nursery() as nursery:
                for at, hit in enumerate(hits):
                    if hit.inode not in self._found.files:
                        nursery.start_soon(check, at, hit)
        except* Failure as group:
            raise group.exceptions[0] from None
        return nodes

    def _counts(self, node: Node, hit: Hit, in_text: bool) -> bool:
        is_below = any(step.attributes.inode in self._tops for step in node.ancestry[:-1])
        is_listed = (
            is_below and (above := node.parent) is not None and above.right_to(READ | EXECUTE)
        )
        if not (is_listed or node.inode in self._shared):
            return False
        if not in_text:
            return self._has_name(node)
        found = node.attributes
        is_same = (found.data_version, found.ctime_ns) == (hit.data_version, hit.ctime_ns)
        return is_same and node.right_to(READ) is not None and self._fits(node)

    # -- by walking, the nearest first

    async def _walk(self) -> bool:
        """Returns whether all hits are added."""
        pending, seen = deque(top for top in self._tops.values() if top.is_folder), {*self._tops}
        if not all(self._add(top) for top in self._shared.values() if self._has_name(top)):
            return False
        while pending:
            await trio.lowlevel.checkpoint()
            if (folder := pending.popleft()).right_to(READ | EXECUTE) is None:
                continue
            with ignoring(errno.ENOENT, errno.ENOTDIR):
                async for entry in listed(self._client, folder.inode):
                    if (node := folder.below(entry.name, entry.attributes)) is None:
                        continue
                    if self._has_name(node) and not self._add(node):
                        return False
                    if node.is_folder and node.inode not in seen and len(seen) < FOLDERS_MAX:
                        seen.add(node.inode)
                        memory_budget.take(node.weight)
                        pending.append(node)
        return len(seen) < FOLDERS_MAX
