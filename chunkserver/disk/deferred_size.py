"""Stores a file's deferred size in the replica of the chunk in which the file ends.

`dfs.client.file.deferred_size` explains why: a program that appends and syncs again and again would
wait for the masters each time. Instead its client sends the end with the data. Every replica keeps
it here. If the client dies, the masters ask for it (`master.leases.size_recovery`).

An end has a *note*: the number under which the masters expect it. An end with a higher note
replaces one with a lower note. With the same note, the larger end wins.

The replica's file has two slots, at 2048 and 2560. They are written alternately, so an interrupted
write leaves the previous end. A slot, big-endian, with zeros up to 512 bytes:

         0       8  magic "dfsended"
         8       8  format version (1)
        16       8  sequence: one more than the slot written before
        24       8  note
        32       8  end: a number of bytes of the chunk
        40       8  xxh3_64 of the bytes before
"""

import struct
from typing import NamedTuple

from chunkserver.disk import sectors
from dfs.rules.chunk.checksums import checksum
from dfs.runtime import File

MAGIC, FORMAT_VERSION = b"dfsended", 1
OFFSET, SLOT_BYTES, SLOTS = 2048, 512, 2

_FIELDS = struct.Struct(">8s4Q")
_CHECKSUM = struct.Struct(">Q")


class End(NamedTuple):
    """The end of a file within the chunk. Without a note there is none."""

    note: int = 0
    bytes: int = 0


NO_END = End()


class DeferredSize:
    """The deferred size of one replica."""

    def __init__(self, file: File) -> None:
        self._file = file
        self._sequence = -1  # of the newest slot; -1: not read yet
        self._end = NO_END

    def get(self) -> End:
        """Return the current end."""
        if self._sequence < 0:
            slots = sectors.read_start(self._file, OFFSET, SLOTS * SLOT_BYTES)
            found = [_unpack(slots[at * SLOT_BYTES :]) for at in range(SLOTS)]
            self._sequence, self._end = max(found)
        return self._end

    def advance(self, end: End) -> bool:
        """Store an end from the file's writer, if it is newer. Returns whether it was written."""
        return end > self.get() and self.replace(end)

    def replace(self, end: End) -> bool:
        """Store the end of a resync's source. Returns whether it was written."""
        if end == self.get():
            return False
        sequence = self._sequence + 1
        fields = _FIELDS.pack(MAGIC, FORMAT_VERSION, sequence, end.note, end.bytes)
        slot = (fields + _CHECKSUM.pack(checksum(fields))).ljust(SLOT_BYTES, b"\0")
        self._file.pwrite([slot], OFFSET + sequence % SLOTS * SLOT_BYTES)
        self._sequence, self._end = sequence, end
        return True


def _unpack(slot: bytes) -> tuple[int, End]:
    """Return the slot's sequence and end; sequence 0 if it has none."""
    if len(slot) < _FIELDS.size + _CHECKSUM.size:
        return 0, NO_END
    magic, form, sequence, note, end_bytes = _FIELDS.unpack_from(slot)
    (expected,) = _CHECKSUM.unpack_from(slot, _FIELDS.size)
    if (magic, form) != (MAGIC, FORMAT_VERSION) or checksum(slot[: _FIELDS.size]) != expected:
        return 0, NO_END
    return sequence, End(note, end_bytes)
