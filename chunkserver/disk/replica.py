"""One replica: a file with a chunk's data and its checksums (see `format`).

This module defines the order of the writes to that file, and recovers the file after a stop.
`blocks` reads its contents. All calls are synchronous and may block, and only one may run at a
time. `store` and `io_threads` ensure this, and choose the thread.

A write goes to the file in this order:
  1. a header slot whose intent has the blocks that will change, and a datasync; both are skipped if
     every header that may survive has these blocks already;
  2. the data;
  3. the checksum table entries.
The process may be killed at any moment. A power loss may lose any of the writes since the last
datasync. In both cases, only blocks in the intent may differ from their checksums. Opening the file
recovers it: it reads the blocks of the intent, and computes wrong checksums anew. Unacknowledged
data is then old or new. A block outside the intent that does not match is damaged, and reading it
fails with CORRUPT.

The header also has the touched blocks: those of the intent that were written since the replica was
at rest, and some around them. A killed process loses none of its writes, so after a kill only
touched blocks may differ. Any other difference is damage.

Both marks are made once and stay, so that step 1 is rarely needed. A new replica has all blocks in
its intent, and so has one from its first change after a rest. A sync removes none. Only
`end_sync(clean=True)`, long after the last write, does. A mark too many is safe. The block is read
after a stop, and usually matches. If it does not, it is doubtful. And a replica that has an intent
after a stop is not trusted until it was compared with the other replicas of its chunk (`store`,
`resync`), which replaces doubtful blocks. So a large intent costs time, but no data. The exception
is a chunk without another replica: damage to a block between its last sync and the rest is then
mistaken for an interrupted write.

A truncation has these steps, with a datasync after each: write a header with CUTTING, the new
length and the new generation; truncate the file and write the last block's checksum; write a header
without the flag. If it was interrupted, opening the file repeats it.

A sync has three steps. `begin_sync` writes the present length, if that has changed. `datasync` may
run in any thread while writes go on. `end_sync` records what is durable.

Errors: Failure CORRUPT when stored data does not match its checksum, and OSError from the file.
After an OSError in a change the replica is `broken`. The caller must close it and open it again,
which recovers it. The same holds if its key is withdrawn (`encryption`).
"""

import logging
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from chunkserver.disk import format as layout
from chunkserver.disk import sectors
from chunkserver.disk.block_table import BlockTable, pack_entry
from chunkserver.disk.blocks import Blocks
from chunkserver.disk.deferred_size import DeferredSize, End
from chunkserver.disk.encryption import Keys, contents_of, no_keys
from chunkserver.disk.format import DATA_OFFSET, TABLE_BYTES, TABLE_OFFSET, Header
from chunkserver.disk.header_index import HeaderIndex
from chunkserver.disk.headers import Headers, headers_after_stop, read_headers
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.rules.chunk.key_errors import key_problem
from dfs.runtime import File

log = logging.getLogger(__name__)


