"""Finds one page of an exact search for one person, by the index or else by walking.

Hits come in the order of their inodes. That order has no ties, survives every change of a file, and
is the same in each index and in a walk. Shards have ranges of inodes, so they are searched in turn.

The rights are those of `finding`. Each condition is checked on the present file, and those about
tags and metadata need the right to read it.

A page never passes over hits silently. It is marked if an index is behind, and it fails if a shard
cannot be searched at all; its cursor can then be used again.
"""

import bisect
import errno
import logging
import stat
from collections.abc import Sequence
from contextlib import aclosing
from typing import NamedTuple

from dfs.client import Client, services
from dfs.client.shards.isolation import has_missed, unless_away
from dfs.client.shards.volume_index import VolumeIndex
from dfs.daemon import memory_budget
from dfs.errors import Code, Failure, ignoring
from dfs.files.user_files import attribute_of
from dfs.gateway.common import tag_readers
from dfs.gateway.common.ancestors import Ancestry, AncestryFinder
from dfs.gateway.common.rights import Finder, Node, Right
from dfs.gateway.search import finding, words
from dfs.gateway.search.cursors import Cursor
from dfs.gateway.search.finding import ANSWER_S, AT_ONCE, Found, Searcher, Wanted
from dfs.gateway.search.tags import IGNORE, labels_of, read_tags
from dfs.messages.common import ROOT
from dfs.messages.search import REPORT_S, Candidates, Hit, Search, SearchExactly
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.search_query import PAGE_MAX, QueryError, SearchQuery
from dfs.tasks.parallel import for_each

log = logging.getLogger(__name__)

REPORTS_AWAITED = 3  # a new leader knows no search process until that has reported
CHECKED_AT_ONCE = 256
LEAST, MOST = -(2**63), 2**63 - 1  # of the numbers in messages and indexes


class Match(NamedTuple):
    """`snippet` is "" unless words were found in the contents."""

    node: Node
    snippet: str = ""

    @property
    def inode(self) -> int:
        return self.node.inode


class Page(NamedTuple):
    """`cursor` is None on the last page. `is_complete` covers the earlier pages, too."""

    matches: list[Match]
    cursor: str | None
    is_complete: bool


def finder_with(client: Client, ancestries: AncestryFinder, rights: Sequence[Right]) -> Finder:
    """Return a finder that has just these rights, and so no shares."""

    async def rights_on(_: Ancestry) -> Sequence[Right]:
        return rights

    return Finder(client, ancestries, rights_on)


