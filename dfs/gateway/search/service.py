"""Answers searches from the index, and tells the leader and Prometheus how the index is.

The engine looks only where the person can look, as far as the index knows. So somebody with few
files in a large cluster gets all hits at once. The asker checks them again.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import msgspec
from prometheus_client.core import Metric

from dfs.client import Client, services
from dfs.daemon.metrics.families import counter, gauge
from dfs.errors import Code, Failure
from dfs.gateway.search import words
from dfs.gateway.search.documents import STORED_LETTERS, Stored, reader_labels
from dfs.gateway.search.engine import Engine, Query, Range
from dfs.gateway.search.exclusions import Exclusions
from dfs.gateway.search.indexer import Indexer
from dfs.messages.common import ROOT, Credentials
from dfs.messages.search import REPORT_S, Candidates, Hit, Hits, Search, SearchExactly, SearchReport
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.permissions import READ, may
from dfs.tasks.periodic import Periodic

LIMIT_MAX, WINDOW = 1001, 10_000  # hits of one answer, and of all pages
LONG_SNIPPETS_LETTERS = 4 << 20  # searched for the snippets of one answer, beyond the files' starts


class Service:
    """One search process."""

    def __init__(
        self, client: Client, engine: Engine, exclusions: Exclusions | None = None
    ) -> None:
        self._env, self._client, self._engine = client.env, client, engine
        self.indexer = Indexer(client, engine, exclusions)
        self._searches, self._seconds = 0, 0.0
        client.use.counts = False
        self.address = ""  # at which others reach this process. `job` tells the leader
        self.job = Periodic(
            self._env, "search-reports", self._report, lambda: REPORT_S, starts_at_once=True
        )

    def handlers(self) -> Handlers:
        return {Search: self._search, SearchExactly: self._search_exactly}

    @contextmanager
    def _answering(self) -> Iterator[None]:
        if not self.indexer.is_open:
            raise Failure(Code.UNAVAILABLE, "the index is not open yet")
        began_s = self._env.clock.monotonic()
        yield
        self._searches += 1
        self._seconds += self._env.clock.monotonic() - began_s

    async def _search(self, request: Request) -> Hits:
        asked: Search = request.message
        with self._answering():
            query = self._query(asked, in_text=asked.in_text, must_read=asked.in_text)
            hits = await self._env.run_blocking(
                lambda: self._hits(self._found(query), asked.words, in_text=asked.in_text), "search"
            )
        return Hits(hits, self.indexer.is_whole)

    async def _search_exactly(self, request: Request) -> Candidates:
        asked: SearchExactly = request.message
        with self._answering():
            by_name = self._exact_query(asked, in_text=False)
            in_text = self._exact_query(asked, in_text=True)
            work = partial(self._candidates, asked, by_name, in_text, self.indexer.is_current)
            found = await self._env.run_blocking(work, "search")
        # A rebuild may have begun meanwhile.
        return found if self.indexer.is_whole else msgspec.structs.replace(found, is_current=False)

    def _exact_query(self, asked: SearchExactly, *, in_text: bool) -> Query:
        query = self._query(asked.search, in_text=in_text, must_read=in_text or bool(asked.labels))
        labels = [*query.labels, *asked.labels]
        ranges = [Range("inode", asked.after + 1)]
        if asked.sizes is not None:
            labels.append("kfile")
            ranges.append(Range("size_bytes", *asked.sizes))
        if asked.times_ns is not None:
            ranges.append(Range("modified_ns", *asked.times_ns))
        return query._replace(labels=labels, ranges=ranges, by_inode=True)

    def _candidates(
        self, asked: SearchExactly, by_name: Query, in_text: Query, is_current: bool
    ) -> Candidates:
        callers = list(dict.fromkeys(reach.caller for reach in asked.search.reaches))
        names, names_to = self._scan(by_name, callers if asked.labels else [ROOT])
        texts, texts_to = self._scan(in_text, callers)
        scanned_to = min((one for one in (names_to, texts_to) if one is not None), default=None)
        if scanned_to is not None:
            names = [(inode, stored) for inode, stored in names if inode <= scanned_to]
            texts = [(inode, stored) for inode, stored in texts if inode <= scanned_to]
        return Candidates(
            by_name=self._hits(names, "", in_text=False),
            in_text=self._hits(texts, asked.search.words, in_text=True),
            scanned_to=scanned_to,
            is_current=is_current,
        )

    def _scan(
        self, query: Query, readers: Sequence[Credentials]
    ) -> tuple[list[tuple[int, Stored]], int | None]:
        """Return the first documents that one of them may read, and where to go on, if at all.

        Labels admit too many where an ACL or a group denies. The asker is much slower to skip them.
        """
        readable, wanted = list[tuple[int, Stored]](), query.limit
        for _ in range(WINDOW // LIMIT_MAX):
            found = self._found(query)
            for inode, stored in found:
                permissions = stored.permissions
                if permissions is None or any(may(permissions, one, READ) for one in readers):
                    readable.append((inode, stored))
                    if len(readable) == wanted:
                        return readable, inode
            if not found or len(found) < query.limit:
                return readable, None
            ranges = [*query.ranges, Range("inode", inode + 1)]
            query = query._replace(ranges=ranges, limit=LIMIT_MAX)
        return readable, inode

    def _query(self, asked: Search, *, in_text: bool, must_read: bool) -> Query:
        places = dict[Credentials, list[str]]()
        for reach in asked.reaches:
            labels = places.setdefault(reach.caller, [])
            labels += (f"i{reach.top}", *self.indexer.folders.listable(reach.top, reach.caller))
        choices, unconditional = list[list[list[str]]](), list[str]()
        for caller, labels in places.items():
            if must_read and caller.uid:
                choices.append([labels, reader_labels(caller)])
            else:
                unconditional += labels
        if unconditional:
            choices.append([unconditional])
        labels = [f"k{asked.kind}"] * bool(asked.kind) + [f"o{asked.uid}"] * (asked.uid is not None)
        field, terms = ("text", words.text_terms) if in_text else ("name", words.name_terms)
        offset = max(0, asked.offset)
        limit = min(asked.limit, LIMIT_MAX, WINDOW - offset)
        return Query(field, terms(asked.words), labels, choices, asked.since_ns, offset, limit)

    def _found(self, query: Query) -> list[tuple[int, Stored]]:
        if query.limit <= 0 or not query.choices or (query.field == "text" and not query.terms):
            return []
        found = self._engine.search(query)
        return [(inode, msgspec.json.decode(text, type=Stored)) for inode, text in found]

    def _hits(
        self, found: Iterable[tuple[int, Stored]], question: str, *, in_text: bool
    ) -> tuple[Hit, ...]:
        hits, terms = list[Hit](), words.text_terms(question)
        searched_letters = 0
        for inode, stored in found:
            contents = stored.text if in_text else ""
            at = words.position_of(contents, terms)
            if contents and at is None and searched_letters < LONG_SNIPPETS_LETTERS:
                if len(contents) == STORED_LETTERS:
                    contents = self._engine.long_text(inode) or contents
                searched_letters += len(contents)
                at = words.position_of(contents, terms, in_any_spelling=True)
            snippet = words.passage_at(contents, at or 0)
            hits.append(Hit(inode, *stored.name, stored.data_version, stored.ctime_ns, snippet))
        return tuple(hits)

    async def _report(self) -> None:
        indexer = self.indexer
        documents = max(0, indexer.documents - 1)
        report = SearchReport(
            self.address,
            self._engine.name,
            indexer.is_whole,
            documents,
            indexer.waiting,
            indexer.problem,
            indexer.cleaning.done,
        )
        await services.report_to_own_leader(self._client, report)

    def collect(self) -> Iterator[Metric]:
        indexer = self.indexer
        yield gauge(
            "dfs_search_documents", "Files and folders in the index.", max(0, indexer.documents - 1)
        )
        yield gauge("dfs_search_waiting", "Files that wait to be indexed.", indexer.waiting)
        yield counter("dfs_search_indexed", "Files and folders that were read.", indexer.indexed)
        yield counter("dfs_search_requests", "Questions answered.", self._searches)
        yield counter("dfs_search_request_seconds", "Time for these answers.", self._seconds)
