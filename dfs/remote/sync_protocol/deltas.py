"""Finds the parts of a file that the other side has already. Pure.

FastCDC cuts a file into *segments* by its contents, so an insertion changes only those around it.
Segments are grouped into *runs* in the same way: a run ends with a segment whose checksum has its
low bits clear. Both sides compare the runs first, and then the segments of the runs that differ. So
a change in a large file costs about 12 bytes for each MiB, plus the segments that have changed.

A *table* has, for each segment or run, its length (32 bits) and its xxh3 (64 bits), big-endian.
Checksums only save traffic. The *sum*, the SHA-256 of all bytes, decides whether a copy is right.
"""

import hashlib
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pyfastcdc import FastCDC
from xxhash import xxh3_64_intdigest

SEGMENT_MIN_BYTES, SEGMENT_AIM_BYTES, SEGMENT_MAX_BYTES = 4 << 10, 16 << 10, 64 << 10
RUN_MASK = 63
RUN_MAX_BYTES = 4 << 20
_ENTRY = struct.Struct(">IQ")


class Part(NamedTuple):
    """A segment or a run, at its place in a file."""

    offset: int
    length: int
    checksum: int


class Span(NamedTuple):
    """Bytes of the new file, and their offset in the old one; None if that lacks them."""

    offset: int
    length: int
    source: int | None


def _cut(data: bytes) -> Iterator[memoryview]:
    cutter = FastCDC(SEGMENT_AIM_BYTES, min_size=SEGMENT_MIN_BYTES, max_size=SEGMENT_MAX_BYTES)
    view = memoryview(data)
    return (view[one.offset : one.offset + one.length] for one in cutter.cut_buf(view))


def segments_of(data: bytes) -> bytes:
    """Return the table of the segments of one run."""
    return b"".join(_ENTRY.pack(len(one), xxh3_64_intdigest(one)) for one in _cut(data))


class Outliner:
    """Computes a file's sum and its table of runs. The bytes may come in any pieces."""

    def __init__(self) -> None:
        self.length_bytes = 0
        self._sum, self._rest = hashlib.sha256(), b""
        self._runs, self._run, self._run_bytes = bytearray(), bytearray(), 0

    def add(self, data: bytes | memoryview) -> None:
        """Take the next bytes."""
        self.length_bytes += len(data)
        self._sum.update(data)
        rest = self._rest + data
        left = len(rest)
        for segment in _cut(rest):
            if left <= SEGMENT_MAX_BYTES:  # its end may depend on what follows
                break
            self._add_segment(segment)
            left -= len(segment)
        self._rest = rest[len(rest) - left :]

    def finish(self) -> tuple[bytes, bytes]:
        """Return the sum and the table."""
        for segment in _cut(self._rest):
            self._add_segment(segment)
        self._rest = b""
        self._end_run()
        return self._sum.digest(), bytes(self._runs)

    def _add_segment(self, segment: memoryview) -> None:
        checksum = xxh3_64_intdigest(segment)
        self._run += _ENTRY.pack(len(segment), checksum)
        self._run_bytes += len(segment)
        if not checksum & RUN_MASK or self._run_bytes + SEGMENT_MAX_BYTES > RUN_MAX_BYTES:
            self._end_run()

    def _end_run(self) -> None:
        if self._run:
            self._runs += _ENTRY.pack(self._run_bytes, xxh3_64_intdigest(self._run))
        self._run, self._run_bytes = bytearray(), 0


def parts_of(table: bytes, offset: int = 0) -> list[Part]:
    """Return the entries of a table whose first one is at that offset."""
    parts = []
    for length, checksum in _ENTRY.iter_unpack(table[: len(table) - len(table) % _ENTRY.size]):
        parts.append(Part(offset, length, checksum))
        offset += length
    return parts


def match(old: Iterable[Part], new: Iterable[Part]) -> tuple[list[Span], list[Part]]:
    """Return the new parts that the old file has, and the others. The same offset is preferred."""
    in_place = dict.fromkeys(old)
    offsets = {(part.length, part.checksum): part.offset for part in in_place}
    found, missing = [], []
    for part in new:
        source = part.offset if part in in_place else offsets.get((part.length, part.checksum))
        if source is None:
            missing.append(part)
        else:
            found.append(Span(part.offset, part.length, source))
    return found, missing


def covering(found: Iterable[Span], size_bytes: int) -> list[Span]:
    """Return spans for a whole file, in order: the found ones joined, and the gaps between them."""
    spans, end = list[Span](), 0
    for span in sorted(found):
        last = spans[-1] if spans else Span(0, 0, None)
        if span.offset > end:
            spans += Span(end, span.offset - end, None), span
        elif last.source is not None and last.source + last.length == span.source:
            spans[-1] = last._replace(length=last.length + span.length)
        else:
            spans.append(span)
        end = span.offset + span.length
    return [*spans, Span(end, size_bytes - end, None)] if end < size_bytes else spans


def in_pieces(spans: Iterable[Span], piece_bytes: int) -> Iterator[list[Span]]:
    """Yield the spans of each piece of a file."""
    piece = list[Span]()
    for offset, length, source in spans:
        while length:
            taken = min(length, piece_bytes - offset % piece_bytes)
            piece.append(Span(offset, taken, source))
            offset, length = offset + taken, length - taken
            source = None if source is None else source + taken
            if not offset % piece_bytes:
                yield piece
                piece = []
    if piece:
        yield piece
