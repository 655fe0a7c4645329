"""The engine for large collections: one index of an OpenSearch cluster, through its REST API."""

import base64
import logging
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import Any
from urllib.parse import unquote, urlsplit

import msgspec

from dfs.errors import Code, Failure
from dfs.gateway.search.engine import FORMAT, PROGRESS, Document, Query
from dfs.gateway.search.words import Term
from dfs.net.http import json_client

log = logging.getLogger(__name__)

INDEX, PAGE, TIMEOUT_S, ANSWER_MAX_BYTES = "dfs", 5000, 60.0, 256 << 20
BULK_MAX_BYTES = 5 << 20  # small instances of Amazon's service take 10 MiB
TOO_LARGE = 413
_CHOICES_MAX = 400  # in one query, which may have 1,024 clauses; a choice takes up to two
Json = dict[str, Any]

_TOKENS = {"type": "text", "analyzer": "whitespace", "norms": False}
_DEFINITION = {
    "settings": {
        "index.max_terms_count": 2**31 - 1,
        "index.auto_expand_replicas": "0-1",
        "index.merge.policy.expunge_deletes_allowed": 0,
        "index.soft_deletes.retention_lease.period": "5m",  # for a replica that is away
    },
    "mappings": {
        "_meta": {"format": FORMAT},
        "_source": {"includes": ["stored", "long_text"]},
        "properties": {
            "inode": {"type": "long"},
            "stored": {"type": "keyword", "index": False, "doc_values": False},
            "long_text": {"type": "keyword", "index": False, "doc_values": False},
            "labels": _TOKENS | {"index_options": "docs"},
            "name": _TOKENS,
            "text": _TOKENS,
            "mtime_ns": {"type": "long"},
            "size_bytes": {"type": "long"},
            "modified_ns": {"type": "long"},
        },
    },
}


