"""The engine that needs no server: tantivy, in a directory of its own.

Each `Document` has two entries. The one that is searched stores only `stored`. Its source entry
stores the whole `Document` as MessagePack, and has a `+` before its inode and labels.

tantivy only marks removed entries, and Python cannot ask it for a merge. But it deletes a segment
that has no entry left. So `purge` adds the remaining documents of such segments again.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path

import msgspec
import tantivy
from tantivy import Occur, Order

from dfs.errors import Code, Failure
from dfs.gateway.search.engine import PROGRESS, Document, Query
from dfs.gateway.search.words import Term

HEAP_BYTES = 64 << 20
PURGE_STEP_DOCUMENTS = 5000
PURGE_STEP_LETTERS = 8 << 20
_SOURCE = "+"
_MIDDLE = 2**63  # numbers are stored without a sign
_NUMBERS = {"inode": "number", "size_bytes": "size", "modified_ns": "modified"}  # and their fields
_FIRST_FIELDS = ["inode", "stored", "labels"]  # in the schema of every release


def _schema() -> tantivy.Schema:
    builder = tantivy.SchemaBuilder()
    builder.add_text_field("inode", stored=True, tokenizer_name="raw", index_option="basic")
    builder.add_bytes_field("stored", stored=True)
    builder.add_text_field("labels", tokenizer_name="whitespace", index_option="basic")
    for field in ("name", "text"):
        builder.add_text_field(field, tokenizer_name="whitespace")
    builder.add_unsigned_field("mtime", fast=True)
    for field in _NUMBERS.values():
        builder.add_unsigned_field(field, fast=True)
    return builder.build()


class Embedded:
    """See `Engine`. The directory exists, and only this user can read it."""

    name = "tantivy"
    keeps_removed_s = 0.0

    def __init__(self, directory: str) -> None:
        self._directory, self._schema = directory, _schema()
        self._index: tantivy.Index
        self._writer: tantivy.IndexWriter | None = None
        self._has_remains = True  # of documents other than the progress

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
            self._drop_other_schema()
            self._index = tantivy.Index(self._schema, self._directory)
            self._has_remains = True
            self._index.config_reader("manual")
            self._writer = self._index.writer(HEAP_BYTES, 1)
            found = self._found(self._is("inode", str(PROGRESS)), 1)
        return found[0][1] if found else ""

    def _drop_other_schema(self) -> None:
        """tantivy cannot add fields. The next commit deletes the files of the dropped index."""
        if not tantivy.Index.exists(self._directory):
            return
        found = tantivy.Index.open(self._directory)
        meta = Path(self._directory, "meta.json")
        fields = [one["name"] for one in msgspec.json.decode(meta.read_bytes())["schema"]]
        if found.schema != self._schema and fields[: len(_FIRST_FIELDS)] == _FIRST_FIELDS:
            found.config_reader("manual")
            found.writer(HEAP_BYTES, 1).wait_merging_threads()  # raises if a process still has it
            meta.unlink()

    def clear(self) -> None:
        with self._committing() as writer:
            writer.delete_all_documents()
        self._has_remains = True

    @contextmanager
    def _committing(self) -> Iterator[tantivy.IndexWriter]:
        assert self._writer is not None
        with self._failing():
            yield self._writer
            self._writer.commit()
            self._index.reload()

    def change(self, labels: Sequence[str], gone: Sequence[int], new: Sequence[Document]) -> None:
        inodes = (*gone, *(one.inode for one in new if one.inode != PROGRESS))
        with self._committing() as writer:
            searcher = self._index.searcher()
            if labels or any(searcher.doc_freq("inode", str(inode)) for inode in inodes):
                self._has_remains = True
            for label in labels:
                _delete(writer, "labels", label)
            for inode in gone:
                _delete(writer, "inode", str(inode))
            for one in new:
                _replace(writer, one)

    def long_text(self, inode: int) -> str:
        with self._failing():
            source = self._source(inode)
        return source.long_text if source else ""

    def _source(self, inode: int) -> Document | None:
        searcher = self._index.searcher()
        for _, at in searcher.search(self._is("inode", f"{_SOURCE}{inode}"), 1, count=False).hits:
            return msgspec.msgpack.decode(searcher.doc(at)["stored"][0], type=Document)
        return None

    def purge(self) -> Iterator[bool]:
        if not self._has_remains:
            return
        self._has_remains = False
        try:
            inodes = self._neighbours_of_removed()
            while self._add_again(inodes):
                yield True
            with self._failing():
                self._finish_merges()
            with self._committing():
                pass  # a commit deletes the files that nothing uses any more
        except BaseException:
            self._has_remains = True
            raise

    def _finish_merges(self) -> None:
        """A merge that began before a removal would carry the removed text into a new segment."""
        assert self._writer is not None
        self._writer.wait_merging_threads()
        self._writer = self._index.writer(HEAP_BYTES, 1)
        self._index.reload()

    def _neighbours_of_removed(self) -> Iterator[int]:
        """Return the inodes in the segments that have removed entries now."""
        with self._failing():
            self._finish_merges()
            searcher = self._index.searcher()  # its segments are in the order of meta.json
            meta = msgspec.json.decode(Path(self._directory, "meta.json").read_bytes())
        inodes = (
            int(searcher.doc(tantivy.DocAddress(number, entry))["inode"][0].removeprefix(_SOURCE))
            for number, segment in enumerate(meta["segments"])
            if segment["deletes"]
            for entry in range(segment["max_doc"])
        )
        return (inode for inode, _ in groupby(inodes))

    def _add_again(self, inodes: Iterator[int]) -> bool:
        """Write the next of these documents into a new segment. Returns False after the last."""
        done = set[int]()
        letters = 0
        with self._committing() as writer:
            for inode in inodes:
                if inode not in done and (source := self._source(inode)):
                    _replace(writer, source)
                    letters += len(source.text)
                done.add(inode)
                if len(done) >= PURGE_STEP_DOCUMENTS or letters > PURGE_STEP_LETTERS:
                    return True
        return False

    def search(self, query: Query) -> list[tuple[int, str]]:
        choices = [_all([self._any(labels) for labels in one]) for one in query.choices]
        parts = [tantivy.Query.boolean_query([(Occur.Should, one) for one in choices])]
        parts += (self._term(query.field, term) for term in query.terms)
        parts += (self._is("labels", label) for label in query.labels)
        if query.since_ns is not None:
            parts.append(self._within("mtime", query.since_ns, _MIDDLE - 1))
        parts += (self._within(_NUMBERS[one.field], one.least, one.most) for one in query.ranges)
        with self._failing():
            return self._found(_all(parts), query.limit, query.offset, by_inode=query.by_inode)

    def _within(self, field: str, least: int, most: int) -> tantivy.Query:
        if least > most:
            return tantivy.Query.empty_query()
        low, high = (max(0, min(one + _MIDDLE, 2**64 - 1)) for one in (least, most))
        return tantivy.Query.range_query(self._schema, field, tantivy.FieldType.Unsigned, low, high)

    def each(self, label: str) -> Iterator[tuple[int, str]]:
        with self._failing():
            searcher = self._index.searcher()
            for _, at in searcher.search(self._is("labels", label), searcher.num_docs + 1).hits:
                yield _read(searcher.doc(at))

    def count(self) -> int:
        return self._index.searcher().num_docs // 2

    def _found(
        self, query: tantivy.Query, limit: int, offset: int = 0, *, by_inode: bool = False
    ) -> list[tuple[int, str]]:
        searcher = self._index.searcher()
        field, order = (_NUMBERS["inode"], Order.Asc) if by_inode else ("mtime", Order.Desc)
        found = searcher.search(
            query, limit, count=False, order_by_field=field, offset=offset, order=order
        )
        return [_read(searcher.doc(at)) for _, at in found.hits]

    def _is(self, field: str, token: str) -> tantivy.Query:
        return tantivy.Query.term_query(self._schema, field, token, "basic")

    def _any(self, labels: Sequence[str]) -> tantivy.Query:
        return tantivy.Query.term_set_query(self._schema, "labels", labels)

    def _term(self, field: str, term: Term) -> tantivy.Query:
        if term.respelled:
            either = [(Occur.Should, self._term(field, one)) for one in term.alternatives()]
            return tantivy.Query.boolean_query(either)
        if term.is_prefix:
            pattern = re.sub(r"[^a-z0-9]", lambda one: rf"\x{{{ord(one[0]):x}}}", term.tokens[0])
            start = ".*" if term.is_infix else ""
            return tantivy.Query.regex_query(self._schema, field, f"{start}{pattern}.*")
        if len(term.tokens) == 1:
            return self._is(field, term.tokens[0])
        return tantivy.Query.phrase_query(self._schema, field, list(term.tokens))


def _delete(writer: tantivy.IndexWriter, field: str, token: str) -> None:
    writer.delete_documents_by_term(field, token)
    writer.delete_documents_by_term(field, _SOURCE + token)


def _replace(writer: tantivy.IndexWriter, document: Document) -> None:
    _delete(writer, "inode", str(document.inode))
    searched = tantivy.Document()
    searched.add_text("inode", str(document.inode))
    searched.add_bytes("stored", document.stored.encode())
    searched.add_unsigned("mtime", document.mtime_ns + _MIDDLE)
    for number, field in _NUMBERS.items():
        searched.add_unsigned(field, getattr(document, number) + _MIDDLE)
    for field in ("labels", "name", "text"):
        searched.add_text(field, getattr(document, field))
    writer.add_document(searched)
    source = tantivy.Document()
    source.add_text("inode", f"{_SOURCE}{document.inode}")
    source.add_text("labels", " ".join(_SOURCE + label for label in document.labels.split()))
    source.add_bytes("stored", msgspec.msgpack.encode(document))
    writer.add_document(source)


def _all(parts: Sequence[tantivy.Query]) -> tantivy.Query:
    return tantivy.Query.boolean_query([(Occur.Must, one) for one in parts])


def _read(document: tantivy.Document) -> tuple[int, str]:
    return int(document["inode"][0]), document["stored"][0].decode()
