"""Checks the rows of packs and classes against each other, and finds the files of lost packs.

The invariants are those of `master.state.packs.pack_rows` and `master.state.packs.packing`. Each
row is compared with those that it names, by lookups, so the memory grows only with what is wrong.

A repair never makes a pack lose an item that a chunk may need. Which items a chunk uses is known
only from its recipe, so a lost `uses` row is restored with all items of the pack.
"""

import dataclasses
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from dfs.layout import CHUNK_BYTES
from dfs.messages.classes import StorageClass
from dfs.messages.packs import FoundBody
from dfs.net.rpc.codec import encode
from dfs.rules.chunk import item_sets
from dfs.rules.chunk.handles import is_of_pack, is_piece, number_of
from dfs.rules.chunk.redundancy import NO_COPIES, ONE_PIECE
from dfs.rules.namespace.records import NUMBER_END, decode_blob, encode_blob, key, key2, key_number
from dfs.rules.namespace.tables import Tables
from master.check.overlays import all_extents
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, decoded
from master.state import records, snapshots
from master.state.chunks.chunkmap import find_chunk
from master.state.commands import MendRecords, RecordChange
from master.state.packs import leftovers, pack_rows, tiering_records
from master.state.packs.leftovers import Search
from master.state.packs.pack_rows import HOOKS, OBJECTS, PACKS, USES, Pack
from master.state.packs.storage_classes import CLASSES, decode_row
from master.state.records import Chunk
from master.tables import CHUNKS, SETTINGS


def readable[T](find: Callable[[Tables, int], T | None], tables: Tables, number: int) -> T | None:
    """Return a row, or None if it is missing or unreadable."""
    try:
        return decoded(lambda _: find(tables, number), b"")
    except Unreadable:
        return None


def _items(value: bytes) -> int:
    return item_sets.decode(decode_blob(value))


def _pack(value: bytes) -> Pack:
    pack = decode_row(Pack, value)
    item_sets.decode(pack.items)
    return pack


