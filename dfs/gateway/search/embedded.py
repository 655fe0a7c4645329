"""The engine that needs no server: tantivy, in a directory of its own."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import tantivy
from tantivy import Occur

from dfs.errors import Code, Failure
from dfs.gateway.search.engine import PROGRESS, Document, Query
from dfs.gateway.search.words import Term

HEAP_BYTES = 64 << 20
_MIDDLE = 2**63  # times are stored without a sign


def _schema() -> tantivy.Schema:
    builder = tantivy.SchemaBuilder()
    builder.add_text_field("inode", stored=True, tokenizer_name="raw", index_option="basic")
    builder.add_bytes_field("stored", stored=True)
    builder.add_text_field("labels", tokenizer_name="whitespace", index_option="basic")
    for field in ("name", "text"):
        builder.add_text_field(field, tokenizer_name="whitespace")
    builder.add_unsigned_field("mtime", fast=True)
    return builder.build()


class Embedded:
    """See `Engine`. The directory exists, and only this user can read it."""

    name = "tantivy"

    def __init__(self, directory: str) -> None:
        self._directory, self._schema = directory, _schema()
        self._index: tantivy.Index
        self._writer: tantivy.IndexWriter | None = None

    @contextmanager
    def _failing(self) -> Iterator[None]:
        try:
            yield
        except (ValueError, OSError) as error:
            is_taken = "lock" in str(error).lower()
            remedy = "stop the other search process" if is_taken else "empty it, and start again"
            raise Failure(Code.DISK, f"the index in {self._directory}: {error}; {remedy}") from None

    def open(self) -> str:
        with self._failing():
            self._writer = None  # which frees its lock, and drops what a failure has left
            self._index = tantivy.Index(self._schema, self._directory)
            self._index.config_reader("manual")
            self._writer = self._index.writer(HEAP_BYTES, 1)
            found = self._found(self._is("inode", str(PROGRESS)), 1)
        return found[0][1] if found else ""

    def clear(self) -> None:
        with self._committing() as writer:
            writer.delete_all_documents()

    @contextmanager
    def _committing(self) -> Iterator[tantivy.IndexWriter]:
        assert self._writer is not None
        with self._failing():
            yield self._writer
            self._writer.commit()
            self._index.reload()

    def change(self, labels: Sequence[str], gone: Sequence[int], new: Sequence[Document]) -> None:
        with self._committing() as writer:
            for label in labels:
                writer.delete_documents_by_term("labels", label)
            for inode in (*gone, *(one.inode for one in new)):
                writer.delete_documents_by_term("inode", str(inode))
            for one in new:
                document = tantivy.Document()
                document.add_text("inode", str(one.inode))
                document.add_bytes("stored", one.stored.encode())
                document.add_unsigned("mtime", one.mtime_ns + _MIDDLE)
                for field in ("labels", "name", "text"):
                    document.add_text(field, getattr(one, field))
                writer.add_document(document)

    def search(self, query: Query) -> list[tuple[int, str]]:
        choices = [_all([self._any(labels) for labels in one]) for one in query.choices]
        parts = [tantivy.Query.boolean_query([(Occur.Should, one) for one in choices])]
        parts += (self._term(query.field, term) for term in query.terms)
        parts += (self._is("labels", label) for label in query.labels)
        if query.since_ns is not None:
            limits = max(0, min(query.since_ns + _MIDDLE, 2**64 - 1)), 2**64 - 1
            kind = tantivy.FieldType.Unsigned
            parts.append(tantivy.Query.range_query(self._schema, "mtime", kind, *limits))
        with self._failing():
            return self._found(_all(parts), query.limit, query.offset)

    def each(self, label: str) -> Iterator[tuple[int, str]]:
        with self._failing():
            searcher = self._index.searcher()
            for _, at in searcher.search(self._is("labels", label), searcher.num_docs + 1).hits:
                yield _read(searcher.doc(at))

    def count(self) -> int:
        return self._index.searcher().num_docs

    def _found(self, query: tantivy.Query, limit: int, offset: int = 0) -> list[tuple[int, str]]:
        searcher = self._index.searcher()
        found = searcher.search(query, limit, count=False, order_by_field="mtime", offset=offset)
        return [_read(searcher.doc(at)) for _, at in found.hits]

    def _is(self, field: str, token: str) -> tantivy.Query:
        return tantivy.Query.term_query(self._schema, field, token, "basic")

    def _any(self, labels: Sequence[str]) -> tantivy.Query:
        return tantivy.Query.term_set_query(self._schema, "labels", labels)

    def _term(self, field: str, term: Term) -> tantivy.Query:
        if term.is_prefix:
            pattern = re.sub(r"[^a-z0-9]", lambda one: rf"\x{{{ord(one[0]):x}}}", term.tokens[0])
            return tantivy.Query.regex_query(self._schema, field, f"{pattern}.*")
        if len(term.tokens) == 1:
            return self._is(field, term.tokens[0])
        return tantivy.Query.phrase_query(self._schema, field, list(term.tokens))


def _all(parts: Sequence[tantivy.Query]) -> tantivy.Query:
    return tantivy.Query.boolean_query([(Occur.Must, one) for one in parts])


def _read(document: tantivy.Document) -> tuple[int, str]:
    return int(document["inode"][0]), document["stored"][0].decode()