class OpenSearch:
    """See `Engine`. The URL may name a user, and an index as its path."""

    name = "opensearch"
    keeps_removed_s = 120.0

    def __init__(self, url: str, password: str = "", shard: int = 0) -> None:
        parts = urlsplit(url)
        host, index = parts.netloc.rpartition("@")[2], parts.path.strip("/") or INDEX
        index += f"-shard-{shard}" if shard else ""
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
        batch = list[int | Document]()
        batch_bytes = 0
        actions: list[int | Document] = [*gone, *new]
        for action in actions[:-1]:
            size_bytes = len(_bulk_lines(action))
            if batch_bytes + size_bytes > BULK_MAX_BYTES:
                self._send(batch)
                batch, batch_bytes = [], 0
            batch.append(action)
            batch_bytes += size_bytes
        self._send(batch)
        self._send(actions[-1:])
        self._ask("POST", "/_refresh")

    def _send(self, batch: Sequence[int | Document]) -> None:
        """Remove inodes and add documents. If the server finds that too large, send halves."""
        if not batch or self._ask("POST", "/_bulk", b"".join(map(_bulk_lines, batch)), TOO_LARGE):
            return
        first = batch[0]
        if len(batch) > 1:
            self._send(batch[: len(batch) // 2])
            self._send(batch[len(batch) // 2 :])
        elif isinstance(first, Document) and first.long_text:
            self._send([first._replace(long_text="")])
        elif isinstance(first, Document) and first.text:
            log.warning("OpenSearch takes only a part of the text of inode %d", first.inode)
            self._send([first._replace(text=first.text[: len(first.text) // 2])])
        else:
            text = f"OpenSearch at {self._url} answers {TOO_LARGE}: allow larger requests"
            raise Failure(Code.UNAVAILABLE, text)

    def long_text(self, inode: int) -> str:
        found = self._ask("GET", f"/_doc/{inode}?_source_includes=long_text", None, 404)
        return str(found.get("_source", {}).get("long_text", ""))

    def purge(self) -> Iterator[bool]:
        """OpenSearch keeps what it has removed in the last minute, so a later purge takes that."""
        self._ask("POST", "/_flush")  # which also empties its transaction log
        if not self._ask("GET", "/_stats/docs")["_all"]["total"]["docs"]["deleted"]:
            return
        self._ask("POST", "/_flush?force=true")
        try:
            self._ask("POST", "/_forcemerge?only_expunge_deletes=true")
        except Failure:
            if not self._is_merging():  # a long merge outlasts its request
                raise
            while self._is_merging():
                yield False
        self._ask("POST", "/_refresh")
        self._ask("POST", "/_flush?force=true")

    def _is_merging(self) -> bool:
        return bool(self._ask("GET", "/_stats/merge")["_all"]["total"]["merges"]["current"])

    def search(self, query: Query) -> list[tuple[int, str]]:
        parts = [_term(query.field, term) for term in query.terms]
        parts += ({"term": {"labels": label}} for label in query.labels)
        if query.since_ns is not None:
            parts.append({"range": {"mtime_ns": {"gte": query.since_ns}}})
        for field, least, most in query.ranges:
            parts.append({"range": {field: {"gte": least, "lte": most}}})
        order = ["inode"] if query.by_inode else [{"mtime_ns": "desc"}, "inode"]
        batches = batched(query.choices, _CHOICES_MAX, strict=False)
        queries = [_all([_one_of(choices), *parts]) for choices in batches]
        if len(queries) == 1:
            paging = {"from": query.offset, "size": query.limit, "sort": order}
            return self._found(queries[0], paging)
        # Each query may have any hit up to the end of the page.
        end = query.offset + query.limit
        best: list[Json] = []
        for one in queries:
            by_id = {
                hit["_id"]: hit for hit in best + self._hits(one, {"size": end, "sort": order})
            }
            best = sorted(by_id.values(), key=_rank)[:end]
        return list(map(_stored, best[query.offset :]))

    def each(self, label: str) -> Iterator[tuple[int, str]]:
        query, paging = {"term": {"labels": label}}, {"size": PAGE, "sort": ["inode"]}
        found = [(-1, "")]
        while found := self._found(query, paging | {"search_after": [found[-1][0]]}):
            yield from found

    def count(self) -> int:
        return int(self._ask("GET", "/_count")["count"])

    def _found(self, query: Json, paging: Json) -> list[tuple[int, str]]:
        return list(map(_stored, self._hits(query, paging)))

    def _hits(self, query: Json, paging: Json) -> list[Json]:
        request = {"query": query, "track_total_hits": False, "_source": ["stored"]}
        hits: list[Json] = self._ask("POST", "/_search", request | paging)["hits"]["hits"]
        return hits


def _stored(hit: Json) -> tuple[int, str]:
    return int(hit["_id"]), hit["_source"]["stored"]


def _rank(hit: Json) -> tuple[int, ...]:
    """Return the key by which OpenSearch has sorted: any time, the newest first, and the inode."""
    *times_ns, inode = hit["sort"]
    return *(-one for one in times_ns), inode


def _one_of(choices: Sequence[Sequence[Sequence[str]]]) -> Json:
    either = [_all([{"terms": {"labels": labels}} for labels in one]) for one in choices]
    return {"bool": {"should": either, "minimum_should_match": 1}}


def _bulk_lines(action: int | Document) -> bytes:
    if isinstance(action, Document):
        lines = [{"index": {"_id": action.inode}}, action._asdict()]
    else:
        lines = [{"delete": {"_id": action}}]
    return msgspec.json.Encoder().encode_lines(lines)


def _all(parts: list[Json]) -> Json:
    return {"bool": {"filter": parts}}


def _term(field: str, term: Term) -> Json:
    if term.respelled:
        either = [_term(field, one) for one in term.alternatives()]
        return {"bool": {"should": either, "minimum_should_match": 1}}
    if term.is_infix:
        return {"wildcard": {field: f"*{term.tokens[0]}*"}}
    return {"prefix" if term.is_prefix else "match_phrase": {field: " ".join(term.tokens)}}
