"""Checks what belongs to an inode besides its names (attributes, target, extents), and the chunks.

Each function gets the inode (None if it does not exist) and its rows of one table, and compares
them with the inode's counts. Extents and chunks are compared with each other.
"""

import dataclasses
import stat
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.checksums import checksum
from dfs.rules.chunk.handles import is_of_pack, number_of
from dfs.rules.namespace import extents
from dfs.rules.namespace.records import (
    IDENTITY_SUFFIX,
    Extent,
    Inode,
    decode_blob,
    decode_contents,
    key,
    key2,
    key_number,
)
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.check.overlays import Maps, impossible_map
from master.check.packs import PackRows, impossible_packing
from master.scanning import findings
from master.scanning.findings import Event, Found, Kind, Unreadable, about_chunk, decoded
from master.state import records
from master.state.chunks.chunkmap import ERASED_TAIL
from master.state.commands import AdjustInode, MendRecords
from master.state.identities.records import Version
from master.state.records import Chunk

Record = tuple[bytes, bytes]


def check_xattrs(number: int, inode: Inode | None, rows: Iterator[Record]) -> Iterator[Event]:
    """Every attribute must belong to an inode, and the inode must have the right sizes."""
    names_bytes, values_bytes = 0, 0
    for name, value in rows:
        yield 1
        if inode is None:
            text = f"attribute {name!r} belongs to inode {number}, which is not there"
            yield _stray(Kind.STRAY_XATTR, text, number, names.XATTRS, key(number) + name, value)
            continue
        try:
            values_bytes += len(decoded(decode_blob, value))
        except Unreadable as why:
            yield findings.unreadable(names.XATTRS, key(number) + name, why, number)
        names_bytes += len(name) + 1
    if inode is None:
        return
    lack = (names_bytes - inode.xattr_names_bytes, values_bytes - inode.xattr_values_bytes)
    if lack != (0, 0):
        text = f"the attributes of inode {number} have {names_bytes} and {values_bytes} bytes"
        remedy = AdjustInode(number, xattr_names_bytes=lack[0], xattr_values_bytes=lack[1])
        yield Found(Kind.XATTR_SIZES, text, inode=number, remedy=remedy)


def check_target(number: int, inode: Inode | None, rows: Iterator[Record]) -> Iterator[Event]:
    """Symlinks, and only they, must have a target, whose length is the symlink's size."""
    is_link = inode is not None and stat.S_ISLNK(inode.mode)
    found = 0
    for rest, value in rows:
        yield 1
        if inode is not None and rest == IDENTITY_SUFFIX and Version.decode(value) is not None:
            continue
        found += 1
        if inode is None or not is_link:
            text = f"a symlink's target belongs to inode {number}, which is no symlink"
            place = key(number) + rest
            yield _stray(Kind.STRAY_TARGET, text, number, names.SYMLINKS, place, value)
            continue
        try:
            length = len(decoded(decode_blob, value))
        except Unreadable as why:
            yield findings.unreadable(names.SYMLINKS, key(number), why, number)
            continue
        if length != inode.size_bytes:
            text = f"symlink {number} has {inode.size_bytes} bytes, its target {length}"
            remedy = AdjustInode(number, size_bytes=length - inode.size_bytes)
            yield Found(Kind.TARGET_SIZE, text, inode=number, remedy=remedy)
    if is_link and not found:
        yield Found(Kind.NO_TARGET, f"symlink {number} has no target", inode=number)


def check_contents(number: int, inode: Inode | None, rows: Iterator[Record]) -> Iterator[Event]:
    """Contents of small files must match their checksum and belong to a file marked as small."""
    found = 0
    for rest, value in rows:
        yield 1
        found += 1
        if inode is None or not inode.contents:
            text = f"inode {number} has bytes with its rows, and does not know of them"
            place = key(number) + rest
            yield _stray(Kind.STRAY_CONTENTS, text, number, names.CONTENTS, place, value)
            continue
        try:
            data, written = decoded(decode_contents, value)
        except Unreadable as why:
            yield findings.unreadable(names.CONTENTS, key(number), why, number)
            continue
        if checksum(data) != written:
            text = f"the {len(data)} bytes of small file {number} are not what was written"
            yield Found(Kind.BAD_CONTENTS, text, inode=number)
    if inode is not None and inode.contents and not found:
        yield Found(Kind.BAD_CONTENTS, f"small file {number} has lost its bytes", inode=number)


