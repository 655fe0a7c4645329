"""The header slots of one replica file: which is written next, and which may survive a power loss.

One of the three slots has a header that a datasync covered. That slot and the newest one are never
overwritten. After a power loss, any of several headers may be the newest. `safe` has the blocks
that all of these name in their intent, so these blocks may be written. `safe` shrinks with each
header that is written, and grows when a datasync has covered one.

This module also tracks syncs, which run beside writes. Each sync remembers the header that it
covers, and the blocks that were written before.

Errors: OSError from the file, Failure CONFIG for headers of an unknown format.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from chunkserver.disk import format as layout
from chunkserver.disk import sectors
from chunkserver.disk.format import DATA_OFFSET, Header
from chunkserver.disk.header_index import HeaderIndex
from dfs.errors import unknown_format
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.runtime import File

# Overwrites mark so many blocks at a time as touched. So there is one header for 4 MiB.
TOUCHED_BLOCKS = 64
ALL_BLOCKS = layout.block_bits(0, BLOCKS_PER_CHUNK)


def read_headers(file: File, about: str) -> list[tuple[Header, int]]:
    """The file's valid headers with their slots, newest first. `about` names the file in errors."""
    slots = sectors.read_start(file, 0, layout.HEADER_BYTES)
    found = layout.valid_headers(slots)
    if len(found) < layout.SLOTS and layout.is_of_unknown_format(slots):
        raise unknown_format(about, "its header has another format")
    return found


def headers_after_stop(file: File, about: str) -> list[tuple[Header, int]]:
    """The same after a stop. If the replica was in use, they are read from the disk itself.

    After a failed sync the page cache may have data that is not on the disk, and no later sync
    writes it or reports an error. So the cached data is dropped. Data that is merely not synced yet
    stays.
    """
    found = read_headers(file, about)
    if found and found[0][0].intent:
        file.forget(0, file.size())
        found = read_headers(file, about)
    if 0 < len(found) < layout.SLOTS:
        found[0] = _with_lost_intent(found[0][0], file.size()), found[0][1]
    return found


