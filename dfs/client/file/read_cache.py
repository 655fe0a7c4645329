"""A client's LRU cache of clean, verified file data.

The cache keeps pieces per inode and slot of the packet grid. A piece never changes: a write evicts
the range that it covers. Pure bookkeeping without I/O.
"""

from collections import OrderedDict
from dataclasses import dataclass, field
from operator import itemgetter

from dfs.runtime.network import Buffer

PIECES_PER_SLOT = 64  # a slot that is fragmented more finely is dropped

Piece = tuple[int, memoryview]  # where it begins in the file, and its data


@dataclass(slots=True)
class _Slot:
    pieces: list[Piece] = field(default_factory=list)
    held_bytes: int = 0  # of the buffers under them
    stop: int = 0  # no piece ends later


class ReadCache:
    """Clean data of all files, at most `limit_bytes`."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._slots: OrderedDict[tuple[int, int], _Slot] = OrderedDict()
        self._by_inode: dict[int, dict[int, None]] = {}
        self.used_bytes = 0
        self._reserved_bytes = 0

    def reserve(self, size_bytes: int) -> bool:
        """Reserve space for data that is to be fetched. False when too much is being fetched."""
        if self._reserved_bytes + size_bytes > self._limit_bytes:
            return False
        self._reserved_bytes += size_bytes
        self._free_up_space()
        return True

    def unreserve(self, size_bytes: int) -> None:
        """The data has come (`put` it now), or it will not."""
        self._reserved_bytes -= size_bytes

    def has(self, inode: int) -> bool:
        """Whether anything of the file is cached."""
        return inode in self._by_inode

    def get(self, inode: int, slot: int, start: int, stop: int) -> memoryview | None:
        """Return bytes [start, stop) of the file, if all of them are cached."""
        parts = self.parts(inode, slot, start, stop)
        if not parts:
            return None
        return parts[0] if len(parts) == 1 else memoryview(b"".join(parts))

    def parts(self, inode: int, slot: int, start: int, stop: int) -> list[memoryview]:
        """Like `get`, but without a copy. The list is empty if any byte is missing."""
        found, parts = self._slots.get((inode, slot)), []
        for begin, data in sorted(found.pieces, key=itemgetter(0)) if found else ():
            if begin <= start < begin + len(data):
                parts.append(data[start - begin : stop - begin])
                if (start := begin + len(data)) >= stop:
                    self._slots.move_to_end((inode, slot))
                    return parts
        return []

    def put(self, inode: int, slot: int, start: int, data: Buffer) -> None:
        """Keep data that begins at `start`, in place of what the slot had."""
        self._remove((inode, slot))
        if len(data) <= self._limit_bytes:
            self._slots[inode, slot] = _Slot()
            self._by_inode.setdefault(inode, {})[slot] = None
            self.add(inode, slot, start, data)

    def add(self, inode: int, slot: int, start: int, data: Buffer) -> None:
        """Keep data beside what the slot has, none of which may be older."""
        found = self._slots.get((inode, slot))
        if found is None or len(found.pieces) >= PIECES_PER_SLOT:
            self.put(inode, slot, start, data)
            return
        found.pieces.append((start, memoryview(data)))
        found.held_bytes += len(data)
        found.stop = max(found.stop, start + len(data))
        self.used_bytes += len(data)
        self._free_up_space()

    def evict(self, inode: int, slot: int, start: int, stop: int) -> None:
        """Evict bytes [start, stop), which have been overwritten."""
        found = self._slots.get((inode, slot))
        if found is None or start >= found.stop:
            return
        left: list[Piece] = []
        freed_bytes = 0
        for piece in found.pieces:
            begin, data = piece
            if stop <= begin or begin + len(data) <= start:
                left.append(piece)
                continue
            if start <= begin and begin + len(data) <= stop and _is_whole_buffer(data):
                freed_bytes += len(data)
            if begin < start:
                left.append((begin, data[: start - begin]))
            if stop < begin + len(data):
                left.append((max(begin, stop), data[max(stop - begin, 0) :]))
        if left and len(left) <= PIECES_PER_SLOT:
            found.pieces, found.held_bytes = left, found.held_bytes - freed_bytes
            self.used_bytes -= freed_bytes
        else:
            self._remove((inode, slot))

    def drop_slot(self, inode: int, slot: int) -> None:
        self._remove((inode, slot))

    def drop(self, inode: int) -> None:
        for slot in list(self._by_inode.get(inode, ())):
            self._remove((inode, slot))

    def _free_up_space(self) -> None:
        while self._slots and self.used_bytes > self._limit_bytes - self._reserved_bytes:
            self._remove(next(iter(self._slots)))

    def _remove(self, key: tuple[int, int]) -> None:
        if (found := self._slots.pop(key, None)) is None:
            return
        self.used_bytes -= found.held_bytes
        slots = self._by_inode[key[0]]
        del slots[key[1]]
        if not slots:
            del self._by_inode[key[0]]


def _is_whole_buffer(data: memoryview) -> bool:
    """Otherwise another piece may keep the buffer alive."""
    return len(data) == memoryview(data.obj).nbytes
