"""The engine for large collections: one index of an OpenSearch cluster, through its REST API."""

from __future__ import annotations

import base64
from collections.abc import Iterator, Sequence
from typing import Any
from urllib.parse import unquote, urlsplit

import msgspec

from dfs.errors import Code, Failure
from dfs.gateway.search.engine import FORMAT, PROGRESS, Document, Query
from dfs.gateway.search.words import Term
from dfs.http import json_client

INDEX, PAGE, TIMEOUT_S, ANSWER_MAX_BYTES = "dfs", 5000, 60.0, 256 << 20
Json = dict[str, Any]

_TOKENS = {"type": "text", "analyzer": "whitespace", "norms": False}
_DEFINITION = {
    "settings": {"index.max_terms_count": 2**31 - 1, "index.auto_expand_replicas": "0-1"},
    "mappings": {
        "_meta": {"format": FORMAT},
        "_source": {"includes": ["stored"]},
        "properties": {
            "inode": {"type": "long"},
            "stored": {"type": "keyword", "index": False, "doc_values": False},
            "labels": _TOKENS | {"index_options": "docs"},
            "name": _TOKENS,
            "text": _TOKENS,
            "mtime_ns": {"type": "long"},
        },
    },
}


class OpenSearch:
    """See `Engine`. The URL may name a user, and an index as its path."""

    name = "opensearch"

    def __init__(self, url: str, password: str = "") -> None:
        parts = urlsplit(url)
        host, index = parts.netloc.rpartition("@")[2], parts.path.strip("/") or INDEX
        self._url, self._headers = f"{parts.scheme}://{host}/{index}", {}
        if parts.username:
            login = f"{unquote(parts.username)}:{password}".encode()
            self._headers["Authorization"] = f"Basic {base64.b64encode(login).decode()}"

    def _ask(self, method: str, path: str, body: Json | bytes | None = None, *also: int) -> Json:
        data = msgspec.json.encode(body) if isinstance(body, dict) else body
        headers = self._headers | {"Content-Type": "application/json"}
        status, answer = json_client.ask(
            method,
            self._url + path,
            data,
            headers,
            timeout_s=TIMEOUT_S,
            most_bytes=ANSWER_MAX_BYTES,
        )
        if status in also:
            return {}
        is_partial = answer.get("errors") or answer.get("failures") or answer.get("timed_out")
        if status >= 300 or not answer or is_partial or answer.get("_shards", {}).get("failed"):
            errors = (one.get("error") for item in answer.get("items", ()) for one in item.values())
            why = (
                answer.get("error") or next(filter(None, errors), "") or answer.get("failures", "")
            )
            raise Failure(
                Code.UNAVAILABLE, f"OpenSearch at {self._url} answers {status} {why}"[:400]
            )
        return answer

    def open(self) -> str:
        mappings = [one["mappings"] for one in self._ask("GET", "/_mapping", None, 404).values()]
        formats = [str(one.get("_meta", {}).get("format")) for one in mappings]
        if len(formats) > 1 or not all(one.startswith("dfs-search-") for one in formats):
            raise Failure(Code.CONFIG, f"{self._url} is not an index of dfs: name another one")
        if formats != [FORMAT]:
            self.clear()
        found = self._ask("GET", f"/_doc/{PROGRESS}", None, 404)
        return str(found["_source"]["stored"]) if found else ""

    def clear(self) -> None:
        self._ask("DELETE", "", None, 404)
        self._ask("PUT", "", _DEFINITION)

    def change(self, labels: Sequence[str], gone: Sequence[int], new: Sequence[Document]) -> None:
        if labels:
            self._ask("POST", "/_delete_by_query", {"query": {"terms": {"labels": labels}}})
        lines: list[Json] = [{"delete": {"_id": inode}} for inode in gone]
        for one in new:
            lines += {"index": {"_id": one.inode}}, one._asdict()
        encoder = msgspec.json.Encoder()
        if lines[:-2]:
            self._ask("POST", "/_bulk", encoder.encode_lines(lines[:-2]))
        self._ask("POST", "/_bulk", encoder.encode_lines(lines[-2:]))
        self._ask("POST", "/_refresh")

    def search(self, query: Query) -> list[tuple[int, str]]:
        choices = [_all([{"terms": {"labels": labels}} for labels in one]) for one in query.choices]
        parts: list[Json] = [{"bool": {"should": choices, "minimum_should_match": 1}}]
        parts += (_term(query.field, term) for term in query.terms)
        parts += ({"term": {"labels": label}} for label in query.labels)
        if query.since_ns is not None:
            parts.append({"range": {"mtime_ns": {"gte": query.since_ns}}})
        paging = {
            "from": query.offset,
            "size": query.limit,
            "sort": [{"mtime_ns": "desc"}, "inode"],
        }
        return self._found(_all(parts), paging)

    def each(self, label: str) -> Iterator[tuple[int, str]]:
        query, paging = {"term": {"labels": label}}, {"size": PAGE, "sort": ["inode"]}
        found = [(-1, "")]
        while found := self._found(query, paging | {"search_after": [found[-1][0]]}):
            yield from found

    def count(self) -> int:
        return int(self._ask("GET", "/_count")["count"])

    def _found(self, query: Json, paging: Json) -> list[tuple[int, str]]:
        answer = self._ask("POST", "/_search", {"query": query, "track_total_hits": False} | paging)
        return [(int(one["_id"]), one["_source"]["stored"]) for one in answer["hits"]["hits"]]


def _all(parts: list[Json]) -> Json:
    return {"bool": {"filter": parts}}


def _term(field: str, term: Term) -> Json:
    return {"prefix" if term.is_prefix else "match_phrase": {field: " ".join(term.tokens)}}