class Replica:
    """An open replica file. `about` names it in errors, with server and path."""

    def __init__(self, file: File, headers: Headers, blocks: Blocks, about: str) -> None:
        self._file, self._headers, self._about = file, headers, about
        self.blocks = blocks
        self._deferred_size = DeferredSize(file)
        self.broken = False
        self._on_loss: Callable[[OSError], object] | None = None
        self.pins = 0  # number of other users of the file: syncs and `warm`; see `store`

    # -- creating and opening

    @classmethod
    def create(
        cls, file: File, header: Header, about: str, *, boot: int = 1, keys: Keys = no_keys
    ) -> Replica:
        """Create a replica in a new, empty file. `header` is from `format.new_header`.

        Its first write, or `write_header`, writes a header.
        """
        contents = contents_of(file, header, keys)
        blocks = Blocks(contents, BlockTable(contents), 0, about)
        return cls(file, Headers.fresh(file, header, boot), blocks, about)

    @classmethod
    def open(
        cls,
        file: File,
        handle: int,
        about: str,
        *,
        writable: bool = True,
        known: ReplicaState | None = None,
        boot: int = 1,
        keys: Keys = no_keys,
    ) -> Replica:
        """Open and recover a replica. Raises Failure CORRUPT without a valid header of this chunk.

        Without `writable` (on a read-only disk) the recovered data stays in memory. `known` is the
        state in which this process has closed the replica in order. Then there is nothing to
        recover, and the state on the disk may be out of date.
        """
        found = headers_after_stop(file, about) if known is None else read_headers(file, about)
        if not found or found[0][0].handle != handle:
            raise Failure(Code.CORRUPT, f"{about}: no valid header for chunk {handle:x}")
        header = found[0][0]
        state = layout.state_after_stop(header, boot) if known is None else known
        header = replace(header, state=state)
        contents = contents_of(file, header, keys)
        entries = sectors.read_start(contents, TABLE_OFFSET, TABLE_BYTES)
        length = layout.true_length(header, file.size())
        table = BlockTable(contents, entries[: layout.block_count(length) * layout.ENTRY_BYTES])
        headers = Headers.found(file, found, header, boot)
        replica = cls(file, headers, Blocks(contents, table, length, about), about)
        if known is None:
            replica._recover(contents.size(), writable=writable)
        return replica

    def _recover(self, file_bytes: int, *, writable: bool) -> None:
        """Recover the file after a stop.

        If a touched block (after a power loss: any block of the intent) does not match its
        checksum, an unacknowledged change was interrupted or lost. Such a block is accepted as it
        is. An interrupted truncation is completed. A killed process cannot leave a file that is
        shorter than its header says. So the missing part counts as damaged, unless the power was
        lost.
        """
        newest, expected = self._headers.newest, DATA_OFFSET + self.length_bytes
        # The state JOINING does not show whether the power was lost.
        power_was_lost = self.state is ReplicaState.LOST or self._headers.is_of_another_boot
        is_short_for_a_reason = power_was_lost and bool(newest.intent)
        is_longer, is_shorter = file_bytes > expected, file_bytes < expected
        is_cut = newest.cutting and not is_shorter  # perhaps without clearing its padding
        if writable and (is_longer or is_cut or (is_shorter and is_short_for_a_reason)):
            self.blocks.file.truncate(expected)
            file_bytes = expected
        whole = layout.block_count(self.length_bytes)
        if file_bytes < expected:
            whole = max(0, file_bytes - DATA_OFFSET) // BLOCK_BYTES
        suspects = newest.intent if power_was_lost else newest.intent & newest.touched
        suspects &= layout.block_bits(0, whole)
        changed = [b for b in layout.blocks_in(suspects) if self.blocks.take_as_found(b)]
        if changed:
            log.info("%s: %d blocks differed after an unclean stop", self._about, len(changed))
        if writable and changed:
            self.blocks.write_entries(changed[0], changed[-1] + 1)
        if writable and newest.cutting:
            sectors.datasync(self._file)
            self._write_header(cutting=False)

    def attach_index(self, index: HeaderIndex) -> None:
        """Keep that index true from now on. Call it before any change of a replica at rest."""
        self._headers.index = index
        if self.handle not in index.pending:
            index.offer(self._headers.newest)

    # -- what it is

    @property
    def handle(self) -> int:
        return self._headers.newest.handle

    @property
    def version(self) -> int:
        return self._headers.newest.version

    @property
    def generation(self) -> int:
        return self._headers.newest.generation

    @property
    def state(self) -> ReplicaState:
        return self._headers.newest.state

    @property
    def key_digest(self) -> bytes:
        """That of the key that encrypts it; b"" for none."""
        return self._headers.newest.key_digest

    @property
    def length_bytes(self) -> int:
        return self.blocks.length_bytes

    @property
    def intent(self) -> int:
        """The blocks that would be in doubt after a stop now, as a bitmap."""
        return self._headers.newest.intent

    @property
    def dirty(self) -> bool:
        """Whether there are writes that were not synced yet."""
        return self._headers.dirty

    # -- writing

    def write(self, offset: int, data: memoryview, packed: bytes) -> None:
        """Write data whose checksums the caller has verified. May be repeated."""
        end = offset + len(data)
        if end > CHUNK_BYTES or not len(data):
            raise Failure(Code.BAD_MESSAGE, f"{self._about}: no range [{offset}, {end})")
        begin, entries = self.blocks.entries_after(offset, data, packed)
        changing = layout.block_bits(begin, layout.block_count(end))
        if not self._headers.has_announced(changing):
            self.announce(offset, len(data))
        self._headers.touch(changing)
        with _Breaking(self, self.length_bytes):
            self.blocks.write(offset, data, begin, entries)

    def patch(self, pieces: Sequence[tuple[int, memoryview]]) -> None:
        """Like a `write` of each offset and data, but faster.

        The offsets rise. Each piece is a part of one block, and the replica has all of that block.
        """
        changing = 0
        for offset, _ in pieces:
            changing |= 1 << offset // BLOCK_BYTES
        with _Breaking(self, None):
            self._headers.announce(changing, appends=False)
            self._headers.touch(changing)
            self.blocks.patch(pieces)

    def put_zeros(self, first: int, stop: int) -> None:
        """Fill the blocks first to stop - 1 with zeros, and allocate disk space for them."""
        start, end = first * BLOCK_BYTES, stop * BLOCK_BYTES
        if end > CHUNK_BYTES or stop <= first:
            raise Failure(Code.BAD_MESSAGE, f"{self._about}: no range [{start}, {end})")
        begin, before = self.blocks.entries_before(first)
        entries = before + pack_entry(layout.ZERO_BLOCK_CHECKSUM) * (stop - first)
        self.announce(start, end - start)
        self._headers.touch(layout.block_bits(begin, stop))
        with _Breaking(self, self.length_bytes):
            self.blocks.put_zeros(first, stop, begin, entries)

    def punch(self, first: int, stop: int) -> None:
        """Turn the blocks first to stop - 1 into holes. The replica keeps its length."""
        stop = min(stop, layout.block_count(self.length_bytes))
        if stop <= first:
            return
        self.announce(first * BLOCK_BYTES, (stop - first) * BLOCK_BYTES)
        self._headers.touch(layout.block_bits(first, stop))
        with _Breaking(self, None):
            self.blocks.punch(first, stop)

    def must_announce(self, offset: int, length_bytes: int) -> bool:
        """Whether a write to that range first needs a datasync (`announce`)."""
        return bool(self._needed(offset, length_bytes) & ~self._headers.safe)

    def announce(self, offset: int, length_bytes: int) -> None:
        """Write an intent with the blocks that a write to the range will change, if needed."""
        appends = offset + length_bytes > self.length_bytes
        with _Breaking(self, None):
            self._headers.announce(self._needed(offset, length_bytes), appends=appends)

    def _needed(self, offset: int, length_bytes: int) -> int:
        """Return the blocks that a write changes, including those that it fills with zeros."""
        first = min(offset // BLOCK_BYTES, self.length_bytes // BLOCK_BYTES)
        return layout.block_bits(first, layout.block_count(offset + length_bytes))

    def truncate(self, generation: int, length_bytes: int) -> None:
        """Truncate, and set the generation. This never extends the replica. Durable.

        A replica that has the generation already stays unchanged. It may have got it from a
        resync and not be durable yet, so it is synced.
        """
        if generation <= self.generation:
            self.sync()
            return
        length = min(length_bytes, self.length_bytes)
        self._truncate(generation, length, self.blocks.last_entry_at(length, verified=True))

    def shrink(self, length_bytes: int) -> None:
        """Truncate without verifying the last block. The source will send its checksum."""
        if length_bytes < self.length_bytes:
            entry = self.blocks.last_entry_at(length_bytes, verified=False)
            self._truncate(self.generation, length_bytes, entry)
            if entry is not None:
                self.blocks.now_good(1 << length_bytes // BLOCK_BYTES)

    def _truncate(self, generation: int, length: int, last_entry: int | None) -> None:
        # This is needed even if no block changes: the intent shows that a sync is still due.
        block = min(length // BLOCK_BYTES, BLOCKS_PER_CHUNK - 1)
        self._headers.touch(1 << block)
        newest = self._headers.newest
        self._write_header(
            intent=newest.intent | 1 << block,
            touched=newest.touched | 1 << block,
            generation=generation,
            length_bytes=length,
            cutting=True,
            durable=True,
        )
        with _Breaking(self, length):
            self.blocks.truncate(length, last_entry)
            sectors.datasync(self._file)
        self._write_header(cutting=False)

    def fence(self, version: int, state: ReplicaState) -> None:
        """Set a version and a state in which the replica serves nobody. Durable."""
        self._write_header(version=version, state=state, durable=True)

    def distrust(self) -> None:
        """Any data may be missing, even synced data. The next header that is written says so."""
        self._headers.newest = replace(self._headers.newest, state=ReplicaState.LOST)
        self.doubt()

    def doubt(self) -> None:
        """Mark all blocks as doubtful until the replica is resynced."""
        self.blocks.doubtful = layout.block_bits(0, layout.block_count(self.length_bytes))

    def serve(self, generation: int) -> None:
        """Become a SETTLED replica. All its data is made durable before."""
        self.sync()
        self._write_header(generation=generation, state=ReplicaState.SETTLED)
        self.blocks.doubtful = 0

    def sync_header(self) -> None:
        """Make the present state durable, which `serve` leaves to the next sync."""
        self._write_header(durable=True)

    def take_over(self, version: int, generation: int, end: End) -> None:
        """Become the SETTLED replica of which this is a copy. All data and the header are durable.

        `end` is the replica's `deferred_size`.

        The intent is empty then: a stop before the next write leaves no doubts.
        """
        self.take_end(end)
        self.sync(clean=True)
        self._write_header(
            version=version,
            generation=generation,
            state=ReplicaState.SETTLED,
            length_bytes=self.length_bytes,
            durable=True,
        )

    def write_header(self, *, durable: bool = False) -> None:
        """Write the present header. This creates the header of a replica without data."""
        self._write_header(length_bytes=self.length_bytes, durable=durable)

    def _write_header(self, *, durable: bool = False, **changes: Any) -> None:
        with _Breaking(self, None):
            self._headers.write(replace(self._headers.newest, **changes))
            if durable:
                self._headers.make_durable()

    # -- the file's deferred size

    @property
    def deferred_size(self) -> End:
        """The current end of the file. It lies within the replica."""
        end = self._deferred_size.get()
        return End(end.note, min(end.bytes, self.length_bytes))

    def store_deferred_size(self, end: End) -> None:
        """Store an end from the file's writer. The next sync makes it durable."""
        with _Breaking(self, None):
            if self._deferred_size.advance(end):
                self._headers.touch(0)

    def take_end(self, end: End) -> None:
        """Store the end of the source of a resync or move."""
        with _Breaking(self, None):
            if self._deferred_size.replace(end):
                self._headers.touch(0)

    # -- verifying

    def salvage(self, block: int) -> bytes:
        """The stored bytes of a block, neither verified nor decrypted. Bad sectors are zeros."""
        length = layout.extent(block, self.length_bytes)
        if self.key_digest:
            length += -length % sectors.SECTOR_BYTES
        return sectors.salvage(self._file, DATA_OFFSET + block * BLOCK_BYTES, length)

    def verify_blocks(self, blocks: int, *, writable: bool) -> int:
        """Verify these blocks on the disk against the checksums in memory.

        Returns the damaged ones.

        If a block matches its checksum in memory, but not the one on the disk, the latter is
        written again.
        """
        wanted = blocks & layout.block_bits(0, layout.block_count(self.length_bytes))
        self.blocks.drop_cache(wanted)
        for block in layout.blocks_in(wanted):
            if self.blocks.verify(block) and writable and self.blocks.has_rotten_entry(block):
                log.warning("%s: the checksum of block %d had rotted", self._about, block)
                self._headers.touch(0)
                self.blocks.write_entries(block, block + 1)
        return self.blocks.damaged & wanted

    def verify_header(self, *, writable: bool) -> int:
        """Verify the header slots on the disk and rewrite damaged ones. Returns their number."""
        rotten = self._headers.rotten()
        if rotten:
            log.warning("%s: header slots %s had rotted", self._about, rotten)
        if rotten and writable:
            with _Breaking(self, None):
                self._headers.rewrite(rotten)
        return len(rotten)

    # -- syncing

    def begin_sync(self, *, clean: bool = False) -> int:
        """Prepare the file for `datasync`.

        Returns a number for `end_sync`, or 0 if no sync is needed.

        With `clean` a sync is needed as long as the intent is not empty.
        """
        if not self.dirty and not (clean and self.intent):
            return 0
        with _Breaking(self, None):
            return self._headers.begin_sync(self.length_bytes)

    @property
    def changed_blocks(self) -> int:
        """How many blocks have changed since the last sync began."""
        return self._headers.changed_blocks

    @property
    def syncing_blocks(self) -> int:
        """How many blocks had changed when the last sync began."""
        return self._headers.syncing_blocks

    def write_out(self, *, wait: bool) -> None:
        """See `File.write_out`."""
        sectors.write_out(self._file, wait=wait)

    def datasync(self) -> None:
        """Make everything written before `begin_sync` durable. Reads and writes may go on."""
        sectors.datasync(self._file)

    def end_sync(self, number: int, *, clean: bool = False) -> None:
        """Record after a successful datasync that all data from before `begin_sync` is durable.

        With `clean`, blocks that were not written since are removed from the intent, because no
        more writes are expected.
        """
        with _Breaking(self, None):
            self._headers.end_sync(number, self.length_bytes, clean=clean)

    def sync(self, *, clean: bool = False) -> None:
        """Do all three steps of a sync."""
        number = self.begin_sync(clean=clean)
        if number:
            self.datasync()
            self.end_sync(number, clean=clean)

    def reporting_to(self, on_loss: Callable[[OSError], object]) -> Replica:
        """Let `close` call that instead of raising, if unsynced changes may be lost."""
        self._on_loss = on_loss
        return self

    def close(self) -> None:
        try:
            self._file.close()
        except OSError as error:
            if self._on_loss is None:
                raise
            self._on_loss(error)


class _Breaking:
    """Marks the replica as broken when a change fails, and frees the space of a failed append."""

    def __init__(self, replica: Replica, length_bytes: int | None) -> None:
        self._replica, self._length = replica, length_bytes

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError) or key_problem(error):
            self._replica.broken = True
            if self._length is not None:
                self._truncate_back(DATA_OFFSET + self._length)

    def _truncate_back(self, file_bytes: int) -> None:
        file = self._replica.blocks.file
        try:
            if file.size() > file_bytes:
                file.truncate(file_bytes)
        except (OSError, Failure) as error:
            log.warning("%s: cannot free a failed write: %s", self._replica._about, error)