@dataclass(slots=True)
class PackRows:
    """Call `of_chunk` for all chunks, then `check`."""

    tables: Tables
    top_handle: int = 0
    _lost: dict[int, str] = field(default_factory=dict)  # by pack: what is the matter with it
    _lost_chunks: dict[int, str] = field(default_factory=dict)
    _mended: dict[int, None] = field(default_factory=dict)  # packs whose `uses` rows will change

    def of_class(self, number: int, about: str, found: Found) -> Iterator[Found]:
        """Check that the class of an inode, chunk or pack exists."""
        if number and self.tables.get(SETTINGS, CLASSES + key(number)) is None:
            text = f"{about} has the storage class {number}, which does not exist"
            yield dataclasses.replace(found, kind=Kind.NO_CLASS, text=text)

    def of_chunk(self, chunk: Chunk) -> Iterator[Found]:
        """Check the rows that a chunk, body or piece needs."""
        if is_of_pack(chunk.handle):
            yield from self._of_part(chunk)
            return
        found, packing = findings.about_chunk(Kind.PACK_RECORD, "", chunk), chunk.packing
        yield from self.of_class(chunk.storage_class, chunk.about, found)
        if packing is None:
            return
        catalog = readable(lambda tables, _: snapshots.catalog(tables), self.tables, 0)
        if catalog is not None and chunk.handle >= catalog.frontier and not chunk.shared:
            yield dataclasses.replace(found, text=f"{chunk.about} is packed, but may change")
        unchanged = self._unchanged(CHUNKS, key(chunk.handle))
        for at in pack_rows.hook_keys(chunk.handle, packing):
            if self.tables.get(SETTINGS, at) is None:
                remedy = MendRecords(
                    (findings.put(SETTINGS, at, None, encode_blob(b"")), unchanged)
                )
                text = f"{chunk.about} is not found by one of its hooks"
                yield dataclasses.replace(found, kind=Kind.PACK_INDEX, text=text, remedy=remedy)
        for number in packing.packs:
            if self.tables.get(SETTINGS, PACKS + key(number)) is None:
                self._lost[number] = "is not in the chunk map"
            elif pack := readable(pack_rows.find, self.tables, number):
                yield from self._of_use(chunk, pack, found)

    def _of_use(self, chunk: Chunk, pack: Pack, found: Found) -> Iterator[Found]:
        packing, at = chunk.packing, USES + key2(pack.number, chunk.handle)
        assert packing is not None
        about, stored = f"{chunk.about} uses pack {pack.number:x}", self.tables.get(SETTINGS, at)
        if pack.storage_class != packing.storage_class:
            yield dataclasses.replace(found, text=f"{about}, which is of another class")
        with suppress(Unreadable):
            items = decoded(_items, stored or b"")
            if items and (pack.number != packing.pack or items >> packing.item & 1):
                return
        self._mended[pack.number] = None
        changes = (
            findings.put(SETTINGS, at, stored, encode_blob(pack.items)),
            self._unchanged(CHUNKS, key(chunk.handle)),
            self._unchanged(SETTINGS, PACKS + key(pack.number)),
        )
        text = f"{about}, and the record of its items there is missing or wrong"
        remedy = MendRecords(changes)
        yield dataclasses.replace(found, kind=Kind.PACK_INDEX, text=text, remedy=remedy)

    def _of_part(self, part: Chunk) -> Iterator[Found]:
        is_there = self.tables.get(SETTINGS, PACKS + key(part.inode)) is not None
        pack = readable(pack_rows.find, self.tables, part.inode)
        if not is_there or (pack is not None and part.handle not in pack.body.handles):
            yield findings.about_chunk(Kind.STRAY_CHUNK, f"{part.about} belongs to no pack", part)

    def _unchanged(self, table: str, at: bytes) -> RecordChange:
        """Return a change that only makes a repair depend on this record."""
        stored = self.tables.get(table, at) or b""
        return RecordChange(table, at, stored, stored)

    # -- the rows in `settings`

    def check(self) -> Iterator[Event]:
        """Check the rows of classes, packs, uses, hooks and deletions in buckets."""
        yield from self._rows(CLASSES, partial(decode_row, StorageClass), lambda *_: iter(()))
        yield from self._rows(USES, bytes, self._check_use)
        yield from self._rows(HOOKS, bytes, self._check_hook)
        yield from self._rows(PACKS, _pack, self._check_pack)
        yield from self._rows(OBJECTS, records.decode_deletion, self._note_object)
        for prefix, row in ((leftovers.SEARCH, Search), (leftovers.FOUND, FoundBody)):
            yield from self._rows(prefix, partial(decode_row, row), lambda *_: iter(()))
        yield from self._check_statistics()
        yield from files_of(self.tables, self._lost, self._lost_chunks)

    def _check_statistics(self) -> Iterator[Event]:
        """A damaged record of two-way tiers is dropped: it is counted anew."""
        for prefix, row in tiering_records.KINDS:
            for at, value in self.tables.scan(SETTINGS, prefix, prefix + b"\xff" * 32):
                yield 1
                try:
                    decoded(partial(key_number, at=len(prefix)), at)
                    decoded(partial(decode_row, row), value)
                except Unreadable as why:
                    removal = findings.drop(SETTINGS, at, value)
                    yield findings.unreadable(SETTINGS, at, why, change=removal)

    def _rows[T](
        self,
        prefix: bytes,
        decode: Callable[[bytes], T],
        check: Callable[[bytes, T], Iterator[Event]],
    ) -> Iterator[Event]:
        for at, value in self.tables.scan(SETTINGS, prefix, prefix + b"\xff" * 32):
            yield 1
            try:
                if prefix != leftovers.SEARCH:
                    decoded(partial(key_number, at=len(prefix)), at)
                yield from check(at, decoded(decode, value))
            except Unreadable as why:
                yield findings.unreadable(SETTINGS, at, why)
                if prefix == PACKS and len(at) == len(PACKS) + 8:
                    self._lost[key_number(at, len(PACKS))] = "has an unreadable record"

    def _note_object(self, at: bytes, _: int) -> Iterator[Event]:
        self.top_handle = max(self.top_handle, key_number(at, len(at) - 8))
        yield 0

    def _check_use(self, at: bytes, value: bytes) -> Iterator[Found]:
        """The row of a chunk that is gone stays: its file may still be there, and need the data."""
        number, handle = (decoded(partial(key_number, at=len(USES) + n), at) for n in (0, 8))
        chunk = readable(find_chunk, self.tables, handle)
        text = f"pack {number:x} is noted as used by chunk {handle:x}"
        if self.tables.get(CHUNKS, key(handle)) is None:
            yield Found(Kind.PACK_RECORD, f"{text}, which is not in the chunk map", pack=number)
        elif chunk is not None and not (chunk.packing and number in chunk.packing.packs):
            self._mended[number] = None
            yield self._stray(f"{text}, which does not use it", at, value, handle, number)

    def _check_hook(self, at: bytes, value: bytes) -> Iterator[Found]:
        handle = NUMBER_END - key_number(at, len(at) - 8)
        chunk = readable(find_chunk, self.tables, handle)
        if not (chunk and chunk.packing and at in pack_rows.hook_keys(handle, chunk.packing)):
            text = f"a hook leads to chunk {handle:x}, which does not have it"
            yield self._stray(text, at, value, max(0, handle))

    def _stray(self, text: str, at: bytes, value: bytes, handle: int, pack: int = 0) -> Found:
        change = findings.drop(SETTINGS, at, value)
        remedy = MendRecords((change, self._unchanged(CHUNKS, key(handle))))
        return Found(Kind.PACK_INDEX, text, remedy=remedy, saved=findings.saved(change), pack=pack)

    def _check_pack(self, at: bytes, pack: Pack) -> Iterator[Event]:
        body, about = pack.body, f"pack {pack.number:x}"
        found = Found(Kind.PACK_RECORD, "", pack=pack.number)
        if not _is_possible(at, pack):
            raise Unreadable("it is impossible")
        self.top_handle = max(self.top_handle, body.pack, body.number)
        yield from self.of_class(pack.storage_class, about, found)
        yield from self._check_parts(pack)
        noted_at = pack_rows.object_key(body.bucket, body.number)
        if body.bucket and (noted := self.tables.get(SETTINGS, noted_at)):
            remedy = MendRecords(
                (findings.drop(SETTINGS, noted_at, noted), self._unchanged(SETTINGS, at))
            )
            text = f"{about} is to be deleted from bucket {body.bucket}"
            yield Found(Kind.DOOMED_REPLICA, text, remedy=remedy, pack=pack.number)
        users, used = yield from self._count(pack)
        dead = (item_sets.decode(pack.items) & ~used).bit_count()
        if pack.number in self._mended:
            return  # its counts are judged once its rows are right
        if not users:
            yield dataclasses.replace(found, text=f"{about} is used by no chunk")
        elif users != pack.users or (pack.is_counted and dead != pack.dead):
            right = replace(pack, users=users, is_counted=False, changes=pack.changes + 1)
            stored, after = self.tables.get(SETTINGS, at), encode_blob(encode(right))
            text = f"{about} has {users} users and {dead} dead items"
            text += f", its record says {pack.users} and {pack.dead}"
            remedy = MendRecords((findings.put(SETTINGS, at, stored, after),))
            yield Found(Kind.REFERENCE_COUNT, text, remedy=remedy, pack=pack.number)

    def _count(self, pack: Pack) -> Generator[Event, None, tuple[int, int]]:
        """Return the number of the pack's users, and their items."""
        users, used, present = 0, 0, item_sets.decode(pack.items)
        rows = self.tables.scan(SETTINGS, USES + key(pack.number), USES + key(pack.number + 1))
        for at, value in rows:
            yield 1
            users += 1
            with suppress(Unreadable):  # reported with its chunk
                items = decoded(_items, value)
                used |= items
                if items & ~present:
                    why = f"needs items that pack {pack.number:x} does not have"
                    self._lost_chunks[key_number(at, len(at) - 8)] = why
        return users, used

    def _check_parts(self, pack: Pack) -> Iterator[Found]:
        body, missing = pack.body, 0
        for index, handle in enumerate(body.handles):
            stored = self.tables.get(CHUNKS, key(handle))
            part = readable(find_chunk, self.tables, handle)
            about = f"chunk {handle:x}, part {index} of pack {body.pack:x},"
            missing += part is None
            if stored is None:
                yield Found(Kind.PACK_RECORD, f"{about} is not in the chunk map", pack=body.pack)
            elif part is not None:
                right = dataclasses.replace(part, references=1, inode=body.pack, index=index)
                right.redundancy = ONE_PIECE if body.m else part.redundancy
                if right != part:
                    remedy = MendRecords(
                        (findings.put(CHUNKS, key(handle), stored, right.encode()),)
                    )
                    text = f"{about} has a wrong record"
                    yield Found(Kind.PACK_INDEX, text, remedy=remedy, pack=body.pack)
        if missing > body.m:
            self._lost[body.pack] = "has lost the records of its body"