class ExactSearcher(Searcher):
    """One page. `uid` is that of the query's owner. Raises QueryError."""

    def __init__(
        self,
        client: Client,
        ancestries: AncestryFinder,
        finder: Finder,
        query: SearchQuery,
        *,
        uid: int | None,
        limit: int,
        cursor: str | None,
        tops: Sequence[Node],
        shared: Sequence[Node] = (),
        volumes: VolumeIndex | None = None,
    ) -> None:
        if limit < 1:
            raise QueryError("the limit is below 1", f"ask for 1 to {PAGE_MAX} hits")
        if words.has_too_many_terms(query.words):
            raise QueryError("there are too many words", f"give {words.TERMS_MAX} at most")
        wanted = Wanted(query.words, min(limit, PAGE_MAX), query.kind or "", query.since_ns, uid)
        super().__init__(client, ancestries, finder, wanted, tops, shared, volumes)
        self._query = query
        self._tops_in_shard = list[Node]()
        self._cursor = Cursor.parse(cursor, query) if cursor else Cursor()
        self._is_complete = self._cursor.is_complete
        self._matches = list[Match]()  # the lowest so far, in order; one more than a page at most
        self._searched_to = self._cursor.after  # no hit up to this inode is missing

    async def page(self) -> Page:
        tops = dict(self._tops)
        if not await self.add_volumes(tops, Found()) or has_missed():
            raise _shard_is_away()
        self._tops = tops
        self._cursor = self._cursor.below(tops)
        for shard, own in finding.by_shard(tops.values(), self._cursor.after).items():
            self._shard, self._tops_in_shard = shard, own
            is_done = await unless_away(self.client, own[0].inode, self._search_shard, None)
            if is_done is None:
                raise _shard_is_away()
            if not is_done and not self._certain():
                raise self._needs_index()
            if not is_done or self._is_full():
                matches = self._certain()[: self.wanted.limit]
                last = self._cursor._replace(after=matches[-1].inode, is_complete=self._is_complete)
                return Page(matches, last.text(self._query), self._is_complete)
        return Page(self._matches, None, self._is_complete)

    def _certain(self) -> list[Match]:
        """Return the hits before which none is missing."""
        return [one for one in self._matches if one.inode <= self._searched_to]

    def _is_full(self) -> bool:
        return len(self._certain()) > self.wanted.limit

    def _keep(self, match: Match) -> None:
        at = bisect.bisect_left(self._matches, match.inode, key=lambda one: one.inode)
        if at < len(self._matches) and self._matches[at].inode == match.inode:
            return
        self._matches.insert(at, match)
        if len(self._matches) > self.page_hits:
            self._matches.pop()
        else:
            memory_budget.take(match.node.weight)

    async def _search_shard(self) -> bool:
        """Returns whether the page is full, or the shard has no more hits."""
        for top in self._tops_in_shard:  # a volume's name is in no index
            if not await self._is_ignored(top.ancestry):
                await self._visit(top)
        if await self._by_index() or await self._by_walking():
            return True
        for _ in range(REPORTS_AWAITED if self._may_use_index() else 0):
            if self._certain():
                break
            await self.client.env.clock.sleep(REPORT_S)
            if await self._by_index():
                return True
        return False

    def _end_shard(self) -> None:
        self._searched_to = max([self._searched_to, *(one.inode for one in self._matches)])

    def _needs_index(self) -> QueryError:
        need = "words need" if self.parts else "so large a folder needs"
        remedy = "leave out the words" if self.parts else "search a smaller folder"
        if self.client.rights is not None:
            cause = f"{need} the index, which a volume's credential cannot use"
            return QueryError(cause, remedy, errno=errno.ENOTSUP)
        cause = f"{need} a search process, and none answers in time"
        return _unavailable(cause, f"{remedy}, or see `dfs search status`")

    # -- the check of one file

    def _is_visible(self, node: Node) -> bool:
        return self.is_listed(node) or node.inode in self.shared_tops

    def _fits(self, node: Node) -> bool:
        query, file = self._query, node.attributes
        if (sizes := _sizes(query)) is not None:
            least, most = sizes
            if not (stat.S_ISREG(file.mode) and least <= file.size_bytes <= most):
                return False
        is_old = query.before_ns is None or file.mtime_ns < query.before_ns
        return is_old and super()._fits(node)

    async def _has_tags(self, node: Node) -> bool:
        if not (self._query.tags or self._query.metadata):
            return True
        readers = node.callers_for(READ)
        if readers and self._query.tags:
            readers = await tag_readers.among(self.client, node.ancestry, readers)
        if readers:
            with ignoring(errno.ENOENT):
                return (await read_tags(self.client, node.inode)).satisfy(self._query)
        return False

    # -- by the index

    def _may_use_index(self) -> bool:
        return self.client.rights is None

    async def _by_index(self) -> bool:
        """Each process goes on where the last one has failed."""
        processes = await self.processes() if self._may_use_index() else []
        with self.client.env.clock.move_on_after(finding.TIME_S):
            for address, _ in processes:
                while (candidates := await self._candidates(address)) is not None:
                    await self._check_all(candidates)
                    if candidates.scanned_to is None or self._is_full():
                        return True
        return False

    async def _candidates(self, address: str) -> Candidates | None:
        query = self._query
        search = Search(
            words=query.words,
            reaches=finding.reaches_of(self._tops_in_shard),
            kind=self.wanted.kind,
            uid=self.wanted.uid,
            limit=max(self.page_hits - len(self._certain()), AT_ONCE),
        )
        asked = SearchExactly(
            search=search,
            after=self._searched_to,
            labels=tuple(labels_of(tags=query.tags, metadata=query.metadata)),
            sizes=_sizes(query),
            times_ns=_times_ns(query),
        )
        try:
            answer = await services.call_server(
                self.client, self._shard, address, asked, timeout_s=ANSWER_S
            )
        except Failure as failure:
            text = "%s: the search process %s does not answer: %s"
            log.info(text, self.client.env.name, address, failure.message)
            return None
        assert isinstance(answer, Candidates)
        return answer

    async def _check_all(self, candidates: Candidates) -> None:
        self._is_complete &= candidates.is_current
        in_text = {hit.inode: hit for hit in candidates.in_text}
        hits = {hit.inode: hit for hit in candidates.by_name} | in_text
        ordered = [hits[inode] for inode in sorted(hits)]

        async def check(hit: Hit) -> None:
            await self._check(hit, in_text=hit.inode in in_text)

        for start in range(0, len(ordered), CHECKED_AT_ONCE):
            some = ordered[start : start + CHECKED_AT_ONCE]
            places = [(hit.folder, hit.name) for hit in some if hit.inode not in self._tops]
            await services.prefetch_names(self.client, self._shard, places)
            await for_each(some, check, at_once=AT_ONCE)
            self._searched_to = some[-1].inode
        if candidates.scanned_to is None:
            self._end_shard()
        else:
            self._searched_to = candidates.scanned_to

    async def _check(self, hit: Hit, *, in_text: bool) -> None:
        if hit.inode not in self._tops:
            self.ancestries.remember(hit.inode, hit.folder, hit.name)
        async with aclosing(self.finder.all_by_id(hit.inode)) as names:
            async for node in names:
                by_name = self.counts(node, hit, in_text=False)
                by_text = in_text and self.counts(node, hit, in_text=True)
                if (by_name or by_text) and await self._has_tags(node):
                    self._keep(Match(node, "" if by_name else hit.snippet))
                    return

    # -- by walking, which finds the same as an index, but for words

    async def _by_walking(self) -> bool:
        if self.parts:
            return False
        with self.client.env.clock.move_on_after(finding.TIME_S):
            if await self.walk_below(self._tops_in_shard):
                self._end_shard()
                return True
        return False

    async def _enters(self, folder: Node) -> bool:
        steps = folder.ancestry if folder.inode in self._tops else folder.ancestry[-1:]
        if folder.right_to(EXECUTE) is None:  # one that cannot be listed may have some that can
            return False
        return not (await self.encrypted.cover(folder) or await self._is_ignored(steps))

    async def _visit(self, node: Node) -> bool:
        if node.inode <= self._searched_to or not (self.has_name(node) and self._is_visible(node)):
            return True
        if await self._has_tags(node) and not await self._is_ignored(node.ancestry[-1:]):
            self._keep(Match(node))
        return True

    async def _is_ignored(self, steps: Ancestry) -> bool:
        folders = (one.attributes.inode for one in steps if stat.S_ISDIR(one.attributes.mode))
        for folder in folders:
            with ignoring(errno.ENOENT):
                if await attribute_of(self.client, folder, IGNORE, ROOT) is not None:
                    return True
        return False


def _sizes(query: SearchQuery) -> tuple[int, int] | None:
    return _range(query.min_bytes, query.max_bytes)


def _times_ns(query: SearchQuery) -> tuple[int, int] | None:
    return _range(query.since_ns, None if query.before_ns is None else query.before_ns - 1)


def _range(least: int | None, most: int | None) -> tuple[int, int] | None:
    if least is None and most is None:
        return None
    return (LEAST if least is None else _clamped(least), MOST if most is None else _clamped(most))


def _clamped(number: int) -> int:
    return max(LEAST, min(number, MOST))


def _shard_is_away() -> QueryError:
    cause = "the servers of a volume do not answer, so hits would be missing"
    return _unavailable(cause, "try again, or search another folder")


def _unavailable(cause: str, remedy: str) -> QueryError:
    return QueryError(cause, remedy, code=Code.UNAVAILABLE, errno=errno.EAGAIN)