def _stray(kind: Kind, text: str, inode: int, table: str, key_bytes: bytes, value: bytes) -> Found:
    """A record that belongs to nothing. The report keeps it, and the repair deletes it."""
    return findings.corrected(kind, text, findings.drop(table, key_bytes, value), inode)


@dataclass(slots=True)
class Extents:
    """Checks all extents, file by file. Counts those that share the chunk of another place."""

    tables: Tables
    top_handle: int = 0
    shared: Counter[int] = field(default_factory=Counter)  # handle -> extents elsewhere
    unreadable: int = 0  # number of unreadable extents, whose chunks are unknown

    def check(self, number: int, inode: Inode | None, rows: Iterator[Record]) -> Iterator[Event]:
        """Check the extents of one file."""
        found = blocks = 0
        for index_key, value in rows:
            yield 1
            found += 1
            index = key_number(index_key)
            try:
                extent = decoded(Extent.decode, value)
            except Unreadable as why:
                self.unreadable += 1
                yield findings.unreadable(names.EXTENTS, key2(number, index), why, number)
                continue
            chunk = self._note(number, index, extent)
            blocks += extent.blocks
            if inode is None:
                text = f"chunk {extent.handle:x} is chunk {index} of inode {number}: not there"
                yield _stray(
                    Kind.STRAY_EXTENT, text, number, names.EXTENTS, key2(number, index), value
                )
                continue
            yield from _check_extent(inode, index, extent, chunk)
        if inode is not None and inode.extents != found:
            text = f"inode {number} has {found} extents, its record says {inode.extents}"
            remedy = AdjustInode(number, extents=found - inode.extents)
            yield Found(Kind.EXTENT_COUNT, text, inode=number, remedy=remedy)
        if inode is not None and inode.blocks != blocks:
            text = f"the chunks of inode {number} have {blocks} blocks, its record {inode.blocks}"
            remedy = AdjustInode(number, blocks=blocks - inode.blocks)
            yield Found(Kind.BLOCK_COUNT, text, inode=number, remedy=remedy)

    def note_only(self, number: int, rows: Iterator[Record]) -> Iterator[Event]:
        """Only count the extents of an unreadable inode."""
        for index_key, value in rows:
            yield 1
            try:
                self._note(number, key_number(index_key), decoded(Extent.decode, value))
            except Unreadable:
                self.unreadable += 1  # the inode itself is reported

    def note_elsewhere(self, handle: int) -> None:
        """Count an extent that only snapshots have."""
        self.top_handle = max(self.top_handle, handle)
        self.shared[handle] += 1

    def _note(self, inode: int, index: int, extent: Extent) -> Chunk | None:
        """Return the extent's chunk, or None if it is missing or unreadable."""
        self.top_handle = max(self.top_handle, extent.handle)
        stored = self.tables.get(names.CHUNKS, key(extent.handle))
        try:
            chunk = None if stored is None else decoded(Chunk.decode, stored)
        except Unreadable:
            return None  # reported by the check of chunks
        if chunk is not None and (chunk.inode, chunk.index) != (inode, index):
            self.shared[extent.handle] += 1
        return chunk


def _check_extent(inode: Inode, index: int, extent: Extent, chunk: Chunk | None) -> Iterator[Found]:
    about = f"chunk {extent.handle:x} (chunk {index} of inode {inode.number})"
    problem = ""
    if not stat.S_ISREG(inode.mode):
        problem = "belongs to what is no regular file"
    elif index >= extents.INDEX_END:
        problem = "lies beyond the largest file"
    elif extent.cut_bytes is not None and not 0 <= extent.cut_bytes <= CHUNK_BYTES:
        problem = f"is to be truncated to {extent.cut_bytes} bytes"
    if problem:
        yield _of_chunk(Kind.BAD_EXTENT, f"{about} {problem}", inode.number, index, extent.handle)
    if chunk is None:
        text = f"{about} is not in the chunk map: what it held is lost"
        yield _of_chunk(Kind.DANGLING_EXTENT, text, inode.number, index, extent.handle)
    elif not chunk.reaches(extent.cut_bytes):
        kept_bytes = index * CHUNK_BYTES + chunk.cut_bytes
        text = f"{about} {ERASED_TAIL}: truncate the file to {kept_bytes} bytes to read the rest"
        yield _of_chunk(Kind.LOST_CHUNK, text, inode.number, index, extent.handle)