def _is_possible(at: bytes, pack: Pack) -> bool:
    body = pack.body
    count = 0 if body.bucket else body.k + body.m
    is_marked = all(is_of_pack(h) and is_piece(h) == bool(body.m) for h in body.handles)
    is_whole = len(frozenset(body.handles)) == len(body.handles) == count and body.k > 0
    is_numbered = all(0 < n == number_of(n) < NUMBER_END for n in (body.pack, body.number))
    return is_marked and is_whole and is_numbered and at == PACKS + key(body.pack)


def impossible_packing(chunk: Chunk) -> str:
    """Return why the record of a packed chunk is impossible, or ""."""
    assert chunk.packing is not None
    if chunk.servers or chunk.redundancy != NO_COPIES:
        return "is both packed and replicated"
    if chunk.bases or chunk.fresh or is_of_pack(chunk.handle):
        return "is packed, but is an overlay, unwritten or a part of a pack"
    return "" if chunk.packing.pack in chunk.packing.packs else "does not use its recipe's pack"


def _needed(tables: Tables, handle: int) -> Iterator[Chunk]:
    """Yield the packed chunks from which an extent with that handle is read."""
    chunk = readable(find_chunk, tables, handle)
    bases = (readable(find_chunk, tables, base.handle) for base in (chunk.bases if chunk else ()))
    return (one for one in (chunk, *bases) if one is not None and one.packing is not None)