def _with_lost_intent(header: Header, file_bytes: int) -> Header:
    """Return the newest valid header of a file that has an invalid slot, too.

    If it says that the replica is at rest, but the file is longer, the invalid slot was a newer
    one. The data behind the header's length must not be truncated, and the replica must be compared
    with the others before it serves.
    """
    is_longer = layout.data_bytes(header, file_bytes) > header.length_bytes
    if header.intent or header.cutting or not is_longer:
        return header
    appended = layout.block_bits(header.length_bytes // BLOCK_BYTES, BLOCKS_PER_CHUNK)
    return replace(header, intent=appended, touched=appended)


@dataclass(slots=True)
class _Sync:
    """A sync in progress: the blocks that it covers, and the header that it makes durable.

    `safe` has the blocks that this header and all later ones name in their intent.
    """

    number: int
    blocks: int
    slot: int
    sequence: int
    safe: int


class Headers:
    """The header slots of one open file.

    `newest` describes the replica, but its length may be behind. `boot` is stored with each header.
    """

    def __init__(self, file: File, newest: Header, slot: int, boot: int) -> None:
        self._file, self._boot = file, boot
        self.newest = newest
        self.slot = slot
        self.safe = newest.intent
        self._durable_slot, self._durable_sequence = slot, 0
        self._touched = newest.intent  # blocks changed since the last `begin_sync`
        self._dirty = bool(newest.intent)  # whether anything was written since then
        self._syncs: list[_Sync] = []
        self._sync_number = 0
        self.index: HeaderIndex | None = None  # told of each header, once the store has the replica

    @classmethod
    def found(
        cls, file: File, headers: Sequence[tuple[Header, int]], newest: Header, boot: int
    ) -> Headers:
        """For a file with these valid headers, newest first.

        `newest` is the first of them, perhaps with another state.
        """
        made = cls(file, newest, headers[0][1], boot)
        for older, slot in headers[1:2]:
            made._durable_slot = slot
            made.safe &= older.intent  # the newest may be lost in a power loss
        for older, _ in headers[2:]:
            made.safe &= older.intent
        return made

    @classmethod
    def fresh(cls, file: File, header: Header, boot: int) -> Headers:
        """For a new file. Nothing is written yet, and the intent names all blocks."""
        born = replace(header, intent=ALL_BLOCKS, touched=ALL_BLOCKS, boot=boot)
        made = cls(file, born, 0, boot)
        made._touched = 0
        return made

    # -- writing

    def write(self, header: Header) -> None:
        """Write a header into the slot that is not needed. It is the newest one then."""
        self._dirty = True
        self._put(header)

    def _put(self, header: Header) -> None:
        header = replace(header, sequence=self.newest.sequence + 1, boot=self._boot)
        needed = self.slot, self._durable_slot
        self._write_slot(header, 0 if 0 not in needed else 1 if 1 not in needed else 2)

    def _write_slot(self, header: Header, slot: int) -> None:
        if self.index is not None:
            self.index.erase(header.handle)
        self._file.pwrite([layout.pack_header(header)], slot * layout.SLOT_BYTES)
        if self.index is not None:
            self.index.offer(header)
        self.newest, self.slot = header, slot
        self.safe &= header.intent
        for sync in self._syncs:
            sync.safe &= header.intent

    def make_durable(self) -> None:
        """Do a datasync. It makes the newest header durable, and everything written before it."""
        sectors.datasync(self._file)
        self._now_durable(self.slot, self.newest.sequence)
        self.safe = self.newest.intent

    def _now_durable(self, slot: int, sequence: int) -> None:
        if sequence > self._durable_sequence:
            self._durable_slot, self._durable_sequence = slot, sequence

    def rotten(self) -> list[int]:
        """The slots whose content on the disk is not what was written."""
        self._file.forget(0, DATA_OFFSET)
        slots = sectors.salvage(self._file, 0, layout.HEADER_BYTES)
        bad = layout.bad_slots(slots, self.newest.handle)
        newest = layout.unpack_header(slots[self.slot * layout.SLOT_BYTES :])
        if self.slot not in bad and (newest is None or newest.sequence != self.newest.sequence):
            bad.append(self.slot)
        return sorted(bad)

    def rewrite(self, slots: Sequence[int]) -> None:
        """Write the newest header into damaged slots.

        If this is interrupted, they are as before.
        """
        for slot in slots:
            header = replace(self.newest, sequence=self.newest.sequence + 1, boot=self._boot)
            self._write_slot(header, slot)
        self.make_durable()

    # -- the intent

    def announce(self, needed: int, *, appends: bool) -> None:
        """Name these blocks in the header before they change.

        If the process is killed, the newest header stays, and `touched` counts: these blocks, and
        some around them. After a power loss an older header may count. So the first change after a
        rest durably puts all blocks into the intent, and no later one needs a datasync.
        """
        if self.has_announced(needed):
            return
        newest, at_rest = self.newest, needed & ~self.safe
        first = (needed & -needed).bit_length() - 1
        first -= first % TOUCHED_BLOCKS
        stop = needed.bit_length() + -needed.bit_length() % TOUCHED_BLOCKS
        blocks = layout.block_bits(first, BLOCKS_PER_CHUNK if appends else stop)
        intent = ALL_BLOCKS if at_rest else newest.intent
        self._put(replace(newest, intent=intent, touched=newest.touched | blocks & intent))
        if at_rest:
            self.make_durable()

    def has_announced(self, blocks: int) -> bool:
        """Whether these blocks may change without another header."""
        return self.newest.sequence > 0 and blocks & self.safe & self.newest.touched == blocks

    def touch(self, blocks: int) -> None:
        """Note that these blocks change now. They have been announced."""
        self._dirty = True
        self._touched |= blocks

    @property
    def is_of_another_boot(self) -> bool:
        """Whether the machine has been restarted since the newest header was written."""
        return self.newest.boot != self._boot

    # -- syncing

    @property
    def dirty(self) -> bool:
        """Whether anything was written that no sync has covered yet."""
        return self._dirty or bool(self._syncs)

    @property
    def changed_blocks(self) -> int:
        """How many blocks the next sync will cover."""
        return self._touched.bit_count()

    @property
    def syncing_blocks(self) -> int:
        """How many blocks the sync covers that has begun last; 0 if none is in progress."""
        return self._syncs[-1].blocks.bit_count() if self._syncs else 0

    def begin_sync(self, length_bytes: int) -> int:
        """Note that a datasync begins, which covers all that is written so far.

        Returns its number. A new length is noted in the header, so that a file that is truncated is
        recognized as damaged.
        """
        if self.newest.length_bytes != length_bytes:
            self._put(replace(self.newest, length_bytes=length_bytes))
        self._sync_number += 1
        newest = self.newest
        sync = _Sync(self._sync_number, self._touched, self.slot, newest.sequence, newest.intent)
        self._syncs.append(sync)
        self._touched, self._dirty = 0, False
        return self._sync_number

    def end_sync(self, number: int, length_bytes: int, *, clean: bool) -> None:
        """Note that a datasync has succeeded. It covers those begun before, too.

        With `clean`, a header says which blocks were written since, and that all others are at
        rest. Otherwise no header is written: what the last one names is too much, which is safe.
        """
        position = next((i for i, s in enumerate(self._syncs) if s.number == number), None)
        if position is None:
            return  # a later sync ended earlier, and has covered this one
        sync = self._syncs[position]
        del self._syncs[: position + 1]
        if sync.sequence > self._durable_sequence:
            self._now_durable(sync.slot, sync.sequence)
            self.safe = sync.safe
        if not clean:
            return
        touched = self._touched
        for later in self._syncs:
            touched |= later.blocks
        newest = self.newest
        if (touched, touched) != (newest.intent, newest.touched):
            header = replace(newest, intent=touched, touched=touched, length_bytes=length_bytes)
            self._put(header)
