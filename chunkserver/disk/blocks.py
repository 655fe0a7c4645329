"""The blocks of one open replica file: their bytes, and whether these match their checksums.

Owns the data and the checksum table of the file. A damaged block does not match its checksum, or
cannot be read. It is refused until it is written as a whole. A doubtful block did not match after a
stop, and was accepted as it is: another replica may have the right data.

`replica` decides when to write, and what the header has to announce before. Errors: Failure CORRUPT
for damaged blocks, OSError from the file.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress

from chunkserver.disk import format as layout
from chunkserver.disk import sectors
from chunkserver.disk.block_table import BlockTable, pack_entry
from chunkserver.disk.format import DATA_OFFSET, ENTRY_BYTES
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.rules.chunk.checksums import checksum
from dfs.runtime import Buffer, File

log = logging.getLogger(__name__)


class Blocks:
    """All blocks of a file of that length. `about` names the replica in errors."""

    def __init__(self, file: File, table: BlockTable, length_bytes: int, about: str) -> None:
        self._file, self._table, self._about = file, table, about
        self.length_bytes = length_bytes
        self.damaged = 0  # bitmaps
        self.doubtful = 0
        self.read_errors = 0  # failed reads since `store` last looked

    @property
    def file(self) -> File:
        return self._file

    def raw_table(self) -> bytes:
        """The packed checksums of all blocks. For a hole, 0."""
        return self._table.raw(0, layout.block_count(self.length_bytes))

    def packed_table(self) -> bytes:
        """The packed checksums of all blocks. For a hole, that of zeros."""
        return self._packed(0, layout.block_count(self.length_bytes))

    def _packed(self, first: int, stop: int) -> bytes:
        return self._table.packed(first, stop, self.length_bytes)

    def digest(self) -> int:
        """xxh3_64 over the packed checksums of all blocks. A hole counts as zeros."""
        return checksum(self.packed_table())

    def differing(self, copy: Blocks) -> int:
        """The bitmap of the blocks that a copy lacks, or has otherwise. A hole is not like zeros.

        If only the lengths differ, it names the last block.
        """
        count = layout.block_count(self.length_bytes)
        mine, theirs = self._table.raw(0, count), copy._table.raw(0, count)
        found = 0
        if mine != theirs:
            at = (slice(b * ENTRY_BYTES, (b + 1) * ENTRY_BYTES) for b in range(count))
            found = sum((mine[s] != theirs[s]) << block for block, s in enumerate(at))
        if count and self.length_bytes != copy.length_bytes:
            found |= 1 << count - 1
        return found

    # -- reading

    def read(
        self,
        offset: int,
        length_bytes: int,
        *,
        cached: bool = False,
        allocate: Callable[[int], Buffer] = bytearray,
    ) -> tuple[memoryview, bytes] | None:
        """The bytes of a range, and their packed checksums. Shorter if the replica ends before.

        Whole blocks come with their stored checksums, and are not verified here. Partial blocks at
        the edges are. With `cached`, returns None if it would have to wait for the disk.
        """
        end = min(offset + length_bytes, self.length_bytes)
        if end <= offset:
            return memoryview(b""), b""
        first, last = offset // BLOCK_BYTES, (end - 1) // BLOCK_BYTES
        self._refuse_damaged(first, last + 1)
        start = first * BLOCK_BYTES
        stop = min((last + 1) * BLOCK_BYTES, self.length_bytes)
        view = memoryview(allocate(stop - start))
        if not self._fill(view, start, cached):
            return None
        is_part_of_block = first == last and end - offset < stop - start  # `_edge` has its checksum
        packed = bytearray(ENTRY_BYTES if is_part_of_block else self._packed(first, last + 1))
        if end < stop:
            self._edge(view, packed, start, last, max(offset, last * BLOCK_BYTES), end)
        if offset > start and not (first == last and end < stop):
            edge_end = min(end, start + BLOCK_BYTES)
            self._edge(view, packed, start, first, offset, edge_end)
        return view[offset - start : end - start], bytes(packed)

    def read_unverified(self, offset: int, length_bytes: int) -> memoryview | None:
        """Exactly that range, for a caller that has checksums of its own.

        None unless all of it is in the page cache. Raises Failure CORRUPT for known damage.
        """
        end = offset + length_bytes
        if not offset < end <= self.length_bytes:
            return None
        self._refuse_damaged(offset // BLOCK_BYTES, layout.block_count(end))
        view = memoryview(bytearray(length_bytes))
        return view if self._fill(view, offset, cached=True) else None

    def read_verified(self, offset: int, length_bytes: int) -> tuple[memoryview, bytes]:
        """Whole verified blocks, up to the end of the replica, and their checksums.

        Raises Failure CORRUPT for a damaged block, and remembers it.
        """
        end = min(offset + length_bytes, self.length_bytes)
        blocks = range(offset // BLOCK_BYTES, layout.block_count(end))
        data = bytearray().join(self._read_verified(block) for block in blocks)
        return memoryview(data), self._packed(blocks.start, blocks.stop)

    def warm(self, offset: int, length_bytes: int) -> None:
        """Wait until the disk has read a range. The next read then finds it in the page cache."""
        start = offset // BLOCK_BYTES * BLOCK_BYTES
        stop = min(layout.block_count(offset + length_bytes) * BLOCK_BYTES, CHUNK_BYTES)
        if stop > start:
            with suppress(OSError):  # the read that follows gets the error, too
                self._file.load(DATA_OFFSET + start, stop - start)

    def warm_table(self) -> None:
        """The same for the checksums. Only clients on this machine read them from the file."""
        with suppress(OSError):
            self._file.load(layout.TABLE_OFFSET, layout.TABLE_BYTES)

    def _fill(self, view: memoryview, start: int, cached: bool) -> bool:
        position = DATA_OFFSET + start
        got: int | None
        if cached:
            got = sectors.read_cached(self._file, view, position)
        else:
            got, bad = sectors.read_around(self._file, view, position)
            if bad:
                raise self._unreadable(start // BLOCK_BYTES, bad)
        if got is None:
            return False
        if got < len(view):
            raise self._found_damaged((start + got) // BLOCK_BYTES, "the file ends before it")
        return True

    def _unreadable(self, first: int, bad: list[int]) -> Failure:
        self.read_errors += len(bad)
        found = [self._found_damaged(first + block, "the disk cannot read it") for block in bad]
        return found[0]

    def _edge(
        self, view: memoryview, packed: bytearray, start: int, block: int, begin: int, end: int
    ) -> None:
        """Verify a block of which only [begin, end) is read, and insert the checksum of
        that part."""
        at = block * BLOCK_BYTES - start
        whole = view[at : at + layout.extent(block, self.length_bytes)]
        if checksum(whole) != self._table.entry(block, self.length_bytes):
            raise self._found_damaged(block, "checksum mismatch")
        entry = (block * BLOCK_BYTES - start) // BLOCK_BYTES * ENTRY_BYTES
        packed[entry : entry + ENTRY_BYTES] = pack_entry(
            checksum(view[begin - start : end - start])
        )

    def _read_unverified(self, block: int) -> bytearray:
        data = bytearray(layout.extent(block, self.length_bytes))
        self._fill(memoryview(data), block * BLOCK_BYTES, cached=False)
        return data

    def _read_verified(self, block: int) -> bytearray:
        data = bytearray(layout.extent(block, self.length_bytes))
        self._fill_verified(memoryview(data), block)
        return data

    def _fill_verified(self, view: memoryview, block: int) -> None:
        self._refuse_damaged(block, block + 1)
        self._fill(view, block * BLOCK_BYTES, cached=False)
        if checksum(view) != self._table.entry(block, self.length_bytes):
            raise self._found_damaged(block, "checksum mismatch")

    # -- damage

    def _refuse_damaged(self, first: int, end: int) -> None:
        damaged = self.damaged and self.damaged & layout.block_bits(first, end)
        if damaged:
            block = layout.blocks_in(damaged)[0]
            raise Failure(Code.CORRUPT, f"{self._about}: block {block} is damaged")

    def _found_damaged(self, block: int, why: str) -> Failure:
        if not self.damaged >> block & 1:
            log.error("%s: block %d is damaged: %s", self._about, block, why)
        self.damaged |= 1 << block
        return Failure(Code.CORRUPT, f"{self._about}: block {block}: {why}")

    def remember_damage(self, blocks: int) -> None:
        """Mark blocks as damaged that were found when the replica was open before."""
        self.damaged |= blocks & layout.block_bits(0, layout.block_count(self.length_bytes))

    def missing(self) -> int:
        """The bitmap of the blocks that the file is too short for."""
        there = max(0, self._file.size() - DATA_OFFSET)
        if there >= self.length_bytes:
            return 0
        return layout.block_bits(there // BLOCK_BYTES, layout.block_count(self.length_bytes))

    def drop_cache(self, blocks: int) -> None:
        """Drop the checksum table and these blocks from the page cache."""
        self._file.forget(0, DATA_OFFSET)
        if blocks:
            first, stop = (blocks & -blocks).bit_length() - 1, blocks.bit_length()
            self._file.forget(DATA_OFFSET + first * BLOCK_BYTES, (stop - first) * BLOCK_BYTES)

    def verify(self, block: int) -> bool:
        """Whether the block matches its checksum. Call `drop_cache` first.

        A block that was marked as damaged is no longer if it matches.
        """
        view = memoryview(bytearray(layout.extent(block, self.length_bytes)))
        position = DATA_OFFSET + block * BLOCK_BYTES
        got, bad = sectors.read_around(self._file, view, position)
        if bad:
            self.read_errors += not self.damaged >> block & 1
            self._found_damaged(block, "the disk cannot read it")
        elif got < len(view):
            self._found_damaged(block, "the file ends before it")
        elif checksum(view) != self._table.entry(block, self.length_bytes):
            self._found_damaged(block, "checksum mismatch")
        else:
            self.damaged &= ~(1 << block)
            return True
        return False

    def has_rotten_entry(self, block: int) -> bool:
        """Whether the block's checksum in the file differs from the one in memory."""
        at = layout.TABLE_OFFSET + block * ENTRY_BYTES
        on_disk = sectors.salvage(self._file, at, ENTRY_BYTES)
        return on_disk != self._table.raw(block, block + 1)

    def take_as_found(self, block: int) -> bool:
        """After a stop, accept a block's bytes as they are. Returns whether they did not match.

        A block that the disk cannot read is damaged, as always.
        """
        view = memoryview(bytearray(layout.extent(block, self.length_bytes)))
        _, bad = sectors.read_around(self._file, view, DATA_OFFSET + block * BLOCK_BYTES)
        if bad:
            self.read_errors += 1
            self._found_damaged(block, "the disk cannot read it")
            return False
        # The missing end of a short file counts as zeros: its length was not synced either.
        found = checksum(view)
        if found == self._table.entry(block, self.length_bytes):
            return False
        self._table.put(block, found)
        self.doubtful |= 1 << block
        return True

    # -- writing, when `replica` says so

    def entries_after(self, offset: int, data: memoryview, packed: bytes) -> tuple[int, bytes]:
        """The first block whose checksum a write changes, and all changed checksums.

        A write beyond the end fills the last block with zeros, and leaves a hole.
        """
        first, within = divmod(offset, BLOCK_BYTES)
        if offset <= self.length_bytes and within + len(data) <= BLOCK_BYTES:  # most small writes
            entry = self._merged_block(first, within, data)
            return first, packed if entry is None else pack_entry(entry)
        merged = self._merged(offset, data, packed)
        begin, between = self.entries_before(offset // BLOCK_BYTES)
        return begin, between + merged

    def entries_before(self, first: int) -> tuple[int, bytes]:
        """The checksums that change before block `first` when it is written, and the first one's
        block."""
        last, filled = divmod(self.length_bytes, BLOCK_BYTES)
        begin = min(first, last)
        between = bytearray(self._table.raw(begin, first))
        if filled and last < first:
            content = self._read_verified(last).ljust(BLOCK_BYTES, b"\0")
            between[:ENTRY_BYTES] = pack_entry(checksum(content))
        return begin, bytes(between)

    def _merged(self, offset: int, data: memoryview, packed: bytes) -> bytes:
        """The checksums of the blocks that the data touches, as they will be after the write."""
        sums = bytearray(packed)
        end = offset + len(data)
        first, last = offset // BLOCK_BYTES, (end - 1) // BLOCK_BYTES
        for block in (first,) if first == last else (first, last):
            begin = max(offset, block * BLOCK_BYTES)
            stop = min(end, (block + 1) * BLOCK_BYTES)
            piece = data[begin - offset : stop - offset]
            merged = self._merged_block(block, begin - block * BLOCK_BYTES, piece)
            if merged is not None:
                at = (block - first) * ENTRY_BYTES
                sums[at : at + ENTRY_BYTES] = pack_entry(merged)
        return bytes(sums)

    def _merged_block(self, block: int, within: int, piece: memoryview) -> int | None:
        """The checksum of the block with the new piece in it; None if the piece covers the whole
        block."""
        old = layout.extent(block, self.length_bytes)
        if within == 0 and len(piece) >= old:
            return None
        content = self._read_verified(block)
        if within > old:
            content.extend(bytes(within - old))
        content[within : within + len(piece)] = piece
        return checksum(content)

    def write(self, offset: int, data: memoryview, begin: int, entries: bytes) -> None:
        """Write the data, then the checksums from block `begin` on."""
        self._file.pwrite([data], DATA_OFFSET + offset)
        self._written(offset, offset + len(data), begin, entries)

    def patch(self, pieces: Sequence[tuple[int, memoryview]]) -> None:
        """Write pieces as in `Replica.patch`, then their checksums. Each block is read once."""
        content, first = memoryview(bytearray(BLOCK_BYTES)), pieces[0][0] // BLOCK_BYTES
        loaded = first - 1
        try:
            for offset, data in pieces:
                block, within = divmod(offset, BLOCK_BYTES)
                if block != loaded:
                    self._fill_verified(content, block)
                    loaded = block
                content[within : within + len(data)] = data
                self._file.pwrite([data], DATA_OFFSET + offset)
                self._table.put(block, checksum(content))
                if self.doubtful:
                    self.now_good(1 << block)
        except Failure:  # a damaged block: those before it have changed
            self._table.write(first, loaded + 1)
            raise
        self._table.write(first, loaded + 1)

    def put_zeros(self, first: int, stop: int, begin: int, entries: bytes) -> None:
        """Write zeros to blocks first to stop - 1, then the checksums from block `begin` on."""
        start, end = first * BLOCK_BYTES, stop * BLOCK_BYTES
        self._file.put_zeros(DATA_OFFSET + start, end - start)
        self._written(start, end, begin, entries)

    def _written(self, start: int, end: int, begin: int, entries: bytes) -> None:
        self._table.write_packed(begin, entries)
        self.length_bytes = max(self.length_bytes, end)
        if self.damaged or self.doubtful:
            self.now_good(layout.block_bits(start // BLOCK_BYTES, layout.block_count(end)))

    def punch(self, first: int, stop: int) -> None:
        """Turn these blocks into holes."""
        self._file.punch(DATA_OFFSET + first * BLOCK_BYTES, (stop - first) * BLOCK_BYTES)
        self._table.write_packed(first, bytes((stop - first) * ENTRY_BYTES))
        self.now_good(layout.block_bits(first, stop))

    @property
    def written(self) -> int:
        """The bitmap of the blocks that are not holes."""
        return self._table.written

    def now_good(self, blocks: int) -> None:
        """Note that these blocks have good data now."""
        self.damaged &= ~blocks
        self.doubtful &= ~blocks

    def write_entries(self, first: int, stop: int) -> None:
        """Write the checksums of these blocks to the file."""
        self._table.write(first, stop)

    def mark_damaged(self, block: int, entry: int) -> None:
        """Mark a block as damaged for which no replica has good data.

        It must never be read as zeros.
        """
        self._table.put(block, entry)
        self._table.write(block, block + 1)
        self.damaged |= 1 << block

    def last_entry_at(self, length_bytes: int, *, verified: bool) -> int | None:
        """The checksum of the last block, after a truncation there; None if it is unchanged."""
        block, filled = divmod(length_bytes, BLOCK_BYTES)
        if not filled or length_bytes >= self.length_bytes:
            return None
        content = self._read_verified(block) if verified else self._read_unverified(block)
        return checksum(memoryview(content)[:filled])

    def truncate(self, length_bytes: int, last_entry: int | None) -> None:
        """Remove all data and checksums beyond that length."""
        self._file.truncate(DATA_OFFSET + length_bytes)
        self.length_bytes = length_bytes
        self._table.drop_beyond(length_bytes)
        if last_entry is not None:
            block = length_bytes // BLOCK_BYTES
            self._table.put(block, last_entry)
            self._table.write(block, block + 1)
        self.damaged &= layout.block_bits(0, layout.block_count(length_bytes))