def files_of(
    tables: Tables,
    lost: Mapping[int, str],
    lost_chunks: Mapping[int, str],
    lost_classes: Mapping[int, str] | None = None,
) -> Iterator[Event]:
    """Yield a finding for each extent that needs one of these packs, packed chunks or classes.

    The values say what is the matter with each.
    """
    classes = lost_classes or {}
    for handle, row_key, old in all_extents(tables) if lost or lost_chunks or classes else ():
        yield 1
        for chunk in _needed(tables, handle):
            assert chunk.packing is not None
            reasons = (
                f"needs pack {n:x}, which {lost[n]}" for n in chunk.packing.packs if n in lost
            )
            why = classes.get(chunk.packing.storage_class) or next(reasons, "")
            if why := why or lost_chunks.get(chunk.handle, ""):
                inode, index = key_number(row_key), key_number(row_key, 8)
                through = "" if chunk.handle == handle else f" borrows from {chunk.handle:x}, which"
                text = f"chunk {handle:x} (chunk {index} of inode {inode}){through} {why}"
                where = index * CHUNK_BYTES, CHUNK_BYTES
                yield Found(Kind.LOST_CHUNK, text, inode, None, *where, handle, old=old)
                break


def find_packs(tables: Tables, inodes: Mapping[int, None], found: dict[int, None]) -> Iterator[int]:
    """Add the packs that these files need, now or in a snapshot, to `found`."""
    for handle, row_key, _ in all_extents(tables) if next(pack_rows.after(tables), None) else ():
        yield 1
        for chunk in _needed(tables, handle) if key_number(row_key) in inodes else ():
            found.update(dict.fromkeys(chunk.packing.packs if chunk.packing else ()))
