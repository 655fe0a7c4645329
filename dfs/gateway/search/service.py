"""Answers `Search` from the index, and tells the leader and Prometheus how the index is.

The engine looks only where the person can look, as far as the index knows. So somebody with few
files in a large cluster gets all hits at once. The asker checks them again.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import msgspec
from prometheus_client.core import Metric

from dfs.client import Client, _services
from dfs.errors import Code, Failure
from dfs.gateway.search import words
from dfs.gateway.search.documents import STORED_LETTERS, Stored, reader_labels
from dfs.gateway.search.engine import Engine, Query
from dfs.gateway.search.exclusions import Exclusions
from dfs.gateway.search.indexer import Indexer
from dfs.messages.common import Credentials
from dfs.messages.search import REPORT_S, Hit, Hits, Search, SearchReport
from dfs.metrics.families import counter, gauge
from dfs.periodic import Periodic
from dfs.rpc import Handlers, Request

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
        return {Search: self._search}

    async def _search(self, request: Request) -> Hits:
        asked: Search = request.message
        if not self.indexer.is_open:
            raise Failure(Code.UNAVAILABLE, "the index is not open yet")
        began_s, query = self._env.clock.monotonic(), self._query(asked)
        hits: tuple[Hit, ...] = ()
        if query.limit > 0 and query.choices and (query.terms or not asked.in_text):
            hits = await self._env.run_blocking(partial(self._hits, query, asked.words), "search")
        self._searches += 1
        self._seconds += self._env.clock.monotonic() - began_s
        return Hits(hits, self.indexer.is_whole)

    def _query(self, asked: Search) -> Query:
        places = dict[Credentials, list[str]]()
        for reach in asked.reaches:
            labels = places.setdefault(reach.caller, [])
            labels += (f"i{reach.top}", *self.indexer.folders.listable(reach.top, reach.caller))
        choices = [
            [labels, reader_labels(caller)] if asked.in_text and caller.uid else [labels]
            for caller, labels in places.items()
        ]
        labels = [f"k{asked.kind}"] * bool(asked.kind) + [f"o{asked.uid}"] * (asked.uid is not None)
        field, terms = ("text", words.text_terms) if asked.in_text else ("name", words.name_terms)
        offset = max(0, asked.offset)
        limit = min(asked.limit, LIMIT_MAX, WINDOW - offset)
        return Query(field, terms(asked.words), labels, choices, asked.since_ns, offset, limit)

    def _hits(self, query: Query, question: str) -> tuple[Hit, ...]:
        hits, terms = list[Hit](), words.text_terms(question)
        searched_letters = 0
        for inode, text in self._engine.search(query):
            stored = msgspec.json.decode(text, type=Stored)
            contents = stored.text if query.field == "text" else ""
            at = words.position_of(contents, terms)
            if at is None and searched_letters < LONG_SNIPPETS_LETTERS:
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
        await _services.report_to_own_leader(self._client, report)

    def collect(self) -> Iterator[Metric]:
        indexer = self.indexer
        yield gauge(
            "dfs_search_documents", "Files and folders in the index.", max(0, indexer.documents - 1)
        )
        yield gauge("dfs_search_waiting", "Files that wait to be indexed.", indexer.waiting)
        yield counter("dfs_search_indexed", "Files and folders that were read.", indexer.indexed)
        yield counter("dfs_search_requests", "Questions answered.", self._searches)
        yield counter("dfs_search_request_seconds", "Time for these answers.", self._seconds)