@dataclass(slots=True)
class Chunks:
    """Checks all chunks, after all extents were checked."""

    tables: Tables
    seen: Extents
    count: int = 0
    top_handle: int = 0
    sets: Counter[bytes] = field(default_factory=Counter)

    def check(self) -> Iterator[Event]:
        """Check that each chunk's record is possible and has the right number of references."""
        self.top_handle, maps, packs = (
            self.seen.top_handle,
            Maps(self.tables),
            PackRows(self.tables),
        )
        for chunk_key, value in self.tables.scan(names.CHUNKS):
            yield 1
            self.count += 1
            self.top_handle = max(self.top_handle, number_of(key_number(chunk_key)))
            try:
                chunk = decoded(Chunk.decode, value)
            except Unreadable as why:
                maps.unreadable += 1
                yield findings.unreadable(names.CHUNKS, chunk_key, why)
                continue
            maps.note(chunk)
            if chunk.servers:
                self.sets[records.replica_set_key(chunk.redundancy, chunk.servers)] += 1
            about = chunk.about
            problem = _impossible(chunk, key_number(chunk_key))
            if problem:
                yield about_chunk(Kind.BAD_CHUNK, f"{about} {problem}", chunk)
                continue
            if not is_of_pack(chunk.handle):
                yield from self._check_references(about, chunk, value)
            yield from packs.of_chunk(chunk)
            yield from self._check_doomed(about, chunk)
        yield from maps.check()
        yield from packs.check()
        self.top_handle = max(self.top_handle, packs.top_handle)

    def _check_references(self, about: str, chunk: Chunk, value: bytes) -> Iterator[Found]:
        found = self.seen.shared[chunk.handle] + self._is_at_origin(chunk)
        if found == chunk.references:
            return
        if not found:
            yield about_chunk(Kind.STRAY_CHUNK, f"{about} belongs to no file any more", chunk)
            return
        expected = dataclasses.replace(chunk, references=found).encode()
        change = findings.put(names.CHUNKS, key(chunk.handle), value, expected)
        text = f"{about} is referred to {found} times, its record says {chunk.references}"
        # With too few references, the chunk would be removed while a file has it.
        may_lack = found < chunk.references and self.seen.unreadable
        remedy = None if may_lack else MendRecords((change,))
        yield about_chunk(Kind.REFERENCE_COUNT, text, chunk, remedy)

    def _is_at_origin(self, chunk: Chunk) -> bool:
        """Whether the file for which the chunk was created still has it."""
        stored = self.tables.get(names.EXTENTS, key2(chunk.inode, chunk.index))
        try:
            return stored is not None and decoded(Extent.decode, stored).handle == chunk.handle
        except Unreadable:
            return False

    def _check_doomed(self, about: str, chunk: Chunk) -> Iterator[Found]:
        for server in chunk.servers:
            noted = self.tables.get(names.DELETIONS, key2(server, chunk.handle))
            if noted is not None:
                text = f"{about}: chunkserver {server} is to delete its replica"
                change = findings.drop(names.DELETIONS, key2(server, chunk.handle), noted)
                yield about_chunk(Kind.DOOMED_REPLICA, text, chunk, MendRecords((change,)), server)


def _impossible(chunk: Chunk, handle: int) -> str:
    """Return why the record is impossible, or ""."""
    if chunk.handle != handle:
        return f"stands under the handle {handle:x}"
    if chunk.packing is not None:
        return impossible_packing(chunk)
    if not chunk.servers and not chunk.redundancy.is_piece:  # a recovery may not find a piece
        return "has no replicas"
    if len(frozenset(chunk.servers)) != len(chunk.servers):
        return f"has two replicas on one server: {chunk.servers}"
    return impossible_map(chunk)


def _of_chunk(kind: Kind, text: str, inode: int, index: int, handle: int) -> Found:
    offset = index * CHUNK_BYTES
    return Found(kind, text, inode=inode, offset=offset, length_bytes=CHUNK_BYTES, handle=handle)
