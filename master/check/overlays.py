"""Checks the maps of overlays against their bases, and finds the files that a lost base damages.

A base's record names the file for which it was made. That file may not use it any more, and others
may. So each file that borrows a lost block gets a finding of its own.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.handles import is_of_pack
from dfs.rules.namespace.records import Extent, key, key_number
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.state import snapshots
from master.state.commands import MendRecords
from master.state.records import Chunk, is_possible_map
from master.state.snapshots import past
from master.state.snapshots.past import Old

LOSSES = (Kind.LOST_CHUNK, Kind.DAMAGED_RANGE)


def impossible_map(chunk: Chunk) -> str:
    """Return why the chunk's map is impossible, or ""."""
    if not chunk.bases:
        return ""
    if not is_possible_map(chunk.bases) or chunk.handle in dict(chunk.bases):
        return "has an impossible map of borrowed blocks"
    return "borrows blocks, but has no extent" if not chunk.references else ""


@dataclass(slots=True)
class Maps:
    """Counts the maps that name each chunk. Call `note` for all chunks, then `check`."""

    tables: Tables
    named: Counter[int] = field(default_factory=Counter)  # also all chunks that claim to be bases
    unreadable: int = 0  # chunks, whose maps are unknown

    def note(self, chunk: Chunk) -> None:
        self.named.update(base.handle for base in chunk.bases)
        if not is_of_pack(chunk.handle) and (chunk.borrowers or not chunk.references):
            self.named[chunk.handle] += 0

    def check(self) -> Iterator[Event]:
        """Check that each base exists, cannot change, and knows how many borrow from it."""
        gone = []
        for handle, count in self.named.items():
            yield 1
            stored = self.tables.get(names.CHUNKS, key(handle))
            if stored is None:
                gone.append(Found(Kind.DANGLING_EXTENT, "is not in the chunk map", handle=handle))
                continue
            with suppress(Unreadable):  # reported by the check of chunks, or of snapshots
                yield from self._check_base(decoded(Chunk.decode, stored), stored, count)
        yield from borrowing_files(self.tables, gone)

    def _check_base(self, base: Chunk, stored: bytes, count: int) -> Iterator[Found]:
        about, found = base.about, findings.about_chunk(Kind.REFERENCE_COUNT, "", base)
        if not count and not base.references:
            if not self.unreadable:
                yield replace(found, kind=Kind.STRAY_CHUNK, text=f"{about} is used by no file")
        elif count != base.borrowers:
            expected = replace(base, borrowers=count).encode()
            change = findings.put(names.CHUNKS, key(base.handle), stored, expected)
            may_lack = count < base.borrowers and self.unreadable
            text = f"{about} is the base of {count} overlays, its record says {base.borrowers}"
            yield replace(found, text=text, remedy=None if may_lack else MendRecords((change,)))
        frontier = decoded(lambda _: snapshots.catalog(self.tables), b"").frontier
        if count and (base.fresh or not (base.shared or base.handle < frontier)):
            text = f"{about} is the base of an overlay, but is unwritten or may change"
            yield replace(found, kind=Kind.BAD_CHUNK, text=text)


def borrowing_files(tables: Tables, losses: Sequence[Found]) -> Iterator[Event]:
    """Yield a finding for each extent that borrows blocks which one of the `losses` is about."""
    by_base = defaultdict[int, list[Found]](list)
    for loss in losses:
        by_base[loss.handle].append(loss)
    hit = defaultdict[int, list[tuple[Found, int]]](list)  # by overlay: loss and blocks
    for _, value in tables.scan(names.CHUNKS) if losses else ():
        yield 1
        with suppress(Unreadable):
            overlay = decoded(Chunk.decode, value)
            for handle, lent in overlay.bases:
                for loss in by_base.get(handle, ()):
                    if lent & _blocks_of(loss):
                        hit[overlay.handle].append((loss, lent & _blocks_of(loss)))
    for row in all_extents(tables) if hit else ():
        yield 1
        for loss, blocks in hit.get(row[0], ()):
            yield _of_borrower(loss, blocks, *row)


def _blocks_of(loss: Found) -> int:
    start = loss.offset % CHUNK_BYTES
    is_part = loss.kind is Kind.DAMAGED_RANGE
    return bitmaps.touched(start, start + loss.length_bytes) if is_part else bitmaps.ALL_BLOCKS


def all_extents(tables: Tables) -> Iterator[tuple[int, bytes, Old | None]]:
    """Yield handle and key of all readable extents, and for one in the past where it is."""
    for row_key, value in tables.scan(names.EXTENTS):
        with suppress(Unreadable):
            yield decoded(Extent.decode, value).handle, row_key, None
    for at, stored in past.of_table(tables, names.EXTENTS):
        with suppress(Unreadable):
            old, row = decoded(Old.decode, at), decoded(past.value_of, stored)
            yield decoded(Extent.decode, row).handle if row else 0, old.row_key, old


def _of_borrower(loss: Found, blocks: int, overlay: int, row_key: bytes, old: Old | None) -> Found:
    inode, index = key_number(row_key), key_number(row_key, 8)
    runs = bitmaps.runs(blocks)
    start, stop = runs[0][0] * BLOCK_BYTES, runs[-1][1] * BLOCK_BYTES
    state = loss.text if loss.kind is Kind.DANGLING_EXTENT else "has lost them"
    text = (
        f"chunk {overlay:x} (chunk {index} of inode {inode}) borrows {blocks.bit_count()} blocks"
        f" from chunk {loss.handle:x}, which {state}"
    )
    found = Found(loss.kind, text, inode=inode, handle=overlay, old=old)
    return replace(found, offset=index * CHUNK_BYTES + start, length_bytes=stop - start)
